//! Lessons: one rule broken at a time, in a small world that shows the consequences.
//!
//! Each lesson breaks one of [`Rules`] and runs seeds of its own world until the checker reports a violation. That run
//! is then reduced ([`shrink`](super::shrink)) and shown. With the rule kept, the same seed runs without a violation.
//! Lessons explain the rules to readers, and they prove that the checker can notice broken ones.
//!
//! `synod lesson` lists and shows them. `docs/testing.md` explains how to add one.
//!
//! Not here: the code that keeps or breaks a rule (search for the name of its field in [`Rules`]), printing
//! (`cli::lesson`).

mod page;

pub use page::page;

use super::faults::{Fault, FaultSet};
use super::options::Options;
use super::report::Violation;
use super::shrink::{Budget, SmallestRun, shrink};
use super::{Transcript, attempt};
use std::time::Duration;
use synod_paxos::rules::Rules;

/// A rule, the consequences of breaking it, and the world that shows them.
#[derive(Clone, Copy, Debug)]
pub struct Lesson {
    /// Name of the rule.
    pub name: &'static str,
    /// The rule in text.
    pub rule: &'static str,
    /// What the nodes of the lesson do instead.
    pub broken: &'static str,
    /// What to look for in the story.
    pub look: &'static str,
    /// The rule of the checker that the run breaks.
    pub shows: &'static str,
    /// The seed that shows it. If it no longer does, [`Lesson::find`] searches on.
    pub seed: u64,
    /// One of the seeds `1..=seeds` fails.
    pub seeds: u64,
    nodes: usize,
    faults: &'static [Fault],
    /// Length of the cluster's leases; zero: none.
    read_lease: Duration,
    /// Number of clients that watch a range, and of those that take turns at a lock.
    watchers: usize,
    lockers: usize,
    /// Whether clients are users whose rights change.
    users: bool,
    fault_seconds: u64,
    /// Rules of the checker that would fail earlier and show less.
    overlook: &'static [&'static str],
}

/// Every lesson, in the order of [`Rules::names`]. The rules `lease-from-sending` and `effects-need-their-base` have
/// none: scripts show them.
pub const LESSONS: [Lesson; 29] = [
    Lesson {
        name: "sync-before-promise",
        rule: "An acceptor syncs a promise to disk before it sends it.",
        broken: "PROMISE is sent before the sync.",
        look: "A node promises a ballot and loses power before the promise is on its disk. After the restart it \
               knows only an older ballot and would vote for it, but a new leader already relies on the promise.",
        shows: "promise-survives-restart",
        seed: 7,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::PowerCutInOperation, Fault::PowerCut, Fault::SlowDisk],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 6,
        overlook: &["sync-before-promise"],
    },
    Lesson {
        name: "sync-before-own-vote",
        rule: "A leader counts its own vote only after it is synced, like any other vote.",
        broken: "It counts its own vote at once.",
        look: "The leader's disk is slower than that of a follower. With that follower's vote, the leader considers the \
               slot chosen, although only one disk holds the entry. A power failure at the leader could undo it.",
        shows: "chosen-needs-quorum",
        seed: 1,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::SlowDisk],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 3,
        overlook: &[],
    },
    Lesson {
        name: "sync-covers-its-unit",
        rule: "The end of a sync proves only the records that were written before it began.",
        broken: "It counts for all records so far, also those that arrived during the sync.",
        look: "An ACCEPT arrives while its node syncs earlier records. That sync ends, and the node votes for the new \
               entry, too, which is in its memory alone.",
        shows: "sync-before-promise",
        seed: 1,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::SlowDisk],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 3,
        overlook: &[],
    },
    Lesson {
        name: "promise-survives-restart",
        rule: "A restarted node reads its promised ballot from disk and keeps the promise.",
        broken: "The restart skips the records of promises.",
        look: "A node promises a ballot and restarts. Then it accepts an entry of an older leader, below its own \
               promise. The new leader relied on that promise.",
        shows: "never-accept-below-promise",
        seed: 70,
        seeds: 150,
        nodes: 3,
        faults: &[Fault::Duel, Fault::KillInOperation, Fault::CutOneWay, Fault::SlowDisk],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &["promise-survives-restart", "sync-before-promise"],
    },
    Lesson {
        name: "use-ballots-once",
        rule: "A ballot is used once, also across restarts: the next one is above every ballot on disk.",
        broken: "A restarted node derives its next ballot from what it hears, not from its disk.",
        look: "A node campaigns with a ballot, restarts, hears nobody, and campaigns with the same ballot again. \
               Replies to the first campaign now count for the second.",
        shows: "use-ballots-once",
        seed: 7,
        seeds: 40,
        nodes: 3,
        faults: &[Fault::Kill],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 4,
        overlook: &[],
    },
    Lesson {
        name: "highest-ballot-wins",
        rule: "For each slot, a new leader proposes the entry that its quorum of promises reports at the highest \
               ballot.",
        broken: "It proposes the entry that the first promise reports.",
        look: "Two nodes hold different entries for one slot, accepted at different ballots. The newer one may be \
               chosen already. The new leader proposes the older one, and the slot gets two values.",
        shows: "highest-ballot-wins",
        seed: 9,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::Kill, Fault::CutOneWay, Fault::RestartAround],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 10,
        overlook: &[],
    },
    Lesson {
        name: "count-votes-once",
        rule: "A quorum is a set of distinct nodes: a vote that arrives twice counts once.",
        broken: "Every ACCEPTED counts, whichever node sent it.",
        look: "The network duplicates an ACCEPTED, and the leader considers the slot chosen with the votes of less \
               than a majority. The next leader need not meet any of these voters.",
        shows: "done-after-apply",
        seed: 3,
        seeds: 60,
        nodes: 5,
        faults: &[Fault::Duplicate, Fault::Loss, Fault::CutOneWay, Fault::CutBothWays],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 20,
        overlook: &["chosen-needs-quorum", "never-propose-over-chosen"],
    },
    Lesson {
        name: "majority",
        rule: "A quorum is at least a majority, so any two quorums share a node.",
        broken: "One node less is enough.",
        look: "An isolated node is a quorum by itself. It leads, accepts its own entries, and considers them chosen, \
               whatever the other nodes choose.",
        shows: "chosen-needs-quorum",
        seed: 1,
        seeds: 10,
        nodes: 3,
        faults: &[Fault::Partition],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &["highest-ballot-wins"],
    },
    Lesson {
        name: "compare-ballots",
        rule: "A leader's watermark proves only entries that were accepted at the leader's own ballot.",
        broken: "A follower considers everything chosen that it has accepted up to the watermark, at any ballot.",
        look: "A follower still holds an entry that an older leader proposed in vain. The watermark of the new \
               leader passes that slot, and the follower takes the old entry for the chosen one.",
        shows: "chosen-needs-quorum",
        seed: 8,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::CutOneWay, Fault::CutBothWays, Fault::Partition, Fault::Loss],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 4,
        overlook: &[],
    },
    Lesson {
        name: "apply-without-holes",
        rule: "Entries are applied in the order of their slots. A node waits for a missing one.",
        broken: "A node applies chosen entries after a gap at once.",
        look: "A node learns a slot before the previous one and applies it. No other node ever has the resulting \
               state.",
        shows: "same-log-same-state",
        seed: 2,
        seeds: 20,
        nodes: 3,
        faults: &[Fault::Loss, Fault::Reorder],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &[],
    },
    Lesson {
        name: "confirm-reads",
        rule: "A leader answers a read only after a quorum has confirmed that it still leads.",
        broken: "A node that believes that it leads answers at once.",
        look: "A leader is paused or cut off. Meanwhile the other nodes elect a new leader, which acknowledges a \
               write. The old one does not know about that, and answers a read with the state before the write.",
        shows: "reads-see-done-writes",
        seed: 13,
        seeds: 200,
        nodes: 3,
        faults: &[Fault::Pause, Fault::RestartAround],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 6,
        overlook: &[],
    },
    Lesson {
        name: "recover-before-reads",
        rule: "A new leader answers reads only after it has applied everything that its phase 1 found.",
        broken: "It answers with the state that it had when it was elected.",
        look: "The old leader acknowledged a write and crashed. The new one holds that write but does not know yet \
               that it is chosen, and answers a read without it.",
        shows: "reads-see-done-writes",
        seed: 7,
        seeds: 200,
        nodes: 3,
        faults: &[Fault::Kill, Fault::Loss],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 15,
        overlook: &[],
    },
    Lesson {
        name: "ask-for-position",
        rule: "A follower answers a read from its own state only after it has applied the read position, which the \
               leader reports after the read has arrived.",
        broken: "It answers with its present state.",
        look: "A write is chosen and acknowledged. One follower does not know yet that it is chosen, and answers a \
               read with the state before the write.",
        shows: "reads-see-done-writes",
        seed: 1,
        seeds: 20,
        nodes: 3,
        faults: &[],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 2,
        overlook: &[],
    },
    Lesson {
        name: "wait-for-leases",
        rule: "A restarted acceptor promises nothing for the length of a lease, because it may have granted one.",
        broken: "It promises at once.",
        look: "A leader reaches only clients, and reads by its lease. The other nodes restart and forget the leases \
               that they granted. One of them is elected and acknowledges a write, and the old leader answers the \
               next read without it.",
        shows: "reads-see-done-writes",
        seed: 56,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::RestartAround],
        read_lease: Duration::from_secs(1),
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 4,
        overlook: &[],
    },
    Lesson {
        name: "run-writes-once",
        rule: "A write that is in the log twice changes the state once, and both copies have the same result.",
        broken: "The second copy runs again.",
        look: "A client loses a reply and repeats its write. Both copies are chosen, in two slots, and both run.",
        shows: "run-writes-once",
        seed: 5,
        seeds: 300,
        nodes: 3,
        faults: &[Fault::Kill, Fault::CutClient, Fault::LateDuplicate],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &["same-log-same-state", "no-false-alarm", "answers-fit-slot"],
    },
    Lesson {
        name: "keep-client-records",
        rule: "The record of a client stays for a while after the last of its writes could run.",
        broken: "The record is dropped as soon as no write of the client can run any more.",
        look: "A write runs, and its client does not get the reply. Some seconds later a client asks for the outcome. \
               Without the record, the answer is \"too late\": the write never ran and never will. The client would \
               repeat it, and it would run twice.",
        shows: "never-deny-proposed-write",
        seed: 67,
        seeds: 300,
        nodes: 3,
        faults: &[
            Fault::ClientDeath,
            Fault::CutClient,
            Fault::Kill,
            Fault::Partition,
            Fault::CutBothWays,
        ],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 15,
        overlook: &["same-log-same-state", "no-false-alarm", "answers-fit-slot"],
    },
    Lesson {
        name: "watch-without-gaps",
        rule: "A watch that goes on at another node begins there after the last revision that its client knows.",
        broken: "It begins with the next change at that node.",
        look: "The node of a watch dies. Its client connects to another one and watches again. What has changed in \
               between is never reported.",
        shows: "watch-without-gaps",
        seed: 1,
        seeds: 20,
        nodes: 3,
        faults: &[Fault::Kill, Fault::Reset],
        read_lease: Duration::ZERO,
        watchers: 1,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &[],
    },
    Lesson {
        name: "permit-by-present-file",
        rule: "A watch ends when the users file no longer lets its user read the keys.",
        broken: "The node judges a watch only when it begins.",
        look: "A client watches all keys. Then the users file takes its right to read them, and the node takes the file. \
               The client still learns every change.",
        shows: "permit-by-present-file",
        seed: 1,
        seeds: 300,
        nodes: 1,
        faults: &[],
        read_lease: Duration::ZERO,
        watchers: 1,
        lockers: 0,
        users: true,
        fault_seconds: 30,
        overlook: &[],
    },
    Lesson {
        name: "lock-from-sending",
        rule: "The holder of a lock counts its time to live from before it sent the request.",
        broken: "It counts from the answer.",
        look: "A client gets a lock, but its process stands still when the answer arrives. It counts from the moment at \
               which it goes on. The key expires before that time is over, and another client has the lock while the \
               first one still works under it.",
        shows: "one-lock-holder",
        seed: 8,
        seeds: 100,
        nodes: 1,
        faults: &[],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 3,
        users: false,
        fault_seconds: 10,
        overlook: &[],
    },
    Lesson {
        name: "upgrade-with-all",
        rule: "The version of the protocol rises only while every member is connected and knows the new one.",
        broken: "The leader raises it as soon as it knows the new version itself.",
        look: "The nodes of a cluster are replaced by a newer build, one after the other. The first one to lead changes \
               the version. The older builds cannot apply the log any more.",
        shows: "upgrade-with-all",
        seed: 3,
        seeds: 100,
        nodes: 3,
        faults: &[Fault::OtherBuild],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 6,
        overlook: &[],
    },
    Lesson {
        name: "expire-by-log-time",
        rule: "Sessions and keys expire by the time in the log, which is the same on all nodes.",
        broken: "Each node uses its own clock.",
        look: "The clocks of two machines differ. One node removes a session or a key that the other one keeps, and \
               from that slot on their states differ.",
        shows: "same-log-same-state",
        seed: 1,
        seeds: 20,
        nodes: 3,
        faults: &[],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 2,
        overlook: &["no-false-alarm"],
    },
    Lesson {
        name: "recover-before-votes",
        rule: "A node that lost its durable state votes only after its peers have shown it what it may have \
               promised.",
        broken: "It votes at once, as if it had never promised anything.",
        look: "A node helps to choose an entry and then loses its directory. It promises a new leader that it has \
               accepted nothing, and another entry is chosen in the same slot.",
        shows: "one-chosen-entry-per-slot",
        seed: 30,
        seeds: 100,
        nodes: 3,
        faults: &[Fault::EmptyDirectory, Fault::CutOneWay, Fault::Kill, Fault::Loss],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 10,
        overlook: &[
            "use-ballots-once",
            "log-time-never-falls",
            "promise-survives-restart",
            "synced-records-survive",
            "watermarks-never-fall",
            "no-false-alarm",
        ],
    },
    Lesson {
        name: "recover-from-the-whole",
        rule: "Only a peer with intact durable state can show a node what that node may have promised.",
        broken: "Every peer answers, even while it recovers itself.",
        look: "Two nodes lose their durable state, and each one tells the other that there was nothing to remember.",
        shows: "recover-from-the-whole",
        seed: 2,
        seeds: 100,
        nodes: 5,
        faults: &[Fault::EmptyDirectory, Fault::CutOneWay, Fault::Kill, Fault::Loss],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 10,
        overlook: &[],
    },
    Lesson {
        name: "match-data-to-cluster",
        rule: "A node joins a founded cluster only with data from the cluster's own log, or without data.",
        broken: "It joins with any data.",
        look: "A backup of another cluster is restored into one node. The node recovers and votes again. But it \
               takes the backup for the beginning of the cluster's log, and answers reads from it.",
        shows: "chosen-needs-quorum",
        seed: 2,
        seeds: 10,
        nodes: 3,
        faults: &[Fault::ForeignDirectory],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &[],
    },
    Lesson {
        name: "drop-forgotten-votes",
        rule: "Once a node is known to have a new incarnation, the votes of its old one do not count.",
        broken: "The leader continues to count them.",
        look: "A leader has the vote of a node that then loses its directory. The node asks its peers, and none of \
               them shows that vote, because they did not hear the leader. One more node accepts the entry, and the \
               leader considers it chosen and tells its client. The next leader need not meet any node that knows \
               the entry.",
        shows: "done-after-apply",
        seed: 1,
        seeds: 200,
        nodes: 5,
        faults: &[Fault::LostVote],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 4,
        overlook: &[],
    },
    Lesson {
        name: "alpha-window",
        rule: "A leader proposes at most α slots ahead of what it has applied, so it knows the voters of every slot that \
               it uses.",
        broken: "It goes on proposing until it switches to the next configuration.",
        look: "A leader proposes a configuration, and further writes after it. The old voters choose one of them in a \
               slot that already belongs to the new voters. None of those has seen it, and they propose another entry \
               for the same slot.",
        shows: "one-chosen-entry-per-slot",
        seed: 89,
        seeds: 600,
        nodes: 3,
        faults: &[Fault::SlowDisk],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 6,
        overlook: &["alpha-window"],
    },
    Lesson {
        name: "more-than-majority",
        rule: "More votes than a majority are a quorum, too.",
        broken: "Only an exact majority is a quorum.",
        look: "All nodes are healthy. The leader hears three of three nodes, which is not exactly two, and steps \
               down, again and again. The cluster serves only while a node is down.",
        shows: "liveness",
        seed: 1,
        seeds: 10,
        nodes: 3,
        faults: &[],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 1,
        overlook: &[],
    },
    Lesson {
        name: "backoff",
        rule: "A node that loses an election waits before the next one, longer each time.",
        broken: "It tries again at once.",
        look: "A node that does not hear the leader asks for pre-votes. The others hear the leader and refuse. The \
               node asks again, endlessly and without a pause.",
        shows: "backoff",
        seed: 18,
        seeds: 150,
        nodes: 3,
        faults: &[Fault::CutOneWay],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 20,
        overlook: &[],
    },
    Lesson {
        name: "pre-vote",
        rule: "A node that hears no leader asks whether a quorum would follow it before it takes a new ballot.",
        broken: "It takes a new ballot at once.",
        look: "A node is cut off and uses one ballot after the other. When it returns, its high ballot deposes a \
               leader that all other nodes were following.",
        shows: "pre-vote",
        seed: 8,
        seeds: 100,
        nodes: 3,
        faults: &[Fault::CutOneWay, Fault::CutBothWays, Fault::Partition],
        read_lease: Duration::ZERO,
        watchers: 0,
        lockers: 0,
        users: false,
        fault_seconds: 5,
        overlook: &[],
    },
];

impl Lesson {
    /// The lesson of this name.
    pub fn named(name: &str) -> Option<&'static Lesson> {
        LESSONS.iter().find(|lesson| lesson.name == name)
    }

    /// The world of a seed in which the rule is broken.
    ///
    /// # Panics
    /// If there is no rule of the lesson's name.
    pub fn options(&self, seed: u64) -> Options {
        let rules = Rules::KEPT.without(self.name).expect("a lesson has the name of a rule");
        Options {
            rules,
            ..self.kept(seed)
        }
    }

    /// The same world with all rules kept.
    pub fn kept(&self, seed: u64) -> Options {
        Options {
            nodes: Some(self.nodes),
            read_lease: Some(self.read_lease),
            watchers: Some(self.watchers),
            lockers: Some(self.lockers),
            redis_clients: Some(0),
            users: Some(self.users),
            members: (self.name == "alpha-window").then_some(true),
            faults: self.faults.iter().copied().fold(FaultSet::NONE, FaultSet::with),
            fault_duration: Duration::from_secs(self.fault_seconds),
            overlook: self.overlook.iter().map(ToString::to_string).collect(),
            ..Options::new(seed)
        }
    }

    /// A seed that fails in the way of the lesson, with its violation: the recorded one, else the first. `None`: the
    /// checker does not notice the broken rule.
    pub fn find(&self) -> Option<(u64, Violation)> {
        [self.seed].into_iter().chain(1..=self.seeds).find_map(|seed| {
            let violation = attempt(&self.options(seed), &Transcript::default()).err()?;
            // Another rule may be broken first. Then another seed shows the lesson better.
            (violation.rule == self.shows).then_some((seed, violation))
        })
    }

    /// Whether a seed runs without a violation when the rule is kept.
    pub fn holds(&self, seed: u64) -> bool {
        attempt(&self.kept(seed), &Transcript::default()).is_ok()
    }

    /// The smallest run that shows the lesson. `progress` receives a line of text now and then. `None`: the checker
    /// does not notice the broken rule.
    pub fn run(&self, progress: &mut dyn FnMut(&str)) -> Option<SmallestRun> {
        let (seed, _) = self.find()?;
        let budget = Budget {
            nodes_min: self.nodes,
            ..Budget::default()
        };
        shrink(&self.options(seed), budget, progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::narrate::RULES;

    #[test]
    fn every_rule_except_one_of_leases_has_a_lesson_in_the_same_order() {
        let names: Vec<&str> = LESSONS.iter().map(|lesson| lesson.name).collect();
        let taught = Rules::names().filter(|name| !["lease-from-sending", "effects-need-their-base"].contains(name));
        assert_eq!(names, taught.collect::<Vec<_>>());
        for lesson in &LESSONS {
            let judged = lesson.overlook.iter().chain([&lesson.shows]);
            for rule in judged {
                assert!(RULES.iter().any(|(name, _)| name == rule), "{}: {rule}", lesson.name);
            }
            assert_eq!(lesson.options(1).rules.broken(), [lesson.name]);
            assert_eq!(lesson.kept(1).rules, Rules::KEPT);
        }
    }
}
