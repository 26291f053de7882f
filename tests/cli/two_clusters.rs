//! Endpoints that lead to two clusters, as after a move or a restore, and the id that tells them apart.

use crate::support::http::{Request, Response};
use crate::support::run::{self, Ran, Run};
use crate::support::{PATIENCE, TestCluster, client, connect, prepare, start_cluster, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::{env, fs};
use synod::client::blocking::Client;
use synod::client::{Options, asynchronous};
use synod_cluster::local::API_ADDRESS;

fn command(endpoints: &str, pin: &str, arguments: &str) -> Command {
    let mut command = run::synod(arguments.split(' '));
    let variables = [("ENDPOINTS", endpoints), ("CLUSTER_ID", pin), ("TIMEOUT", "40s")];
    command.envs(variables.map(|(name, value)| (format!("SYNOD_{name}"), value)));
    command
}

/// The exit code, and both outputs.
fn synod(endpoints: &str, pin: &str, arguments: &str) -> (i32, String) {
    let ran = command(endpoints, pin, arguments).run();
    (ran.code.expect("it exits"), ran.text())
}

/// A cluster of one node in which `side` has this value, with its address and the id that `status` prints.
fn side(value: &'static str) -> (TestCluster, String, String) {
    let cluster = start_cluster(1, &[]);
    client(&cluster.addresses(), PATIENCE).put("side", value).expect("done");
    let address = cluster.endpoints();
    let mut id = None;
    wait_for("status prints the id", || {
        let (_, text) = synod(&address, "", "status");
        id = text.lines().find_map(|line| Some(line.strip_prefix("cluster id: ")?.to_owned()));
        id.is_some()
    });
    (cluster, address, id.expect("waited for"))
}

#[test]
fn no_command_reaches_another_cluster_than_the_pinned_one() {
    let (_old, old, old_id) = side("old");
    let (_new, new, new_id) = side("new");
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().to_str().expect("UTF-8");
    fs::write(format!("{path}/lines"), "{\"key\":\"side\",\"value\":\"x\"}\n").expect("written");
    let commands = format!(
        "get side; get side --stale; put side x; list; watch side; lock job -- true; lease run 10s -- true; export; \
         import {path}/lines; backup {path}/backup; members; finish-upgrade; status; top --once; doctor; verify; trace; \
         explain; bundle {path}/bundle; ready --all; debug 1 put side x; debug leader status; bench put --duration 100ms"
    );
    for arguments in commands.split("; ") {
        let (code, text) = synod(&old, &new_id, arguments);
        let names_both = text.contains(&old_id) && text.contains(&new_id) && text.contains("restored");
        assert!(code == 6 && names_both, "{arguments}: {code}: {text}");
    }
    assert_eq!(synod(&old, &old_id, "get side"), (0, "old\n".into()));

    for both in [format!("{old},{new}"), format!("{new},{old}")] {
        let get = format!("get side --cluster-id {new_id}");
        assert_eq!(synod(&both, &old_id, &get), (0, "new\n".into()), "the flag wins");
        let (_, text) = synod(&both, &new_id, "debug 1 get side");
        assert!(text.contains("new"), "{text}");
        let (code, text) = synod(&both, &new_id, &format!("backup {path}/backup --force"));
        let backup = fs::read(format!("{path}/backup")).expect("it exists");
        assert!(backup.windows(3).any(|bytes| bytes == b"new"), "{code}: {text}");
    }
    let child = format!("lock job --cluster-id {new_id} -- printenv SYNOD_CLUSTER_ID");
    assert_eq!(synod(&new, "", &child), (0, format!("{new_id}\n")));
    assert_eq!(synod(&new, "c1", "get side").0, 2);

    let mut unfounded = prepare(3, &[]);
    unfounded.start_node(1).expect("it starts");
    let address = &unfounded.addresses()[0];
    wait_for("it listens", || TcpStream::connect(address).is_ok());
    for arguments in ["get side --stale --timeout 300ms", "status", "debug 1 status"] {
        wait_for(arguments, || {
            let (code, text) = synod(address, &new_id, arguments);
            assert_ne!(code, 0, "{arguments}: {text}");
            code == 5 && text.contains("belongs to no cluster yet")
        });
    }
}

#[test]
fn without_a_pin_two_clusters_are_an_error_and_a_shell_stays_with_its_own() {
    let (mut old_cluster, old, old_id) = side("old");
    let (mut new_cluster, new, new_id) = side("new");
    for both in [[&old, &new], [&new, &old]] {
        let mut options = Options::random().expect("randomness");
        options.timeout = 2 * PATIENCE;
        options.connect_timeout = 4 * PATIENCE;
        let error = Client::connect(&both, options).expect("a client").get("side");
        let error = error.expect_err("neither has a majority").to_string();
        let places = [format!("{old_id} at {old}"), format!("{new_id} at {new}")];
        assert!(places.iter().all(|place| error.contains(place)), "{error}");
    }

    assert!(new_cluster.kill_node(1));
    // The first line runs in the shell itself, or as a process.
    let shells = ["get side", "list", "watch side --initial"].map(|first| {
        let mut shell = command(&format!("{old},{new}"), "", "shell").stdin(Stdio::piped()).start();
        writeln!(shell.stdin.as_mut().expect("piped"), "{first}").expect("written");
        let mut line = String::new();
        let mut output = BufReader::new(shell.stdout.as_mut().expect("piped"));
        output.read_line(&mut line).expect("read");
        assert!(line == "old\n" || line.contains("side"), "{line}");
        if first.starts_with("watch") {
            let child = fs::read_to_string(format!("/proc/{0}/task/{0}/children", shell.id())).expect("it runs");
            let child = child.trim().parse().ok().and_then(Pid::from_raw).expect("one child");
            kill_process(child, Signal::TERM).expect("the child of our shell");
        }
        shell
    });
    assert!(old_cluster.kill_node(1));
    new_cluster.start_node(1).expect("it starts");
    new_cluster.wait_for_leader();
    for mut shell in shells {
        // One line gets a new client, and the others a new process.
        let lines = "get side --timeout 500ms\nexport --timeout 500ms\nstatus";
        writeln!(shell.stdin.take().expect("piped"), "{lines}").expect("written");
        let (_, output, errors) = Ran::end_of(shell).parts();
        assert!(!output.contains("new"), "{output}");
        let has_failed = |line| errors.contains(&format!("line {line} ended with exit code"));
        assert!((2..=4).all(has_failed), "{errors}");
        assert!(!errors.contains("pinned"), "{errors}");
    }
}

#[test]
fn a_child_gets_the_cluster_that_was_found_unless_it_has_other_endpoints() {
    let (_old, old, old_id) = side("old");
    let (_new, new, _) = side("new");
    let program = env!("CARGO_BIN_EXE_synod");
    let script =
        format!("printenv SYNOD_CLUSTER_ID; '{program}' get side; '{program}' get side --endpoints {new}; exit 9");
    for parent in ["lock job", "lease run 60s", "watch side --initial"] {
        let output = command(&old, "", parent).args(["--", "sh", "-c", &script]).run().stdout;
        assert_eq!(output, format!("{old_id}\nold\nnew\n"), "{parent}");
    }
}

#[test]
fn init_takes_neither_reverted_volumes_nor_a_half_done_restore_for_its_cluster() {
    let mut cluster = prepare(2, &[]);
    cluster.set_uses_join(true);
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let endpoints = cluster.endpoints();
    let record = path("record");
    let backup = path("backup");
    let run = |arguments: &str| command(&endpoints, "", arguments).run();
    let init = format!("init {} --record {record}", cluster.members(&[1, 2]));
    let recorded = || fs::read_to_string(&record).expect("init has written it");
    let start = |cluster: &mut TestCluster, id| {
        cluster.start_node(id).expect("the node starts");
        cluster.wait_for("the node answers", |cluster| cluster.status(id).is_some());
    };
    let empty = |cluster: &mut TestCluster, id| {
        cluster.kill_node(id);
        fs::remove_dir_all(cluster.data_dir(id)).expect("it has a directory");
        cluster.data_dir(id).display().to_string()
    };
    let copy = |from: &str, to: &str| Command::new("cp").args(["-a", from, to]).run().ok();

    for id in [1, 2] {
        start(&mut cluster, id);
        cluster.kill_node(id);
        copy(&cluster.data_dir(id).display().to_string(), &path(&id.to_string()));
        start(&mut cluster, id);
    }
    run(&init).shows(0, "the store is empty");
    let first = recorded();
    let directories = [1, 2].map(|id| (id, empty(&mut cluster, id)));
    for (id, data) in &directories {
        copy(&path(&id.to_string()), data);
        start(&mut cluster, *id);
    }
    run(&init).shows(3, "records that cluster");
    fs::remove_file(&record).expect("it exists");
    run(&init).shows(0, "the store is empty");
    assert_ne!(recorded(), first);

    run("put color blue").ok();
    run(&format!("backup {backup}")).ok();
    for is_restored_already in [false, true] {
        for id in [1, 2] {
            let restore = format!("restore {backup} --data-dir {}", empty(&mut cluster, id));
            run(&restore).ok();
            run(&restore).ok(); // no node has started on the directory yet
            start(&mut cluster, id);
            run(&restore).shows(3, "it is the data directory of a node");
            if id == 1 && is_restored_already {
                run(&format!("{init} --restored")).shows(3, "n1 holds a backup, but n2 belongs to cluster");
            }
        }
        run(&format!("{init} --restored")).shows(0, "is initialized with nodes 1 2: the store is restored");
        run("get color").shows(0, "blue");
        run("put color red").ok();
    }
}

#[test]
fn old_majority_of_the_answers_gets_no_command() {
    let old = start_cluster(2, &[]);
    client(&old.addresses(), PATIENCE).put("side", "old").expect("done");
    let (_new, new, _) = side("new");
    let reachable = format!("{},{new}", old.endpoints());
    assert_eq!(synod(&reachable, "", "get side"), (0, "old\n".into()), "one foreign node of three stops nobody");

    // Nothing listens on these ports: most nodes of the new cluster are away.
    let (code, text) = synod(&format!("{reachable},127.0.0.1:1,127.0.0.1:2"), "", "put side x");
    assert!(code == 6 && text.contains("lead to 2 clusters"), "{code}: {text}");
}

/// A test must not change its own environment, so it runs itself as a child.
#[test]
fn rust_clients_obey_the_variable() {
    if let Ok(address) = env::var("CHILD_ENDPOINT") {
        let options = || Options::random().expect("randomness");
        let blocking = Client::connect(&[&address], options()).map(|client| client.cluster_id());
        let tasks = asynchronous::Client::connect(&[&address], options()).map(|client| client.cluster_id());
        for pin in [blocking, tasks] {
            println!(
                "pin: {}",
                pin.map_or_else(|why| why.to_string(), |id| id.map_or("none".into(), |id| id.to_string()))
            );
        }
        return;
    }

    let id = "00000000000000c1";
    for (pin, found, expected) in [
        (id, "", id),
        ("", "", "none"),
        (id, "00000000000000c1@elsewhere:1", "none"),
        ("production", "", "SYNOD_CLUSTER_ID is \"production\""),
    ] {
        let mut child = Command::new(env::current_exe().expect("this test"));
        child.args(["two_clusters::rust_clients_obey_the_variable", "--nocapture"]);
        child.envs([("CHILD_ENDPOINT", "127.0.0.1:1"), ("SYNOD_CLUSTER_ID", pin), ("SYNOD_CLUSTER_FOUND", found)]);
        let text = child.run().text();
        assert_eq!(text.matches(&format!("pin: {expected}")).count(), 2, "{text}");
    }
}

#[test]
fn http_request_reaches_only_the_cluster_that_it_names() {
    let cluster = start_cluster(1, &["--api-listen", API_ADDRESS]);
    let send = |line: &str, headers: &[&str]| {
        let mut stream = BufReader::new(connect(cluster.api_address(1)));
        stream.get_mut().write_all(&Request::new(line).headers(headers).body("").encode()).expect("written");
        Response::read(&mut stream).expect("a response")
    };
    let id = send("GET /v1/keys/k", &[]).headers["synod-cluster"].clone();
    assert!(synod(&cluster.endpoints(), "", "status").1.contains(&format!("cluster id: {id}")));

    let refused = send("PUT /v1/keys/k", &["Synod-Cluster: 00000000000000c1"]);
    assert_eq!((refused.status, &refused.json()["error"]), (421, &"wrong_cluster".into()));
    assert_eq!(send("PUT /v1/keys/k", &["Synod-Cluster: production"]).status, 400);

    let own = format!("Synod-Cluster: {id}");
    assert_eq!(send("GET /v1/keys/k", &[&own]).status, 404, "the refused writes have not run");
    assert_eq!(send("PUT /v1/keys/k", &[&own]).headers["synod-cluster"], id);
}
