//! The table of `synod top`, from two observations of the cluster.
//!
//! Not here: the terminal ([`super::screen`]).

use crate::diagnosis::check;
use crate::observe::{Facts, Node, Observation};
use crate::quota::Usage;
use crate::status;
use crate::table::align;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_command::console::counted;
use synod_proto::units::{round_duration, round_size};

/// The headings, which together are narrower than 80 characters. They are padded to the usual width of their cells, so
/// that the columns of a live table keep still.
const COLUMNS: [&str; 9] =
    ["node", "role     ", "requests/s", "  read", " write", "  sync", "queue", "  lag", "free disk"];
/// The only column without numbers.
const ROLE_COLUMN: usize = 1;

/// A counter that is not one of outcomes, in spite of its name.
const NO_OUTCOME: &str = "requests_in_flight";

/// A node between two observations. A figure is `None` if nothing happened that it could describe, or if the node did
/// not report it.
#[derive(Debug, Default, PartialEq)]
struct Figures {
    requests_per_s: Option<f64>,
    /// Replies other than `done`, by code.
    refused_per_s: BTreeMap<String, f64>,
    evicted_per_s: Option<f64>,
    /// Mean times.
    read: Option<Duration>,
    write: Option<Duration>,
    sync: Option<Duration>,
}

impl Figures {
    /// Computes rates and mean times from the increase of a node's counters between two observations.
    fn between(before: &Facts, after: &Facts) -> Figures {
        let Some(elapsed_ms) = after.status.uptime_ms.checked_sub(before.status.uptime_ms) else {
            return Figures::default(); // the node has restarted
        };
        let seconds = elapsed_ms.max(1) as f64 / 1e3;

        let increase = |name: &str| {
            let before = before.counter(name).unwrap_or(0);
            Some(after.counter(name)?.saturating_sub(before))
        };
        let mean = |count: &str, micros: &str| {
            let count = increase(count)?;
            let micros = increase(micros)?;
            Some(Duration::from_micros(micros.checked_div(count)?))
        };

        // Each counter `requests_OUTCOME` counts one outcome. `NO_OUTCOME` has such a name too, but is none.
        let counters = after.counters.as_object();
        let outcomes = counters.into_iter().flat_map(|counters| counters.keys());
        let outcomes = outcomes.filter(|name| *name != NO_OUTCOME);
        let outcomes = outcomes.filter_map(|name| Some((name.strip_prefix("requests_")?, increase(name)?)));
        let per_s: BTreeMap<String, f64> =
            outcomes.map(|(outcome, count)| (outcome.to_owned(), count as f64 / seconds)).collect();

        let evicted = before.status.evicted_keys.zip(after.status.evicted_keys);
        Figures {
            requests_per_s: counters.map(|_| sum(per_s.values().copied())),
            evicted_per_s: evicted.map(|(before, after)| after.saturating_sub(before) as f64 / seconds),
            read: mean("reads", "read_us"),
            write: mean("writes", "write_us"),
            sync: mean("syncs", "sync_us"),
            refused_per_s: per_s.into_iter().filter(|(outcome, rate)| outcome != "done" && *rate > 0.0).collect(),
        }
    }
}

/// Two observations of a cluster.
pub(super) struct Table<'a> {
    now: &'a Observation,
    nodes: Vec<(&'a Node, Figures)>,
    furthest: u64,
}

impl<'a> Table<'a> {
    pub(super) fn new(before: Option<&Observation>, now: &'a Observation) -> Table<'a> {
        let earlier = |node: &Node| before?.nodes.iter().find(|earlier| earlier.name == node.name);
        let figures = |node: &'a Node| {
            let earlier_facts = earlier(node).and_then(|earlier| earlier.answer.as_ref().ok());
            match (earlier_facts, &node.answer) {
                (Some(before), Ok(now)) => (node, Figures::between(before, now)),
                _ => (node, Figures::default()),
            }
        };

        let facts = now.nodes.iter().flat_map(|node| &node.answer);
        Table {
            now,
            nodes: now.nodes.iter().map(figures).collect(),
            furthest: facts.map(|facts| facts.status.applied).max().unwrap_or(0),
        }
    }

    /// The lines of the table: the cluster, the nodes, and what is unusual.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.cluster()];
        if let Some(usage) = self.usage() {
            // The text is split into several lines, because a terminal cuts long lines off.
            lines.extend(usage.text().split_inclusive("; ").map(|part| part.trim_end().to_owned()));
            lines.extend(usage.is_high().then(|| usage.advice().to_string()));
        }
        lines.extend(self.evictions());

        lines.push(String::new());
        lines.extend(self.node_lines());

        let notes = self.notes();
        if !notes.is_empty() {
            lines.push(String::new());
            lines.extend(notes);
        }
        lines
    }

    fn node_lines(&self) -> Vec<String> {
        let mut rows = vec![COLUMNS.map(String::from).to_vec()];
        rows.extend(self.nodes.iter().map(|(node, figures)| match &node.answer {
            Ok(facts) => self.node(facts, figures),
            // `synod status` has the reason, which is longer than a line.
            Err(_) => vec![String::new(), format!("{} does not answer", node.name)],
        }));
        align(&rows, |column| column != ROLE_COLUMN)
    }

    /// The first line: the leader, the request rate and the size of the store, or why there is no leader to ask.
    fn cluster(&self) -> String {
        let statuses = || self.nodes.iter().flat_map(|(node, _)| &node.answer).map(|facts| &facts.status);
        let Some(leader) = statuses().find(|status| status.is_leader() && status.has_quorum) else {
            return match statuses().find(|status| status.has_quorum) {
                Some(follower) => format!("node {} leads, but does not answer", status::cell(follower.leader)),
                None if statuses().next().is_none() => "no node answers".into(),
                None => "no leader: the cluster cannot serve writes".into(),
            };
        };

        let rates = self.nodes.iter().filter_map(|(_, figures)| figures.requests_per_s);
        let total = rates.reduce(|sum, rate| sum + rate);
        let total = total.map(|total| format!("{total:.0} requests/s   ")).unwrap_or_default();
        let size = match leader.keys.zip(leader.data_bytes) {
            // The quota counts more than the bytes of keys and values, and a second figure would only confuse.
            Some((keys, _)) if self.usage().is_some() => counted(keys, "key"),
            Some((keys, bytes)) => format!("{}, {}", counted(keys, "key"), round_size(bytes)),
            None => "keys and memory are hidden from this user".into(),
        };
        format!("node {} leads   {total}revision {}   {size}", leader.id, leader.revision)
    }

    fn usage(&self) -> Option<Usage> {
        Usage::fullest(self.now.nodes.iter().flat_map(|node| &node.answer).map(|facts| &facts.status))
    }

    fn evictions(&self) -> Option<String> {
        let statuses = self.now.nodes.iter().flat_map(|node| &node.answer).map(|facts| &facts.status);
        let counts = statuses.filter(|status| !status.evict.is_empty()).filter_map(|status| status.evicted_keys);
        let keys = counted(counts.reduce(u64::saturating_add)?, "key");
        let rate = self.nodes.iter().filter_map(|(_, figures)| figures.evicted_per_s).reduce(|sum, rate| sum + rate);
        Some(format!("{keys} evicted{}", rate.map(|rate| format!(", now {rate:.0}/s")).unwrap_or_default()))
    }

    fn node(&self, facts: &Facts, figures: &Figures) -> Vec<String> {
        let time = |time: Option<Duration>| time.map_or("-".into(), round_duration);
        vec![
            facts.status.id.to_string(),
            facts.status.role.clone(),
            figures.requests_per_s.map_or("-".into(), |rate| format!("{rate:.0}")),
            time(figures.read),
            time(figures.write),
            time(figures.sync),
            queue(facts).to_string(),
            self.lag(facts).to_string(),
            round_size(facts.status.free_bytes),
        ]
    }

    /// Slots by which the node is behind the furthest one.
    fn lag(&self, facts: &Facts) -> u64 {
        self.furthest - facts.status.applied
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (node, figures) in &self.nodes {
            let Ok(facts) = &node.answer else { continue };
            let id = facts.status.id;
            let refused = figures.refused_per_s.iter();
            notes.extend(refused.map(|(code, rate)| format!("node {id}: {rate:.0} requests/s end as {code}")));
            notes.extend(check(&facts.status).notes.iter().map(|note| format!("node {id}: {note}")));
        }

        if let Some(problem) = &self.now.problem {
            notes.push(format!("no rates, times, clients or keys: {problem}"));
        }
        notes
    }

    pub(super) fn to_json(&self) -> Value {
        let micros = |time: Option<Duration>| time.map(|time| time.as_micros() as u64);
        let nodes = self.nodes.iter().map(|(node, figures)| match &node.answer {
            Ok(facts) => json!({
                "id": facts.status.id,
                "role": facts.status.role,
                "requests_per_s": figures.requests_per_s.map(f64::round),
                "refused_per_s": figures.refused_per_s,
                "evicted_per_s": figures.evicted_per_s.map(f64::round),
                "read_us": micros(figures.read),
                "write_us": micros(figures.write),
                "sync_us": micros(figures.sync),
                "queue": queue(facts),
                "lag": self.lag(facts),
                "free_bytes": facts.status.free_bytes,
                "notes": check(&facts.status).notes,
            }),
            Err(problem) => json!({ "name": node.name, "error": problem }),
        });

        json!({ "nodes": nodes.collect::<Vec<Value>>(), "quota": self.usage().map(|usage| usage.text()), "problems": self.now.problem.as_slice() })
    }
}

/// `Iterator::sum` begins with a negative zero, which would be shown.
fn sum(rates: impl Iterator<Item = f64>) -> f64 {
    rates.fold(0.0, |sum, rate| sum + rate)
}

/// Requests that wait at a node.
fn queue(facts: &Facts) -> u64 {
    facts.status.queued_writes + facts.status.waiting_reads + facts.status.relays
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_client::status::StatusView;

    fn node(id: u16, uptime_ms: u64, counters: Value) -> Node {
        let status = json!({
            "id": id, "role": if id == 1 { "leader" } else { "follower" }, "has_quorum": true, "applied": 10 - id,
            "revision": 8, "keys": 2, "data_bytes": 4096, "queued_writes": 3, "waiting_reads": 1, "relays": 0,
            "free_bytes": 61_000_000_000_u64, "uptime_ms": uptime_ms, "voter": true, "faults": []
        });
        let status = StatusView::from_json(&status);
        Node { name: format!("node {id}"), answer: Ok(Facts { status, counters, ..Facts::default() }) }
    }

    fn observation(nodes: impl Into<Vec<Node>>) -> Observation {
        Observation { nodes: nodes.into(), reports: None, problem: None }
    }

    fn counters(done: u64, busy: u64, syncs: u64, sync_us: u64) -> Value {
        json!({
            "requests_done": done, "requests_busy": busy, "requests_in_flight": 77, "writes": done,
            "write_us": done * 1200, "reads": 0, "read_us": 0, "syncs": syncs, "sync_us": sync_us
        })
    }

    #[test]
    fn rates_and_times_are_those_between_two_observations() {
        let before = [node(1, 1_000, counters(10, 0, 5, 9_000)), node(2, 90_000, counters(900, 0, 900, 9_000))];
        let silent = Node { name: "node 3".into(), answer: Err("refused".into()) };
        let after = [node(1, 3_000, counters(210, 40, 7, 13_000)), node(2, 500, counters(1, 0, 1, 1)), silent];
        let before = observation(before);
        let after = observation(after);
        let table = Table::new(Some(&before), &after);
        let expected = "\
node 1 leads   120 requests/s   revision 8   2 keys, 4 KiB

node  role       requests/s    read   write    sync  queue    lag  free disk
   1  leader            120       -  1.2 ms    2 ms      4      0     57 GiB
   2  follower            -       -       -       -      4      1     57 GiB
      node 3 does not answer

node 1: 20 requests/s end as busy";
        assert_eq!(table.lines().join("\n"), expected);
        assert!(table.lines()[2].len() < 80);
        let object = table.to_json();
        assert_eq!(object["nodes"][0]["sync_us"], 2_000);
        assert_eq!(object["nodes"][0]["refused_per_s"]["busy"], 20.0);
        assert_eq!(object["nodes"][2]["error"], "refused");
    }

    #[test]
    fn evictions_have_a_count_and_a_rate() {
        let [before, now] = [(1_000, 100), (3_000, 700)].map(|(uptime_ms, keys)| {
            let mut node = node(1, uptime_ms, Value::Null);
            let status = &mut node.answer.as_mut().unwrap().status;
            status.evict = vec!["db=1".into()];
            status.evicted_keys = Some(keys);
            observation([node])
        });
        let table = Table::new(Some(&before), &now);
        assert_eq!(table.lines()[1], "700 keys evicted, now 300/s");
        assert_eq!(table.to_json()["nodes"][0]["evicted_per_s"], 300.0);
    }

    #[test]
    fn a_cluster_without_a_leader_says_so() {
        let mut now = observation([node(2, 1, Value::Null)]);
        assert!(Table::new(None, &now).lines()[0].contains("but does not answer"));
        now.nodes[0].answer.as_mut().unwrap().status.has_quorum = false;
        assert!(Table::new(None, &now).lines()[0].contains("no leader"));
    }

    #[test]
    fn without_counters_there_is_no_total() {
        let [before, now] = [1_000, 2_000].map(|uptime_ms| observation([node(1, uptime_ms, Value::Null)]));
        let lines = Table::new(Some(&before), &now).lines();
        assert_eq!(lines[0], "node 1 leads   revision 8   2 keys, 4 KiB");
    }
}
