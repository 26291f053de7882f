//! Switches that break one rule of the protocol each, for lessons and tests.
//!
//! Each rule of Paxos is there for a reason. The simulator (`synod_sim`) and test scripts run the code of a node with
//! one rule broken, and show the consequences (`synod lesson`). A rule has the name of its invariant in
//! `docs/internals/invariants.md`. The code that keeps the rule asks the switch, so a lesson breaks the very lines that
//! a node runs. To find them, search for the name of the field.
//!
//! A node keeps all rules: no flag, message or record can break one.
//!
//! Not here: the worlds that show a broken rule (`synod_sim::lessons`), and rules that could only be broken by
//! additional code.

use std::fmt;

/// The rules. `true`: the rule is kept.
///
/// The last three are what Paxos adds to a vote by majority. The playground's story adds them one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// A promise is sent after it is synced. Otherwise an acceptor that loses power forgets its promise and votes for
    /// an older ballot, and two quorums choose two entries.
    pub sync_before_promise: bool,
    /// A leader counts its own vote after it is synced. Otherwise an entry is acknowledged that only a minority has on
    /// disk.
    pub sync_before_own_vote: bool,
    /// The end of a sync proves only the records that were written before it began. Otherwise a node votes for an entry
    /// that arrived during the sync, and is in memory alone.
    pub sync_covers_its_unit: bool,
    /// A restarted node knows the ballot that it promised. Otherwise it accepts below its promise, in slots where the
    /// new leader has looked already.
    pub promise_survives_restart: bool,
    /// A quorum is a set of distinct voters. Otherwise a repeated vote makes an entry count as chosen, and the next
    /// leader need not find it.
    pub count_votes_once: bool,
    /// A quorum is at least a majority, so any two quorums share a node. Otherwise two leaders find quorums that know
    /// nothing of each other.
    pub majority: bool,
    /// Phase 1 takes the entry of the highest ballot for each slot. Otherwise an entry that lost long ago replaces a
    /// chosen one.
    pub highest_ballot_wins: bool,
    /// A node uses a ballot once, also across restarts. Otherwise it proposes two entries at one ballot, and their
    /// votes are counted together.
    pub use_ballots_once: bool,
    /// The watermark of a leader proves only entries that were accepted at its own ballot. Otherwise a follower takes
    /// an entry as chosen that an older leader proposed in vain.
    pub compare_ballots: bool,
    /// A leader answers a read after a quorum has confirmed its ballot. Otherwise a leader that was replaced, and does
    /// not know it yet, answers with old state.
    pub confirm_reads: bool,
    /// A new leader answers reads after it has applied everything that phase 1 reported. Otherwise it misses writes
    /// that the previous leader acknowledged.
    pub recover_before_reads: bool,
    /// A node that does not lead answers a read after it has applied the read index that the leader sent for it.
    /// Otherwise it answers with whatever it has applied.
    pub ask_for_position: bool,
    /// The holder of a lease counts from before it sent its round. Otherwise it still reads by a lease that has ended
    /// for its acceptors.
    pub lease_from_sending: bool,
    /// An acceptor that restarts waits for the leases that it may have granted. Otherwise it helps another node to lead
    /// while the holder still reads.
    pub wait_for_leases: bool,
    /// A repeated write is answered with its first reply. Otherwise a client that lost a reply and asks again has its
    /// write done twice.
    pub run_writes_once: bool,
    /// A client's deduplication record is kept for a while after the time limit of its last write. Otherwise a late
    /// copy of a write that has run is answered with "too late", and the client repeats the write.
    pub keep_client_records: bool,
    /// The effects of a program (a sequence of Redis commands) are applied only to the state from which the leader
    /// computed them. Otherwise a new leader may put a recovered pop after a different entry, where it removes an
    /// element that no client has received.
    pub effects_need_their_base: bool,
    /// The version of the protocol in force rises only while every member knows the new one. Otherwise a node of an older
    /// build cannot apply the log any more.
    pub upgrade_with_all: bool,
    /// Sessions and keys expire by log time, which is the same on every node. Otherwise each node ends them by its own
    /// clock, and their states differ.
    pub expire_by_log_time: bool,
    /// A watch that goes on at another node begins there after the last revision that its client knows. Otherwise it
    /// misses what changed in between.
    pub watch_without_gaps: bool,
    /// A watch ends when the users file no longer lets its user read the keys. Otherwise a user who loses a right keeps
    /// seeing every change.
    pub permit_by_present_file: bool,
    /// The holder of a lock counts its time to live from before it sent the request. Otherwise it still works when the key
    /// has expired, and another holder begins.
    pub lock_from_sending: bool,
    /// Entries are applied in slot order, without a gap. Otherwise a node reaches a state that no order of the log
    /// gives.
    pub apply_without_holes: bool,
    /// A node that lost its state votes after its peers have shown what it may have promised. Otherwise an empty
    /// directory votes as if nothing was promised, and two quorums choose two entries.
    pub recover_before_votes: bool,
    /// Only a peer that has its own state answers a node that recovers. Otherwise two nodes that both lost their state
    /// assure each other that there was nothing.
    pub recover_from_the_whole: bool,
    /// A node joins an existing cluster only if its data came from that cluster's log, or if it has no data. Otherwise
    /// a node that was restored from a backup serves that data, and sends it to others.
    pub match_data_to_cluster: bool,
    /// Votes of an old incarnation do not count once any voter names a newer one. Otherwise a late promise of the old
    /// incarnation hides what the new one has helped to choose.
    pub drop_forgotten_votes: bool,
    /// A leader proposes at most α slots ahead of what it has applied. Otherwise the old voters choose entries in slots
    /// that belong to the next configuration, whose voters choose others there.
    pub alpha_window: bool,
    /// More votes than a majority are a quorum, too. Otherwise a cluster without faults serves no client. (Liveness.)
    pub more_than_majority: bool,
    /// A node waits after a lost election, longer each time. Otherwise candidates keep refusing each other. (Liveness.)
    pub backoff: bool,
    /// A node that hears no leader asks its peers before it takes a new ballot. Otherwise a node that returns from a
    /// partition deposes a leader that served everybody else. (Liveness.)
    pub pre_vote: bool,
    /// A higher ballot replaces a vote. Otherwise an acceptor keeps its first vote, and a tie lasts for ever.
    pub ballots: bool,
    /// A proposer collects promises before it proposes. Otherwise an older ballot can still reach a quorum after a newer
    /// one has begun.
    pub promises: bool,
    /// A new leader proposes the entries that its promises report. Otherwise it overwrites chosen entries with its own.
    pub adoption: bool,
}

/// No rule has this name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownRule {
    /// The name.
    pub name: String,
}

/// The field of a rule.
type Field = fn(&mut Rules) -> &mut bool;

/// All rules by name, in the order of lessons: promises, votes, learning, reads, clients, lost state, members,
/// liveness, and the steps of the story.
const RULE_FIELDS: &[(&str, Field)] = &[
    ("sync-before-promise", |rules| &mut rules.sync_before_promise),
    ("sync-before-own-vote", |rules| &mut rules.sync_before_own_vote),
    ("sync-covers-its-unit", |rules| &mut rules.sync_covers_its_unit),
    ("promise-survives-restart", |rules| &mut rules.promise_survives_restart),
    ("use-ballots-once", |rules| &mut rules.use_ballots_once),
    ("highest-ballot-wins", |rules| &mut rules.highest_ballot_wins),
    ("count-votes-once", |rules| &mut rules.count_votes_once),
    ("majority", |rules| &mut rules.majority),
    ("compare-ballots", |rules| &mut rules.compare_ballots),
    ("apply-without-holes", |rules| &mut rules.apply_without_holes),
    ("confirm-reads", |rules| &mut rules.confirm_reads),
    ("recover-before-reads", |rules| &mut rules.recover_before_reads),
    ("ask-for-position", |rules| &mut rules.ask_for_position),
    ("lease-from-sending", |rules| &mut rules.lease_from_sending),
    ("wait-for-leases", |rules| &mut rules.wait_for_leases),
    ("run-writes-once", |rules| &mut rules.run_writes_once),
    ("keep-client-records", |rules| &mut rules.keep_client_records),
    ("effects-need-their-base", |rules| &mut rules.effects_need_their_base),
    ("watch-without-gaps", |rules| &mut rules.watch_without_gaps),
    ("permit-by-present-file", |rules| &mut rules.permit_by_present_file),
    ("lock-from-sending", |rules| &mut rules.lock_from_sending),
    ("upgrade-with-all", |rules| &mut rules.upgrade_with_all),
    ("expire-by-log-time", |rules| &mut rules.expire_by_log_time),
    ("recover-before-votes", |rules| &mut rules.recover_before_votes),
    ("recover-from-the-whole", |rules| &mut rules.recover_from_the_whole),
    ("match-data-to-cluster", |rules| &mut rules.match_data_to_cluster),
    ("drop-forgotten-votes", |rules| &mut rules.drop_forgotten_votes),
    ("alpha-window", |rules| &mut rules.alpha_window),
    ("more-than-majority", |rules| &mut rules.more_than_majority),
    ("backoff", |rules| &mut rules.backoff),
    ("pre-vote", |rules| &mut rules.pre_vote),
    ("ballots", |rules| &mut rules.ballots),
    ("promises", |rules| &mut rules.promises),
    ("adoption", |rules| &mut rules.adoption),
];

impl Rules {
    /// All rules kept, as in every node.
    pub const KEPT: Rules = Rules {
        sync_before_promise: true,
        sync_before_own_vote: true,
        sync_covers_its_unit: true,
        promise_survives_restart: true,
        count_votes_once: true,
        majority: true,
        highest_ballot_wins: true,
        use_ballots_once: true,
        compare_ballots: true,
        confirm_reads: true,
        recover_before_reads: true,
        ask_for_position: true,
        lease_from_sending: true,
        wait_for_leases: true,
        run_writes_once: true,
        keep_client_records: true,
        effects_need_their_base: true,
        watch_without_gaps: true,
        permit_by_present_file: true,
        lock_from_sending: true,
        upgrade_with_all: true,
        expire_by_log_time: true,
        apply_without_holes: true,
        recover_before_votes: true,
        recover_from_the_whole: true,
        match_data_to_cluster: true,
        drop_forgotten_votes: true,
        alpha_window: true,
        more_than_majority: true,
        backoff: true,
        pre_vote: true,
        ballots: true,
        promises: true,
        adoption: true,
    };

    /// The names of all rules.
    pub fn names() -> impl Iterator<Item = &'static str> {
        RULE_FIELDS.iter().map(|(name, _)| *name)
    }

    /// Breaks the rule with this name.
    ///
    /// # Errors
    /// There is no rule of this name.
    pub fn without(mut self, name: &str) -> Result<Rules, UnknownRule> {
        let found = RULE_FIELDS.iter().find(|(known, _)| *known == name);
        let (_, switch) = found.ok_or_else(|| UnknownRule { name: name.into() })?;
        *switch(&mut self) = false;
        Ok(self)
    }

    /// The names of the rules that are broken.
    pub fn broken(mut self) -> Vec<&'static str> {
        let broken = RULE_FIELDS.iter().filter(|(_, switch)| !*switch(&mut self));
        broken.map(|(name, _)| *name).collect()
    }
}

impl Default for Rules {
    fn default() -> Rules {
        Rules::KEPT
    }
}

impl fmt::Display for UnknownRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = Rules::names().collect();
        write!(f, "there is no rule {:?}; rules are: {}", self.name, names.join(", "))
    }
}

impl std::error::Error for UnknownRule {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_its_own_switch() {
        assert!(Rules::KEPT.broken().is_empty());
        for name in Rules::names() {
            let rules = Rules::KEPT.without(name).expect("it is a rule's name");
            assert_eq!(rules.broken(), [name]);
        }
        let all = Rules::names().try_fold(Rules::KEPT, Rules::without);
        assert_eq!(all.expect("all are rules").broken().len(), RULE_FIELDS.len());
        assert!(Rules::KEPT.without("golden").is_err());
    }
}
