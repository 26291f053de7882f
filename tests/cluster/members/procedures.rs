//! Runs the commands of the procedures in `docs/members.md`.

use super::clients::Clients;
use super::operator::Operator;
use crate::support::pages::blocks;
use crate::support::redis::REDIS_FLAGS;

/// Starts these nodes as the page starts node 4. Its command shows the flags of a secured cluster.
fn launch(operator: &mut Operator, ids: &[u16]) {
    let [_certificate, command, _] = blocks("Replacing a machine");
    let words: Vec<&str> = command.split_whitespace().collect();
    let value = |flag| {
        let pair = words.windows(2).find(|pair| pair[0] == flag);
        pair.unwrap_or_else(|| panic!("no {flag} in {command}"))[1]
    };
    assert_eq!((words[0], value("--id"), value("--advertise")), ("synodd", "4", "db4:7001"));
    assert_eq!(value("--tls-ca"), "tls/ca.crt");
    assert_eq!(value("--join"), "1=db1:7001,2=db2:7001,3=db3:7001");
    operator.cluster.set_uses_join(true);
    operator.launch(ids, &[1, 2, 3]);
}

/// The founders have `--cluster`, so they need one last restart.
#[test]
fn a_dead_machine_is_replaced() {
    let [_, _, replace] = blocks("Replacing a machine");
    let mut operator = Operator::start(3, 4, &[]);
    operator.run("synod put precious value");
    operator.cluster.kill_node(3);
    launch(&mut operator, &[4]);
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
    let [add, remove] = blocks("Growing and shrinking");
    let mut operator = Operator::init(5, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &[4, 5]);
    assert!(operator.run(&add).contains("voters n1 n2 n3 n4 n5; 2 may fail"));
    operator.check_voters(&[1, 2, 3, 4, 5]);

    assert!(operator.run(&remove).contains("voters n1 n2 n3; 1 may fail. You can stop n4 and n5"));
    operator.stop_all_but(&[1, 2, 3]);
    operator.check_voters(&[1, 2, 3]);
    clients.finish(&mut operator.cluster);
}

#[test]
fn all_nodes_move_to_another_site_under_running_clients() {
    let [copy, switch] = blocks("Moving to another site");
    let mut operator = Operator::init(6, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    launch(&mut operator, &[4, 5, 6]);
    operator.run(&copy);
    assert!(operator.run(&switch).contains("voters n4 n5 n6; 1 may fail. You can stop n1, n2 and n3"));
    clients.wait_for_progress(&mut operator.cluster);
    operator.stop_all_but(&[4, 5, 6]);
    operator.check_voters(&[4, 5, 6]);
    clients.finish(&mut operator.cluster);
}
