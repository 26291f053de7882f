//! Real processes change their members while clients use them. The ignored tests take about a minute, mostly waiting:
//! `make test-members`.
//!
//! * `operator`: the commands and restarts. `clients`: the load, and what it must observe.
//! * `procedures`: those of `docs/members.md`. `mistakes`: wrong flags, ids and ports.
//! * `chains`: large writes at the end of a configuration, without processes.

mod chains;
mod clients;
mod mistakes;
pub(crate) mod operator;
mod procedures;

use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::signals::restore_defaults_for_children;
use crate::support::{self, TLS};
use clients::Clients;
use operator::{Operator, PATIENCE};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use synod::client::{Cause, Failure};
use synod::wire::Code;

#[test]
fn an_interrupted_command_loses_nothing_and_refusals_say_why() {
    restore_defaults_for_children();
    let mut operator = Operator::start(1, 2, &[]);
    for (command, reason) in [
        ("remove 1", "n1 is the last voter"),
        ("leader 2", "n2 is not a member"),
        ("add 2=db1:7001", "is the address of n1"),
        ("replace 9 2=db2:7001", "n9 is not a member"),
    ] {
        let (code, shown) = operator.try_run(&format!("synod members {command}"));
        assert!(code == Some(3) && shown.contains(reason), "{command}: {code:?} {shown}");
    }

    // Node 2 is not running, so the change waits.
    let waiting = operator.spawn("exec synod members add 2=db2:7001");
    operator.wait_for_members(|view| view["members"][1]["target"] == "voter");
    let pid = i32::try_from(waiting.id()).ok().and_then(Pid::from_raw);
    kill_process(pid.expect("it has a process"), Signal::INT).expect("it is waiting");
    let (status, shown) = operator.wait(waiting);
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()), "{shown}");
    assert!(shown.contains("unknown") && shown.contains("repeat the command"), "{shown}");
    let (code, shown) = operator.try_run("synod --timeout 3s members add 2=db2:7001");
    assert!(code == Some(4) && shown.contains("unknown"), "{code:?} {shown}");
    let (code, shown) = operator.try_run("synod members add --replica 3=db3:7001");
    assert!(code == Some(3) && shown.contains("a change is in progress"), "{code:?} {shown}");

    // Whoever waits for a change learns that it was cancelled.
    let mut waiting = operator.spawn("synod members add 2=db2:7001");
    operator::read_until(&mut waiting, "waiting: n2 is not connected");
    assert!(operator.run("synod members cancel").contains("voters n1; 0 may fail. You can stop n2"));
    let (status, shown) = operator.wait(waiting);
    assert!(status.code() == Some(3) && shown.contains("was cancelled"), "{status} {shown}");
    assert!(operator.run("synod members cancel").contains("no change was in progress"));
}

#[test]
fn every_node_is_replaced_twice_under_load_without_a_restart() {
    let mut operator = Operator::init(9, &[]);
    let clients = Clients::start(&operator.cluster, false);
    // Three nodes are replaced one at a time, while the command keeps using the original addresses, of which ever fewer
    // answer. Then three are replaced at once.
    for (command, listed, voters) in [
        ("replace 1 4=db4:7001", [1, 2, 3], [2, 3, 4]),
        ("replace 2 5=db5:7001", [1, 2, 3], [3, 4, 5]),
        ("replace 3 6=db6:7001", [1, 2, 3], [4, 5, 6]),
        ("replace 4 5 6 7=db7:7001 8=db8:7001 9=db9:7001", [4, 5, 6], [7, 8, 9]),
    ] {
        operator.launch(&voters, &listed);
        let shown = operator.run(&format!("synod members {command}"));
        assert!(!shown.contains("restart") && !shown.contains("--cluster"), "{shown}");
        if !voters.iter().any(|voter| listed.contains(voter)) {
            clients.wait_for_progress(&mut operator.cluster);
        }
        operator.stop_all_but(&voters);
    }
    clients.finish(&mut operator.cluster);
    operator.check_voters(&[7, 8, 9]);
    let get = "synod --endpoints db7:7001 get members/counter";
    let counter = operator.run(get);

    // No address in `--join` answers any more.
    operator.cluster.kill_all();
    operator.launch(&[7, 8, 9], &[4, 5, 6]);
    operator.check_voters(&[7, 8, 9]);
    assert_eq!(operator.run(get), counter);
    let (_, shown) = operator.try_run("export SYNOD_ENDPOINTS=db7:7001; synod members; synod status; synod doctor");
    assert!(!shown.contains("--cluster"), "{shown}");
}

#[test]
fn a_paused_read_replica_fails_no_command_and_holds_up_no_restart() {
    let mut operator = Operator::start(1, 2, &REDIS_FLAGS);
    operator.launch(&[2], &[1, 2]);
    operator.run("synod members add --replica 2=db2:7001");
    assert!(operator.run("synod ready --all").contains("ok: all "));
    operator.wait_until_ready(2);
    let mut client = Redis::connect(operator.cluster.redis_address(1));

    assert!(operator.cluster.signal(2, Signal::STOP));
    for command in ["SLOWLOG LEN", "CLIENT LIST"] {
        let reply = client.ask(command);
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
    assert!(operator.cluster.kill_node(2));
    assert!(operator.run("synod ready --all").contains("ok: all voters are ready"));
    assert!(operator.run("synod ready --all --except 1").contains("ok: all other voters are ready"));
}

#[test]
#[ignore = "make test-members"]
fn restart_node_fails_for_a_dead_replica() {
    let mut operator = Operator::start(1, 2, &[]);
    operator.launch(&[2], &[1, 2]);
    operator.run("synod members add --replica 2=db2:7001");
    let directory = support::directory();
    let setup = format!("cd '{}'; PATH=$PWD:$PATH", directory.path().display());
    let restart = concat!("sh '", env!("CARGO_MANIFEST_DIR"), "/dist/restart-node'");
    operator.run(&format!("{setup}; echo 'echo systemctl $1' >systemctl; chmod +x systemctl; {restart} 2"));

    assert!(operator.cluster.kill_node(2));
    let (code, shown) = operator.try_run(&format!("{setup}; WAIT=3s {restart} 2"));
    assert!(code == Some(1) && shown.contains("systemctl restart") && shown.contains("not ready: node 2"), "{shown}");
    operator.run(&format!("{setup}; {restart} 1"));
}

#[test]
fn a_removed_node_says_that_it_is_not_a_member() {
    let mut operator = Operator::start(2, 2, &[]);
    operator.run("synod put k v");
    let mut watch = TcpStream::connect(operator.cluster.debug_address(2)).expect("it listens");
    watch.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    watch.write_all(b"watch k --from 0\n").expect("it reads");
    let mut lines = BufReader::new(watch).lines().map_while(Result::ok);
    lines.next().expect("the put");
    operator.run("synod members remove 2");
    let ended = lines.next().expect("the end of the watch");
    assert!(ended.contains("this node is not a member"), "{ended}");
    let cause = Cause::Code(Code::ShuttingDown);
    let detail = "this node is not a member".into();
    let failure = Failure { cause, detail, tries: 1, reason: None };
    assert!(failure.to_string().starts_with("shutting_down: this node is not a member"));
}

#[test]
#[ignore = "takes long: make test-members"]
fn one_node_grows_to_three_and_five_and_removed_nodes_return_with_their_directories() {
    for flags in [&REDIS_FLAGS[..], &[TLS]] {
        let mut operator = Operator::start(1, 5, flags);
        operator.restart(&[1], &[1, 2, 3, 4, 5]);
        operator.cluster.set_listed(vec![1]);
        let clients = Clients::start(&operator.cluster, !flags.contains(&TLS));
        for (command, voters) in [
            ("add 2=db2:7001 3=db3:7001", &[1, 2, 3][..]),
            ("add 4=db4:7001 5=db5:7001", &[1, 2, 3, 4, 5]),
            ("remove 1 2", &[3, 4, 5]),
            ("add 1=db1:7001 2=db2:7001", &[1, 2, 3, 4, 5]),
        ] {
            operator.launch(voters, &[1, 2, 3, 4, 5]);
            // The second command finds nothing to do.
            operator.run(&format!("synod members {command}; synod members {command}"));
            operator.stop_all_but(voters);
            operator.check_voters(voters);
            clients.wait_for_progress(&mut operator.cluster);
        }
        clients.finish(&mut operator.cluster);
    }
}

#[test]
#[ignore = "takes long: make test-members"]
fn a_change_survives_the_death_of_all_nodes_at_each_step() {
    let mut operator = Operator::start(3, 5, &[]);
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let load = operator::load(&operator.cluster, directory.path());
    let all = [1, 2, 3, 4, 5];
    operator.run("synod put precious value");
    let crash = |operator: &mut Operator, running: &[u16]| {
        operator.cluster.kill_all();
        operator.launch(running, &all);
    };
    let replace = "synod members replace 1 2 4=db4:7001 5=db5:7001";
    let waiting = operator.spawn(replace);
    operator.wait_for_members(|view| view["config"] == 2);
    crash(&mut operator, &all);
    operator.wait_for_members(|view| view["members"][4]["lag"] == 0 || view["config"] == 3);
    crash(&mut operator, &all);
    // As soon as any node knows of the promotion.
    let is_promoted = operator.cluster.wait_until(PATIENCE, |nodes| {
        all.iter().any(|id| nodes.status(*id).is_some_and(|status| status["config"] == 3))
    });
    assert!(is_promoted, "the learners are not promoted");
    crash(&mut operator, &all);
    let (status, shown) = operator.wait(waiting);
    assert!(status.success() && shown.contains("voters n3 n4 n5"), "{status} {shown}");
    crash(&mut operator, &[3, 4, 5]);
    operator.check_voters(&[3, 4, 5]);
    assert_eq!(operator.run("synod get precious"), "value\n");
    operator.run("synod members remove 5");
    crash(&mut operator, &[3, 4]);
    operator.check_voters(&[3, 4]);
    load.finish_after_faults();
}

#[test]
#[ignore = "takes long: make test-members"]
fn a_rolling_restart_that_waits_for_readyz_keeps_the_majority_although_a_node_is_emptied() {
    let mut operator = Operator::start(3, 3, &[]);
    let mut client = support::client(&operator.cluster.addresses(), PATIENCE);
    for key in 0..40 {
        client.put(format!("large/{key}"), vec![b'x'; 500_000]).expect("writes are served");
    }
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let load = operator::load(&operator.cluster, directory.path());
    operator.stop(1);
    std::fs::remove_dir_all(operator.cluster.data_dir(1)).expect("the directory can be removed");
    // Node 1 must not report ready before it votes again. Otherwise stopping node 2 would leave it too few peers to
    // recover from.
    operator.restart(&[1], &[1, 2, 3]);
    operator.stop(2);
    client.put("while", "node 2 is down").expect("nodes 1 and 3 are a majority");
    operator.restart(&[2, 3], &[1, 2, 3]);
    operator.check_voters(&[1, 2, 3]);
    load.finish();
}

#[test]
#[ignore = "takes long: make test-members"]
fn a_read_replica_serves_but_never_leads_and_a_preferred_voter_takes_over() {
    let mut operator = Operator::start(3, 4, &REDIS_FLAGS);
    let clients = Clients::start(&operator.cluster, true);
    operator.launch(&[4], &[1, 2, 3, 4]);
    assert!(operator.run("synod members add --replica 4=db4:7001").contains("read replicas n4"));
    operator.wait_until_ready(4);
    let status = operator.cluster.status(4).expect("it answers");
    assert_eq!((&status["role"], &status["learners"]), (&json!("learner"), &json!([4])));
    let (_, metrics) = support::http_get(operator.cluster.debug_address(4), "/metrics", "localhost");
    for line in ["synod_configuration 2", "synod_voters 3", "synod_learners 1", "synod_role{role=\"learner\"} 1"] {
        assert!(metrics.contains(&format!("\n{line}\n")), "{line}");
    }
    let shown = operator.run("export SYNOD_ENDPOINTS=db4:7001; synod put k v; synod explain k; synod verify");
    assert!(shown.contains("2 of 3 nodes had to store it"), "{shown}");
    assert!(!operator.try_run("synod doctor").1.contains("does not count as a voter"));
    let (code, shown) = operator.try_run("synod members leader 4");
    assert!(code == Some(3) && shown.contains("it is a non-voting member"), "{code:?} {shown}");

    for leader in [2, 3, 1] {
        assert_eq!(operator.run(&format!("synod members leader {leader}")), format!("OK n{leader} leads\n"));
        let master = Some(operator.cluster.redis_address(leader));
        let do_agree = operator
            .cluster
            .wait_until(PATIENCE, |nodes| (1..=4).all(|id| clients::master(nodes.sentinel_address(id)) == master));
        assert!(do_agree, "not all Sentinels name node {leader}");
    }
    operator.run("synod members prefer 2");
    operator.wait_for_members(|view| view["leader"] == 2);
    clients.finish(&mut operator.cluster);

    // The list is needed most when there is no leader.
    operator.cluster.kill_node(2);
    operator.cluster.kill_node(3);
    operator.wait_for_members(|view| view["leader"].is_null() && view["members"][1]["problem"] == "is not connected");
    assert_eq!(operator.try_run("synod members").0, Some(1));
}
