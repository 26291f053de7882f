//! `synod verify`: compares the digests of all members' states at equal slots.
//!
//! Nodes that differ at one slot differ at every later one. So a comparison at the newest slot that all have applied
//! shows whether the states are equal, and a binary search finds the first slot that differs. Nodes keep the digests of
//! some thousand slots; an older difference is reported as "or before".
//!
//! Not here: what nodes do by themselves when they differ (`paxos::digests`).

use super::{CliError, CliResult, Exit, Global, Output, exit};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use synod_client::probe::{DebugError, DebugPort, PROBE_TIMEOUT};
use synod_client::status::StatusView;
use synod_command::console::{print, print_error};
use synod_command::text::escape;

/// Nodes grouped by digest.
type Groups = Vec<(String, Vec<u16>)>;

/// A node that answered.
#[derive(Clone, Debug)]
struct Node {
    id: u16,
    /// First and last slot whose digest it has.
    first: u64,
    last: u64,
    /// The slot at which it has found itself to differ from others.
    diverged: Option<u64>,
}

/// Result of the comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Finding {
    /// All nodes that could be compared are equal up to this slot.
    Equal { slot: u64 },
    /// They differ from this slot on. `since_or_before`: no older digests are known, so the first difference may be
    /// earlier.
    Differ {
        slot: u64,
        since_or_before: bool,
        /// The nodes with each digest, the largest group first. Empty: only a node's own status shows the difference.
        groups: Groups,
    },
    /// There is no slot of which all nodes have the digest.
    NoCommonSlot,
}

/// Compares all members that can be reached, and prints whether they are equal or from which slot they differ.
pub(super) fn execute(global: &Global) -> CliResult {
    let mut survey = global.survey(PROBE_TIMEOUT)?;
    survey.complete()?;

    let mut code = Exit::Done;
    for stray in survey.stray_endpoints() {
        print_error(&format!("not compared: {stray}"));
        code = Exit::Unreachable;
    }
    // A silent endpoint is no failure by itself: its node may be reached in another way, or have been removed.
    for silent in survey.silent_endpoints() {
        print_error(&silent);
    }
    if survey.members().is_empty() {
        print_error(exit::CHECK_ENDPOINTS);
    }

    // All sessions are opened first. That can take seconds, in which a busy cluster would forget the first digests.
    let members = survey.members().into_iter();
    let opened: Vec<_> = members.map(|node| (node.0, survey.open(node))).collect();

    let mut nodes = Vec::new();
    let mut ports = BTreeMap::new();
    let mut missing = Vec::new();
    for (id, port) in opened {
        match port.and_then(query) {
            Ok((node, port, status)) => {
                for found in damage(&status) {
                    print_error(&format!("node {id} reports damage: {found}"));
                    code = Exit::DAMAGED;
                }
                if let Some(slot) = node.diverged {
                    let reason = &status.diverged_reason;
                    print_error(&format!("node {id} reports that it diverged at slot {slot}: {reason}"));
                }
                ports.insert(id, port);
                nodes.push(node);
            }
            Err(error) => {
                print_error(&format!("node {id} cannot be compared: {}", error.into_cause()));
                missing.push(id);
                code = code.max(Exit::Unreachable);
            }
        }
    }

    let found = compare(&nodes, |node, slot| digest(ports.get_mut(&node.id).expect("every node has a port"), slot));
    let found = found.map_err(|error| {
        CliError::new(Exit::Unreachable, format!("a node stopped replying during the comparison: {error}"))
    })?;
    let found = or_reported(found, &nodes);

    let ids: Vec<u16> = nodes.iter().map(|node| node.id).collect();
    let text = match global.output {
        Output::Json => {
            let mut object = as_json(&found, &ids);
            object["missing"] = json!(missing);
            escape::json_line(object)
        }
        Output::Text => format!("{}\n", found.words(&ids, &missing)),
    };
    print(text.as_bytes())?;

    Ok(match found {
        Finding::Differ { .. } => Exit::No,
        Finding::NoCommonSlot => code.max(Exit::Unreachable),
        Finding::Equal { .. } => code,
    })
}

/// Asks a node for its status, and for the slots whose digests it has.
fn query(mut port: DebugPort) -> Result<(Node, DebugPort, StatusView), DebugError> {
    let digests = port.json("digests")?;
    let status = StatusView::from_json(&port.json("status")?);
    let number = |name: &str| {
        digests[name]
            .as_u64()
            .ok_or_else(|| DebugError::Refused { node: port.node(), reason: format!("its digests have no {name}") })
    };
    let node = Node { id: port.node().0, first: number("first")?, last: number("last")?, diverged: status.diverged };
    Ok((node, port, status))
}

/// The damage that a node's status reports, one line per finding.
pub(super) fn damage(status: &StatusView) -> Vec<String> {
    let findings = status.damage.iter().flatten();
    findings.map(|found| format!("{}, offset {}, {}: {}", found.file, found.offset, found.kind, found.what)).collect()
}

/// The digest at a slot; `None` if the node has dropped it in the meantime.
fn digest(port: &mut DebugPort, slot: u64) -> Result<Option<String>, DebugError> {
    let answer = port.json(&format!("digests {slot} 1"))?;
    let row = answer["digests"].get(0).filter(|row| row["slot"] == slot);
    Ok(row.and_then(|row| row["digest"].as_str()).map(str::to_owned))
}

/// A diverged node stops applying, so its peers soon forget the slots that it has. Its own finding then decides.
fn or_reported(found: Finding, nodes: &[Node]) -> Finding {
    match (found, nodes.iter().filter_map(|node| node.diverged).min()) {
        (Finding::Equal { .. } | Finding::NoCommonSlot, Some(slot)) => {
            Finding::Differ { slot, since_or_before: true, groups: Vec::new() }
        }
        (found, _) => found,
    }
}

/// Finds the first slot at which the nodes differ.
fn compare<E>(nodes: &[Node], mut digest: impl FnMut(&Node, u64) -> Result<Option<String>, E>) -> Result<Finding, E> {
    let first = nodes.iter().map(|node| node.first).max().unwrap_or(1);
    let last = nodes.iter().map(|node| node.last).min().unwrap_or(0);
    if first > last {
        return Ok(Finding::NoCommonSlot);
    }

    let mut groups_at = |slot| groups(nodes, slot, &mut digest);
    let mut found = match groups_at(last)? {
        None => return Ok(Finding::NoCommonSlot),
        Some(groups) if groups.len() < 2 => return Ok(Finding::Equal { slot: last }),
        Some(groups) => groups,
    };

    // Binary search: as far as is known, the nodes are equal below `low` and differ at `high`.
    let mut low = first;
    let mut high = last;
    while low < high {
        let middle = low + (high - low) / 2;
        match groups_at(middle)? {
            Some(groups) if groups.len() > 1 => {
                high = middle;
                found = groups;
            }
            Some(_) => low = middle + 1,
            None => {
                // This digest was dropped in the meantime; only later ones are known.
                return Ok(Finding::Differ { slot: high, since_or_before: true, groups: found });
            }
        }
    }
    // If they differ already at the first slot that all still know, the difference may be older.
    Ok(Finding::Differ { slot: high, since_or_before: high == first && first > 1, groups: found })
}

/// Nodes grouped by their digest at a slot, the largest group first; `None` if one of them no longer has it.
fn groups<E>(
    nodes: &[Node],
    slot: u64,
    digest: &mut impl FnMut(&Node, u64) -> Result<Option<String>, E>,
) -> Result<Option<Groups>, E> {
    let mut groups: BTreeMap<String, Vec<u16>> = BTreeMap::new();
    for node in nodes {
        match digest(node, slot)? {
            Some(digest) => groups.entry(digest).or_default().push(node.id),
            None => return Ok(None),
        }
    }
    let mut groups: Groups = groups.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    Ok(Some(groups))
}

fn as_json(found: &Finding, ids: &[u16]) -> Value {
    match found {
        Finding::Equal { slot } => json!({ "verdict": "equal", "nodes": ids, "slot": slot }),
        Finding::NoCommonSlot => json!({ "verdict": "apart", "nodes": ids }),
        Finding::Differ { slot, since_or_before, groups } => {
            let groups = groups.iter().map(|(digest, nodes)| json!({ "digest": digest, "nodes": nodes }));
            json!({
                "verdict": "differ",
                "nodes": ids,
                "slot": slot,
                "or_before": since_or_before,
                "groups": groups.collect::<Vec<Value>>(),
            })
        }
    }
}

impl Finding {
    /// The result as text. `ids`: the nodes that were compared. `missing`: the members that could not be.
    fn words(&self, ids: &[u16], missing: &[u16]) -> String {
        let words = match self {
            Finding::Equal { slot } if ids.len() == 1 => {
                format!("equal: only {} was checked, up to slot {slot}", Names(ids))
            }
            Finding::Equal { slot } => format!("equal: {} agree up to slot {slot}", Names(ids)),
            Finding::NoCommonSlot if ids.is_empty() => "no node can be compared".into(),
            Finding::NoCommonSlot => format!("{}: their digests have no slot in common", Names(ids)),
            Finding::Differ { slot, since_or_before, groups } => {
                let or_before = if *since_or_before { " or before" } else { "" };
                let colon = if groups.is_empty() { "" } else { ":" };
                let mut words = format!("DIFFERENT from slot {slot}{or_before} on{colon}");
                for (digest, nodes) in groups {
                    let is_majority = nodes.len() * 2 > ids.len() + missing.len();
                    let who = if is_majority { ", the majority" } else { "" };
                    words.push_str(&format!("\n  {digest}  {}{who}", Names(nodes)));
                }
                words
            }
        };

        match missing {
            [] => words,
            missing => format!("{words}\nNOT COMPARED: {}", Names(missing)),
        }
    }
}

/// Formats node ids for people.
struct Names<'a>(&'a [u16]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return write!(f, "no node");
        }
        for (index, id) in self.0.iter().enumerate() {
            write!(f, "{}n{id}", if index > 0 { " " } else { "" })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    fn node(id: u16, first: u64, last: u64) -> Node {
        Node { id, first, last, diverged: None }
    }

    /// Compares nodes of which node 3 has another digest from `bad` on.
    fn compare_with_bad(nodes: &[Node], bad: u64) -> Finding {
        let digest = |node: &Node, slot: u64| {
            let is_bad = node.id == 3 && slot >= bad;
            Ok::<_, Infallible>((slot >= node.first).then(|| format!("{slot}{}", if is_bad { "x" } else { "" })))
        };
        compare(nodes, digest).expect("nothing fails here")
    }

    #[test]
    fn the_first_differing_slot_is_found() {
        let nodes = [node(1, 5, 900), node(2, 1, 1000), node(3, 5, 800)];
        for bad in 6..=800 {
            let Finding::Differ { slot, since_or_before, groups } = compare_with_bad(&nodes, bad) else {
                panic!("a difference at {bad} is not found");
            };
            assert_eq!((slot, since_or_before), (bad, false));
            assert_eq!((groups[0].1.as_slice(), groups[1].1.as_slice()), (&[1, 2][..], &[3][..]));
        }
        assert!(matches!(compare_with_bad(&nodes, 2), Finding::Differ { slot: 5, since_or_before: true, .. }));
        assert_eq!(compare_with_bad(&nodes, 801), Finding::Equal { slot: 800 });
        assert_eq!(compare_with_bad(&[node(1, 500, 900), node(2, 1, 400)], 1), Finding::NoCommonSlot);
    }

    #[test]
    fn damage_is_reported_with_file_offset_and_kind() {
        let status = json!({ "damage": [
            { "file": "d/snap-7.snap", "offset": 300, "kind": "snapshot", "what": "block 2 has crc 1, expected 2" }
        ] });
        let expected = ["d/snap-7.snap, offset 300, snapshot: block 2 has crc 1, expected 2"];
        assert_eq!(damage(&StatusView::from_json(&status)), expected);
        assert!(damage(&StatusView::default()).is_empty());
    }

    #[test]
    fn the_text_names_the_majority() {
        let nodes = [node(1, 1, 9), node(2, 1, 9), node(3, 1, 9)];
        let words = compare_with_bad(&nodes, 4).words(&[1, 2, 3], &[]);
        assert_eq!(words, "DIFFERENT from slot 4 on:\n  4  n1 n2, the majority\n  4x  n3");
        assert_eq!(
            compare_with_bad(&nodes, 10).words(&[1, 2, 3], &[4]),
            "equal: n1 n2 n3 agree up to slot 9\nNOT COMPARED: n4"
        );
    }

    #[test]
    fn a_node_that_diverged_long_ago_is_still_a_difference() {
        let mut nodes = [node(1, 5_000, 9_000), node(3, 1, 40)];
        nodes[1].diverged = Some(38);
        let found = or_reported(compare_with_bad(&nodes, 38), &nodes);
        assert_eq!(found.words(&[1, 3], &[]), "DIFFERENT from slot 38 or before on");
    }
}
