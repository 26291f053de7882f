//! The lessons on reads, clients and changes of the cluster.

use super::PLAIN;
use crate::sim::faults::Fault;
use crate::sim::lessons::Lesson;
use std::time::Duration;

/// The pattern of a reply to a write.
const ACKNOWLEDGED: &str = "* -> c* written, slot=$slot | * -> c* then [*], slot=$slot | * -> c* else [*], slot=$slot | \
                            * -> c* cas_failed *, slot=$slot | * -> c* opened *, slot=$slot";

#[rustfmt::skip] // one line for a pattern, and one for its note
pub(super) const LESSONS: &[Lesson] = &[
    Lesson {
        name: "confirm-reads",
        topic: "Reads",
        rule: "A leader answers a read only after a quorum has confirmed that it still leads.",
        broken: "A node that believes that it leads answers at once.",
        look: "The other nodes replace a leader that is paused or cut off, and acknowledge a write. The old leader \
               does not know about that, and answers a read with the state before the write.",
        shows: "reads-see-done-writes",
        steps: &[
            ("$node leads with ballot",
             "$node becomes the leader."),
            ("$other leads with ballot",
             "$other replaces it, and $node does not notice."),
            (ACKNOWLEDGED,
             "The client is told that its write is done."),
            ("c* -> $node asks: get | c* -> $node asks: list",
             "A read reaches $node, which still believes that it leads."),
            ("VIOLATION *: $node answers a read *slot $slot was acknowledged",
             "A round of heartbeats would have shown $node that it is no longer the leader."),
        ],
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
        steps: &[
            ("slot $slot is chosen",
             "A majority has accepted slot $slot."),
            ("$node leads with ballot",
             "$node takes over. It must have slot $slot chosen again before it can apply it."),
            ("VIOLATION *: $node *slot $slot was acknowledged",
             "It does not wait for that, so the read misses the write."),
        ],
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
        steps: &[
            ("slot $slot is chosen",
             "Followers learn this only with the next message from the leader."),
            (ACKNOWLEDGED,
             "The client is told that its write is done."),
            ("c* -> $node asks: get | c* -> $node asks: list",
             "A later read reaches the follower $node."),
            ("VIOLATION *: $node answers a read *slot $slot was acknowledged",
             "The leader would have told $node to wait for slot $slot."),
        ],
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
        steps: &[
            ("$node holds a *lease for",
             "While its read lease lasts, $node answers reads without asking anybody."),
            ("$other starts",
             "$other restarts, and forgets the lease that it has granted."),
            ("$other leads with ballot",
             "It is elected before the old lease has ended."),
            (ACKNOWLEDGED,
             "The client is told that its write is done."),
            ("VIOLATION *: $node answers a read *slot $slot was acknowledged",
             "$node still trusts its lease."),
        ],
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
        look: "A write reaches the cluster twice, as a retry or as a duplicate. Both copies are chosen, in two slots, \
               and both run.",
        shows: "run-writes-once",
        steps: &[
            ("slot $first is chosen",
             "The write runs for the first time."),
            ("slot $slot is chosen",
             "A second copy is chosen. It should only repeat the first reply."),
            ("VIOLATION *: * in slot $slot, but it already ran in slot $first",
             "It runs again, and may undo the writes in between."),
        ],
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
        steps: &[
            ("slot $slot is chosen",
             "The write runs. A few seconds later, the record of its client is dropped."),
            ("c* -> $node asks: settle",
             "A client asks what has become of the write."),
            ("VIOLATION *: $node says *it ran in slot $slot",
             "No record is left, which looks as if the write had never arrived."),
        ],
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
        look: "Two nodes apply the same entry at different times of their own clocks. They store different deadlines \
               for a session or a key, and from that slot on their states differ.",
        shows: "same-log-same-state",
        steps: &[
            ("slot $slot is chosen",
             "All nodes apply the same entry."),
            ("VIOLATION *: $node has applied slot $slot",
             "$node has used its own clock, so a session or a key would expire there at another time."),
        ],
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
        steps: &[
            ("$client -> $node asks: watch *after=$known",
             "The client has seen all changes up to revision $known, and resumes its watch."),
            ("$node -> $client [*] up to revision",
             "$node begins at its current revision instead."),
            ("VIOLATION *: a watch of $client knows revision $known",
             "The client will never learn of these changes."),
        ],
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
        steps: &[
            ("c$first has the lock with token",
             "Client $first counts the TTL from the answer. The cluster has been counting since the request."),
            ("c$second has the lock with token",
             "The key has expired, so client $second gets the lock."),
            ("VIOLATION *: client $second has the lock *and client $first counts",
             "Both work under the lock at the same time."),
        ],
        seed: 8,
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
        steps: &[
            ("c$client has the permission Nothing | c$client has the permission Gone",
             "The users file removes the right to read. The node loads it a moment later."),
            ("slot * is chosen",
             "A key changes that client $client is watching."),
            ("VIOLATION *: client $client",
             "The watch should have ended when the node loaded the file."),
        ],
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
        steps: &[
            ("slot * is chosen at ballot $old: configuration",
             "New voters take over at the slot that this entry names."),
            ("slot $slot is chosen at ballot $old",
             "The old voters choose an entry for slot $slot, which is no longer theirs."),
            ("* leads with ballot $new",
             "The new voters have never seen that entry, so they consider the slot free."),
            ("VIOLATION *: slot $slot: * is chosen at $old, and * at $new",
             "A majority of the old voters and one of the new voters need not share a node."),
        ],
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
        steps: &[
            ("$node leads with ballot",
             "$node runs the new build, and becomes the leader."),
            ("VIOLATION *: $node proposes version",
             "It does not wait until all members are known to support that version."),
        ],
        seed: 3,
        seeds: 100,
        faults: &[Fault::OtherBuild],
        fault_seconds: 6,
        ..PLAIN
    },
];
