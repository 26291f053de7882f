//! Text for a transcript: messages, records, replies and events in plain text.
//!
//! Frames that change nothing have no text: handshakes, rosters, heartbeat replies. Operations and replies
//! have the text that they have on the stage, but long ones are cut.

use super::text;
use crate::network::Host;
use std::fmt;
use synod_client::End as OperationEnd;
use synod_engine::machine::Note;
use synod_paxos::message::{AcceptedEntry, Promise};
use synod_paxos::{self as paxos, Ballot, Entry, EntryKind, Message, Slot};
use synod_proto::kv::{Command, EntryContent, Op};
use synod_proto::units::counted;
use synod_proto::wire::{Frame, Record, RequestOp, body};

/// First word of the text of a heartbeat.
pub(crate) const HEARTBEAT: &str = "HEARTBEAT";
/// Characters that are shown at each end of a long operation or reply.
const SHOWN_CHARS: usize = 48;
/// Largest number of entries or commands that are shown.
const MANY: usize = 4;

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Node(place) => write!(f, "n{}", place + 1),
            Host::Client(place) => write!(f, "c{place}"),
        }
    }
}

/// The text of a frame; `None` if it is not worth a line.
pub(crate) fn frame(frame: &Frame) -> Option<String> {
    match frame {
        Frame::Hello(_)
        | Frame::Roster { .. }
        | Frame::Progress(_)
        | Frame::FreeMemory { .. }
        | Frame::Subscribers(_)
        | Frame::Ping { .. }
        | Frame::Pong { .. }
        | Frame::Debug { .. }
        | Frame::DebugReply { .. } => None,
        Frame::Transfer(transfer) => Some(transfer.to_string()),
        Frame::Paxos(said) => message(said),
        Frame::Forward { request, .. } => Some(format!("forwards: {}", operation(&request.op))),
        Frame::ForwardReply(reply) => Some(format!("answers: {}", shortened(text::of_reply(reply)))),
        Frame::Request(request) => Some(format!("asks: {}", operation(&request.op))),
        Frame::Reply(reply) => Some(shortened(text::of_reply(reply))),
        Frame::Error { code, detail } => Some(format!("refuses: {} {detail}", code.name())),
    }
}

fn message(said: &Message) -> Option<String> {
    let name = said.name();
    Some(match said {
        Message::Prepare { ballot, from_slot, .. } => format!("{name} ballot {ballot} from slot {from_slot}"),
        Message::Promise(said) => promise(said),
        Message::Accept { ballot, slot, entry: what, .. } => {
            format!("{name} ballot {ballot} slot {slot}: {}", entry(what))
        }
        Message::Accepted { ballot, first, last, .. } => format!("{name} ballot {ballot} {}", slots(*first, *last)),
        Message::Nack { ballot, promised } => format!("{name} ballot {ballot}: has promised {promised}"),
        Message::PreVote { highest, .. } => format!("{name} would you follow? (highest ballot {highest})"),
        Message::PreVoteAnswer { granted: true, .. } => format!("{name} yes"),
        Message::PreVoteAnswer { granted: false, .. } => format!("{name} no, there is a leader"),
        Message::Heartbeat(beat) => {
            let upto = beat.chosen_upto;
            format!("{HEARTBEAT} ballot {}, all up to slot {upto} is chosen", beat.ballot)
        }
        Message::HeartbeatAck(_) => return None,
        Message::Fetch { from, to } => format!("{name} {}", slots(*from, *to)),
        Message::Chosen { first, entries, .. } if entries.is_empty() => format!("{name} nothing from slot {first} on"),
        Message::Chosen { first, entries, .. } => {
            let one = |(place, chosen)| format!("slot {}: {}", first.0 + place as u64, entry(chosen));
            format!("{name} {}", few(entries.iter().enumerate().map(one)))
        }
        other => other.to_string(),
    })
}

fn promise(said: &Promise) -> String {
    let head = format!("PROMISE ballot {}", said.ballot);
    let upto = said.chosen_upto;
    let known = if upto > Slot::ZERO {
        format!(", knows all up to slot {upto} as chosen")
    } else {
        String::new()
    };

    let accepted = |accepted: &AcceptedEntry| {
        let AcceptedEntry { slot, ballot, chosen, entry: what } = accepted;
        let known = if *chosen { " (chosen)" } else { "" };
        format!("slot {slot} at {ballot}{known}: {}", entry(what))
    };
    match &said.accepted[..] {
        [] => format!("{head}{known}, has accepted nothing else"),
        all => format!("{head}{known}, has accepted {}", few(all.iter().map(accepted))),
    }
}

fn slots(first: Slot, last: Slot) -> String {
    if first == last {
        format!("slot {first}")
    } else {
        format!("slots {first} to {last}")
    }
}

/// The contents of an entry.
pub(crate) fn entry(entry: &Entry) -> String {
    match (entry.kind, body::content(entry)) {
        (EntryKind::Batch, Ok(content)) => commands(content.commands()),
        (_, Ok(EntryContent::Config(next))) => next.announcement().to_string(),
        (_, Ok(EntryContent::Part(part))) => format!("a part of the chain in slots {} to {}", part.first, part.last),
        _ => entry.to_string(),
    }
}

/// The commands of an entry.
pub(crate) fn commands(held: &[Command]) -> String {
    if held.is_empty() {
        return "noop".into();
    }
    few(held.iter().map(|command| op(&command.op)))
}

fn few(all: impl ExactSizeIterator<Item = String>) -> String {
    let count = all.len();
    let mut shown: Vec<String> = all.take(MANY).collect();
    if count > MANY {
        shown.push(format!("and {} more", count - MANY));
    }
    shown.join(", ")
}

/// A client's request.
pub(crate) fn operation(wanted: &RequestOp) -> String {
    shortened(text::of_request(wanted))
}

pub(crate) fn op(op: &Op) -> String {
    shortened(text::of_op(op))
}

/// Leaves out the middle of a long text. The end of a reply has its slot.
fn shortened(mut text: String) -> String {
    let start = |(at, _)| at;
    let from = text.char_indices().nth(SHOWN_CHARS).map(start);
    let to = text.char_indices().nth_back(SHOWN_CHARS).map(start);
    if let Some((from, to)) = from.zip(to).filter(|(from, to)| from < to) {
        text.replace_range(from..to, "…");
    }
    text
}

/// The outcome of an operation.
pub(crate) fn operation_end(end: &OperationEnd) -> String {
    match end {
        OperationEnd::Done(what) => shortened(text::of_served(what)),
        OperationEnd::NotDone(failure) => format!("not done, {}", failure.cause.name()),
        OperationEnd::Unknown(failure) => format!("unknown, {}", failure.cause.name()),
    }
}

/// Records that a node has synced; `None` if none of them matters to other nodes.
pub(crate) fn records(records: &[Record]) -> Option<String> {
    let told: Vec<String> = records.iter().filter_map(record).collect();
    (!told.is_empty()).then(|| few(told.into_iter()))
}

fn record(record: &Record) -> Option<String> {
    Some(match record {
        Record::Promised(ballot) => format!("promised {ballot}"),
        Record::Used(ballot) => format!("used {ballot}"),
        Record::Accepted { slot, ballot, entry: what } => format!("accepted slot {slot} at {ballot}: {}", entry(what)),
        Record::Learned { slot, entry: what } => format!("learned slot {slot}: {}", entry(what)),
        Record::Founded => "founded".into(),
        Record::Lease(ms) => format!("read leases of {ms} ms"),
        _ => return None,
    })
}

/// What a node reads from its disk at a start.
pub(crate) fn recovered(records: &[Record]) -> String {
    if records.is_empty() {
        return "starts with an empty disk".into();
    }

    let mut promised = Ballot::ZERO;
    let mut upto = Slot::ZERO;
    for record in records {
        match record {
            Record::Promised(ballot) => promised = promised.max(*ballot),
            Record::Accepted { slot, ballot, .. } => {
                promised = promised.max(*ballot);
                upto = upto.max(*slot);
            }
            Record::Learned { slot, .. } => upto = upto.max(*slot),
            _ => {}
        }
    }
    format!("starts; its disk says: promised {promised}, holds slots up to {upto}")
}

/// A note of a node, and whether it is an event of its own in the transcript.
pub(crate) fn note(note: &Note) -> (String, bool) {
    let Note::Paxos(note) = note else {
        return (note.to_string(), matches!(note, Note::LostMemory { .. }));
    };

    let told = match note {
        paxos::Note::StartsPreVote { reason, .. } => return (format!("asks for a pre-vote: {reason}"), false),
        paxos::Note::StartsPhase1 { ballot, .. } => format!("is a candidate with ballot {ballot}"),
        paxos::Note::Leads { ballot, recovered, .. } => match recovered {
            0 => format!("leads with ballot {ballot}"),
            some => format!("leads with ballot {ballot}, and proposes {} again", counted(*some, "earlier slot")),
        },
        paxos::Note::Follows { ballot } => format!("follows {} with ballot {ballot}", ballot.node),
        paxos::Note::StepsDown { ballot, reason } => format!("steps down from ballot {ballot}: {reason}"),
        paxos::Note::LostElection { in_pre_vote: true, reason, .. } => format!("loses the pre-vote: {reason}"),
        paxos::Note::LostElection { ballot, reason, .. } => {
            format!("loses the election with ballot {ballot}: {reason}")
        }
        paxos::Note::LeaderLost { leader, reason } => format!("gives up on {leader} as leader: {reason}"),
        other => other.to_string(),
    };
    (told, true)
}

/// The invariants that the checker knows (`docs/internals/invariants.md`), and the reason for each. The last two are no
/// invariants of the store.
pub fn rules() -> impl Iterator<Item = &'static (&'static str, &'static str)> + Clone {
    RULES.iter()
}

/// A new rule goes at the top.
pub(crate) const RULES: &[(&str, &str)] = &[
    ("log-reaches-its-marks", "an old copy lacks votes that were counted, so its vote can lose an acknowledged write"),
    ("due-fields-are-hidden", "a field that returns after its TTL revives a lock or a session that has ended"),
    ("due-fields-are-swept", "expired fields would fill the quota, and reads of them would wait"),
    ("totals-match-contents", "a wrong index expires something early or never, or ends every node at the same slot"),
    ("sync-before-name", "after a power failure, a start would take the unfinished file for a damaged one"),
    ("votes-survive-restart", "a vote or its copy may be the only trace of a chosen entry that the next leader finds"),
    ("change-needs-only-majority", "members are changed to replace dead machines, so a change must not wait for them"),
    ("repeat-learns-outcome", "a repeated HTTP write gets the response of its only run"),
    ("evicts-only-the-cache", "queues, sessions and locks rely on their keys, however full the cache is"),
    ("every-quorum-has-chosen", "after a restart, a quorum that lacks a chosen entry can choose another one"),
    ("recovered-disk-has-chosen", "a recovered node votes as if it had never lost its disk"),
    (
        "never-accept-below-promise",
        "a new leader relies on the promise: whatever is accepted below it, the leader does not see",
    ),
    ("changes-name-their-author", "an audit relies on the time and the user of each change"),
    ("promise-lists-votes", "a new leader must find every entry that may have been chosen"),
    ("promise-survives-restart", "others rely on a promise across every restart"),
    (
        "synced-records-survive",
        "an entry that a quorum accepted stays chosen only if each of its voters still holds it",
    ),
    ("sync-before-promise", "after a power failure, a claim that was not on disk is false"),
    ("use-ballots-once", "a ballot used twice can carry two entries for one slot"),
    ("one-entry-per-ballot", "votes for two entries at one ballot would be counted together"),
    (
        "highest-ballot-wins",
        "an entry of a lower ballot may have lost already: only that of the highest one can be chosen",
    ),
    ("never-propose-over-chosen", "what a quorum has accepted may never be replaced"),
    ("chosen-needs-quorum", "an entry without a quorum of durable votes can still be replaced by another one"),
    ("one-chosen-entry-per-slot", "with two chosen entries in a slot, two nodes apply different logs"),
    ("watermarks-never-fall", "clients and peers rely on what a node has reported as chosen"),
    ("entry-body-never-changes", "every node must be able to apply a chosen entry"),
    ("recover-before-votes", "a node that lost its votes must not vote before its peers have shown them to it"),
    ("recover-from-the-whole", "a node that lost its own votes cannot show another node what it promised"),
    ("same-log-same-state", "all nodes apply the same log, so they must be in the same state"),
    ("log-time-never-falls", "sessions expire by log time: if it falls, they live longer than promised"),
    (
        "no-early-expiry",
        "a lock is a key with a TTL: if it ends early, its holder still works while the next one begins",
    ),
    ("reads-wait-for-expiry", "a session or token must not be usable after its TTL"),
    (
        "uncertain-write-is-decided",
        "a client that reads to learn the fate of its write must be able to rely on the answer",
    ),
    (
        "given-up-write-runs-soon-or-never",
        "a client that has repeated its write elsewhere must know when the first copy can no longer undo later ones",
    ),
    ("void-older-ballots", "an entry of a replaced leader must not take effect after its successor has served reads"),
    ("effects-need-their-base", "a program must do what it would have done at its place in the log"),
    ("chain-is-atomic", "a write that needs several entries must take effect whole, or not at all"),
    (
        "snapshot-precedes-chain",
        "a node that starts inside a chain would lack its first parts, and drop what others apply",
    ),
    ("dates-by-majority", "one wrong wall clock must not end keys early"),
    ("permit-every-key", "a user must not read or change a single key without the right to it"),
    ("admit-by-current-users", "once a user is removed, no request of that user may change or show anything"),
    ("open-only-once-current", "a node that replays an old log must not show the data to every certificate"),
    ("only-current-node-forbids", "a new user must not be turned away by a node that lags"),
    ("table-loses-no-change", "of two concurrent changes of users or settings, none may undo the other"),
    ("table-is-founded-by-all", "all nodes must have the same users and settings"),
    ("writes-obey-their-table", "a setting must apply at once, whichever node leads"),
    ("growth-fits-limits", "one team must not take the memory of the others"),
    ("permit-by-present-file", "whoever loses a right must not go on using it"),
    (
        "watch-without-gaps",
        "a program that follows the changes has wrong data for ever if it misses one, or acts twice if one is repeated",
    ),
    ("writes-show-whole", "a program takes half of a transaction for a state that the store has had"),
    ("emptied-once", "a program that follows the changes drops keys that the store still has"),
    ("one-lock-holder", "two programs do at the same time what only one of them may do"),
    ("holders-within-limit", "more programs work at the same time than the lock admits"),
    ("lock-in-order", "a waiter that others can overtake may never get the lock"),
    ("run-writes-once", "a repeated write is answered with its first result, and changes nothing"),
    (
        "never-deny-proposed-write",
        "a client repeats an operation that was not done: if it runs after all, it runs twice",
    ),
    ("answers-fit-slot", "an answer shows the effect of every command in the log up to its slot, and of nothing else"),
    ("old-read-is-exact", "a read at an old revision shows exactly the keys of that revision"),
    ("old-elements-are-exact", "a read that names a version of a collection shows exactly its elements, or none"),
    ("expire-by-log-time", "a key is there until log time has reached its end, and is gone in the next entry"),
    ("lease-ends-whole", "a lease is there until it expires or is revoked, and its keys go with it in one revision"),
    ("accepted-data-comes-out", "what the store has accepted can be exported, imported, and popped at a full quota"),
    ("quota-fits-memory", "a node must not report a quota that its real memory cannot hold"),
    ("writes-fit-their-cost", "a write that takes more than its leader has checked can fill a disk or the memory"),
    ("data-fits-quota", "every voter holds all data, so no write may take it beyond the lowest quota"),
    ("upgrade-with-all", "a build that does not know the version in force cannot apply the log any more"),
    ("expire-without-writes", "a key must go soon after its time, also while nobody writes"),
    ("done-after-apply", "\"done\" means: the write is in the log, in the slot that the reply names"),
    ("confirm-reads", "without the answers of a quorum, another leader may have acknowledged newer writes"),
    ("reads-see-done-writes", "a read must show every write that was acknowledged before the read began"),
    ("stale-reads-state-their-age", "a stale read may miss only writes that are younger than the age that it states"),
    ("linearizability", "no order of these operations, each between its request and its reply, explains the replies"),
    (
        "lease-binds-quorum",
        "a leader reads by its lease without asking, so no quorum may be free to elect another before it ends",
    ),
    (
        "lease-length-never-changes",
        "a node waits for leases that it granted before a restart, and must know their length",
    ),
    ("pre-vote", "a leader that serves a majority should go on, whichever node comes back (liveness)"),
    ("backoff", "a node that does not wait after a lost election keeps others from winning theirs (liveness)"),
    (
        "leader-needs-quorum",
        "a leader without a quorum serves no client, and keeps its clients from a leader that could",
    ),
    ("liveness", "faults have stopped for a connected majority: every request must be served in time"),
    (
        "number-names-one-write",
        "a write with a number that the cluster knows gets the earlier write's reply, and does not run",
    ),
    (
        "replies-fit-their-room",
        "kept replies must stay within their room, and a transaction that only reads must keep none",
    ),
    ("one-user-leaves-room", "the kept replies of one user must leave a quarter of their room to the others"),
    (
        "ordinary-requests-succeed",
        "a healthy cluster must serve a request, whatever its connection has met and whatever other clients do",
    ),
    ("write-that-ran-is-answered", "a removed element exists only in its reply, so a node must never drop that"),
    (
        "large-replies-leave-space",
        "clients that do not read their large replies must not stop the small commands of others",
    ),
    ("queues-are-bounded", "whatever clients and peers send, the memory of a node must stay within its limits"),
    ("directory-is-bounded", "the disk space of a node must stay proportional to its data"),
    ("passing-error-costs-no-file", "a node gives up no file for a read error that passes"),
    ("scrub-finds-damage", "damage that is not found in time may destroy the last good copy"),
    ("resend-after-arrival", "copies of an entry that is still on its way fill a slow link, and stop all writes"),
    ("progress-is-no-timeout", "a large write must not fail or cost the leadership while its transfer advances"),
    ("pause-is-announced", "peers replace a node that is silent for an election timeout without a warning"),
    ("waiters-take-turns", "the leader learns of each job first, so its waiters could get all of them"),
    ("copying-counts-as-work", "small changes of a large value must not add up to a long start"),
    ("quick-work-goes-first", "a few clients with large writes must not cost another client its lock"),
    ("files-between-syncs", "a disk on which a sync hangs would block the event loop"),
    ("sound-disk-starts", "a node must start if its disk is undamaged"),
    ("halt-needs-cause", "no fault explains why the node stopped itself"),
    ("no-false-alarm", "no node may report a peer that keeps the protocol"),
    ("subscription-is-counted", "a library takes a count of 0 to mean that a lock is free"),
    ("acknowledged-message-arrives", "a subscriber loses a message that its publisher saw delivered"),
    ("hello-before-messages", "a node of another cluster or version must not take part in agreement"),
    ("node-shows-its-certificate", "whoever could speak as a node could vote in its name and forward writes"),
    ("cached-read-is-invalidated", "a Redis client uses a cached value until it is told that the key has changed"),
    (
        "redis-linearizable",
        "a Redis client relies on each command having run once, never or at most once, as its reply says",
    ),
    (
        "keyed-write-runs-once",
        "an HTTP client repeats a write under its idempotency key at any node, and relies on it running once",
    ),
    (
        "api-error-states-outcome",
        "an HTTP client repeats a write without an idempotency key only if it certainly was not done",
    ),
    (
        "no-blind-repeat",
        "Redis clients repeat a whole pipeline after LOADING or TRYAGAIN, so its earlier writes would run twice",
    ),
    ("alpha-window", "a slot must have one set of voters, or the old and the new ones can each choose an entry for it"),
    ("learner-never-counts", "two quorums share a node only if both are counted among the same voters"),
    ("panic", "an assertion in the code failed"),
    ("history", "the simulator must be able to record the replies of all clients"),
];

/// The reason for a rule of the checker.
pub fn why(rule: &str) -> &'static str {
    let found = rules().find(|(name, _)| *name == rule);
    found.map_or("the simulator allows no such thing", |(_, why)| why)
}
