//! Who causes the load: the busiest clients and keys, merged from the answers of all nodes to the debug command `top`.

use super::cells::{ago, align, client_name, figure, key_suffix, sort_descending, word};
use super::clients::Clients;
use super::sign_ins::FailedSignIns;
use crate::Global;
use crate::observe::Observation;
use serde_json::{Map, Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use synod_client::probe::{DebugError, PROBE_TIMEOUT};
use synod_command::console::counted;
use synod_command::render::{put_bytes, quote};
use synod_gateway::views::top::{Backlog, SlowCommand, TopView};
use synod_proto::units::{round_duration, round_size};

/// The text shows this many keys, slow commands and slow readers.
const ROWS: usize = 4;
/// Each of these tables begins with this many columns of numbers.
const NUMBER_COLUMNS: usize = 3;

/// The busiest clients and keys of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Busiest {
    clients: Clients,
    failed_sign_ins: FailedSignIns,
    /// Each with the node that ran it, longest total time first.
    pub(crate) slow_commands: Vec<(u16, SlowCommand)>,
    /// Each with its node: connected ones first, and then the latest drops.
    slow_readers: Vec<(u16, Backlog)>,
    keys: BTreeMap<Vec<u8>, KeyRate>,
    /// The longest time that a node's answer covers.
    window: Duration,
    sampled_requests: u64,
    /// The sum of [`KeyRate::per_s`] over all keys, including those that the nodes have left out.
    sampled_per_s: f64,
    /// Why nodes are missing.
    problems: Vec<String>,
}

/// The sampled requests for one key.
#[derive(Debug, Default)]
struct KeyRate {
    reads: u64,
    writes: u64,
    /// The sample of a busy node covers less time, so only rates can be added up.
    per_s: f64,
}

impl Busiest {
    /// Asks the nodes that have just answered. `None`: they gave no reports, as for a user without the monitor right.
    pub(crate) fn ask(global: &Global, observation: &Observation) -> io::Result<Option<Busiest>> {
        if observation.reports.is_none() {
            return Ok(None);
        }

        let mut survey = global.survey(PROBE_TIMEOUT)?;
        let relays = survey.first_nodes();
        let mut busiest = Busiest::default();
        for node in observation.nodes.iter().flat_map(|node| &node.answer).map(|facts| facts.status.id) {
            // A node that is not among the relays is asked through the first of them.
            let relay = relays.iter().find(|relay| relay.0 == node).or(relays.first());
            let Some(relay) = relay else { return Ok(None) };
            let command = if relay.0 == node { "top".into() } else { format!("on {node} top") };

            let answer = survey.open(*relay).and_then(|mut port| {
                port.set_timeout(global.timeout)?;
                port.json(&command)
            });
            if let Err(cause) = answer.map_err(cause).and_then(|answer| busiest.add(node, answer)) {
                busiest.problems.push(format!("node {node}: no clients and keys: {cause}"));
            }
        }
        Ok(Some(busiest))
    }

    /// Merges one node's answer to the debug command `top`.
    fn add(&mut self, node: u16, answer: Value) -> Result<(), String> {
        let view: TopView = serde_json::from_value(answer).map_err(|error| format!("malformed answer: {error}"))?;
        let window = Duration::from_micros(view.window_us.max(1));
        self.window = self.window.max(window);
        self.clients.add(node, window, view.clients, view.client_sums);
        self.failed_sign_ins.add(node, view.failed_sign_ins);

        self.slow_commands.extend(view.slow_commands.into_iter().map(|row| (node, row)));
        self.slow_commands.sort_by_key(|(_, row)| Reverse(row.took_us));
        self.slow_readers.extend(view.slow_readers.into_iter().map(|row| (node, row)));
        self.slow_readers.sort_by_key(|(_, row)| (row.dropped_ms_ago, Reverse(row.unread_bytes)));

        let sample_s = Duration::from_micros(view.sample_us.max(1)).as_secs_f64();
        self.sampled_requests += view.sampled_requests;
        self.sampled_per_s += view.sampled_requests as f64 / sample_s;
        for row in view.keys {
            let load = self.keys.entry(row.key).or_default();
            load.reads += row.reads;
            load.writes += row.writes;
            load.per_s += (row.reads as f64 + row.writes as f64) / sample_s;
        }
        Ok(())
    }

    fn sorted_keys(&self) -> Vec<(&Vec<u8>, &KeyRate)> {
        let mut keys = Vec::from_iter(&self.keys);
        sort_descending(&mut keys, |(_, load)| load.per_s);
        keys
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = self.problems.clone();

        // The rare tables come first, because a small terminal cuts off the end.
        lines.extend(titled("clients that fail to sign in", self.failed_sign_ins.lines()));

        if !self.slow_commands.is_empty() {
            lines.extend([String::new(), "slow commands of the last minute".into()]);
            let heads = ["total", "runs", "mean", "address", "user", "command"];
            let rows = self.slow_commands.iter().take(ROWS).map(|(_, row)| slow_command_cells(row));
            lines.extend(align(heads, NUMBER_COLUMNS, rows));
        }

        if !self.slow_readers.is_empty() {
            lines.extend([String::new(), "clients that do not read their replies or messages".into()]);
            let heads = ["unread", "dropped", "node", "address", "user", "name"];
            let rows = self.slow_readers.iter().take(ROWS).map(|(node, row)| slow_reader_cells(*node, row));
            lines.extend(align(heads, NUMBER_COLUMNS, rows));
        }

        let window = round_duration(self.window);
        let title = format!("busiest clients of the last {window}, by requests, bytes and connections");
        lines.extend(titled(&title, self.clients.lines()));

        if !self.keys.is_empty() {
            let sample = counted(self.sampled_requests, "request");
            lines.extend([String::new(), format!("busiest keys, in a sample of {sample}")]);
            let rows = self.sorted_keys().into_iter().take(ROWS).map(|(key, load)| {
                let share = format!("{}%", figure(100.0 * load.per_s / self.sampled_per_s));
                [share, load.reads.to_string(), load.writes.to_string(), quote(key)]
            });
            lines.extend(align(["share", "reads", "writes", "key"], NUMBER_COLUMNS, rows));
        }

        lines
    }

    /// Adds the busiest clients and keys, and the other tables, to the JSON output.
    pub(super) fn add_to(&self, output: &mut Value) {
        let keys = self.sorted_keys().into_iter().map(|(key, load)| {
            let mut fields = Map::new();
            put_bytes(&mut fields, "key", key);
            fields.insert("share".into(), (load.per_s / self.sampled_per_s).into());
            fields.insert("reads".into(), load.reads.into());
            fields.insert("writes".into(), load.writes.into());
            fields
        });

        self.clients.add_to(output);
        output["keys"] = keys.collect();
        output["sampled_requests"] = self.sampled_requests.into();
        output["problems"] = self.problems.clone().into();
        output["failed_sign_ins"] = self.failed_sign_ins.to_json();
        output["slow_commands"] = self.slow_commands.iter().map(|(node, row)| at_node(*node, json!(row))).collect();
        output["slow_readers"] = self.slow_readers.iter().map(|(node, row)| at_node(*node, json!(row))).collect();
    }
}

/// A table below an empty line and its title. An empty table has neither.
fn titled(title: &str, table: Vec<String>) -> Vec<String> {
    if table.is_empty() {
        table
    } else {
        [vec![String::new(), title.into()], table].concat()
    }
}

fn cause(error: DebugError) -> String {
    match error {
        _ if error.has_code("unknown_command") => "its version is too old".into(),
        error => error.into_cause().to_string(),
    }
}

fn at_node(node: u16, mut row: Value) -> Value {
    row["node"] = node.into();
    row
}

fn slow_command_cells(row: &SlowCommand) -> [String; 6] {
    let time = |us: u64| round_duration(Duration::from_micros(us));
    let script = row.script.as_ref().map(|hash| format!(" {}", hash.escape_debug())).unwrap_or_default();
    [
        time(row.took_us),
        row.runs.to_string(),
        time(row.took_us / row.runs.max(1)),
        word(row.address.as_deref()),
        word(row.user.as_deref()),
        word(Some(&row.command)) + &script + &key_suffix(row.key.as_deref()),
    ]
}

fn slow_reader_cells(node: u16, row: &Backlog) -> [String; 6] {
    [
        round_size(row.unread_bytes),
        row.dropped_ms_ago.map_or("-".into(), ago),
        node.to_string(),
        word(Some(&row.address)),
        word(row.user.as_deref()),
        client_name(row.name.as_deref()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(span_us: u64, keys: &Value) -> Value {
        json!({
            "window_us": span_us, "clients": [], "client_sums": [], "sample_us": span_us, "sampled_requests": 1000,
            "keys": keys, "slow_commands": [], "slow_readers": [], "failed_sign_ins": [],
        })
    }

    #[test]
    fn misspelled_field_is_an_error() {
        let keys = json!([{ "key": "a", "read": 1, "writes": 0 }]);
        let error = Busiest::default().add(1, answer(1, &keys)).unwrap_err();
        assert!(error.contains("missing field `reads`"), "{error}");
    }

    #[test]
    fn busy_node_weighs_more() {
        let mut busiest = Busiest::default();
        let quiet = json!([{ "key": "quiet\u{1b}[2J", "reads": 1000, "writes": 0 }]);
        let hot = json!([{ "key_base64": "/w==", "reads": 100, "writes": 400 }]);
        busiest.add(1, answer(9_000_000, &quiet)).unwrap();
        busiest.add(2, answer(1_000_000, &hot)).unwrap();
        let expected = r#"
busiest keys, in a sample of 2000 requests
share  reads  writes  key
  45%    100     400  "\xff"
  10%   1000       0  "quiet\x1b[2J""#;
        assert_eq!(busiest.lines().join("\n"), expected);
    }
}
