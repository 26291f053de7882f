//! Multi-Paxos: a few nodes agree on one ordered log of entries, as long as a majority of them can talk to each other.
//!
//! If every node applies the same entries in the same order to a deterministic state machine, all nodes have the same
//! state. This package produces that order. It does not know what an entry means, and it does no I/O: time, messages
//! and completed disk syncs are inputs, and the records to write and the messages to send are outputs.
//!
//! Nodes may crash, restart and pause. Messages may be lost, delayed, duplicated and reordered. Nodes do not lie.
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
//! and the read needs no log entry. With *read leases*, acceptors also promise to ignore other proposers for a while, and
//! the leader skips the round. They are the only part of this package whose safety depends on clocks: their rates
//! must be close.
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
//! drains and carries out in order. `examples/replicated_map.rs` is a complete caller.
//!
//! | when | call |
//! |---|---|
//! | at startup | [`Replica::new`], [`Replica::recover`] for each stored record, [`Replica::know`] for each voter, [`Replica::set_may_vote`], [`Replica::start`] |
//! | a [`Message`] arrives | [`Replica::on_message`] |
//! | [`Replica::deadline`] has passed | [`Replica::on_deadline`] |
//! | the leader has an entry to append | [`Replica::propose`] |
//! | the leader has reads to confirm | [`Replica::begin_read_round`], later [`Replica::confirmed_round`] |
//! | records have been synced | [`Outbox::note_synced`] |
//! | after each of these | [`Replica::release`], then [`Replica::next_to_apply`] until it returns `None` |
//! | an entry was applied | [`Replica::follow`] |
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
//! 3. `proposer`, `learner`: the state of those roles. `outbox`, `replica`: routing, timers and durability.
//! 4. `election`, `rounds`, `read_lease`: when to campaign, and how a leader knows that it still leads.
//! 5. `identity`, `recovery`, `digests`: nodes that lose their disk, and nodes whose state has diverged.
//! 6. `configuration`, `replica::reconfiguration`: changing the members.
//! 7. `window`, `replica::fetches`: catching up quickly over a long link. Safety does not depend on them.
//!
//! `docs/paxos.md` is a longer introduction, `docs/put.md` follows one write through the server, and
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
#[doc(hidden)]
pub mod testing;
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
pub use replica::{Replica, Role};
