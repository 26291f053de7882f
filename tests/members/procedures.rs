//! Runs the commands of the procedures under "Changing members" in `docs/operations.md`.

use super::clients::Clients;
use super::operator::Operator;
use crate::support::pages::blocks;
use crate::support::redis::REDIS_FLAGS;

/// The ids of the `synodd` commands in a block, and those in their `--cluster`.
fn nodes_of(block: &str) -> (Vec<u16>, Vec<u16>) {
    let values = |flag: &'static str| {
        let lines = block
            .trim_end()
            .lines()
            .map(move |line| line.trim_start().strip_prefix("synodd ")?.split_once(flag));
        lines.map(|parts| {
            parts
                .expect("synodd has the flag")
                .1
                .split(' ')
                .next()
                .unwrap_or_default()
        })
    };
    let list = values("--cluster ").next().expect("a command");
    assert!(values("--cluster ").all(|other| other == list), "{block}");
    let id = |text: &str| text.parse().expect("an id");
    let listed = list.split(',').map(|entry| {
        let (node, address) = entry.split_once('=').expect("ID=HOST:PORT");
        assert_eq!(address, format!("db{node}:7001"));
        id(node)
    });
    (values("--id ").map(id).collect(), listed.collect())
}

fn launch(operator: &mut Operator, block: &str) {
    let (ids, listed) = nodes_of(block);
    operator.launch(&ids, &listed);
}

/// Restarts `voters` with the list of the block, which ends the warning of `doctor`.
fn update_lists(operator: &mut Operator, block: &str, voters: &[u16]) {
    let (_, listed) = nodes_of(block);
    assert_eq!(listed, voters);
    operator.restart(voters, &listed);
    operator.check_voters(voters);
    assert!(!operator.try_run("synod doctor").1.contains("--cluster"));
}

#[test]
fn a_dead_machine_is_replaced() {
    let [start, replace, restart] = blocks("Replacing a machine");
    let mut operator = Operator::start(3, 4, &[]);
    operator.run("synod put precious value");
    operator.cluster.kill_node(3);
    launch(&mut operator, &start);
    assert!(
        operator
            .run(&replace)
            .contains("voters n1 n2 n4; 1 may fail. You can stop n3")
    );
    assert!(operator.try_run("synod doctor").1.contains("its --cluster lacks"));
    update_lists(&mut operator, &restart, &[1, 2, 4]);
    assert_eq!(
        operator.run("synod --endpoints db4:7001 get --stale precious 2>/dev/null"),
        "value\n"
    );
}

#[test]
#[ignore = "takes long: make test-members"]
fn a_cluster_grows_and_shrinks() {
    let [start, add, restart] = blocks("Growing");
    let mut operator = Operator::start(3, 5, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &start);
    assert!(operator.run(&add).contains("voters n1 n2 n3 n4 n5; 2 may fail"));
    update_lists(&mut operator, &restart, &[1, 2, 3, 4, 5]);

    let [remove] = blocks("Shrinking");
    assert!(
        operator
            .run(&remove)
            .contains("voters n1 n2 n3; 1 may fail. You can stop n4 and n5")
    );
    operator.stop_all_but(&[1, 2, 3]);
    operator.check_voters(&[1, 2, 3]);
    clients.finish(&mut operator.cluster);
}

#[test]
fn all_nodes_move_to_another_site_under_running_clients() {
    let [start, copy, switch, restart] = blocks("Moving to another site");
    let mut operator = Operator::start(3, 6, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &start);
    operator.run(&copy);
    assert!(
        operator
            .run(&switch)
            .contains("voters n4 n5 n6; 1 may fail. You can stop n1, n2 and n3")
    );
    clients.wait_for_progress(&mut operator.cluster);
    operator.stop_all_but(&[4, 5, 6]);
    update_lists(&mut operator, &restart, &[4, 5, 6]);
    clients.finish(&mut operator.cluster);
}
