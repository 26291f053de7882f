//! The hosts that fail to sign in, summed over all nodes.

use super::cells::{ago, align, node_list, word};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use synod_gateway::views::top::FailedSignIn;

/// The text shows this many hosts.
const ROWS: usize = 4;

/// Each host and port with the nodes that have denied it. The most recent failure comes first.
#[derive(Debug, Default)]
pub(super) struct FailedSignIns(Vec<(FailedSignIn, BTreeSet<u16>)>);

impl FailedSignIns {
    pub(super) fn add(&mut self, node: u16, rows: Vec<FailedSignIn>) {
        for row in rows {
            let known = self.0.iter_mut().find(|(sum, _)| sum.host == row.host && sum.port == row.port);
            let Some((sum, nodes)) = known else {
                self.0.push((row, [node].into()));
                continue;
            };

            nodes.insert(node);
            sum.attempts = sum.attempts.saturating_add(row.attempts);
            if row.last_ms_ago < sum.last_ms_ago {
                sum.last_ms_ago = row.last_ms_ago;
                sum.reason = row.reason;
            }
        }

        self.0.sort_by_key(|(sum, _)| sum.last_ms_ago);
    }

    /// The table. It is empty if no host has failed.
    pub(super) fn lines(&self) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let rows = self.0.iter().take(ROWS).map(|(sum, nodes)| {
            [
                sum.attempts.to_string(),
                ago(sum.last_ms_ago),
                word(Some(&sum.host)),
                word(Some(&sum.port)),
                node_list(nodes),
                sum.reason.replace(char::is_control, " "),
            ]
        });
        align(["attempts", "last", "address", "port", "node", "reason"], 2, rows)
    }

    pub(super) fn to_json(&self) -> Value {
        let rows = self.0.iter().map(|(sum, nodes)| {
            let mut row = json!(sum);
            row["nodes"] = json!(nodes);
            row
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_summed_over_nodes() {
        let mut failed = FailedSignIns::default();
        for (node, last_ms_ago, reason) in [(1, 9000, "old"), (2, 2000, "new\n"), (3, 5000, "old")] {
            let row =
                json!({ "host": "::1", "port": "http", "attempts": 4, "reason": reason, "last_ms_ago": last_ms_ago });
            failed.add(node, vec![serde_json::from_value(row).unwrap()]);
        }
        assert_eq!(failed.lines()[1..], ["      12  2 s ago  ::1      http  1,2,3  new"]);
    }
}
