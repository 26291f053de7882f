//! Multi-Paxos: a few nodes agree on one ordered log of entries, as long as a majority of them can talk to each other.
//!
//! If every node applies the same entries in the same order to a deterministic state machine, all nodes have the same
//! state. This package produces that order. It does not know what an entry means, and it does no I/O: time, messages
//! and completed disk syncs are inputs, and the records to write and the messages to send are outputs.
//!
//! Nodes may crash, restart and pause. Messages may be lost, delayed, duplicated and reordered. Nodes do not lie.
//!
//! To use the package, read [Interface](#interface) and [Rules for the caller](#rules-for-the-caller). The sections before
//! them explain how it works.
//!
//! # Choosing one entry
//!
//! The log is a sequence of numbered [`Slot`]s, and each slot is a separate decision. Every node plays three roles: its
//! *proposer* suggests entries, its *acceptor* votes on them, and its *learner* collects the results. An [`Entry`] is
//! *chosen* once a quorum of acceptors, which is any majority, has accepted it at the same [`Ballot`].
//!
//! A ballot identifies one attempt to lead. It is a pair, written `round.node`, so ballots are totally ordered and no
//! two nodes share one. A proposer uses its ballot in two phases:
//!
//! 1. It sends PREPARE. An acceptor that has promised no higher ballot answers with PROMISE: it will refuse all lower
//!    ballots from now on, and it reports what it has already accepted.
//! 2. With promises from a quorum, the proposer sends ACCEPT. If any promise reported an entry for the slot, it **must
//!    propose the reported entry with the highest ballot**. Otherwise it is free to propose its own. An acceptor
//!    answers with ACCEPTED unless it has promised a higher ballot in the meantime.
//!
//! This is safe because any two quorums share a node. Suppose `x` is chosen at ballot `b`. The phase 1 of any higher
//! ballot hears from at least one acceptor that voted for `x`, and that vote came before the promise, or it would have
//! been refused. So some promise reports an entry at `b` or above. By induction every proposal since `b` was `x`, so
//! the new proposer proposes `x` too. A slot can be chosen many times, but always with the same entry.
//!
//! # From one slot to a log
//!
//! Phase 1 does not depend on the entry, so a proposer runs it once for all slots that it does not know to be chosen.
//! If it succeeds, it is the *leader*, and each further entry costs one round trip:
//!
//! ```text
//!  n1 (leader)                        n2                  n3
//!   |-- PREPARE 2.1 from slot 8 ------>|------------------->|    once per election
//!   |<- PROMISE 2.1, no votes ---------|                    |    n1 and n2 are a quorum
//!   |                                  |                    |
//!   |-- ACCEPT 2.1 slot 8 ------------>|------------------->|    once per entry
//!  sync                               sync                 sync
//!   |<- ACCEPTED 2.1 slot 8 -----------|                    |    slot 8 is chosen
//!   |-- ACCEPT slot 9, chosen_upto=8 ->|------------------->|    the followers learn that
//! ```
//!
//! Several slots can be open at once, and they may be chosen in any order. They are applied strictly in slot order, so
//! a new leader must finish whatever its predecessor left open. It proposes the reported entries again at its own
//! ballot, and fills the gaps between them with no-ops. Unlike in Raft, a node does not need an up-to-date log to be
//! elected, because phase 1 tells it what it is missing.
//!
//! Acceptors discard their votes for the chosen prefix of the log. Those slots would look empty in phase 1, so a
//! promise also says where that prefix ends. The new leader fetches these entries and proposes nothing there.
//!
//! # Learning
//!
//! Only the leader counts votes. Its ACCEPT and HEARTBEAT messages carry a *watermark*, `chosen_upto`, which says that
//! all slots up to there are chosen, but not which entries they hold. A follower may still have an entry from an older
//! ballot that lost. So it trusts its own copy only if it accepted it at the ballot of the watermark, and fetches the
//! rest from a peer.
//!
//! # Durability
//!
//! The argument above fails if an acceptor forgets a promise or a vote. PREPARE, PROMISE and ACCEPTED, and the leader's
//! own vote, therefore wait until the record behind them is synced. The replica never blocks for that. It asks for a
//! [`Write`], queues what depends on it, and releases the queue when it is told that the record is durable. ACCEPT
//! claims nothing about the leader's disk and leaves at once, so all disks sync in parallel.
//!
//! A node that has lost its disk must not vote as if nothing had happened. It takes a new [`Incarnation`], copies the
//! promises and votes of enough peers to overlap every past quorum, and only then votes again.
//!
//! # Elections
//!
//! Two nodes that both believe they lead cannot corrupt the log, but they can keep outbidding each other. Elections
//! exist only to make progress. A follower that hears no leader for a randomized timeout first asks for a *pre-vote*,
//! which peers refuse while they still hear one. So a node that returns from a partition does not depose a healthy
//! leader. The loser of an election backs off, and a leader that hears no quorum steps down.
//!
//! # Reads
//!
//! A leader may have been replaced without knowing it, so its own state is not enough for a linearizable read. It sends
//! a numbered round of heartbeats after the read has arrived. If a quorum answers, no higher ballot had won by then,
//! and the read needs no log entry. A new leader must also have applied all slots that phase 1 reported, because its
//! predecessor may have acknowledged them. The [`Ticket`] of a read holds both conditions.
//!
//! With *read leases*, acceptors also promise to ignore other proposers for a while, and the leader skips the round.
//! They are the only part of this package whose safety depends on clocks: their rates must be close.
//!
//! # Changing the members
//!
//! The members are themselves agreed in the log. A [`Configuration`] that is chosen in slot s takes over after slot
//! s + α, and a leader never proposes more than α slots ahead of what it has applied. So it always knows whose votes
//! count in a slot, and each slot has one set of voters. Ballots carry the number of their configuration, and the new
//! voters begin with a phase 1 of their own.
//!
//! # Interface
//!
//! A [`Replica`] is one node's part in all of this. Its methods append [`Output`]s to an [`Outbox`], which the caller
//! drains and carries out in order. A program whose members never change needs only these calls:
//!
//! | when | call |
//! |---|---|
//! | at startup | [`Replica::with_fixed_members`], with the stored records |
//! | a [`Message`] arrives | [`Replica::on_message`] |
//! | a connection to a peer is new | [`Replica::on_link_up`] |
//! | [`Replica::deadline`] has passed | [`Replica::on_deadline`] |
//! | a client writes or reads | [`Replica::begin_write`] or [`Replica::begin_read`], which return a [`Ticket`] |
//! | records have been synced | [`Outbox::note_synced`] |
//! | after any number of these | [`Replica::release`], then [`Replica::next_to_apply`] until it returns `None` |
//! | entries were applied, or none was left | [`Replica::judge`] for the tickets that wait |
//!
//! This is a whole caller for a cluster of one node, whose disk is a vector:
//!
//! ```
//! use synod_paxos::election::Timing;
//! use synod_paxos::time::Time;
//! use synod_paxos::*;
//!
//! fn entry(kind: EntryKind, body: &'static [u8]) -> Entry {
//!     Entry { kind, stamp: LogTime(0), body: body.into(), crc: crc32fast::hash(body) }
//! }
//!
//! /// Ends a turn of the event loop, and returns the entries to apply.
//! fn finish_turn(replica: &mut Replica, now: Time, out: &mut Outbox, disk: &mut Vec<Write>) -> Vec<Entry> {
//!     let mut chosen = Vec::new();
//!     loop {
//!         replica.release(now, out);
//!         while let Some((_slot, entry)) = replica.next_to_apply() {
//!             chosen.push(entry);
//!         }
//!         if out.is_empty() {
//!             return chosen;
//!         }
//!         for output in out.drain() {
//!             if let Output::Write(record) = output {
//!                 disk.push(record); // with peers, there would also be messages to send
//!             }
//!         }
//!         out.note_synced(out.written()); // a real disk is synced first
//!     }
//! }
//!
//! let node = NodeId(1);
//! let members = [(node, Incarnation::first(0x5eed))].into();
//! let noop = || entry(EntryKind::Noop, b"");
//! let config = FixedConfig { node, members, timing: Timing::default(), seed: 7, noop };
//! let mut disk = Vec::new();
//! let mut out = Outbox::default();
//! let mut replica = Replica::with_fixed_members(config, disk.clone(), Time::ZERO);
//!
//! // The node hears no leader, and elects itself.
//! let now = replica.deadline().unwrap();
//! replica.on_deadline(now, &mut out);
//! finish_turn(&mut replica, now, &mut out, &mut disk);
//!
//! let ticket = replica.begin_write(now, entry(EntryKind::Batch, b"hello"), &mut out)?;
//! assert_eq!(replica.judge(ticket), Verdict::Wait);
//! let chosen = finish_turn(&mut replica, now, &mut out, &mut disk);
//! assert_eq!(chosen[0].body, "hello");
//! assert_eq!(replica.judge(ticket), Verdict::Ready);
//! # Ok::<(), Declined>(())
//! ```
//!
//! `examples/small-node` in Synod's repository is a whole store with sockets and a disk, to copy from.
//! `synod_proto::wire::embedding` has the bytes of messages, records and entries.
//!
//! # Rules for the caller
//!
//! The replica cannot check these rules. If you break one of the first eight, clients get wrong answers.
//!
//! | | rule | what breaks otherwise |
//! |---|---|---|
//! | 1 | Call [`Outbox::note_synced`] only after the sync has returned. If a write or sync fails, end the process. | A power cut erases votes that have been counted, and acknowledged writes with them. A second sync can succeed although the kernel has dropped the data. |
//! | 2 | At startup, sync the log, and pass all its records in order. Drop only a tail that was never reported as synced. | After `kill -9`, the log may end with records that are only in the page cache. The replica would vouch for them. |
//! | 3 | Give each new log a random [`Incarnation`]. Store those of all members before the first start of a replica, and never replace one. Accept a peer's only once that peer has accepted this node's. | A node whose disk was wiped votes as if it had never voted, so a second entry is chosen for a slot. The same happens if you restore an older copy of a log, which incarnations do not reveal. |
//! | 4 | Give all nodes the same members, run one process for each, and pass on only undamaged messages of this cluster, with their true sender. | Two quorums need not share a node. |
//! | 5 | Answer a write only if its ticket is [`Verdict::Ready`]. Report [`Verdict::Lost`] as *unknown*, never as *failed*. | A deposed leader acknowledges a write whose slot holds another entry. Or a write that has "failed" takes effect later. |
//! | 6 | Answer a read only with a ready ticket that was issued after the read arrived. | A deposed leader, or a new one that has not caught up, returns stale data. |
//! | 7 | Apply every entry, in order, with a result that depends only on the entries so far. Check a command before you propose it. | A clock, a random number or the order of a hash map makes the nodes differ. An entry that cannot be applied stops every node, after every restart. |
//! | 8 | If clients retry writes, number the writes, and skip duplicates when you *apply* them. | A write with an unknown outcome may be chosen after all, even after later ones, so its retry runs twice. |
//! | 9 | Keep one [`Outbox`] for the life of the replica, carry out all its outputs in order, and call [`Replica::release`] after inputs and after each sync. | Records are miscounted, or promises and votes never leave. |
//! | 10 | Pass a time that never runs backwards, and call [`Replica::on_deadline`] when it is due. Ask for the deadline again after each turn. | No leader is elected, and lost messages are not repeated. |
//! | 11 | Reconnect to peers, and call [`Replica::on_link_up`] then. Keep each entry small enough for one message. | The nodes wait for their timeouts. An entry that cannot be sent blocks all later slots. |
//!
//! Snapshots, changes of members and the replacement of a lost disk need [`Replica::new`] and many further calls.
//! `synod-engine` is their only caller, and `docs/internals/safety.md` has their rules.
//!
//! # Guarantees
//!
//! * No slot ever has two different chosen entries, whatever the timing.
//! * Entries are handed out in slot order, without gaps, and only after they are chosen.
//! * Entries keep being chosen while a quorum is up, can write to disk, and exchanges messages in time.
//!
//! A proposed entry is not promised its slot: if the leader is replaced, another entry may be chosen there. Invariants
//! have names such as `sync-before-promise`, which appear in comments, assertions and `docs/internals/invariants.md`.
//! [`rules`] lets the simulator break some of them on purpose, to show what each is for.
//!
//! # Reading order
//!
//! 1. `ballot`, `entry`, `message`, `membership`: the vocabulary, and quorums.
//! 2. `replica::phase1`, `replica::phase2`: the algorithm, with the rules in `acceptor` and `promises`.
//! 3. `proposer`, `learner`: the state of those roles. `replica::interface`, `ticket`, `outbox`: what the caller sees.
//! 4. `election`, `rounds`, `read_lease`: when to campaign, and how a leader knows that it still leads.
//! 5. `identity`, `recovery`, `digests`: nodes that lose their disk, and nodes whose state has diverged.
//! 6. `configuration`, `replica::reconfiguration`: changing the members.
//! 7. `window`, `replica::fetches`: catching up quickly over a long link. Safety does not depend on them.
//!
//! `docs/paxos.md` is a longer introduction, `docs/internals/put.md` follows one write through the server, and
//! `docs/internals/safety.md` has the proofs. The algorithm is from Lamport, "Paxos Made Simple" (2001).
//!
//! Not here: the bytes of messages and records (`synod-proto`). The meaning of entries, batching, deduplication of
//! retried writes, the barrier that a new leader applies before it serves, snapshots and the disk (`synod-engine`).

pub mod acceptor;
pub mod ballot;
pub mod configuration;
mod digests;
pub mod election;
mod election_timeout;
pub mod entry;
pub mod identity;
pub mod ids;
mod learner;
pub mod membership;
pub mod message;
mod outbox;
mod promises;
mod proposer;
pub mod read_lease;
pub mod recovery;
pub mod replica;
mod rounds;
pub mod rules;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
mod ticket;
pub mod time;
pub mod window;

pub use ballot::{Ballot, NodeId, Slot};
pub use configuration::{Announcement, Configuration, Configurations, Member, MemberRole};
pub use digests::Health;
pub use entry::{Entry, EntryKind, LogTime};
pub use identity::{Incarnation, PeerIdentity, Start, Voter};
pub use membership::{Membership, VoterSet};
pub use message::Message;
pub use outbox::{Note, Outbox, Output, PeerFault, RECORD_BYTES, Write};
pub use replica::{FixedConfig, Replica, Role};
pub use ticket::{Declined, Ticket, Verdict};
