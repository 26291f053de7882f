//! Other clusters than three voters.

use super::tour::result;
use super::{FIELDS, follow, wait_for_role, watch};
use crate::page::press;
use crate::support::run::Run;
use crate::support::{start_cluster, start_cluster_within};
use serde_json::json;

#[test]
fn five_nodes_write_without_two() {
    let mut cluster = start_cluster(5, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let [node, second, dead, also_dead] = [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1);
    let mut browser = watch(&cluster, node);
    for id in [dead, also_dead] {
        cluster.nodes.kill_node(id);
        wait_for_role(&mut browser, id, "no answer");
    }
    assert_eq!(browser.eval("document.getElementById('health').dataset.verdict"), "Needs attention");
    let mut voters = [node, second];
    voters.sort_unstable();
    let offered =
        browser.eval("[...document.getElementById('field-1-node').options].map((option) => Number(option.value))");
    assert_eq!(offered, json!(voters), "no experiment begins at a node that does not answer");

    press(&mut browser, 1);
    let text = result(&mut browser);
    let slot = text.strip_prefix("Written in slot ").unwrap_or_else(|| panic!("{text}")).trim_end_matches('.');
    follow(&mut browser, "put color");
    browser.wait_for(&format!(
        "document.querySelector('[aria-label=\"slot {slot}, node {node}: applied\"]').click() ?? true"
    ));
    browser.wait_for(&format!("{FIELDS}.writes === 'color=blue' && {FIELDS}.applied.split(' ').length === 3"));

    cluster.nodes.kill_node(second);
    browser.wait_for("document.getElementById('health').dataset.verdict === 'Unavailable'");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn read_replica_serves_the_page_and_is_no_voter() {
    let mut cluster = start_cluster_within(3, 4, &["--allow-faults"]);
    cluster.nodes.set_listed(vec![1, 2, 3, 4]);
    cluster.nodes.start_node(4).expect("it starts");
    let member = format!("4={}", cluster.address(4));
    cluster.synod(["members", "add", "--replica", &member]).run().ok();
    cluster.wait_for_status(4, |status| status["role"] == "learner" && status["has_quorum"] == true);

    let mut browser = watch(&cluster, 4);
    browser.wait_for("document.getElementById('health').dataset.verdict === 'Healthy'");
    let offered = browser.eval("[...document.querySelectorAll('#steps option')].map((option) => option.value)");
    assert!(!offered.to_string().contains('4'), "a replica has no vote to lose: {offered}");
    wait_for_role(&mut browser, 4, "non-voting");

    press(&mut browser, 1);
    let text = result(&mut browser);
    let slot = text.strip_prefix("Written in slot ").unwrap_or_else(|| panic!("{text}")).trim_end_matches('.');
    follow(&mut browser, "put color");
    browser
        .wait_for(&format!("document.querySelector('[aria-label=\"slot {slot}, node 4: applied\"]').click() ?? true"));
    browser.wait_for(&format!("{FIELDS}.writes === 'color=blue' && {FIELDS}.applied === 'n1 n2 n3 n4'"));
    assert_eq!(browser.complaints(), [""; 0]);
}
