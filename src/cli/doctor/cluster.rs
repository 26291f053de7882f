//! Examines the running nodes of a cluster: what they have counted, and how they differ from each other.
//!
//! Not here: a machine before its first start ([`super::machine`]), the problems that one status shows ([`check`]), and
//! what to do about symptoms (`diagnosis`).

use super::{Finding, Level, rate_sync, space};
use crate::diagnosis::{check, lacks_link, tls_failure};
use crate::observe::{Facts, Node, Observation};
use crate::quota::Usage;
use crate::{cache, sick_nodes, status};
use std::collections::{BTreeMap, BTreeSet};
use synod_client::probe::NoStatus;
use synod_client::status::GuessedLink;
use synod_proto::units::round_size;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

/// A node that lacks more slots will be busy for a while to catch up.
const LAG_MAX: u64 = 1_000;
/// More elections within 30 minutes raise the alert `SynodFrequentElections`.
const RECENT_ELECTIONS_MAX: u64 = 6;
/// A voter's quota gets a hint if another's is more than this many times as large.
const QUOTA_RATIO_MAX: u64 = 2;

/// Examines the nodes that answer, and names those that do not.
pub(super) fn examine(now: &Observation) -> Vec<Finding> {
    let nodes = &now.nodes;
    let facts: Vec<&Facts> = nodes.iter().flat_map(|node| &node.answer).collect();
    let mut findings = silent(nodes);
    if facts.is_empty() {
        return findings;
    }

    let members = only(&facts, is_member);
    findings.extend(leader(&facts));
    findings.extend(elections(&members));
    for node in &facts {
        findings.extend(at(node, check(&node.status).findings));
        findings.extend(refusals(node));
    }

    // A node with `--join` connects to no other until it has a cluster.
    let linked = only(&facts, |node| !is_removed(node) && (is_member(node) || !node.status.joins));
    findings.extend(linked.iter().flat_map(|node| links(node, &linked)));
    findings.extend(members.iter().flat_map(|node| guessed_links(node)));

    let sick = sick_nodes::find(&Vec::from_iter(members.iter().map(|node| &node.status)));
    findings.extend(sick.clone());
    findings.extend(lag(&members));

    // A node with a full disk may not have learned of the latest deletes, so take the most current node's usage.
    let usage = members.iter().max_by_key(|node| node.status.applied).and_then(|node| node.status.quota_used_bytes);
    for node in &facts {
        findings.extend(sync(node, &sick));
        findings.push(space::free_space(&node.status, usage));
    }

    findings.extend(Usage::fullest(members.iter().map(|node| &node.status)).map(Usage::finding));
    findings.extend(memory_after_upgrade(&members));
    findings.extend(small_quota(&members));
    findings.extend(members.iter().filter_map(|node| space::small_disk(&node.status)));
    findings.extend(members.iter().filter_map(|node| space::full_replica(&node.status)));
    findings.extend(cache::eviction(facts.iter().map(|node| &node.status)));
    findings.extend(removed_flags(&members));
    findings.extend(differences(nodes, &facts));

    if let Some(problem) = &now.problem {
        let text = format!("sync times, round trips and clocks are missing: {problem}");
        let advice = "run `synod doctor` with the monitor right";
        findings.push(Finding::hint("debug_port", text, advice));
    }

    let expected = nodes.len() - only(&facts, is_removed).len();
    let rest = without_finding(&findings, &members, expected);
    findings.splice(0..0, rest);
    findings
}

/// Findings for the subjects in which no problem was found. A subject is `ok` only if it could be checked; the others
/// are listed as unchecked. `members` are the nodes that have answered, out of `expected`.
fn without_finding(findings: &[Finding], members: &[&Facts], expected: usize) -> Vec<Finding> {
    let count_if = |is_known: bool| if is_known { members.len() } else { 0 };
    let can_compare = members.len() >= expected.min(2);
    let has_voter = members.iter().any(|node| node.status.voter);
    // Damage is shown only with the monitor right.
    let told = only(members, |node| node.status.damage.is_some());

    // The subject, its text, and for how many nodes it is known. Only members can name all nodes.
    let subjects = [
        ("nodes", "all nodes answer", if members.is_empty() { 0 } else { expected }),
        ("leader", "the cluster has a leader", expected),
        ("votes", "all voters vote", count_if(has_voter)),
        ("links", "the nodes are connected to each other", count_if(can_compare)),
        ("lag", "no node is far behind", count_if(can_compare)),
        ("data", "no node reports damage", told.len()),
    ];

    let mut rest = Vec::new();
    let mut unchecked = Vec::new();
    for (subject, text, checked) in subjects {
        if findings.iter().any(|finding| finding.subject == subject) {
            continue;
        }
        if checked == 0 {
            unchecked.push(subject);
        } else {
            rest.push(Finding::fine(subject, text).within(checked, expected));
        }
    }

    if !unchecked.is_empty() {
        let why = if members.is_empty() {
            "no member of an initialized cluster answers"
        } else if unchecked == ["data"] {
            "the user lacks the monitor right"
        } else {
            "too few members answer"
        };
        rest.push(Finding::hint("unchecked", format!("not checked, because {why}: {}", unchecked.join(", ")), ""));
    }
    rest
}

fn only<'a>(facts: &[&'a Facts], is_so: impl Fn(&Facts) -> bool) -> Vec<&'a Facts> {
    facts.iter().copied().filter(|node| is_so(node)).collect()
}

fn is_removed(node: &Facts) -> bool {
    node.status.is_removed()
}

fn is_member(node: &Facts) -> bool {
    node.status.founded && !is_removed(node)
}

fn silent(nodes: &[Node]) -> Vec<Finding> {
    let silent = nodes.iter().filter_map(|node| Some((&node.name, node.answer.as_ref().err()?)));
    let finding = |(name, problem): (&String, &String)| {
        let text = format!("{name} does not answer: {problem}");
        Finding::symptom("nodes", text)
    };
    silent.map(finding).collect()
}

fn leader(facts: &[&Facts]) -> Option<Finding> {
    // The leader itself may be out of this machine's reach.
    let has_quorum = |facts: &&Facts| facts.status.has_quorum;
    let none = || Finding::symptom("leader", "there is no leader, so the cluster cannot serve writes");
    (!facts.iter().any(has_quorum)).then(none)
}

/// Only a hint, because a rolling restart also causes several elections.
fn elections(facts: &[&Facts]) -> Option<Finding> {
    let most = facts.iter().filter_map(|node| node.status.recent_elections).max()?;
    let text = format!("there were at least {most} elections in the last 30 minutes, and each delays requests");
    let advice = "the logs say why each leader was lost: look for restarts, slow disks, lost packets and a lack of CPU, \
                  or raise --election-timeout on all nodes";
    (most > RECENT_ELECTIONS_MAX).then(|| Finding::hint("elections", text, advice))
}

/// Finds the requests and connections that a node has refused.
fn refusals(node: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();

    // `synod init` and changes of members get `busy` while they wait for other nodes.
    let refused = node.counter("reads_writes_busy").unwrap_or(0);
    if refused > 0 {
        let text = format!("{refused} requests were refused as busy since its start");
        findings.push(Finding::hint("load", text, "use fewer clients, or faster disks"));
    }
    if let Some(refused) = node.counter("connections_refused").filter(|refused| *refused > 0) {
        let text = format!("{refused} connections were refused since its start");
        let advice = "look for clients that leak connections; its log names the limit, usually --max-connections";
        findings.push(Finding::hint("connections", text, advice));
    }

    at(node, findings)
}

fn links(node: &Facts, all: &[&Facts]) -> Vec<Finding> {
    let others = all.iter().map(|other| other.status.id);
    let missing = others.filter(|id| lacks_link(&node.status, *id));
    let findings = missing.map(|id| {
        let reason = tls_failure(&node.status, id).map(|reason| format!(": {reason}"));
        let text = format!("it cannot connect to node {id}{}", reason.unwrap_or_default());
        Finding::symptom("links", text)
    });
    at(node, findings.collect())
}

/// Only a hint, because a name normally follows a restarted container within a minute.
fn guessed_links(node: &Facts) -> Vec<Finding> {
    let findings = node.status.guessed_links.iter().map(|link| {
        let GuessedLink { id, address, listed, .. } = link;
        let text = format!("it reaches node {id} only by a guess, at {address}: {listed} does not lead to it");
        let advice = "unless DNS is about to follow, correct the name or the member's address: after a restart, the nodes \
                      may not find each other. If the address works by now, restart that member to end the guess \
                      (docs/reference/node.md, \"Changing a node's address\")";
        Finding::hint("addresses", text, advice)
    });
    at(node, findings.collect())
}

fn lag(facts: &[&Facts]) -> Vec<Finding> {
    let applied = |node: &Facts| node.status.applied;
    let furthest = facts.iter().map(|node| applied(node)).max().unwrap_or(0);
    let behind = facts.iter().filter(|node| furthest - applied(node) > LAG_MAX);
    let findings = behind.flat_map(|node| {
        let text = format!("it is {} slots behind", furthest - applied(node));
        let advice = "wait while it catches up; if the number grows, its disk or network is too slow";
        at(node, vec![Finding::hint("lag", text, advice)])
    });
    findings.collect()
}

/// Rates a node's sync times, which include any wait for the CPU. A slow disk alone does not delay a node's answers to
/// its peers, so late answers point to the CPU.
fn sync(node: &Facts, sick: &[Finding]) -> Option<Finding> {
    let (median, p99) = node.sync?;
    let mut finding = rate_sync(median, p99).at(node.status.id.into());
    if finding.level == Level::Fine {
        return Some(finding);
    }

    if sick.iter().any(|sick| sick.node == finding.node) {
        finding.advice = "look for a lack of CPU first, because the node also answers its peers late".into();
    } else {
        finding.advice += ". A lack of CPU also lengthens syncs";
    }
    finding.advice += "; `synod doctor --data-dir DIR` on its machine measures the disk";
    Some(finding)
}

/// Predicts the higher count that begins with `finish-upgrade`.
fn memory_after_upgrade(facts: &[&Facts]) -> Option<Finding> {
    let usage = Usage::after_upgrade(facts.iter().map(|node| &node.status))?;
    let text = usage.text_after_upgrade();
    Some(if usage.is_high() {
        let advice = format!("before you finish the upgrade, {}", usage.advice());
        Finding::change("upgraded_quota", text, advice).at(usage.node.into())
    } else {
        Finding::fine("upgraded_quota", text)
    })
}

/// Finds a voter whose quota is far below another's. This is only a hint, because the data may well fit into the
/// smallest voter.
fn small_quota(facts: &[&Facts]) -> Option<Finding> {
    let voters = facts.iter().map(|node| &node.status).filter(|status| !status.is_learner());
    let quotas = voters.filter_map(|status| Some((status.own_quota_bytes?, status.id)));
    let (lowest, small) = quotas.clone().min()?;
    // A node that does not know its memory has no quota.
    let (highest, large) = quotas.filter(|(bytes, _)| *bytes < u64::MAX).max()?;

    let text = format!(
        "its memory quota of {} limits the whole cluster, although n{large} has {}",
        round_size(lowest),
        round_size(highest)
    );
    let advice = "every voter holds all data, so restart this one with more memory or a higher --quota";
    (highest / QUOTA_RATIO_MAX > lowest).then(|| Finding::hint("small_quota", text, advice).at(small.into()))
}

/// Names each setting that has outlived its flag once, however many nodes report it.
fn removed_flags(members: &[&Facts]) -> Vec<Finding> {
    let sentences = BTreeSet::from_iter(members.iter().flat_map(|node| &node.status.removed_flags));
    sentences.into_iter().map(|sentence| Finding::hint("removed_flag", sentence, "")).collect()
}

/// Finds differences in what should be equal on all nodes: the build, the protocol version and TLS.
fn differences(nodes: &[Node], facts: &[&Facts]) -> Vec<Finding> {
    let mut findings = Vec::from_iter(releases(facts));

    let answers: Vec<status::Answer> = nodes
        .iter()
        .map(|node| {
            node.answer.as_ref().map(|facts| facts.status.clone()).map_err(|why| NoStatus::NoAnswer(why.clone()))
        })
        .collect();
    if let Some(finding) = below_floor(facts) {
        findings.push(finding);
    } else if let Some(line) = status::upgrade(&answers) {
        findings.push(Finding::hint(
            "versions",
            line.trim_end(),
            "finish the upgrade when all nodes run the new build, with the same users file and the same flags for the settings \
             that `synod help settings` lists",
        ));
    }
    if let Some(line) = status::tls(&answers) {
        findings.push(Finding::hint("tls", line.trim_end(), "require TLS as soon as it is safe"));
    }
    findings
}

/// Asks for `finish-upgrade` if the cluster uses a version at which new nodes do not serve. Nodes of 0.14.0 stay
/// there after an upgrade that was never finished.
fn below_floor(facts: &[&Facts]) -> Option<Finding> {
    // A follower may be catching up from an empty directory, so only the leader's version counts.
    let leader = facts.iter().find(|node| node.status.is_leader())?;
    let version = leader.status.protocol_version.filter(|version| *version < PROTOCOL_VERSION_MIN)?;

    let text = format!("the cluster uses protocol version {version}, and new nodes need {PROTOCOL_VERSION_MIN}");
    Some(Finding::change("versions", text, "run `synod finish-upgrade` before you replace a node"))
}

/// Names the nodes that run each release, if there are several.
fn releases(facts: &[&Facts]) -> Option<Finding> {
    let mut ids_by_build = BTreeMap::<&str, BTreeSet<u16>>::new();
    for node in facts {
        if let Some(build) = &node.build {
            ids_by_build.entry(build).or_default().insert(node.status.id);
        }
    }
    if ids_by_build.len() < 2 {
        return None;
    }

    let each = ids_by_build.iter().map(|(build, ids)| {
        let nodes = Vec::from_iter(ids.iter().map(|id| format!("n{id}")));
        format!("{build} on {}", nodes.join(", "))
    });
    let text = format!("the nodes run different versions: {}", Vec::from_iter(each).join("; "));
    Some(Finding::hint("versions", text, "continue the upgrade, one node at a time"))
}

fn at(node: &Facts, findings: Vec<Finding>) -> Vec<Finding> {
    findings.into_iter().map(|finding| finding.at(node.status.id.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;
    use synod_client::status::{Damage, PeerDelay, StatusView, VoterCode};

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn node(id: u64) -> Facts {
        Facts {
            status: StatusView::from_json(&json!({
                "id": id, "role": if id == 1 { "leader" } else { "follower" }, "has_quorum": true, "applied": 5_000,
                "founded": true, "peers_up": [1, 2, 3], "voter": true, "faults": [], "damage": [], "free_bytes": 1_u64 << 40,
                "quota_used_bytes": 799, "quota_bytes": 1000, "quota_node": 2, "quota_enforced": true
            })),
            counters: json!({}),
            build: Some("1.0".into()),
            sync: Some((millis(2), millis(9))),
        }
    }

    fn examined(answers: impl IntoIterator<Item = Result<Facts, String>>) -> Vec<Finding> {
        let nodes = answers.into_iter().map(|answer| Node { name: "node".into(), answer }).collect();
        examine(&Observation { nodes, reports: None, problem: None })
    }

    fn findings(change: impl FnOnce(&mut [Facts; 3])) -> Vec<(Level, &'static str, Option<u64>)> {
        let mut all = [1, 2, 3].map(node);
        change(&mut all);
        let found = examined(all.map(Ok)).into_iter().filter(|finding| finding.level != Level::Fine);
        found.map(|finding| (finding.level, finding.subject, finding.node)).collect()
    }

    /// The texts of the cluster-wide `ok` findings other than the quota's, and of the finding that lists what was not
    /// checked.
    fn claims(found: &[Finding]) -> Vec<&str> {
        let is_claim =
            |found: &&Finding| found.level == Level::Fine && found.node.is_none() && found.subject != "quota";
        let claims = found.iter().filter(|found| is_claim(found) || found.subject == "unchecked");
        claims.map(|found| found.text.as_str()).collect()
    }

    #[test]
    fn nothing_about_the_cluster_is_ok_before_it_is_initialized() {
        let found = examined([1, 2, 3].map(node).map(|mut node| {
            node.status.founded = false;
            node.status.voter = false;
            node.status.has_quorum = false;
            node.status.joins = true;
            node.status.peers_up = Vec::new();
            Ok(node)
        }));
        let unchecked = "not checked, because no member of an initialized cluster answers: nodes, links, lag, data";
        assert_eq!(claims(&found), [unchecked]);
        assert!(found.iter().all(|found| found.subject != "quota" && found.subject != "links"), "{found:?}");
    }

    #[test]
    fn one_answer_of_three_shows_nothing_about_links_and_lag() {
        let found = examined([Ok(node(1)), Err("down".into()), Err("down".into())]);
        let expected = [
            "the cluster has a leader",
            "all voters vote (only 1 of 3 checked)",
            "no node reports damage (only 1 of 3 checked)",
            "not checked, because too few members answer: links, lag",
        ];
        assert_eq!(claims(&found), expected);
        assert!(claims(&examined([Ok(node(1))])).iter().all(|text| !text.contains("checked")), "a cluster of one");
    }

    #[test]
    fn a_removed_node_is_neither_cut_off_nor_behind() {
        let found = findings(|all| {
            for node in all.iter_mut() {
                node.status.peers_up = vec![1, 2];
            }
            let status = &mut all[2].status;
            status.role = "removed".into();
            status.peers_up = Vec::new();
            status.applied = 7;
        });
        assert_eq!(found, [(Level::Hint, "members", Some(3))]);
    }

    #[test]
    fn requests_that_waited_for_other_nodes_are_no_load() {
        assert_eq!(findings(|all| all[0].counters = json!({ "requests_busy": 9, "reads_writes_busy": 0 })), []);
    }

    #[test]
    fn nodes_of_each_release_are_named() {
        let text = |builds: [&str; 3]| {
            let all = (1..).zip(builds).map(|(id, build)| Ok(Facts { build: Some(build.into()), ..node(id) }));
            let mut found = examined(all).into_iter().filter(|finding| finding.level == Level::Hint);
            found.find(|finding| finding.subject == "versions").map(|finding| finding.text)
        };
        let expected = "the nodes run different versions: 0.12.0 on n2; 0.13.0 on n1, n3";
        assert_eq!(text(["0.13.0", "0.12.0", "0.13.0"]).as_deref(), Some(expected));
        assert_eq!(text(["0.13.0"; 3]), None);
    }

    #[test]
    fn only_a_leader_below_the_floor_needs_a_change() {
        let at = |index: usize, version| findings(|all| all[index].status.protocol_version = Some(version));
        assert_eq!(at(0, PROTOCOL_VERSION_MIN - 1), [(Level::Change, "versions", None)]);
        assert_eq!(at(0, PROTOCOL_VERSION_MIN), []);
        assert_eq!(at(1, 1), []);
    }

    #[test]
    fn frequent_elections_get_a_hint() {
        assert_eq!(findings(|all| all[1].status.recent_elections = Some(6)), []);
        assert_eq!(findings(|all| all[1].status.recent_elections = Some(7)), [(Level::Hint, "elections", None)]);
    }

    #[test]
    fn higher_count_after_the_upgrade_is_predicted() {
        let with_upgraded = |bytes: u64| {
            findings(|all| {
                for node in all.iter_mut() {
                    node.status.quota_bytes = Some(1_000);
                    node.status.quota_node = Some(2);
                    node.status.quota_used_bytes = Some(600);
                    node.status.quota_upgraded_bytes = Some(bytes);
                }
            })
        };
        assert_eq!(with_upgraded(1_100), [(Level::Change, "upgraded_quota", Some(2))]);
        assert_eq!(with_upgraded(700), []);
    }

    #[test]
    fn small_quota_of_a_voter_gets_a_hint() {
        let with_third = |role: &str, bytes: u64| {
            findings(|all| {
                for node in all.iter_mut() {
                    node.status.own_quota_bytes = Some(12 << 30);
                }
                all[2].status.own_quota_bytes = Some(bytes);
                all[2].status.role = role.into();
            })
        };
        assert_eq!(with_third("follower", 48 << 20), [(Level::Hint, "small_quota", Some(3))]);
        assert_eq!(with_third("follower", 6 << 30), []);
        assert_eq!(with_third("follower", u64::MAX), []);
        assert_eq!(with_third("learner", 48 << 20), []);
    }

    #[test]
    fn changed_flag_is_named_for_its_node() {
        let found = findings(|all| all[1].status.changed_flags = vec!["--evict db=1 has no effect".into()]);
        assert_eq!(found, [(Level::Change, "changed_flag", Some(2))]);
    }

    #[test]
    fn removed_flag_is_named_once() {
        let found = findings(|all| {
            for node in all {
                node.status.removed_flags = vec!["evict=db=1 still applies".into()];
            }
        });
        assert_eq!(found, [(Level::Hint, "removed_flag", None)]);
    }

    #[test]
    fn small_disk_of_a_voter_gets_a_hint() {
        let with_third = |role: &str, bytes: u64| {
            findings(|all| {
                all[2].status.disk_capacity_bytes = Some(bytes);
                all[2].status.role = role.into();
            })
        };
        assert_eq!(with_third("follower", 999), [(Level::Hint, "small_disk", Some(3))]);
        assert_eq!(with_third("follower", 1000), []);
        assert_eq!(with_third("learner", 999), []);
    }

    #[test]
    fn data_near_the_limit_of_a_disk_is_reported() {
        let level = |capacity: u64| {
            let mut status = node(1).status;
            status.free_bytes = 12 << 30;
            status.disk_capacity_bytes = Some(capacity << 30);
            space::free_space(&status, Some(10 << 30)).level
        };
        assert_eq!([13, 12, 10].map(level), [Level::Fine, Level::Hint, Level::Change]);
    }

    #[test]
    fn read_replica_above_its_quota_needs_a_change() {
        let with_quota = |bytes: u64| {
            findings(|all| {
                all[2].status.own_quota_bytes = Some(bytes);
                all[2].status.role = "learner".into();
            })
        };
        assert_eq!(with_quota(798), [(Level::Change, "replica_quota", Some(3))]);
        assert_eq!(with_quota(799), []);
    }

    #[test]
    fn full_disk_counts_the_deletes_that_its_node_has_missed() {
        let advice = |used_mib: u64| {
            let mut all = [1, 2].map(node);
            all[0].status.quota_used_bytes = Some(used_mib << 20);
            let full = &mut all[1].status;
            full.applied = 4_990;
            full.free_bytes = 0;
            full.quota_used_bytes = Some(90 << 20);
            full.disk_relief_bytes = 30 << 20;
            let found = examined(all.map(Ok));
            found.into_iter().find(|found| found.subject == "free_space" && found.node == Some(2)).unwrap().advice
        };
        assert!(advice(50).contains("delete about 20 MiB of data, or add 76 MiB"), "{}", advice(50));
        assert_eq!(advice(30), "");
    }

    #[test]
    fn slow_syncs_of_a_sick_node_point_to_the_cpu() {
        for (is_sick, advice) in [(true, "look for a lack of CPU"), (false, "use a faster disk")] {
            let mut all = [1, 2, 3].map(node);
            all[0].status.peer_delays = vec![PeerDelay::new(2, 80_000, is_sick)];
            all[1].sync = Some((millis(2), millis(200)));
            let found = examined(all.map(Ok)).into_iter().find(|found| found.level == Level::Change).unwrap();
            assert!(found.advice.starts_with(advice), "{found:?}");
        }
    }

    #[test]
    fn a_healthy_cluster_needs_no_change() {
        assert_eq!(findings(|_| {}), []);
    }

    #[test]
    fn each_problem_is_found_at_its_node() {
        use Level::{Change, Hint};
        type Case = (fn(&mut Facts), Level, &'static str);
        let cases: [Case; 15] = [
            (
                |node| {
                    node.status.voter = false;
                    node.status.voter_code = Some(VoterCode::Unconfirmed);
                },
                Hint,
                "votes",
            ),
            (|node| node.counters["connections_refused"] = json!(3), Hint, "connections"),
            (
                |node| node.status.guessed_links = vec![GuessedLink::new(3, "a:1".into(), "b:1".into())],
                Hint,
                "addresses",
            ),
            (|node| node.status.quota_used_bytes = Some(800), Change, "quota"),
            (|node| node.status.voter = false, Change, "votes"),
            (|node| node.status.faults = vec!["isolate".into()], Change, "faults"),
            (|node| node.status.damage = Some(vec![Damage::default()]), Change, "data"),
            (|node| node.status.peers_up = vec![1], Change, "links"),
            (|node| node.status.applied = 7, Hint, "lag"),
            (|node| node.status.free_bytes = 1000, Change, "free_space"),
            (|node| node.status.free_bytes = u64::MAX, Hint, "free_space"),
            (|node| node.counters["reads_writes_busy"] = json!(3), Hint, "load"),
            (|node| node.sync = Some((millis(12), millis(20))), Hint, "sync"),
            (|node| node.sync = Some((millis(2), millis(200))), Change, "sync"),
            (|node| node.status.redis_refusal = Some("3 s ago, script ab12".into()), Hint, "redis_limits"),
        ];
        for (change, level, subject) in cases {
            assert_eq!(findings(|all| change(&mut all[1])), [(level, subject, Some(2))]);
        }

        let lose_quorum = |all: &mut [Facts; 3]| {
            for node in all {
                node.status.has_quorum = false;
            }
        };
        assert_eq!(findings(lose_quorum), [(Change, "leader", None)]);
        assert_eq!(findings(|all| all[2].build = Some("2.0".into())), [(Hint, "versions", None)]);
    }
}
