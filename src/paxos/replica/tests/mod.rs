//! Tests of whole replicas.
//!
//! * `cluster` runs several replicas, and `checker` checks the invariants after each of their steps.
//! * `single` gives one replica hand-made messages. The other modules play chosen schedules on a cluster.
//!
//! Not here: random schedules (`tests/explore`).

mod catch_up;
mod checker;
mod cluster;
mod disks;
mod elections;
mod interface;
mod members;
mod reads;
mod recovery;
mod replication;
mod single;
mod timeouts;

use super::*;
use crate::election::Timing;
use crate::rules::Rules;
use crate::testing::{ballot, entry};
use crate::time::Boottime;
use crate::{Entry, EntryKind, LogTime, Membership, Message, Note, Outbox, Output, PeerFault, Write};
use cluster::Cluster;
use std::time::Duration;

const FIRST_INCARNATION: Incarnation = Incarnation::first(0);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// The settings of n1, in a cluster whose voters are numbered from 1.
fn config(voters: u16) -> Config {
    Config {
        node: NodeId(1),
        membership: Membership::founding((1..=voters).map(NodeId)),
        alpha: crate::configuration::ALPHA,
        incarnation: FIRST_INCARNATION,
        base: Slot::ZERO,
        timing: Timing::default(),
        rules: Rules::KEPT,
        read_lease_ppm: None,
        cache_bytes: 1 << 20,
        part_bytes: PART_BYTES,
        backlog_bytes: BACKLOG_BYTES,
        seed: 1,
        noop: || Entry { kind: EntryKind::Noop, ..entry(b"noop") },
    }
}

fn prepare(ballot: Ballot) -> Message {
    Message::Prepare { ballot, attempt: 1, config: ballot.config(), from_slot: Slot(1) }
}

fn accept(ballot: Ballot, slot: u64, body: &'static [u8]) -> Message {
    Message::Accept { ballot, config: ballot.config(), slot: Slot(slot), chosen_upto: Slot::ZERO, entry: entry(body) }
}

fn chosen(slot: u64, body: &'static [u8]) -> Message {
    Message::Chosen { first: Slot(slot), entries: vec![entry(body)], chosen_upto: Slot(slot) }
}
