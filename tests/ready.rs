//! `synod ready`, as health checks and rolling restarts use it.

use crate::support::{TLS, TestCluster, start_cluster};
use std::process::Command;

/// The exit code, and both outputs.
fn ready(cluster: &TestCluster, arguments: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    command.envs(cluster.variables()).env("SYNOD_TIMEOUT", "60s");
    let output = command.arg("ready").args(arguments.split(' ')).output();
    let output = output.expect("synod runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("it exits"), text)
}

#[test]
fn a_node_may_be_restarted_only_while_all_others_are_ready() {
    let mut cluster = start_cluster(3, &[TLS]);
    let one_endpoint = format!("--endpoints {} --all", cluster.addresses()[0]);
    assert_eq!(ready(&cluster, &one_endpoint).0, 0);
    let (code, text) = ready(&cluster, "--all --except 9");
    assert!(code == 2 && text.contains("there is no node 9"), "{code}: {text}");

    assert!(cluster.kill_node(3));
    assert_eq!(ready(&cluster, "--all --except 3").0, 0);
    let refuses = |cluster: &TestCluster, arguments: &str, reason: &str| {
        let (code, text) = ready(cluster, &format!("{arguments} --timeout 1s"));
        code == 1 && text.contains(reason)
    };
    cluster.wait_for("node 3 is named", |cluster| {
        refuses(cluster, &format!("{one_endpoint} --except 2"), "not ready: node 3: ")
    });

    assert!(cluster.kill_node(2));
    cluster.wait_for("node 1 is named", |cluster| refuses(cluster, "--all --except 2,3", "not ready: node 1: it "));
    let address = cluster.debug_address(1);
    assert_eq!(ready(&cluster, &address.to_string()).0, 1);
    assert_eq!(ready(&cluster, &format!("--live {address}")).0, 0);

    assert!(cluster.kill_node(1));
    assert_eq!(ready(&cluster, "--all --timeout 1ms").0, 5);
}

#[test]
fn a_node_may_not_be_restarted_if_writes_need_its_disk_space() {
    let mut cluster = start_cluster(3, &[]);
    let start_full = |cluster: &mut TestCluster, id| {
        cluster.set_flags(vec!["--disk-reserve=1000000GiB".into()]);
        cluster.start_node(id).expect("it starts again");
        assert_eq!(ready(cluster, "--all").0, 0);
    };
    assert!(cluster.kill_node(3));
    start_full(&mut cluster, 3);
    assert_eq!(ready(&cluster, "--all --except 3").0, 0);
    cluster.wait_for("node 3 is named", |cluster| {
        let (code, text) = ready(cluster, "--all --except 1 --timeout 1s");
        assert_ne!(code, 0, "{text}");
        code == 1 && text.contains("not ready: node 3: its free disk space is below --disk-reserve")
    });

    // Writes have stopped already, because the node is down, and then because a second disk is full.
    assert!(cluster.kill_node(1));
    assert_eq!(ready(&cluster, "--all --except 1").0, 0);
    start_full(&mut cluster, 1);
    assert_eq!(ready(&cluster, "--all --except 2").0, 0);
}
