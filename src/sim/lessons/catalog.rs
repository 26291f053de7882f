//! The lessons in teaching order.

use super::Lesson;
use crate::faults::Fault;
use std::time::Duration;

/// Three nodes without faults, which most lessons extend.
const PLAIN: Lesson = Lesson {
    name: "",
    topic: "",
    rule: "",
    broken: "",
    look: "",
    shows: "",
    seed: 1,
    seeds: 1,
    fault_seconds: 1,
    nodes: 3,
    faults: &[],
    read_lease: Duration::ZERO,
    watchers: 0,
    lockers: 0,
    users: false,
    overlook: &[],
};

/// Every lesson. A few rules have none, because golden scripts show them.
pub const LESSONS: &[Lesson] = &[
    Lesson {
        name: "majority",
        topic: "Quorums",
        rule: "A quorum is at least a majority, so any two quorums share a node.",
        broken: "One node less is enough.",
        look: "Two of five nodes take a write as chosen. Two others elect a leader that never hears of it, and take \
               another one for the same slot.",
        shows: "chosen-needs-quorum",
        seed: 1,
        seeds: 10,
        faults: &[Fault::Partition],
        fault_seconds: 5,
        overlook: &["highest-ballot-wins"],
        ..PLAIN
    },
    Lesson {
        name: "count-votes-once",
        topic: "Quorums",
        rule: "A quorum is a set of distinct nodes: a vote that arrives twice counts once.",
        broken: "Every ACCEPTED counts, whichever node sent it.",
        look: "The leader receives the same vote twice, considers the slot chosen without a majority, and tells its \
               client. The next leader need not meet any of these voters.",
        shows: "done-after-apply",
        seed: 8,
        seeds: 60,
        nodes: 5,
        faults: &[Fault::Duplicate, Fault::Loss, Fault::CutOneWay, Fault::CutBothWays],
        fault_seconds: 20,
        overlook: &["chosen-needs-quorum", "never-propose-over-chosen"],
        ..PLAIN
    },
    Lesson {
        name: "more-than-majority",
        topic: "Quorums",
        rule: "More votes than a majority are a quorum, too.",
        broken: "Only an exact majority is a quorum.",
        look: "All nodes are healthy. The leader hears three of three nodes, which is not exactly two, and steps \
               down.",
        shows: "liveness",
        seed: 1,
        seeds: 10,
        fault_seconds: 1,
        ..PLAIN
    },
    Lesson {
        name: "highest-ballot-wins",
        topic: "Ballots and promises",
        rule: "For each slot, a new leader proposes the entry that its quorum of promises reports at the highest \
               ballot.",
        broken: "It proposes the entry that the first promise reports.",
        look: "Two nodes hold different entries for one slot, accepted at different ballots. The newer one is chosen \
               already, but the new leader proposes the older one.",
        shows: "highest-ballot-wins",
        seed: 9,
        seeds: 300,
        faults: &[Fault::Kill, Fault::CutOneWay, Fault::RestartAround],
        fault_seconds: 10,
        ..PLAIN
    },
    Lesson {
        name: "use-ballots-once",
        topic: "Ballots and promises",
        rule: "A ballot is used once, also across restarts: the next one is above every ballot on disk.",
        broken: "A restarted node derives its next ballot from what it hears, not from its disk.",
        look: "A leader restarts, and proposes another value at the same ballot. The next leader finds both values, \
               and takes the wrong one.",
        shows: "use-ballots-once",
        seed: 7,
        seeds: 40,
        faults: &[Fault::Kill],
        fault_seconds: 4,
        ..PLAIN
    },
    Lesson {
        name: "promise-survives-restart",
        topic: "Ballots and promises",
        rule: "A restarted node reads its promised ballot from disk and keeps the promise.",
        broken: "The restart skips the records of promises.",
        look: "A node promises a ballot and restarts. Then it accepts an entry of an older leader, below its own \
               promise.",
        shows: "never-accept-below-promise",
        seed: 88,
        seeds: 1000,
        faults: &[Fault::Duel, Fault::KillInOperation, Fault::CutOneWay, Fault::SlowDisk],
        fault_seconds: 5,
        overlook: &["promise-survives-restart", "sync-before-promise"],
        ..PLAIN
    },
    Lesson {
        name: "compare-ballots",
        topic: "Ballots and promises",
        rule: "When a leader says that a slot is chosen, that proves only an entry that was accepted at its own ballot.",
        broken: "A follower takes whatever it has accepted in that slot as chosen, at any ballot.",
        look: "A follower still holds an entry that an older leader proposed in vain. The new leader says that this \
               slot is chosen, and the follower mistakes the old entry for the chosen one.",
        shows: "chosen-needs-quorum",
        seed: 8,
        seeds: 300,
        faults: &[Fault::CutOneWay, Fault::CutBothWays, Fault::Partition, Fault::Loss],
        fault_seconds: 4,
        ..PLAIN
    },
    Lesson {
        name: "apply-without-holes",
        topic: "Ballots and promises",
        rule: "Entries are applied in the order of their slots. A node waits for a missing one.",
        broken: "A node applies chosen entries after a gap at once.",
        look: "Slot 2 is chosen before slot 1. The leader applies it, and never applies slot 1.",
        shows: "same-log-same-state",
        seed: 2,
        seeds: 20,
        faults: &[Fault::Loss, Fault::Reorder],
        fault_seconds: 5,
        ..PLAIN
    },
    Lesson {
        name: "backoff",
        topic: "Elections",
        rule: "A node that loses an election waits before the next one, longer each time.",
        broken: "It tries again at once.",
        look: "Two candidates keep outbidding each other, and neither has the time to win.",
        shows: "backoff",
        seed: 18,
        seeds: 150,
        faults: &[Fault::CutOneWay],
        fault_seconds: 20,
        ..PLAIN
    },
    Lesson {
        name: "pre-vote",
        topic: "Elections",
        rule: "A node that hears no leader asks whether a quorum would follow it before it takes a new ballot.",
        broken: "It takes a new ballot at once.",
        look: "A node that does not hear the leader takes a higher ballot. When its PREPARE gets through, it deposes \
               a leader that a majority was following.",
        shows: "pre-vote",
        seed: 8,
        seeds: 100,
        faults: &[Fault::CutOneWay, Fault::CutBothWays, Fault::Partition],
        fault_seconds: 5,
        ..PLAIN
    },
    Lesson {
        name: "sync-before-promise",
        topic: "Disks",
        rule: "An acceptor syncs a promise to disk before it sends it.",
        broken: "PROMISE is sent before the sync.",
        look: "A node promises a ballot and loses power before the promise is on its disk. After the restart it votes \
               for an older ballot, while the new leader relies on the promise.",
        shows: "promise-survives-restart",
        seed: 8,
        seeds: 300,
        faults: &[Fault::PowerCutInOperation, Fault::PowerCut, Fault::SlowDisk],
        fault_seconds: 6,
        overlook: &["sync-before-promise"],
        ..PLAIN
    },
    Lesson {
        name: "sync-before-own-vote",
        topic: "Disks",
        rule: "A leader counts its own vote only after it is synced, like any other vote.",
        broken: "It counts its own vote at once.",
        look: "The leader's disk is slower than that of a follower. With that follower's vote, the leader considers \
               the slot chosen, although only one disk holds the entry. A power failure at the leader undoes it.",
        shows: "chosen-needs-quorum",
        seed: 1,
        seeds: 300,
        faults: &[Fault::SlowDisk],
        fault_seconds: 3,
        ..PLAIN
    },
    Lesson {
        name: "sync-covers-its-unit",
        topic: "Disks",
        rule: "The end of a sync proves only the records that were written before it began.",
        broken: "It counts for all records so far, also those that arrived during the sync.",
        look: "An ACCEPT arrives while its node syncs earlier records. That sync ends, and the node votes for the new \
               entry, too, which is in its memory alone.",
        shows: "sync-before-promise",
        seed: 1,
        seeds: 300,
        faults: &[Fault::SlowDisk],
        fault_seconds: 3,
        ..PLAIN
    },
    Lesson {
        name: "recover-before-votes",
        topic: "Disks",
        rule: "A node that lost its durable state votes only after its peers have shown it what it may have \
               promised.",
        broken: "It votes at once, as if it had never promised anything.",
        look: "A node helps to choose an entry and then loses its directory. It votes again as if it had accepted \
               nothing, and another entry is chosen in the same slot.",
        shows: "one-chosen-entry-per-slot",
        seed: 30,
        seeds: 100,
        faults: &[Fault::EmptyDirectory, Fault::CutOneWay, Fault::Kill, Fault::Loss],
        fault_seconds: 10,
        overlook: &[
            "recovered-disk-has-chosen",
            "every-quorum-has-chosen",
            "use-ballots-once",
            "log-time-never-falls",
            "promise-survives-restart",
            "synced-records-survive",
            "watermarks-never-fall",
            "no-false-alarm",
        ],
        ..PLAIN
    },
    Lesson {
        name: "recover-from-the-whole",
        topic: "Disks",
        rule: "Only a peer with intact durable state can show a node what that node may have promised.",
        broken: "Every peer answers, even while it recovers itself.",
        look: "Two nodes help to choose an entry, and lose their durable state. They assure each other that there was \
               nothing, and another entry is chosen in the same slot.",
        shows: "recover-from-the-whole",
        seed: 2,
        seeds: 100,
        nodes: 5,
        faults: &[Fault::EmptyDirectory, Fault::CutOneWay, Fault::Kill, Fault::Loss],
        fault_seconds: 10,
        ..PLAIN
    },
    Lesson {
        name: "drop-forgotten-votes",
        topic: "Disks",
        rule: "Once a node is known to have a new incarnation, the votes of its old one do not count.",
        broken: "The leader continues to count them.",
        look: "A candidate has the promise of a node that then loses its directory, and helps the old leader to \
               choose an entry. The candidate wins with the forgotten promise, and never hears of that entry.",
        shows: "done-after-apply",
        seed: 1,
        seeds: 200,
        nodes: 5,
        faults: &[Fault::LostVote],
        fault_seconds: 4,
        ..PLAIN
    },
    Lesson {
        name: "match-data-to-cluster",
        topic: "Disks",
        rule: "A node joins a founded cluster only with data from the cluster's own log, or without data.",
        broken: "It joins with any data.",
        look: "A backup of another cluster is restored into one node, which then joins. It mistakes the backup for \
               the beginning of this cluster's log.",
        shows: "chosen-needs-quorum",
        seed: 2,
        seeds: 10,
        faults: &[Fault::ForeignDirectory],
        fault_seconds: 5,
        ..PLAIN
    },
    Lesson {
        name: "confirm-reads",
        topic: "Reads",
        rule: "A leader answers a read only after a quorum has confirmed that it still leads.",
        broken: "A node that believes that it leads answers at once.",
        look: "The other nodes replace a leader that is cut off, and acknowledge a write. The old leader does not \
               know about that, and answers a read with the state before the write.",
        shows: "reads-see-done-writes",
        seed: 13,
        seeds: 200,
        faults: &[Fault::Pause, Fault::RestartAround],
        fault_seconds: 6,
        ..PLAIN
    },
    Lesson {
        name: "recover-before-reads",
        topic: "Reads",
        rule: "A new leader answers reads only after it has applied everything that its phase 1 found.",
        broken: "It answers with the state that it had when it was elected.",
        look: "The old leader acknowledged a write. The new one holds that write but does not know yet that it is \
               chosen, and serves a read without it.",
        shows: "reads-see-done-writes",
        seed: 74,
        seeds: 200,
        faults: &[Fault::Kill, Fault::Loss],
        fault_seconds: 15,
        ..PLAIN
    },
    Lesson {
        name: "ask-for-position",
        topic: "Reads",
        rule: "A follower answers a read from its own state only after it has applied the read position, which the \
               leader reports after the read has arrived.",
        broken: "It answers with its current state.",
        look: "A write is chosen and acknowledged. One follower does not know yet that it is chosen, and answers a \
               read with the state before the write.",
        shows: "reads-see-done-writes",
        seed: 1,
        seeds: 20,
        fault_seconds: 2,
        ..PLAIN
    },
    Lesson {
        name: "wait-for-leases",
        topic: "Reads",
        rule: "A restarted acceptor promises nothing for the length of a lease, because it may have granted one.",
        broken: "It promises at once.",
        look: "A leader reaches only clients, and reads by its lease. The other nodes restart and forget the leases \
               that they granted. One of them is elected and acknowledges a write, and the old leader answers the \
               next read without it.",
        shows: "reads-see-done-writes",
        seed: 1,
        seeds: 300,
        faults: &[Fault::RestartAround],
        read_lease: Duration::from_secs(1),
        fault_seconds: 4,
        overlook: &["lease-binds-quorum"],
        ..PLAIN
    },
    Lesson {
        name: "run-writes-once",
        topic: "Clients",
        rule: "A write that is in the log twice changes the state once, and both copies have the same result.",
        broken: "The second copy runs again.",
        look: "A client retries a write whose reply was lost. Both copies are chosen, in two slots, and both run.",
        shows: "run-writes-once",
        seed: 5,
        seeds: 300,
        faults: &[Fault::Kill, Fault::CutClient, Fault::LateDuplicate],
        fault_seconds: 5,
        overlook: &["same-log-same-state", "no-false-alarm", "answers-fit-slot"],
        ..PLAIN
    },
    Lesson {
        name: "keep-client-records",
        topic: "Clients",
        rule: "The record of a client stays for a while after the last of its writes could run.",
        broken: "The record is dropped as soon as no write of the client can run any more.",
        look: "A write runs, and some seconds later a client asks for its outcome. Without the record, the answer is \
               that the write never ran and never will. The client would repeat it, and it would run twice.",
        shows: "never-deny-proposed-write",
        seed: 67,
        seeds: 300,
        faults: &[Fault::ClientDeath, Fault::CutClient, Fault::Kill, Fault::Partition, Fault::CutBothWays],
        fault_seconds: 15,
        overlook: &["same-log-same-state", "no-false-alarm", "answers-fit-slot"],
        ..PLAIN
    },
    Lesson {
        name: "expire-by-log-time",
        topic: "Clients",
        rule: "Sessions and keys expire by the time in the log, which is the same on all nodes.",
        broken: "Each node uses its own clock.",
        look: "Two nodes apply the same entry at different times of their own clocks. One of them removes a key, and \
               the other keeps it.",
        shows: "same-log-same-state",
        seed: 1,
        seeds: 20,
        fault_seconds: 2,
        overlook: &["no-false-alarm"],
        ..PLAIN
    },
    Lesson {
        name: "watch-without-gaps",
        topic: "Clients",
        rule: "A watch that resumes at another node begins there after the last revision that its client knows.",
        broken: "It begins with the next change at that node.",
        look: "A client resumes its watch after an interruption. The changes in between are never reported.",
        shows: "watch-without-gaps",
        seed: 1,
        seeds: 20,
        faults: &[Fault::Kill, Fault::Reset],
        watchers: 1,
        fault_seconds: 5,
        ..PLAIN
    },
    Lesson {
        name: "lock-from-sending",
        topic: "Clients",
        rule: "The holder of a lock counts its TTL from before it sent the request.",
        broken: "It counts from the answer.",
        look: "A client gets a lock, but learns of it late, for instance because its process is paused. It counts the \
               TTL from then on. The key expires earlier, and another client gets the lock while the first one still \
               works under it.",
        shows: "one-lock-holder",
        seed: 7,
        seeds: 100,
        nodes: 1,
        lockers: 3,
        fault_seconds: 10,
        ..PLAIN
    },
    Lesson {
        name: "permit-by-present-file",
        topic: "Clients",
        rule: "A watch ends when the users file no longer lets its user read the keys.",
        broken: "The node authorizes a watch only when it begins.",
        look: "A client watches some keys. Then a new users file removes its right to read them. The client still \
               learns every change.",
        shows: "permit-by-present-file",
        seed: 1,
        seeds: 300,
        nodes: 1,
        watchers: 1,
        users: true,
        fault_seconds: 30,
        ..PLAIN
    },
    Lesson {
        name: "alpha-window",
        topic: "Changing the cluster",
        rule: "A leader proposes at most α slots ahead of what it has applied, so it knows the voters of every slot \
               that it uses.",
        broken: "It keeps proposing until it switches to the next configuration.",
        look: "A leader proposes a configuration, and further writes after it. The old voters choose one of them in a \
               slot that already belongs to the new voters. None of those has seen it, and they propose another entry \
               for the same slot.",
        shows: "one-chosen-entry-per-slot",
        seed: 89,
        seeds: 600,
        faults: &[Fault::SlowDisk],
        fault_seconds: 6,
        overlook: &["alpha-window"],
        ..PLAIN
    },
    Lesson {
        name: "upgrade-with-all",
        topic: "Changing the cluster",
        rule: "The protocol version rises only while every member is connected and knows the new one.",
        broken: "The leader raises it as soon as it knows the new version itself.",
        look: "The nodes of a cluster are replaced by a newer build, one after the other. A leader raises the version \
               although another node is down or runs an older build, which could not apply the log any more.",
        shows: "upgrade-with-all",
        seed: 43,
        seeds: 100,
        faults: &[Fault::OtherBuild],
        fault_seconds: 6,
        ..PLAIN
    },
];
