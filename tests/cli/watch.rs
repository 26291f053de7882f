//! `synod watch` against real nodes.

use crate::support::process::Process;
use crate::support::run::{Run, lines_of};
use crate::support::{PATIENCE, SHORT_ELECTION_TIMEOUT, TestCluster, client, start_cluster};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;
use synod::kv::{Action, Txn};
use synod_cluster::local::REDIS_ADDRESS;

/// Far longer than a watch needs to leave a node, and shorter than it waits for a list. The simulator checks the exact time.
const LEAVES_WITHIN: Duration = Duration::from_secs(15);
/// Writes while the node of a watch dies.
const WRITES: u64 = 400;

fn output(cluster: &TestCluster, words: &[&str]) -> (Option<i32>, String, String) {
    cluster.synod(words).run().parts()
}

/// Starts a watch. Returns its lines as they arrive.
fn watch(cluster: &TestCluster, words: &[&str]) -> (Process, Receiver<String>) {
    let mut running = Process(cluster.synod(words).start());
    let lines = lines_of(running.0.stdout.take().expect("it is piped"));
    (running, lines)
}

fn next(lines: &Receiver<String>) -> String {
    lines.recv_timeout(PATIENCE).expect("another line")
}

/// These tests share one cluster, because starting a cluster takes most of the time.
#[test]
fn watches_of_the_command_line() {
    let mut cluster = start_cluster(3, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("color", "blue").expect("put");
    lines_come_at_once_and_end_with_their_reader(&cluster);
    a_command_runs_for_each_change(&cluster);
    a_command_runs_once_for_a_burst(&cluster);
    the_death_of_its_node_costs_no_change_and_repeats_none(&mut cluster);
    forgotten_changes_end_a_watch(&mut cluster);
}

fn lines_come_at_once_and_end_with_their_reader(cluster: &TestCluster) {
    let mut client = client(&cluster.addresses(), PATIENCE);
    let mut spawned = Process(cluster.synod(["watch", "color", "--initial", "--output", "json"]).start());
    let mut lines = BufReader::new(spawned.0.stdout.take().expect("it is piped")).lines();
    let mut next = || lines.next().expect("another line").expect("text");
    assert!(next().starts_with(r#"{"revision":1,"change":"put","key":"color","value":"blue","time":"2"#));
    client.put("size", "5").expect("put");
    client.del("color").expect("del");
    let removal = next();
    assert!(removal.starts_with(r#"{"revision":3,"change":"del","key":"color","time":"2"#), "{removal}");
    assert!(removal.ends_with(r#"Z","user":null,"cause":"write"}"#), "{removal}");
    drop(lines); // as `head -2` does; the watch must notice without another change
    assert!(spawned.0.wait().expect("it ends").success());

    cluster.synod(["watch", "color", "--from", "999"]).run().reports(2, "the revision of the store is 3");
}

fn a_command_runs_once_for_a_burst(cluster: &TestCluster) {
    let mut client = client(&cluster.addresses(), PATIENCE);
    let mut write = |count: u32| {
        let puts = (0..count).map(|number| Action::put(format!("burst/{number:02}"), "v"));
        client.txn(Txn::default().then(puts)).expect("txn").revision
    };
    write(3);
    let script = "echo $SYNOD_CHANGES $SYNOD_KEY; [ $SYNOD_CHANGES != 2 ]";
    let words = "watch --prefix burst/ --initial --debounce 300ms -- sh -c".split(' ');
    let (mut running, lines) = watch(cluster, &words.chain([script]).collect::<Vec<_>>());
    assert_eq!(next(&lines), "3 burst/02");
    write(20);
    assert_eq!(next(&lines), "20 burst/19");
    let revision = write(2);
    assert_eq!(next(&lines), "2 burst/01");
    let errors: Vec<String> = lines_of(running.0.stderr.take().expect("it is piped")).iter().collect();
    let next_step = format!("--from {} continues with this burst", revision - 1);
    assert!(errors.concat().contains(&next_step), "{errors:?}");
    for words in ["watch k --debounce 1s", "watch k --debounce 0s -- true"] {
        cluster.synod(words.split(' ')).run().reports(2, "--debounce");
    }
}

fn a_command_runs_for_each_change(cluster: &TestCluster) {
    let mut client = client(&cluster.addresses(), PATIENCE);
    let begin = client.revision().expect("a revision").to_string();
    for key in ["job/1", "job/2", "job/3"] {
        client.put(key, "a b").expect("put");
    }
    client.del("job/2").expect("del");
    client.put("job/end", "").expect("put");
    let script = r#"echo "$SYNOD_CHANGE $SYNOD_KEY ${SYNOD_VALUE-none}"; test "$SYNOD_KEY" != job/end || exit 7"#;
    let words = ["watch", "--prefix", "job/", "--from", &begin, "--", "sh", "-c", script];
    let (code, stdout, error) = output(cluster, &words);
    let expected = "put job/1 a b\nput job/2 a b\nput job/3 a b\ndel job/2 none\nput job/end \n";
    assert_eq!((code, stdout.as_str()), (Some(7), expected), "{error}");
    let before = client.revision().expect("a revision") - 1;
    assert!(error.contains(&format!("--from {before} ")), "{error}");

    let (code, _, error) = output(cluster, &["watch", "--prefix", "job/", "--initial", "--", "false"]);
    assert!(code == Some(1) && error.contains("--initial") && !error.contains("--from"), "{error}");

    cluster.synod(["watch", "color", "--", "no-such-command"]).run().reports(127, "not found");
}

fn the_death_of_its_node_costs_no_change_and_repeats_none(cluster: &mut TestCluster) {
    let mut client = client(&cluster.addresses(), PATIENCE);
    let first = client.put("n/0", "0").expect("put");
    let (_watch, lines) = watch(cluster, &["watch", "--prefix", "n/", "--initial"]);
    assert_eq!(next(&lines), format!("{first}\tput\tn/0\t0"));
    let serves = |cluster: &TestCluster, id: u16| cluster.status(id).is_some_and(|status| status["watches"] == 1);

    // This is the only writer, so each write has the next revision.
    let writer = thread::spawn(move || {
        for number in 1..=WRITES {
            let key = format!("n/{}", number % 7);
            let revision = client.put(key, number.to_string()).expect("put");
            assert_eq!(revision, first + number);
        }
    });
    let mut killed = Vec::new();
    for number in 1..=WRITES {
        let line = next(&lines);
        assert_eq!(line, format!("{}\tput\tn/{}\t{number}", first + number, number % 7));
        if number == WRITES / 4 {
            let ids = cluster.ids();
            killed = ids.into_iter().filter(|id| serves(cluster, *id)).collect();
            assert!(killed.iter().all(|id| cluster.kill_node(*id)), "{killed:?}");
        }
    }
    writer.join().expect("every write is done");
    assert_eq!(killed.len(), 1, "one node served the watch");
    let last = crate::support::client(&cluster.addresses(), PATIENCE).put("n/last", "v");
    assert_eq!(next(&lines), format!("{}\tput\tn/last\tv", last.expect("put")), "a line too many");
    cluster.start_node(killed[0]).expect("it starts again");
    cluster.wait_for_leader();
}

fn forgotten_changes_end_a_watch(cluster: &mut TestCluster) {
    let revision = client(&cluster.addresses(), PATIENCE).revision().expect("a revision");
    let ids = cluster.ids();
    for id in &ids {
        cluster.wait_for_status(*id, |status| {
            status["revision"] == revision && status["applied"].as_u64() >= Some(revision)
        });
        cluster.ask(*id, "snapshot").expect("it answers");
        cluster.wait_for_status(*id, |status| status["snapshot_slot"].is_u64() && status["snapshot_taking"].is_null());
    }
    let (_watch, lines) = watch(cluster, &["watch", "size", "--initial"]);
    assert_eq!(next(&lines), "2\tput\tsize\t5");
    // What a node has applied since its last snapshot, it applies again when it starts.
    for id in &ids {
        cluster.kill_node(*id);
    }
    for id in &ids {
        cluster.start_node(*id).expect("it starts again");
    }
    cluster.wait_for_leader();
    client(&cluster.addresses(), PATIENCE).put("size", "6").expect("put");
    assert_eq!(next(&lines), format!("{}\tput\tsize\t6", revision + 1), "a watch outlives all nodes");
    let (code, _, error) = output(cluster, &["watch", "color", "--from", "1"]);
    assert!(code == Some(3) && error.contains("compacted") && error.contains("--initial"), "{error}");
}

/// The node that serves a watch, among those that are not left out.
fn node_of_watch(cluster: &TestCluster, left_out: u16) -> u16 {
    let serves = |id: &u16| *id != left_out && cluster.status(*id).is_some_and(|status| status["watches"] == 1);
    cluster.ids().into_iter().find(serves).expect("a node serves the watch")
}

/// Sends a request to a text port, and returns the lines of the replies.
fn subscribe(address: std::net::SocketAddr, request: &str) -> (TcpStream, Receiver<String>) {
    let mut stream = TcpStream::connect(address).expect("the port is open");
    stream.write_all(request.as_bytes()).expect("it can be sent");
    let lines = lines_of(stream.try_clone().expect("a second handle"));
    (stream, lines)
}

#[test]
fn watches_leave_a_node_that_is_paused_or_cut_off() {
    let flags = ["--allow-faults", "--redis-listen", REDIS_ADDRESS, "--redis-timeout", "3s"];
    let mut cluster = start_cluster(3, &[&flags[..], &SHORT_ELECTION_TIMEOUT].concat());
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("k", "first").expect("put");
    let (_watch, lines) = watch(&cluster, &["watch", "k", "--from", "0"]);
    assert!(next(&lines).ends_with("first"));
    let mut is_shown = |value: &'static str| {
        client.put("k", value).expect("put");
        lines.recv_timeout(LEAVES_WITHIN).is_ok_and(|line| line.ends_with(value))
    };

    let paused = node_of_watch(&cluster, 0);
    assert!(cluster.signal(paused, Signal::STOP));
    let has_left = is_shown("paused");
    assert!(cluster.signal(paused, Signal::CONT) && has_left);
    cluster.wait_for_quorum(paused);

    let isolated = node_of_watch(&cluster, paused);
    let (_redis, messages) = subscribe(cluster.redis_address(isolated), "SUBSCRIBE __keyspace@0__:k\r\n");
    let (_debug, local) = subscribe(cluster.debug_address(isolated), "watch k\n");
    assert_eq!(next(&messages), "*3", "the subscription is confirmed");
    cluster.wait_for_status(isolated, |status| status["watches"] == 2);
    cluster.ask(isolated, "fault isolate 60s").expect("it answers");
    assert!(is_shown("isolated"));
    // The subscriber is disconnected without an error, on which Celery's workers would exit.
    let end = std::iter::repeat_with(|| messages.recv_timeout(PATIENCE))
        .find(|line| !line.as_ref().is_ok_and(|line| !line.starts_with('-')));
    assert_eq!(end, Some(Err(RecvTimeoutError::Disconnected)));
    cluster.wait_for("one watch is left", |nodes| nodes.status(isolated).is_some_and(|status| status["watches"] == 1));
    assert!(local.try_iter().all(|line| !line.starts_with("ERR")), "the debug port keeps its watch");
}

#[test]
fn a_watch_survives_a_clean_restart_and_ends_with_its_cluster() {
    let mut cluster = start_cluster(1, &[]);
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let backup = place.path().join("backup").display().to_string();
    let put =
        |cluster: &TestCluster, key: &'static str| client(&cluster.addresses(), PATIENCE).put(key, "v").expect("put");
    // With a longer history, one more change does not cause an early progress report.
    for key in ["a", "b", "c", "k"] {
        put(&cluster, key);
    }
    let (mut running, lines) = watch(&cluster, &["watch", "k", "--from", "3"]);
    let notes = lines_of(running.0.stderr.take().expect("it is piped"));
    assert_eq!(next(&lines), "4\tput\tk\tv");

    // The node starts from the backup's snapshot, and remembers no earlier change.
    put(&cluster, "other");
    assert_eq!(output(&cluster, &["backup", &backup]).0, Some(0));
    assert!(cluster.signal(1, Signal::TERM));
    cluster.wait_for_end(1);
    let note = next(&notes);
    assert!(note.contains("waiting") && note.contains(&cluster.addresses()[0]), "{note}");
    cluster.start_node(1).expect("it starts again");
    assert_eq!(put(&cluster, "k"), 6);
    assert_eq!(next(&lines), "6\tput\tk\tv");
    assert!(next(&notes).contains("resumed"));

    assert!(cluster.kill_node(1));
    let directory = cluster.data_dir(1).display().to_string();
    std::fs::remove_dir_all(&directory).expect("the node is dead");
    assert_eq!(output(&cluster, &["restore", &backup, "--data-dir", &directory]).0, Some(0));
    cluster.start_node(1).expect("it starts again");
    let reason = std::iter::repeat_with(|| next(&notes)).find(|note| note.contains("not done"));
    assert!(reason.as_ref().is_some_and(|reason| reason.contains("cluster_replaced")), "{reason:?}");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(6));
}
