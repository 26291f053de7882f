//! Explains a request in plain sentences: where it spent its time, why it was refused, or why its outcome is unknown.
//!
//! An entry is chosen when a majority has it on disk, so the slowest nodes do not matter. The explanation follows the vote
//! that completed the majority, and compares each long step with what is usual there.
//!
//! Not here: the steps themselves ([`Trace::join`]).

use crate::quota::Usage;
use std::cmp::Reverse;
use synod_client::status::StatusView;
use synod_command::render::quote;
use synod_gateway::trace::joined::{Delivery, Micros, Node, Request, Stage, Trace};
use synod_gateway::trace::report::is_read;
use synod_paxos::NodeId;
use synod_proto::units::round_size;

/// Most steps that get a sentence of their own.
const STEPS_MAX: usize = 3;
/// A step is worth a sentence if it took this part of the time.
const PART_MIN: i64 = 10;
/// Earlier attempts belong to a request if the next one followed within this time.
const ATTEMPTS_WITHIN_US: Micros = 5_000_000;

/// Why a request was refused, and what to do next.
struct Refusal {
    code: &'static str,
    why: &'static str,
    next: &'static str,
}

const REFUSALS: &[Refusal] = &[
    refusal(
        "not_leader",
        "the node to which it was forwarded was no longer the leader",
        "Try again once a new leader is elected.",
    ),
    refusal(
        "no_leader",
        "the node knew no leader",
        "Try again. If this persists, fewer than a majority of the nodes is up or connected.",
    ),
    refusal(
        "no_quorum",
        "the node could not reach a majority of the nodes",
        "Try another node, start the missing ones, or repair the network.",
    ),
    refusal("wrong_type", "its key holds a Redis collection, not a string", "Read it with `synod get KEY --elements`."),
    refusal("not_founded", "the cluster waits for nodes that have never been up", "Start every listed node once."),
    refusal(
        "busy",
        "a queue was full, the leader was not ready for it, or it reached the leader too late",
        "Wait a moment and try again, or use fewer clients.",
    ),
    refusal("too_large", "a key, a value or the request is above its limit", "Send less at once."),
    refusal("bad_request", "the request is invalid", "Correct it."),
    refusal("session_expired", "the client's session had ended", "Try again with a new session."),
    refusal(
        "number_forgotten",
        "its request number is below the lowest one that the client still waits for",
        "Try again under a new number.",
    ),
    refusal(
        "expired",
        "its deadline passed before it was proposed",
        "Try again, with a later deadline if the cluster is slow.",
    ),
    refusal(
        "no_space",
        "it did not fit into the memory quota, or onto the disks of a majority",
        "`synod doctor` shows which of the two is full.",
    ),
    refusal("shutting_down", "the node was shutting down", "Try another node."),
    refusal(
        "not_caught_up",
        "the node had not applied the slot that the client has seen",
        "Try again, or read without --stale.",
    ),
    refusal(
        "diverged",
        "the data of the node differs from that of others",
        "Try another node, and see `synod verify`.",
    ),
    refusal("not_supported", "the cluster's protocol version does not support this request", "Finish the upgrade."),
    refusal("too_late", "its time limit had passed", "Try again: it has not run, and never will."),
    refusal("number_reused", "the client has used its number for another write", "Use a new number for each write."),
    refusal(
        "too_early",
        "its time limit is too far from the leader's clock",
        "Let the client read the time of the cluster again.",
    ),
    refusal("forbidden", "the user may not do that", "Ask an admin for the right to the key."),
    refusal("refused", "the members or the leader could not be changed in that way", "Check `synod members`."),
];

/// Outcomes that leave open whether a write takes effect.
const UNKNOWN: [(&str, &str); 2] = [
    ("leader_lost", "the leader was lost while the write was on its way"),
    ("deadline_passed", "the deadline passed while the write was on its way"),
];

const fn refusal(code: &'static str, why: &'static str, next: &'static str) -> Refusal {
    Refusal { code, why, next }
}

/// A part of the time of a request.
struct Part {
    from_us: Micros,
    took_us: Micros,
    /// A sentence about it.
    text: String,
}

/// Explains the last write of `key`, or of any key. If a key was only read, its last read is explained.
pub(crate) fn explain(trace: &Trace, key: Option<&[u8]>) -> Vec<String> {
    let of_key = |request: &&Request| key.is_none_or(|key| request.key.as_deref() == Some(key));
    let mut requests = trace.requests.iter().filter(of_key).rev();
    let write = requests.clone().find(|request| !is_read(&request.op));
    match write.or_else(|| requests.next()) {
        Some(request) => explain_request(trace, request),
        None => [nothing_known(trace, key)].into_iter().chain(redis_hint(trace)).collect(),
    }
}

/// Explains one request of the trace.
pub(crate) fn explain_request(trace: &Trace, request: &Request) -> Vec<String> {
    let explainer = Explainer { trace, request };
    let mut lines = vec![explainer.summary()];
    lines.extend(explainer.earlier_attempts());

    let code = &*request.outcome;
    if let Some(sentences) = explainer.lack_of_space() {
        lines.extend(sentences);
    } else if let Some(refusal) = REFUSALS.iter().find(|refusal| refusal.code == code) {
        lines.push(format!("Nothing was done, because {}. {}", refusal.why, refusal.next));
    } else if let Some((_, why)) = UNKNOWN.iter().find(|(unknown, _)| *unknown == code) {
        lines.push(format!("Its outcome is unknown: {why}. It may have taken effect, or may yet."));
        lines.push(
            "What is safe now: read the key, or let `synod settle TOKEN` decide the write, with the token that the command \
             showed. A client that repeats it under the same number does it once."
                .into(),
        );
    } else if code != "done" {
        lines.push(format!("Its outcome was {code}, which this build does not know."));
    } else {
        lines.extend(explainer.majority());
        lines.extend(explainer.long_parts());
    }

    lines.extend(explainer.circumstances());
    lines
}

fn nothing_known(trace: &Trace, key: Option<&[u8]>) -> String {
    let what = key.map_or("No request".into(), |key| format!("No request for {}", quote(key)));
    let oldest = trace.requests.first().map(|request| trace.now_us - request.at_us);
    let reach = match oldest {
        Some(age) => format!("The oldest that the nodes remember arrived {} ago.", short_time(age)),
        None => "The nodes remember none since their start.".into(),
    };
    let silent: Vec<String> = trace.nodes.iter().filter(|node| node.problem.is_some()).map(name_of).collect();
    match &silent[..] {
        [] => format!("{what} is in the trace. {reach}"),
        _ => format!("{what} is in the trace, but {} did not answer. {reach}", silent.join(" and ")),
    }
}

/// Says which keys of Redis clients a trace lacks, if it has such clients.
fn redis_hint(trace: &Trace) -> Option<String> {
    let is_redis = |request: &Request| request.op.starts_with(char::is_uppercase) || request.op.ends_with("program");
    let hint = "The trace has only the first key of a Redis pipeline, transaction or script. Keys of database N begin with \
                __dbN__:, unless N is 0.";
    trace.requests.iter().any(is_redis).then(|| hint.into())
}

struct Explainer<'a> {
    trace: &'a Trace,
    request: &'a Request,
}

impl Explainer<'_> {
    fn node(&self, id: NodeId) -> Option<&Node> {
        self.trace.nodes.iter().find(|node| node.id == id)
    }

    fn when(&self, node: NodeId, what: Stage) -> Option<Micros> {
        let mut steps = self.request.steps.iter();
        steps.find(|step| step.node == node && step.what == what).map(|step| step.at_us)
    }

    /// The node that proposed it, and when.
    fn leader(&self) -> Option<(NodeId, Micros)> {
        let mut steps = self.request.steps.iter();
        steps.find(|step| step.what == Stage::AcceptSent).map(|step| (step.node, step.at_us))
    }

    /// The first sentence: what the request was, when and where it arrived, and how long it took compared with the
    /// median.
    fn summary(&self) -> String {
        let Request { node, op, took_us, .. } = self.request;
        let key = self.request.key.as_ref().map_or(String::new(), |key| format!(" {}", quote(key)));
        let more_keys = match self.request.keys {
            0 | 1 => String::new(),
            keys => format!(" (and {} more)", keys - 1),
        };

        let age = short_time(self.trace.now_us - self.request.at_us);
        let took = short_time(*took_us as Micros);

        let times = self.node(*node).map(|node| if is_read(op) { node.read_us } else { node.write_us });
        let usual = times.and_then(|times| times.p50).map_or(String::new(), |usual| {
            let kind = if is_read(op) { "reads" } else { "writes" };
            format!("; the median of {kind} there is {}", short_time(usual as Micros))
        });

        format!("{op}{key}{more_keys} reached node {} {age} ago, and was answered after {took}{usual}.", node.0)
    }

    /// Explains `no_space`. The trace does not say whether memory or disk was short, so this goes by the current status.
    fn lack_of_space(&self) -> Option<[String; 2]> {
        if self.request.outcome != "no_space" {
            return None;
        }

        let answering = self.trace.nodes.iter().filter(|node| node.problem.is_none());
        let statuses = Vec::from_iter(answering.map(|node| StatusView::from_json(&node.status)));
        let usage = Usage::fullest(statuses.iter())?;
        let free_bytes = statuses.iter().map(|status| status.free_bytes).min()?;

        let is_disk_low = |status: &StatusView| status.offered_bytes() / 2 < status.disk_reserve_bytes.unwrap_or(0);
        if usage.is_high() && !statuses.iter().any(is_disk_low) {
            return Some([
                format!("Nothing was done, because the memory quota was full: {}.", usage.text()),
                format!("What to do: {}.", usage.advice()),
            ]);
        }
        Some([
            "Nothing was done, because it did not fit into the memory quota, or onto the disks of a majority.".into(),
            format!("Now the fullest disk has {} free, and {}.", round_size(free_bytes), usage.text()),
        ])
    }

    /// Describes the failed attempts at the same operation and key that came shortly before this request.
    fn earlier_attempts(&self) -> Option<String> {
        let mut next_us = self.request.at_us;
        let mut codes: Vec<&str> = Vec::new();
        let is_same = |other: &&Request| other.op == self.request.op && other.key == self.request.key;
        let before = self.trace.requests.iter().rev().filter(is_same);

        for other in before.skip_while(|other| *other != self.request).skip(1) {
            let is_done = other.outcome == "done";
            if is_done && (other.node, other.connection) != (self.request.node, self.request.connection) {
                continue; // another client's request
            }

            let answered_us = other.at_us + other.took_us as Micros;
            if is_done || next_us - answered_us > ATTEMPTS_WITHIN_US {
                break;
            }
            next_us = other.at_us;
            codes.push(&other.outcome);
        }

        let count = codes.len();
        codes.sort_unstable();
        codes.dedup();
        let waited = short_time(self.request.at_us - next_us);
        match count {
            0 => None,
            1 => Some(format!("An attempt {waited} earlier ended as {}.", codes.join(", "))),
            _ => Some(format!("{count} attempts in the {waited} before ended as {}.", codes.join(", "))),
        }
    }

    /// The votes in the order in which they counted.
    fn votes(&self) -> Vec<(Micros, NodeId)> {
        let Some((leader, _)) = self.leader() else {
            return Vec::new();
        };
        let counts = |node: NodeId, what| {
            let is_own = node == leader;
            (is_own && what == Stage::Synced) || (!is_own && what == Stage::VoteReceived)
        };
        let steps = self.request.steps.iter().filter(|step| counts(step.node, step.what));
        let mut votes: Vec<(Micros, NodeId)> = steps.map(|step| (step.at_us, step.node)).collect();
        votes.sort_unstable();
        votes
    }

    /// The number of voters of its slot. `None`: they may have changed since.
    fn voters(&self) -> Option<usize> {
        let status = StatusView::from_json(&self.node(self.leader()?.0)?.status);
        let voters = status.voters.as_ref()?;
        let slot = self.trace.slots.iter().find(|slot| Some(slot.slot) == self.request.slot);
        let config = slot.and_then(|slot| slot.ballot).map(|ballot| ballot.config());
        config.is_none_or(|config| status.config == Some(config)).then_some(voters.len())
    }

    /// The vote that completed the majority.
    fn decisive(&self) -> Option<(Micros, NodeId)> {
        self.votes().get(self.voters()? / 2).copied()
    }

    /// Says who proposed the write, how long a majority took to store it, and which node completed that majority.
    fn majority(&self) -> Option<String> {
        let (leader, proposed_us) = self.leader()?;
        let (chosen_us, last) = self.decisive()?;
        let all = self.voters()?;
        let needed = self.voters()? / 2 + 1;

        let slot = self.request.slot.map_or(String::new(), |slot| format!(" in slot {slot}"));
        let proposed = short_time(proposed_us - self.request.at_us);
        let chosen = short_time(chosen_us - proposed_us);
        let by = if leader == last {
            "its own disk".to_string()
        } else {
            format!("node {}", last.0)
        };

        Some(format!(
            "Node {} proposed it{slot} after {proposed}. {needed} of {all} nodes had to store it, which took {chosen}: the last \
             that was needed was {by}.",
            leader.0
        ))
    }

    /// Divides the request's time into parts, in order. The path goes through the voter that completed the majority.
    fn parts(&self) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut part = |from: Option<Micros>, to: Option<Micros>, text: &dyn Fn(String) -> String| {
            if let Some((from_us, to_us)) = from.zip(to) {
                let took_us = to_us - from_us;
                parts.push(Part { from_us, took_us, text: text(short_time(took_us)) });
            }
        };

        let Request { node, at_us, took_us, .. } = self.request;
        let answered_us = at_us + *took_us as Micros;
        let (Some((leader, proposed_us)), Some((chosen_us, voter))) = (self.leader(), self.decisive()) else {
            return parts;
        };

        let wait = |took| {
            if leader == *node {
                format!("It waited {took} until node {} proposed it.", node.0)
            } else {
                format!(
                    "It took {took} to get from node {} to the leader, node {}, and be proposed there.",
                    node.0, leader.0
                )
            }
        };
        part(Some(*at_us), Some(proposed_us), &wait);

        let synced_us = self.when(voter, Stage::Synced);
        if voter == leader {
            part(Some(proposed_us), synced_us, &|took| self.sync(voter, &took));
        } else {
            let accepted_us = self.when(voter, Stage::AcceptReceived);
            part(accepted_us, synced_us, &|took| self.sync(voter, &took));
            for (kind, from, to, sent_us, received_us) in [
                ("ACCEPT", leader, voter, Some(proposed_us), accepted_us),
                ("ACCEPTED", voter, leader, synced_us, Some(chosen_us)),
            ] {
                // If the receiver was blocked in a sync, the message's time has two parts: its way there, and its wait
                // to be read.
                let times = sent_us.zip(received_us);
                let unread_us =
                    times.and_then(|(sent_us, received_us)| self.unread_since(from, to, sent_us, received_us));
                part(sent_us, unread_us.or(received_us), &|took| self.way(kind, from, to, &took));
                part(unread_us, received_us, &|took| {
                    format!("{kind} waited {took} for the disk of node {}, which was blocked in a sync.", to.0)
                });
            }
        }

        part(Some(chosen_us), Some(answered_us), &|took| {
            format!("After it was chosen, it took {took} to apply it and to answer the client.")
        });
        parts
    }

    /// Since when a message lay unread because a sync blocked the event loop of its receiver. Such a sync ends just
    /// before the message is read, and no other message is read meanwhile.
    fn unread_since(&self, from: NodeId, to: NodeId, sent_us: Micros, received_us: Micros) -> Option<Micros> {
        let syncs = self.trace.syncs.iter().filter(|sync| sync.node == to);
        // A request is remembered longer than the events around it.
        let proposed_us = self.when(to, Stage::AcceptSent);
        let own = proposed_us.zip(self.when(to, Stage::Synced));
        let mut syncs = syncs.map(|sync| (sync.from_us, sync.to_us)).chain(own);

        let (began_us, ended_us) = syncs.find(|(began_us, ended_us)| {
            *ended_us <= received_us && (received_us - ended_us).saturating_mul(PART_MIN) <= ended_us - began_us
        })?;

        let mut reads = self.trace.messages.iter().filter(|message| message.to == to);
        let was_reading = reads.any(|message| message.received_us.is_some_and(|at| began_us < at && at < ended_us));
        let arrived_us = sent_us + self.round_trip_us(from, to).unwrap_or(0) / 2;
        (!was_reading && arrived_us < ended_us).then_some(arrived_us.max(began_us))
    }

    fn round_trip_us(&self, from: NodeId, to: NodeId) -> Option<Micros> {
        let link = self.node(from)?.links.iter().find(|link| link.to == to)?;
        Some(link.round_trip_us? as Micros)
    }

    fn sync(&self, node: NodeId, took: &str) -> String {
        let usual = self.node(node).and_then(|node| node.sync_us.p50);
        let usual = usual.map_or(String::new(), |usual| format!(", its median is {}", short_time(usual as Micros)));
        format!("Node {} took {took} to sync{usual}.", node.0)
    }

    fn way(&self, kind: &str, from: NodeId, to: NodeId, took: &str) -> String {
        let usual = self
            .round_trip_us(from, to)
            .map_or(String::new(), |usual| format!("; their fastest round trip takes {}", short_time(usual)));
        format!("{kind} took {took} from node {} to node {}{usual}.", from.0, to.0)
    }

    /// The longest parts, in order of time.
    fn long_parts(&self) -> Vec<String> {
        let total_us = self.request.took_us as Micros;
        let mut parts = self.parts();
        parts.retain(|part| part.took_us.saturating_mul(PART_MIN) >= total_us && part.took_us > 0);
        parts.sort_by_key(|part| Reverse(part.took_us));
        parts.truncate(STEPS_MAX);
        parts.sort_by_key(|part| part.from_us);
        parts.into_iter().map(|part| part.text).collect()
    }

    /// What else happened at that time: lost messages, missing nodes, elections, long syncs, injected faults.
    fn circumstances(&self) -> Vec<String> {
        let from_us = self.request.at_us;
        let to_us = self.request.at_us + self.request.took_us as Micros;
        let mut lines = Vec::new();

        for node in &self.trace.nodes {
            if let Some(problem) = &node.problem {
                lines.push(format!("Node {} gave no report: {problem}.", node.id.0));
            }
            for fault in StatusView::from_json(&node.status).faults {
                lines.push(format!("Node {} has an injected fault now: {fault}.", node.id.0));
            }
        }

        let lost = self.trace.messages.iter().filter(|message| {
            let is_about_request = message.slot.is_some() && message.slot == self.request.slot;
            let is_phase_2 = message.kind == "ACCEPT" || message.kind == "ACCEPTED";
            message.state == Delivery::Lost && is_about_request && is_phase_2
        });
        for message in lost.take(STEPS_MAX) {
            let reason = message.reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
            lines.push(format!(
                "{} from node {} to node {} was lost{reason}.",
                message.kind, message.from.0, message.to.0
            ));
        }

        // The syncs of a request that was proposed are explained with its vote. Any other request may have waited for
        // the sync of another entry.
        if self.leader().is_none() {
            // A sync is named only if it covers more than half of the request's time.
            let long_sync = self.trace.syncs.iter().find(|sync| {
                let overlap = sync.to_us.min(to_us) - sync.from_us.max(from_us);
                sync.node == self.request.node && overlap * 2 > to_us - from_us
            });
            if let Some(sync) = long_sync {
                let took = short_time(sync.to_us - sync.from_us);
                lines.push(format!("Node {} was busy with a sync of {took} at that time.", sync.node.0));
            }
        }

        let notes = self.trace.notes.iter().filter(|note| (from_us..=to_us).contains(&note.at_us));
        for note in notes.take(STEPS_MAX) {
            let after = short_time(note.at_us - from_us);
            lines.push(format!("After {after}, node {} reported: {}.", note.node.0, note.text));
        }
        lines
    }
}

fn name_of(node: &Node) -> String {
    format!("node {}", node.id.0)
}

/// A duration with two or three digits: `180 µs`, `2.1 ms`, `1.8 s`.
pub(crate) fn short_time(us: Micros) -> String {
    let us = us.max(0) as f64;
    let (value, unit) = match us {
        ..999.5 => (us, "µs"),
        ..999.5e3 => (us / 1e3, "ms"),
        ..120e6 => (us / 1e6, "s"),
        ..7200e6 => (us / 60e6, "min"),
        _ => (us / 3600e6, "h"),
    };
    let rounded = if value < 9.95 { (value * 10.0).round() / 10.0 } else { value.round() };
    format!("{rounded} {unit}")
}

#[cfg(test)]
mod tests;
