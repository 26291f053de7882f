//! The length of the cluster's read leases.
//!
//! `--read-lease` requests a length. The length is fixed with the first roster of a node, which may come from a founded
//! peer. Its record comes before the roster in the log. From then on acceptors wait for leases of that length, also
//! without the option. Invariants:
//! * `lease-length-never-changes`: A fixed length never changes. A node that requests another one does not start.
//! * `one-lease-length-per-cluster`: All nodes of a founded cluster have one length. Nodes with different lengths
//!   refuse each other's HELLO. Only a node without a roster that requests no length takes the length of a founded
//!   peer.
//!
//! Not here: grants of read leases, and reads by them (`paxos::read_lease`).

use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Record;

/// The length of the cluster's leases, as far as this node knows.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLeaseLength {
    /// The option; 0 without it.
    asked_ms: u32,
    /// The length in the log; `None` before there is a roster.
    fixed_ms: Option<u32>,
}

/// The leases that this node grants and holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadLeaseView {
    /// Zero: the cluster has no leases.
    pub length: Duration,
    /// How long this leader may still read by its lease.
    pub left: Option<Duration>,
    /// The holder of the longest lease that this node has granted to another, and for how long this node answers no
    /// PREPARE. The holder is `None` for a lease from before a restart.
    pub bound: Option<(Option<NodeId>, Duration)>,
}

impl ReadLeaseLength {
    pub(super) fn asked(length: Duration) -> ReadLeaseLength {
        ReadLeaseLength { asked_ms: u32::try_from(length.as_millis()).unwrap_or(u32::MAX), fixed_ms: None }
    }

    pub(super) fn ms(self) -> u32 {
        self.fixed_ms.unwrap_or(self.asked_ms)
    }

    /// Recovers the record of the length. It also applies if the log has an earlier roster without a length, which
    /// would otherwise mean that the cluster has no leases.
    pub(super) fn recover(&mut self, ms: u32) {
        if self.fixed_ms.is_none_or(|fixed| fixed == 0) {
            self.fixed_ms = Some(ms);
        }
    }

    /// Recovers a roster. Without a record before it, the cluster has no leases.
    pub(super) fn recover_roster(&mut self) {
        self.fixed_ms.get_or_insert(0);
    }

    /// `lease-length-never-changes`: fixes the length. Returns the record to write before the roster.
    pub(super) fn fix(&mut self, ms: u32) -> Option<Record> {
        if self.fixed_ms.is_some() {
            return None;
        }
        self.fixed_ms = Some(ms);
        self.record()
    }

    /// The record of a fixed length; `None` without leases.
    pub(super) fn record(self) -> Option<Record> {
        self.fixed_ms.filter(|ms| *ms > 0).map(Record::Lease)
    }

    /// `lease-length-never-changes`: whether the option agrees with the fixed length.
    ///
    /// # Errors
    /// A message that names the fixed length.
    pub(super) fn check_asked(self) -> Result<(), String> {
        match self.fixed_ms {
            Some(fixed) if self.asked_ms > 0 && fixed != self.asked_ms => Err(format!(
                "--read-lease {}ms: this cluster was initialized {}, and that cannot be changed",
                self.asked_ms,
                named(fixed)
            )),
            _ => Ok(()),
        }
    }

    /// `one-lease-length-per-cluster`: whether the HELLO of a peer with leases of `theirs` is accepted. `they_founded`,
    /// `we_founded`: whether that peer, and this node, know the cluster as founded.
    pub(super) fn check(self, theirs: u32, they_founded: bool, we_founded: bool) -> Result<(), String> {
        let takes_over = they_founded && self.fixed_ms.is_none() && self.asked_ms == 0;
        let is_taken_over = we_founded && !they_founded && theirs == 0;
        if theirs == self.ms() || takes_over || is_taken_over {
            return Ok(());
        }
        let theirs = named(theirs);
        let own = named(self.ms());
        Err(format!("its cluster is {theirs}, this one {own} (--read-lease)"))
    }
}

fn named(ms: u32) -> String {
    match ms {
        0 => "without read leases".into(),
        ms => format!("with read leases of {ms}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn length(asked_ms: u32, fixed_ms: Option<u32>) -> ReadLeaseLength {
        ReadLeaseLength { asked_ms, fixed_ms }
    }

    #[test]
    fn a_length_is_fixed_once_and_the_option_must_not_ask_for_another() {
        let mut lease = length(500, None);
        assert_eq!(lease.fix(500), Some(Record::Lease(500)));
        assert_eq!(lease.fix(700), None);
        assert_eq!((lease.ms(), lease.check_asked()), (500, Ok(())));
        assert!(length(0, Some(500)).check_asked().is_ok(), "off, and still waited for");
        let refused = length(400, Some(500)).check_asked().expect_err("another length");
        assert!(refused.contains("400ms") && refused.contains("500ms"), "{refused}");
        assert!(length(400, Some(0)).check_asked().is_err());
    }

    #[test]
    fn nodes_with_other_lengths_refuse_each_other_and_an_empty_one_takes_over() {
        // own, theirs, they are founded, we are founded: whether they may meet
        let table = [
            (length(500, None), 500, false, false, true),
            (length(500, None), 400, false, false, false),
            (length(0, None), 500, false, false, false),
            (length(0, None), 500, true, false, true),
            (length(400, None), 500, true, false, false),
            (length(0, Some(0)), 500, true, false, false),
            (length(0, Some(500)), 0, false, true, true),
            (length(0, Some(500)), 400, false, true, false),
            (length(0, Some(500)), 0, true, true, false),
        ];
        for (own, theirs, they, we, may) in table {
            assert_eq!(own.check(theirs, they, we).is_ok(), may, "{own:?} meets {theirs}, {they} {we}");
        }
    }
}
