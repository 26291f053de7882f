//! `synod ready`, as health checks and rolling restarts use it.

use crate::support::run::{Ran, Run, synod};
use crate::support::{TLS, TestCluster, start_cluster};

fn ready(cluster: &TestCluster, arguments: &str) -> Ran {
    cluster.synod(["ready"]).args(arguments.split(' ')).env("SYNOD_TIMEOUT", "60s").run()
}

#[test]
fn a_node_may_be_restarted_only_while_all_others_are_ready() {
    let mut cluster = start_cluster(3, &[TLS]);
    let one_endpoint = format!("--endpoints {} --all", cluster.addresses()[0]);
    ready(&cluster, &one_endpoint).ok();
    ready(&cluster, "--all --except 9").shows(2, "there is no node 9");
    ready(&cluster, "--all --require 9").shows(2, "there is no node 9");

    assert!(cluster.kill_node(3));
    ready(&cluster, "--all --except 3").ok();
    let refuses = |cluster: &TestCluster, arguments: &str, reason: &str| {
        let (code, text) = ready(cluster, &format!("{arguments} --timeout 1s")).merged();
        code == Some(1) && text.contains(reason)
    };
    cluster.wait_for("node 3 is named", |cluster| {
        refuses(cluster, &format!("{one_endpoint} --except 2"), "not ready: node 3: ")
    });

    assert!(cluster.kill_node(2));
    cluster.wait_for("node 1 is named", |cluster| refuses(cluster, "--all --except 2,3", "not ready: node 1: it "));
    let address = cluster.debug_address(1);
    ready(&cluster, &address.to_string()).shows(1, "");
    ready(&cluster, &format!("--live {address}")).ok();

    assert!(cluster.kill_node(1));
    ready(&cluster, "--all --timeout 1ms").shows(5, "");
}

#[test]
fn a_node_may_not_be_restarted_if_writes_need_its_disk_space() {
    let mut cluster = start_cluster(3, &[]);
    let start_full = |cluster: &mut TestCluster, id| {
        cluster.set_flags(vec!["--disk-reserve=1000000GiB".into()]);
        cluster.start_node(id).expect("it starts again");
        ready(cluster, "--all").ok();
    };
    assert!(cluster.kill_node(3));
    start_full(&mut cluster, 3);
    ready(&cluster, "--all --except 3").ok();
    cluster.wait_for("node 3 is named", |cluster| {
        let (code, text) = ready(cluster, "--all --except 1 --timeout 1s").merged();
        assert_ne!(code, Some(0), "{text}");
        code == Some(1) && text.contains("not ready: node 3: its free disk space is below --disk-reserve")
    });

    // Writes have stopped already, because the node is down, and then because a second disk is full.
    assert!(cluster.kill_node(1));
    ready(&cluster, "--all --except 1").ok();
    start_full(&mut cluster, 1);
    ready(&cluster, "--all --except 2").ok();
}

#[test]
fn endpoints_flag_names_the_node() {
    let mut cluster = start_cluster(3, &[TLS]);
    assert!(cluster.kill_node(3));
    let local = cluster.debug_address(1).to_string();
    let run = |cluster: &TestCluster, line: String| {
        cluster.synod(line.split(' ')).env("SYNOD_HTTP_LISTEN", &local).env("SYNOD_TIMEOUT", "60s").run()
    };
    let [live, dead] = [2, 3].map(|id| cluster.address(id));
    cluster.wait_for("node 2 is ready", |cluster| {
        run(cluster, format!("ready --endpoints {dead},{live}")).stdout == "ok: node 2 is ready\n"
    });
    run(&cluster, format!("ready --live --endpoints {dead}")).shows(5, "connection refused");
    run(&cluster, format!("--endpoints {dead} ready")).shows(5, "connection refused");
    run(&cluster, format!("--endpoints {dead} ready --live {local}")).ok();
    let without_tls = |endpoint: String| synod(["ready", "--timeout", "60s", "--endpoints", &endpoint]).run();
    cluster.wait_for("the debug port answers", |_| without_tls(live.to_string()).code == Some(0));
    without_tls(dead.to_string()).shows(5, "connection refused");
    let mut probe = cluster.synod(["ready", "--live"]);
    probe.env("SYNOD_ENDPOINTS", dead.to_string()).env("SYNOD_HTTP_LISTEN", &local).run().ok();

    assert!(cluster.kill_node(1));
    cluster.wait_for("node 2 is alone", |cluster| run(cluster, format!("ready --endpoints {live}")).code == Some(1));
    run(&cluster, format!("ready --live --endpoints {live}")).shows(0, "node 2 is alive");
    without_tls(live.to_string()).shows(1, "not ready");
}
