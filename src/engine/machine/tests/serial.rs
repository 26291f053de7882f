//! A leader runs programs beside native writes of the same keys, while its open slots are chosen one at a time. The replies
//! must be those of a map that runs the requests in the order of their revisions.
//!
//! Not here: collections, leases and every kind of native write (`kv::tests::serial`).

use super::cluster::{Cluster, NEWEST};
use crate::kv::testing::put_of;
use crate::kv::{Answer, Done, Op};
use crate::machine::Input;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::Message;
use synod_proto::wire::{Outcome, Served};

const SEEDS: u64 = 20;
const TURNS: usize = 60;

/// A native write replaces the value. A program appends to it, and replies with what it was.
struct Write {
    request: u64,
    is_program: bool,
    key: char,
    value: char,
}

fn done(cluster: &Cluster, write: &Write) -> Done {
    match cluster.reply(write.request).map(|reply| &reply.outcome) {
        Some(Outcome::Done(Served::Done(done))) => done.clone(),
        other => panic!("request {}: {other:?}", write.request),
    }
}

#[test]
fn a_leader_with_open_slots_gives_the_replies_of_a_serial_run() {
    let mut open_most = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut cluster = Cluster::start(&[NEWEST; 3]);
        let mut writes = Vec::new();
        let leader = cluster.leader();
        cluster.run(Duration::from_millis(200));
        cluster.holds = Some(Box::new(|_, input| match input {
            Input::Paxos { message, .. } => matches!(message, Message::Accepted { .. }),
            _ => false,
        }));
        for _ in 0..TURNS {
            for _ in 0..rng.u8(..5) {
                let is_program = rng.bool();
                let key = rng.char('a'..='d');
                let value = rng.alphabetic();
                let op = if is_program {
                    Op::Program(format!("append {key} {value}").into())
                } else {
                    put_of(key.to_string(), value.to_string())
                };
                writes.push(Write { request: cluster.write(leader, op), is_program, key, value });
            }
            cluster.turn_with_all(leader, Duration::ZERO);
            cluster.deliver();
            let machine = cluster.machine(leader);
            open_most = open_most.max(machine.replica().first_open().0 - machine.state().applied().0 - 1);
            for _ in 0..rng.u8(..6) {
                cluster.release_oldest();
            }
        }
        cluster.release();
        cluster.run(Duration::from_millis(200));

        writes.sort_by_cached_key(|write| done(&cluster, write).revision);
        let mut model = BTreeMap::<char, String>::new();
        for write in &writes {
            let value = model.entry(write.key).or_default();
            if write.is_program {
                assert_eq!(done(&cluster, write).answer, Answer::Program(format!("{value};").into()));
            } else {
                value.clear();
            }
            value.push(write.value);
        }
        for (key, value) in model {
            let stored = cluster.machine(leader).state().get(key.to_string().as_bytes());
            assert_eq!(stored.map(|stored| stored.value), Some(value.into()), "{key}");
        }
    }
    assert!(open_most >= 4, "at most {open_most} slots were open");
}
