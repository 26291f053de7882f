//! What each message between nodes means, and why it was safe to send at that moment.
//!
//! The one table for the page, `synod trace` and `synod explain`. `{from}`, `{to}`, `{ballot}` and `{slot}` stand for the
//! fields of the message. The invariants are explained in `docs/internals/invariants.md`.
//!
//! Not here: the fields of the messages (`protocol.md`).

use super::joined::Message;
use serde_json::{Map, Value, json};

/// A kind of message.
#[derive(Clone, Copy, Debug)]
pub struct Words {
    /// Its name in `protocol.md`.
    pub kind: &'static str,
    /// What it means.
    pub means: &'static str,
    /// Why it was safe to send.
    pub safe: &'static str,
    /// The invariants that make it safe.
    pub invariants: &'static [&'static str],
}

/// All kinds of messages between nodes.
pub const WORDS: &[Words] = &[
    Words {
        kind: "PREPARE",
        means: "{from} wants to lead at ballot {ballot}. It asks {to} to refuse all lower ballots, and to report what it \
                has accepted from slot {slot} on.",
        safe: "A node uses a ballot once, and has that on its disk before it sends this. So no other proposal has the same \
               ballot, even after a restart.",
        invariants: &["use-ballots-once", "sync-before-promise"],
    },
    Words {
        kind: "PROMISE",
        means: "{from} promises to refuse everything below ballot {ballot}, and reports the entries that it has accepted \
                from slot {slot} on.",
        safe: "The promise was on its disk first, so a restart cannot break it. A chosen entry was accepted by a majority, \
               so one of any majority of promises reports it.",
        invariants: &["sync-before-promise", "promise-survives-restart", "promise-lists-votes"],
    },
    Words {
        kind: "ACCEPT",
        means: "{from} leads at ballot {ballot}, and asks {to} to accept its entry for slot {slot}.",
        safe: "A majority has promised ballot {ballot}. If their promises reported an entry for this slot, {from} proposes \
               the one with the highest ballot; only otherwise is the entry a new one. It proposes no second entry for the \
               slot at this ballot.",
        invariants: &["highest-ballot-wins", "never-propose-over-chosen", "one-entry-per-ballot"],
    },
    Words {
        kind: "ACCEPTED",
        means: "{from} has accepted the entry for slot {slot} at ballot {ballot}. As soon as a majority has done so, the \
                entry is chosen, for ever.",
        safe: "The entry was on its disk first, and it had promised no higher ballot.",
        invariants: &["sync-before-promise", "never-accept-below-promise", "chosen-needs-quorum"],
    },
    Words {
        kind: "NACK",
        means: "{from} refuses ballot {ballot}: it has promised a higher one.",
        safe: "A refusal is no vote. It only tells {to} that another node may lead.",
        invariants: &["never-accept-below-promise"],
    },
    Words {
        kind: "PREVOTE",
        means: "{from} asks whether {to} would promise it a new ballot. It begins an election only if a majority would.",
        safe: "The question changes nothing at {to}. So a node that was cut off disturbs no leader when it comes back.",
        invariants: &["pre-vote"],
    },
    Words {
        kind: "PREVOTE_ANSWER",
        means: "{from} answers whether it would promise {to} a new ballot. It says no while it hears another leader.",
        safe: "The answer promises nothing, so nothing has to be on a disk first.",
        invariants: &["pre-vote"],
    },
    Words {
        kind: "HEARTBEAT",
        means: "{from} still leads at ballot {ballot}. All slots up to {slot} are chosen.",
        safe: "{to} takes an entry as chosen only if it has accepted it at this very ballot. It fetches all others.",
        invariants: &["compare-ballots", "watermarks-never-fall"],
    },
    Words {
        kind: "HEARTBEAT_ACK",
        means: "{from} still follows ballot {ballot}, and knows all slots up to {slot} as chosen. Such answers of a majority \
                allow the leader to answer reads that came before its heartbeat.",
        safe: "{from} has promised no higher ballot. If that is true of a majority, no newer leader had changed anything \
               when the heartbeat was sent.",
        invariants: &["confirm-reads"],
    },
    Words {
        kind: "FETCH",
        means: "{from} misses chosen entries from slot {slot} on, and asks {to} for them.",
        safe: "Any node may answer, because no slot has two chosen entries.",
        invariants: &["one-chosen-entry-per-slot"],
    },
    Words {
        kind: "CHOSEN",
        means: "{from} sends chosen entries, beginning with slot {slot}.",
        safe: "A chosen entry never changes. {to} stores it as learned, which is no vote.",
        invariants: &["one-chosen-entry-per-slot", "entry-body-never-changes"],
    },
    Words {
        kind: "HAND_OVER",
        means: "{from} leads and shuts down. It asks {to} to begin an election at once.",
        safe: "{to} needs the promises of a majority, as in every election. It only need not wait until it misses the leader.",
        invariants: &["majority"],
    },
    Words {
        kind: "RELEASE",
        means: "{from} no longer leads at ballot {ballot}, and frees {to} from its lease.",
        safe: "{from} has stopped answering reads by that lease.",
        invariants: &["lease-binds-acceptor"],
    },
    Words {
        kind: "PAUSE",
        means: "{from} begins or ends a long piece of work. Meanwhile {to} waits for it, instead of counting it as lost.",
        safe: "It only delays an election. No promise, vote or read lease depends on it.",
        invariants: &["pause-is-announced"],
    },
    Words {
        kind: "READ_POSITION",
        means: "Clients read at {from}. It asks {to}, the leader, how much of the log it must have applied to answer them.",
        safe: "The answer serves only reads that arrived before this question left.",
        invariants: &["read-index-requested-after-reads"],
    },
    Words {
        kind: "READ_POSITION_ANSWER",
        means: "{from} still leads. As soon as {to} has applied slot {slot}, it may answer the reads that wait there.",
        safe: "After the question arrived, a majority confirmed that {from} leads. So every write that was done by then is in \
               a slot up to {slot}.",
        invariants: &["ask-for-position", "confirm-reads"],
    },
    Words {
        kind: "RECOVER",
        means: "{from} has lost its durable state, and asks {to} what it may have promised and accepted.",
        safe: "{from} does not vote until enough nodes have answered.",
        invariants: &["recover-before-votes"],
    },
    Words {
        kind: "RECOVER_ANSWER",
        means: "{from} tells {to}, which lost its durable state, the highest ballot that it knows and what it has accepted.",
        safe: "Only a node that has its own state answers, and what it reports is on its disk.",
        invariants: &["recover-from-the-whole", "recovery-counts-fresh-answers"],
    },
    Words {
        kind: "FORGOTTEN",
        means: "{from} noticed that {to} has lost durable state: its promise lacks an entry that it had accepted.",
        safe: "No vote of that state of {to} counts any more.",
        invariants: &["missing-vote-is-state-loss"],
    },
    Words {
        kind: "ROSTER",
        means: "{from} confirms to {to} which nodes form the cluster.",
        safe: "The list was on its disk first. The cluster begins when the nodes have confirmed the same one.",
        invariants: &["confirm-one-roster", "founded-is-final"],
    },
    Words {
        kind: "FORWARD",
        means: "{from} passes the request of a client on to {to}, the leader.",
        safe: "The request keeps the number that the client gave it. So it runs once, even if it arrives twice.",
        invariants: &["run-writes-once"],
    },
    Words {
        kind: "FORWARD_REPLY",
        means: "{from} answers a request that {to} had passed on.",
        safe: "It says that a write is done only after the entry was chosen and applied.",
        invariants: &["done-after-apply"],
    },
    Words {
        kind: "SNAPSHOT_OFFER",
        means: "{to} is so far behind that {from} no longer has the entries that it misses. {from} offers its newest \
                snapshot instead.",
        safe: "A snapshot has the state as of one slot, and nodes with the same state write the same file.",
        invariants: &["snapshot-is-one-slot", "same-state-same-snapshot"],
    },
    Words {
        kind: "SNAPSHOT_ASK",
        means: "{from} asks {to} for a piece of a snapshot.",
        safe: "It uses the snapshot only when the whole file is on its disk and verified.",
        invariants: &["install-only-whole-snapshot"],
    },
    Words {
        kind: "SNAPSHOT_CHUNK",
        means: "{from} sends {to} a piece of a snapshot.",
        safe: "{to} checks each piece, and asks again for one that is damaged or missing.",
        invariants: &["snapshot-pieces-are-checked"],
    },
    Words {
        kind: "DEBUG",
        means: "{from} asks {to} for its report: somebody looks at a trace or at the page.",
        safe: "It counts as nothing in agreement: a node that does not answer changes nothing.",
        invariants: &[],
    },
    Words {
        kind: "DEBUG_REPLY",
        means: "{from} sends {to} its report, for a trace or for the page.",
        safe: "It counts as nothing in agreement.",
        invariants: &[],
    },
];

impl Words {
    /// The words for a kind of message.
    pub fn of(kind: &str) -> Option<&'static Words> {
        WORDS.iter().find(|words| words.kind == kind)
    }

    /// What this message means.
    pub fn meaning(&self, message: &Message) -> String {
        fill(self.means, message)
    }

    /// Why this message was safe to send.
    pub fn safety(&self, message: &Message) -> String {
        fill(self.safe, message)
    }
}

/// The table as a JSON object, by kind.
pub fn to_json() -> Value {
    let rows = WORDS.iter().map(|words| {
        let row = json!({ "means": words.means, "safe": words.safe, "invariants": words.invariants });
        (words.kind.to_string(), row)
    });
    Value::Object(rows.collect::<Map<String, Value>>())
}

fn fill(text: &str, message: &Message) -> String {
    let or_none = |value: Option<String>| value.unwrap_or_else(|| "–".into());
    let filled = text
        .replace("{from}", &format!("node {}", message.from.0))
        .replace("{to}", &format!("node {}", message.to.0))
        .replace("{ballot}", &or_none(message.ballot.map(|ballot| ballot.to_string())))
        .replace("{slot}", &or_none(message.slot.map(|slot| slot.to_string())));
    sentences(&filled)
}

/// Begins each sentence with a capital letter.
pub(super) fn sentences(text: &str) -> String {
    let mut begins = true;
    let mut last = ' ';
    let capital = |character: char| {
        let is_first = begins && character.is_alphabetic();
        begins = (begins && !character.is_alphanumeric()) || (character == ' ' && last == '.');
        last = character;
        if is_first { character.to_ascii_uppercase() } else { character }
    };
    text.chars().map(capital).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::joined::Delivery;
    use synod_paxos::{Ballot, NodeId, Slot};
    use synod_proto::wire::frame::FrameType;

    #[test]
    fn every_message_between_nodes_has_words() {
        let others = ["HELLO", "PING", "PONG", "PROGRESS", "FREEMEMORY", "SUBSCRIBERS", "ERROR", "REQUEST", "REPLY"]; // not in traces
        for frame_type in FrameType::ALL {
            let name = format!("{frame_type:?}").to_uppercase();
            let is_known = WORDS.iter().any(|words| words.kind.replace('_', "") == name);
            assert_eq!(is_known, !others.contains(&&*name), "{name}");
        }
    }

    #[test]
    fn the_invariants_exist() {
        let register = include_str!("../../../docs/internals/invariants.md");
        for words in WORDS {
            for name in words.invariants {
                assert!(register.contains(&format!("\n| `{name}` |")), "{}: {name}", words.kind);
            }
        }
    }

    #[test]
    fn the_fields_of_a_message_are_filled_in() {
        let mut message = Message {
            from: NodeId(1),
            to: NodeId(2),
            kind: "ACCEPTED".into(),
            ballot: Some(Ballot { round: 1, node: NodeId(2) }),
            slot: Some(Slot(8)),
            last_slot: None,
            request: None,
            sent_us: None,
            received_us: None,
            state: Delivery::Unmatched,
            reason: None,
            says: None,
        };
        for words in WORDS {
            for text in [words.meaning(&message), words.safety(&message)] {
                assert!(!text.contains(['{', '}']) && text.ends_with('.'), "{text}");
            }
        }
        let accepted = Words::of("ACCEPTED").unwrap();
        let meaning = accepted.meaning(&message);
        assert!(meaning.starts_with("Node 1 has accepted the entry for slot 8 at ballot 1.2. As"), "{meaning}");
        message.slot = None;
        assert!(accepted.meaning(&message).contains("slot –"));
        assert_eq!(sentences("node 1 leads at 2.3. node 2 follows. it"), "Node 1 leads at 2.3. Node 2 follows. It");
    }
}
