//! Runs the commands of the procedures in `docs/members.md`.

use super::clients::Clients;
use super::operator::Operator;
use crate::support::pages::blocks;
use crate::support::redis::REDIS_FLAGS;

/// Starts the nodes of the `synodd` commands in a block. Each command shows the flags of a secured cluster.
fn launch(operator: &mut Operator, block: &str) {
    operator.cluster.set_uses_join(true);
    for command in block.replace("\\\n", " ").trim_end().lines() {
        let words: Vec<&str> = command.split_whitespace().collect();
        let value = |flag| {
            let pair = words.windows(2).find(|pair| pair[0] == flag);
            pair.unwrap_or_else(|| panic!("no {flag} in {command}"))[1]
        };
        let id_at = |address: &str| address.strip_prefix("db")?.strip_suffix(":7001")?.parse::<u16>().ok();
        let id = value("--id").parse().expect("an id");
        assert_eq!((words[0], id_at(value("--advertise"))), ("synodd", Some(id)));
        assert_eq!((value("--tls-ca"), value("--users")), ("tls/ca.crt", "users"));
        let listed: Option<Vec<u16>> = value("--join").split(',').map(id_at).collect();
        operator.launch(&[id], &listed.expect("the addresses of nodes"));
    }
}

/// The founders have `--cluster`, so they need one last restart.
#[test]
fn a_dead_machine_is_replaced() {
    let [start, replace] = blocks("Replacing a machine");
    let mut operator = Operator::start(3, 4, &[]);
    operator.run("synod put precious value");
    operator.cluster.kill_node(3);
    launch(&mut operator, &start);
    let shown = operator.run(&replace);
    assert!(shown.contains("voters n1 n2 n4; 1 may fail. You can stop n3"), "{shown}");
    assert!(shown.contains("next: restart n1 and n2,"), "{shown}");
    assert!(operator.try_run("synod doctor").1.contains("its --cluster lacks"));
    operator.restart(&[1, 2], &[1, 2, 3]);
    operator.check_voters(&[1, 2, 4]);
    assert!(!operator.try_run("synod doctor").1.contains("--cluster"));
    assert_eq!(operator.run("synod --endpoints db4:7001 get --stale precious 2>/dev/null"), "value\n");
}

#[test]
#[ignore = "takes long: make test-members"]
fn a_cluster_grows_and_shrinks() {
    let [start, add] = blocks("Growing");
    let mut operator = Operator::init(5, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &start);
    assert!(operator.run(&add).contains("voters n1 n2 n3 n4 n5; 2 may fail"));
    operator.check_voters(&[1, 2, 3, 4, 5]);

    let [remove] = blocks("Shrinking");
    assert!(operator.run(&remove).contains("voters n1 n2 n3; 1 may fail. You can stop n4 and n5"));
    operator.stop_all_but(&[1, 2, 3]);
    operator.check_voters(&[1, 2, 3]);
    clients.finish(&mut operator.cluster);
}

#[test]
fn all_nodes_move_to_another_site_under_running_clients() {
    let [start, copy, switch] = blocks("Moving to another site");
    let mut operator = Operator::init(6, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &start);
    operator.run(&copy);
    assert!(operator.run(&switch).contains("voters n4 n5 n6; 1 may fail. You can stop n1, n2 and n3"));
    clients.wait_for_progress(&mut operator.cluster);
    operator.stop_all_but(&[4, 5, 6]);
    operator.check_voters(&[4, 5, 6]);
    clients.finish(&mut operator.cluster);
}
