//! Whether this node serves a request at all, whatever its role: it may be unfounded, removed, diverged or shutting down.
//!
//! Not here: queue limits (`queues`), quotas (`quota`), and protocol versions (`upgrade`).

use super::check;
use crate::kv::State;
use crate::machine::consensus::Consensus;
use crate::machine::identity::Identity;
use crate::machine::refusals::{names, not_done, not_member, refuse};
use synod_proto::wire::{Code, Outcome, Request};

/// The parts of a node that decide whether it serves clients.
pub(in crate::machine) struct Availability<'a> {
    pub(in crate::machine) consensus: &'a Consensus,
    pub(in crate::machine) state: &'a State,
    /// Whether a shutdown has begun.
    pub(in crate::machine) is_ending: bool,
}

impl<'a> Availability<'a> {
    #[inline]
    pub(in crate::machine) fn of(consensus: &'a Consensus, state: &'a State, is_ending: bool) -> Availability<'a> {
        Availability { consensus, state, is_ending }
    }

    /// Whether a request is valid, and this node serves clients. A stale read is answered by any node whose state is
    /// sound.
    pub(in crate::machine) fn check_request(&self, request: &Request) -> Result<(), Outcome> {
        check(request)?;

        let refusal = if request.op.is_stale_read() {
            (!self.consensus.is_sound()).then_some(Code::Diverged)
        } else {
            self.refusal()
        };
        match refusal {
            None => Ok(()),
            Some(Code::NotFounded) => Err(not_founded(&self.consensus.identity)),
            Some(Code::ShuttingDown) if !self.consensus.identity.is_member() => Err(not_member()),
            Some(code) => Err(not_done(code)),
        }
    }

    /// Why this node serves no linearizable request at present, whatever its role.
    pub(in crate::machine) fn refusal(&self) -> Option<Code> {
        if self.is_ending || !self.consensus.identity.is_member() {
            Some(Code::ShuttingDown)
        } else if !self.consensus.is_sound() {
            Some(Code::Diverged)
        } else if !self.consensus.identity.is_founded() {
            Some(Code::NotFounded)
        } else {
            None
        }
    }

    /// Why this node refuses a write now: the result of [`Availability::refusal`], or `busy` if its queues are full.
    pub(in crate::machine) fn write_refusal(&self, has_queue_space: bool) -> Option<Code> {
        self.refusal().or((!has_queue_space).then_some(Code::Busy))
    }

    /// Whether this node's state may be shown without asking the leader. After a restore, its revision is that of the
    /// backup until the first leader has raised it.
    pub(in crate::machine) fn check_own_data(&self) -> Result<(), Outcome> {
        match self.consensus.identity.check_belongs() {
            Ok(()) if self.state.timeline().is_restored => Err(not_done(Code::NoLeader)),
            Ok(()) => Ok(()),
            Err(Code::NotFounded) => Err(not_founded(&self.consensus.identity)),
            Err(Code::ShuttingDown) => Err(not_member()),
            Err(code) => Err(not_done(code)),
        }
    }

    /// Whether this node serves clients from its own state, which must be that of its cluster.
    pub(in crate::machine) fn check_own_state(&self) -> Result<(), Outcome> {
        if self.is_ending {
            return Err(not_done(Code::ShuttingDown));
        }
        if !self.consensus.is_sound() {
            return Err(not_done(Code::Diverged));
        }
        self.check_own_data()
    }
}

/// Refuses a request that must wait for a step of the cluster: a new leader's barrier, a change of version or members, or the
/// founding. Clients repeat it.
pub(in crate::machine) fn not_yet(words: impl Into<String>) -> Outcome {
    refuse(Code::Busy, words.into())
}

/// The refusal of a node that has no cluster, with what it waits for. A node that knows that it has lost its data
/// answers `no_quorum` instead of `not_founded`, which clients would report as a new cluster.
fn not_founded(identity: &Identity) -> Outcome {
    if identity.lost_state().is_some() {
        let detail = "it has lost its data, and waits for its peers: run `synod status`";
        return refuse(Code::NoQuorum, detail.into());
    }
    let detail = identity.why_waiting().unwrap_or_else(|| format!("waiting for {}", names(&identity.waits_for())));
    refuse(Code::NotFounded, detail)
}
