//! Tests of the debug port of real nodes over plain sockets, as with `nc`.

#![expect(clippy::disallowed_methods, reason = "real processes run by the real clock")]

mod connection;
mod fields;

use crate::support::{PATIENCE, SHORT_ELECTION_TIMEOUT, TestCluster, prepare, start_cluster, wait_for};
use connection::{Nc, is_end, value_of};
use serde_json::Value;
use std::io::Read;
use std::time::{Duration, Instant};

fn leader_of(cluster: &TestCluster) -> u16 {
    let mut leader = None;
    wait_for("a leader", || {
        leader = cluster.nodes.leader();
        leader.is_some()
    });
    leader.unwrap()
}

fn another(cluster: &TestCluster, id: u16) -> u16 {
    cluster.nodes.ids().into_iter().find(|other| *other != id).unwrap()
}

/// Starts a cluster of three nodes with the key `color`, and connects to the leader's debug port.
fn at_leader_with_a_key() -> (TestCluster, u16, Nc) {
    let cluster = start_cluster(3, &["--allow-faults"]);
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, leader);
    nc.ok("put color blue");
    (cluster, leader, nc)
}

#[test]
fn status_shows_the_same_as_text_and_as_json() {
    let (_cluster, leader, mut nc) = at_leader_with_a_key();
    let status = nc.ok("status");
    let json = nc.json("status");
    for name in ["id", "role", "leader", "ballot", "promised", "first_open", "chosen", "applied", "revision"] {
        let text = value_of(&status, name).to_string();
        let value = json[name].as_str().map_or_else(|| json[name].to_string(), String::from);
        assert_eq!(text, value, "{name}");
    }
    assert_eq!((&json["role"], &json["id"]), (&"leader".into(), &leader.into()));
    assert_eq!((&json["voter"], &json["founded"]), (&true.into(), &true.into()));
    assert_eq!(json["faults"], Value::Array(vec![]));
    assert!(json["uptime_ms"].as_u64() > Some(0) && json["voter_reason"].is_string());
    wait_for("both peers are up", || nc.json("status")["peers_up"].as_array().map(Vec::len) == Some(2));
}

#[test]
fn peers_ballots_and_slots_show_agreement() {
    let (cluster, leader, mut nc) = at_leader_with_a_key();
    let peers = nc.json("peers");
    let peer = &peers["peers"][0];
    assert_eq!(peer["id"], another(&cluster, leader));
    assert!(peer["up"] == true && peer["accepted"] == true && peer["address"].is_string(), "{peers}");
    let text = nc.ok("peers");
    assert!(text.len() == 2 && text[0].starts_with("peer "), "{text:?}");

    let ballots = nc.json("ballots");
    assert_eq!(ballots["leader"], nc.json("status")["ballot"], "{ballots}");
    assert!(ballots["accepted"].is_array() && ballots["highest_seen"].is_string(), "{ballots}");
    assert!(nc.ok("ballots").iter().any(|line| line.starts_with("promised ")));

    let slots = nc.json("slots");
    let rows = slots["slots"].as_array().unwrap();
    let put = rows.iter().find(|row| row["ops"][0] == "put \"color\"").expect("the slot of the put");
    assert!(put["commands"] == 1 && put["stamp_ms"].is_u64(), "{put}");
    let slot = &put["slot"];
    let text = nc.ok(&format!("slots {slot} 1"));
    assert!(text[1].starts_with(&format!("slot {slot} state=applied")), "{text:?}");
    assert_eq!(nc.ok("slots 1 1").len(), 2);
    assert_eq!(nc.json("slots 999999")["slots"], Value::Array(vec![]));
}

#[test]
fn sessions_timers_config_and_metrics_are_shown() {
    let (_cluster, _, mut nc) = at_leader_with_a_key();
    assert_eq!(nc.json("sessions")["living"], 0, "only an old log opens one");

    let timers = nc.json("timers");
    let names: Vec<&Value> = timers["timers"].as_array().unwrap().iter().map(|row| &row["name"]).collect();
    assert!(names.contains(&&"heartbeat".into()), "{timers}");
    assert!(nc.ok("timers").iter().any(|line| line.starts_with("timer heartbeat due_in_ms=")));

    let config = nc.json("config");
    assert_eq!((&config["heartbeat"], &config["allow_faults"]), (&"50ms".into(), &true.into()));
    assert!(config["read_lease"].is_string() && config["count_downtime"] == true, "{config}");
    assert!(nc.ok("config").iter().any(|line| line.starts_with("cluster 1=127.0.0.1:")));

    let metrics = nc.json("metrics");
    assert!(metrics["syncs"].as_u64() > Some(0) && metrics["frames_out_heartbeat"].as_u64() > Some(0), "{metrics}");
    assert!(
        nc.ok("metrics").iter().all(|line| line.split(' ').nth(1).is_some_and(|value| value.parse::<u64>().is_ok()))
    );
}

#[test]
fn trace_shows_what_all_nodes_did() {
    let (cluster, leader, mut nc) = at_leader_with_a_key();
    wait_for("all nodes report", || {
        let reports = &nc.json("trace 50")["reports"];
        let reports = reports.as_array().unwrap();
        let is_whole = |report: &Value| report["events"].as_array().is_some_and(|events| events.len() == 50);
        reports.len() == 3 && reports.iter().all(is_whole)
    });
    let leads = format!("node {leader} leader ballot=");
    wait_for("text shows the leader and a heartbeat that arrived", || {
        let text = nc.ok("trace");
        text[..3].iter().any(|line| line.starts_with(&leads))
            && text.iter().any(|line| line.contains(" HEARTBEAT ballot=") && line.ends_with("us"))
    });
    // What was typed meanwhile waits.
    nc.send(b"trace 5\nping\n");
    assert_eq!(nc.reply().pop().unwrap(), "OK");
    assert_eq!(nc.reply(), ["OK pong"]);
    let mut last = Nc::connect(&cluster, leader);
    last.send(b"json trace 5\n");
    assert!(last.rest().ends_with("}\nOK\n"), "the end of input does not end it");
}

#[test]
fn tail_help_ping_and_quit_answer() {
    let (_cluster, _, mut nc) = at_leader_with_a_key();
    assert_eq!(nc.ok("tail 3").len(), 3);
    wait_for("a heartbeat is among the last events", || {
        let events = nc.json("tail 50");
        events["events"].as_array().unwrap().iter().any(|event| event["message"] == "HEARTBEAT")
    });

    let help = nc.ok("help");
    for verb in ["ready", "tail -f", "cas", "fault acceptor down", "json", "quit"] {
        assert!(help.iter().any(|line| line.starts_with(verb)), "help names {verb}");
    }
    assert!(nc.json("help")["commands"].as_array().unwrap().len() > 20);
    assert_eq!(nc.ask("ping"), ["OK pong"]);
    assert_eq!(nc.json("ping")["pong"], true);
    assert_eq!(nc.ask("quit"), ["OK bye"]);
    assert_eq!(nc.rest(), "");
}

#[test]
fn a_lease_is_granted_used_and_revoked() {
    let (_cluster, _, mut nc) = at_leader_with_a_key();

    let [id, other] =
        std::array::from_fn(|_| nc.json("lease grant 1min --prefix svc/")["id"].as_str().unwrap().to_owned());
    assert!(id.starts_with("svc/") && id.len() == 20 && id != other, "{id} {other}");
    nc.ok(&format!("put stock 1 --lease {id}"));
    nc.ok(&format!("lease attach {id} color"));
    let sale = format!("txn if {id} alive; if stock > 0; incr stock -1");
    assert_eq!(value_of(&nc.ok(&sale), "number"), "0");
    nc.err(&sale, "not_held");
    assert_eq!(value_of(&nc.ok(&format!("lease keep-alive {id}")), "ttl_ms"), "60000");
    assert_eq!(nc.json(&format!("lease show {id}"))["key_count"], 2);
    assert_eq!(nc.json(&format!("lease keys {id}"))["entries"][1]["key"], "stock");
    assert_eq!(nc.json("lease list svc/")["count"], 2);
    assert_eq!(value_of(&nc.ok(&format!("lease revoke {id}")), "key_count"), "2");
    nc.err("get color", "not_found");
    nc.err(&format!("put color red --lease {id}"), "no_lease");
    nc.err("lease run 5s -- true", "bad_request");
}

#[test]
fn watch_shows_changes_until_another_line_arrives() {
    let (cluster, leader, mut nc) = at_leader_with_a_key();
    let revision: u64 = value_of(&nc.ok("get color"), "revision").parse().unwrap();
    nc.send(b"watch color\n");
    let mut other = Nc::connect(&cluster, leader);
    let mut are_watched =
        |count: u64| wait_for("the node knows its watches", || other.json("status")["watches"] == count);
    are_watched(1);
    let mut writer = Nc::connect(&cluster, leader);
    for line in ["put color red", "put size 5", "del color"] {
        writer.ok(line);
    }
    assert_eq!(nc.line(), format!("put \"color\" value=\"red\" revision={}", revision + 1));
    assert_eq!(nc.line(), format!("del \"color\" revision={}", revision + 3));
    assert_eq!(nc.ask("get size --stale"), ["OK"], "the watch has ended");
    assert_eq!(value_of(&nc.reply(), "value"), "\"5\"");
    are_watched(0);

    nc.send(format!("json watch --prefix c --from {revision}\n").as_bytes());
    let change: Value = serde_json::from_str(&nc.line()).unwrap();
    assert_eq!((&change["change"], &change["value"]), (&"put".into(), &"red".into()));
    assert!(nc.line().contains("del"));
    assert_eq!(nc.rest(), "OK\n", "the end of input ends it");
    are_watched(0);

    let mut nc = Nc::connect(&cluster, leader);
    nc.err("watch color --initial", "bad_request");
    nc.err("watch color -- reload", "bad_request");
    nc.send(b"watch color\n");
    are_watched(1);
    drop(nc);
    are_watched(0);
}

#[test]
fn data_commands_go_through_consensus_from_any_node() {
    let cluster = start_cluster(3, &[]);
    let leader = leader_of(&cluster);
    let follower = another(&cluster, leader);
    let mut at_leader = Nc::connect(&cluster, leader);
    let mut nc = Nc::connect(&cluster, follower);

    let put = nc.ok("put color blue --if-absent");
    assert!(value_of(&put, "slot").parse::<u64>().unwrap() > 0);
    assert_eq!(value_of(&at_leader.ok("get color"), "value"), "\"blue\"");
    let exists = at_leader.err("put color red --if-absent", "exists");
    assert_eq!(value_of(&exists, "current"), "\"blue\"");
    assert_eq!(value_of(&nc.ok("put color red --prev"), "previous"), "\"blue\"");
    assert_eq!(value_of(&nc.err("cas color --old blue green", "cas_failed"), "current"), "\"red\"");
    nc.ok("cas color --old red green");
    let found = nc.json("get color");
    assert_eq!((&found["outcome"], &found["answer"]), (&"done".into(), &"found".into()));
    assert_eq!(found["value"], "green");
    nc.ok(&format!("cas color --version {} white", found["version"]));
    let slot = nc.json("put color black")["slot"].clone();
    let stale = nc.ok(&format!("get color --stale --at-least {slot}"));
    assert_eq!(value_of(&stale, "value"), "\"black\"");
    assert!(value_of(&stale, "age_ms").parse::<u64>().is_ok(), "{stale:?}");
    nc.ok("del color");
    nc.err("del color", "not_found");
    nc.err("get color", "not_found");
    nc.send(b"json get color\n");
    let absent = nc.reply();
    assert!(absent[0].contains("\"answer\":\"not_found\"") && absent[1] == "ERR not_found", "{absent:?}");

    // Values are quoted, so they cannot be confused with the end of a reply.
    nc.send(b"put 'a key' \"OK\t\x01 \\\"quoted\\\"\"\n");
    assert_eq!(nc.reply().last().map(String::as_str), Some("OK"));
    let found = nc.ok("get 'a key'");
    assert_eq!(value_of(&found, "value"), r#""OK\x09\x01 \"quoted\"""#);
    nc.send(b"put raw \xff\xfe\n");
    nc.reply();
    assert_eq!(nc.json("get raw")["value_base64"], "//4=");

    let sessions = nc.json("sessions");
    assert_eq!((&sessions["living"], &sessions["clients"]), (&0.into(), &2.into()), "writes need no session");
}

#[test]
fn every_data_command_works_on_one_line() {
    let cluster = start_cluster(3, &[]);
    let mut nc = Nc::connect(&cluster, another(&cluster, leader_of(&cluster)));
    nc.ok("put user:1 ann --ttl 1h");
    nc.ok("put user:2 'bob b'");
    // line, first line of the reply without revisions
    for (line, first) in [
        ("get user:1 user:2", r#"entry "user:1" value="ann""#),
        ("list user: --values --reverse", r#"entry "user:2" value="bob b""#),
        ("ls --limit 1", r#"entry "user:1" version="#),
        ("list --count", "count 2"),
        ("incr hits 5", "number 5"),
        ("incr hits -7", "number -2"),
        ("ttl user:2", "ttl_ms none"),
        ("expire user:2 1h", "slot "),
        ("ttl user:2", "ttl_ms 3"),
        ("txn if user:1 = ann; put user:1 eve; get user:1; else; get user:2", "held true"),
        ("finish-upgrade", "protocol 9"),
        ("del user:1 user:2", "held true"),
    ] {
        let reply = nc.ok(line);
        assert!(reply[0].starts_with(first), "{line}: {reply:?}");
    }
    for (line, code) in [
        ("get hits nothing", "not_found"),
        ("ttl nothing", "not_found"),
        ("expire nothing 5s", "not_found"),
        ("del hits nothing", "not_found"),
        ("txn if nothing exists; get hits", "not_held"),
        ("del --prefix h", "bad_request"),
        ("txn if hits odd; get hits", "bad_request"),
        ("settle x", "bad_request"),
    ] {
        nc.err(line, code);
    }
    nc.ok("put word blue");
    nc.err("incr word", "not_a_number");
    assert_eq!(nc.json("ttl word")["ttl_ms"], Value::Null);
    assert_eq!(nc.json("txn if word = blue; incr n; get word")["answers"][1]["value"], "blue");
}

#[test]
fn newcomer_gets_a_tip() {
    let cluster = start_cluster(1, &[]);
    let mut nc = Nc::connect(&cluster, 1);
    for (line, tip) in [("set a 1", "try put KEY VALUE"), ("delete a", "try del KEY"), ("exit", "try quit")] {
        assert!(nc.ask(line)[0].ends_with(tip), "{line}");
    }
    for first_line in ["PUT a 1\n", "HELP\n"] {
        let reply = crate::support::exchange(cluster.debug_address(1), first_line);
        assert!(reply.contains("in lower case"), "{reply}");
    }
}

#[test]
fn lines_may_end_in_crlf_and_invalid_ones_get_an_error() {
    let cluster = start_cluster(1, &[]);
    let mut nc = Nc::connect(&cluster, 1);
    nc.send(b"ping\r\nping\n\r\n\n  # nothing\nput k 'v w'\r\nget k\r\n");
    assert_eq!([nc.reply(), nc.reply()], [["OK pong"], ["OK pong"]]);
    assert_eq!(nc.reply().len(), 3);
    assert_eq!(value_of(&nc.reply(), "value"), "\"v w\"");
    for (line, code) in [
        ("frobnicate", "unknown_command"),
        ("json frobnicate", "unknown_command"),
        ("json", "bad_request"),
        ("STATUS", "unknown_command"),
        ("status now", "bad_request"),
        ("put k", "bad_request"),
        ("put '' v", "bad_request"),
        ("get 'k", "bad_request"),
        ("cas k v", "bad_request"),
        ("tail x", "bad_request"),
        ("fault clear", "faults_off"),
        ("fault crash", "faults_off"),
        ("fault what", "bad_request"),
    ] {
        nc.err(line, code);
    }
    nc.err(&format!("put {} v", "k".repeat(1025)), "too_large");
    nc.send(b"\xff\xfe\x00\n");
    assert!(nc.reply()[0].starts_with("ERR unknown_command "));
    nc.send(&vec![b'x'; 66 << 20]);
    assert_eq!(nc.reply(), ["ERR too_large (the line)"]);
}

#[test]
fn the_largest_value_can_be_written_and_read() {
    let cluster = start_cluster(1, &["--request-timeout", "40s"]);
    let mut nc = Nc::connect(&cluster, 1);
    // An unoptimized node computes for seconds on each of these lines.
    nc.stream.set_read_timeout(Some(5 * PATIENCE)).unwrap();
    let value = "v".repeat(16 << 20);
    nc.ok(&format!("put large {value}"));
    assert_eq!(value_of(&nc.ok("get large"), "value").len(), value.len() + 2);
    nc.err(&format!("put large {value}v"), "too_large");
    nc.ok(&format!("cas large --old {value} small"));
    assert_eq!(nc.json("get large")["value"], "small");
}

#[test]
fn pending_commands_are_answered_after_the_end_of_input() {
    let mut cluster = start_cluster(3, &[]);
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, another(&cluster, leader));
    // Without a leader, the put waits, and so do the commands after it. The last line has no line end.
    cluster.nodes.kill_node(leader);
    nc.send(b"put a 1\nget a\nping\ndel a\nget a");
    let rest = nc.rest();
    let ends: Vec<&str> = rest.lines().filter(|line| is_end(line)).collect();
    assert_eq!(ends, ["OK", "OK", "OK pong", "OK", "ERR not_found"], "{rest}");
    assert!(rest.contains("value \"1\"\n"), "{rest}");

    let mut many = Nc::connect(&cluster, another(&cluster, leader));
    many.send(&b"ping\n\n".repeat(500));
    assert_eq!(many.rest(), "OK pong\n".repeat(500));
    assert_eq!(Nc::connect(&cluster, another(&cluster, leader)).rest(), "");
}

#[test]
fn without_a_quorum_a_write_reports_its_outcome_by_its_deadline() {
    let mut cluster = start_cluster(3, &[["--request-timeout", "1s"], SHORT_ELECTION_TIMEOUT].concat());
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, leader);
    wait_for("it is ready", || nc.ask("ready").pop().unwrap() == "OK");

    for id in cluster.nodes.ids().into_iter().filter(|id| *id != leader) {
        cluster.nodes.kill_node(id);
    }
    wait_for("the leader steps down", || cluster.nodes.status(leader).is_some_and(|status| status["role"] != "leader"));
    // The gateway's tests show in simulated time that the reply comes by this timeout.
    assert_eq!(nc.json("config")["request_timeout"], "1s");
    let end = nc.ask("put k 2").pop().unwrap();
    assert!(end.starts_with("ERR no_"), "{end}");
    nc.send(b"json put k 3\n");
    let reply = nc.reply();
    assert!(reply[0].starts_with(r#"{"outcome":"not_done","code":"no_"#), "{reply:?}");

    let not_ready = nc.ask("ready");
    assert_eq!(not_ready.last().map(String::as_str), Some("ERR not_ready"));
    assert_eq!((value_of(&not_ready, "alive"), value_of(&not_ready, "can_write")), ("true", "false"));
    assert_eq!(value_of(&not_ready, "has_quorum"), "false");
    assert!(value_of(&not_ready, "can_write_reason").contains("no_quorum"), "{not_ready:?}");
}

#[test]
fn tail_f_ends_at_any_line_and_at_the_end_of_input() {
    let cluster = start_cluster(3, &[]);
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, leader);
    nc.send(b"tail -f\n");
    assert!((0..20).map(|_| nc.line()).any(|line| line.contains("HEARTBEAT")));
    nc.send(b"\n");
    nc.reply();
    assert_eq!(nc.ask("ping"), ["OK pong"], "nothing more is fed");
    nc.send(b"json tail -f\n");
    let event: Value = serde_json::from_str(&nc.line()).unwrap();
    assert!(event["at_us"].is_u64() && event["event"].is_string(), "{event}");
    // The line that ends `tail -f` is executed like any other.
    nc.send(b"ping\n");
    assert_eq!(nc.reply().pop().unwrap(), "OK");
    assert_eq!(nc.reply(), ["OK pong"]);
    nc.send(b"tail -f\n");
    nc.line();
    assert!(nc.rest().ends_with("OK\n"));
}

#[test]
fn faults_are_listed_until_they_expire() {
    let cluster = start_cluster(3, &["--allow-faults"]);
    let leader = leader_of(&cluster);
    let follower = another(&cluster, leader);
    let mut nc = Nc::connect(&cluster, follower);
    for (fault, shown) in [
        ("fault acceptor down 300ms", "acceptor down 300ms, "),
        (&format!("fault drop {leader}:out 30% 300ms"), &format!("drop {leader}:out 30% 300ms, ")),
        (&format!("fault delay {leader} 20ms 300ms"), &format!("delay {leader} 20ms 300ms, ")),
        ("fault slow-sync 5ms 300ms", "slow-sync 5ms 300ms, "),
        ("fault isolate 300ms", "isolate 300ms, "),
    ] {
        // The node reads both lines in one turn, so the fault cannot end between them.
        nc.send(format!("{fault}\njson status\n").as_bytes());
        assert!(nc.reply().pop().unwrap().starts_with("OK"), "{fault}");
        let faults = serde_json::from_str::<Value>(&nc.reply()[0]).unwrap()["faults"].take();
        let text = faults[0].as_str().unwrap_or_default();
        assert!(text.starts_with(shown) && text.ends_with(" left"), "{fault}: {faults}");
        wait_for(&format!("{fault} ends"), || nc.json("status")["faults"] == Value::Array(vec![]));
    }
    nc.err("fault drop 9", "bad_request");
    nc.err(&format!("fault delay {follower} 1ms"), "bad_request");

    nc.ok("fault acceptor down");
    wait_for("the acceptor is down", || nc.json("status")["acceptor_up"] == false);
    let status = nc.ok("status");
    assert_eq!((value_of(&status, "voter"), value_of(&status, "promised")), ("false", "none"));
    nc.ok("fault isolate 1m");
    assert_eq!(nc.json("status")["faults"].as_array().map(Vec::len), Some(2));
    nc.ok("fault acceptor up");
    wait_for("the acceptor is up", || nc.json("status")["acceptor_up"] == true);
    assert!(nc.json("status")["promised"].is_string(), "it remembers its promise");
    nc.ok("fault clear");
    assert_eq!(value_of(&nc.ok("status"), "faults"), "none");

    let start = Instant::now();
    nc.ok("fault pause 400ms");

    assert_eq!(nc.ask("ping"), ["OK pong"]);
    assert!(start.elapsed() >= Duration::from_millis(400), "the whole loop slept");
    // The reply does not wait for the pause, which is longer than the connection's timeout.
    nc.ok("fault pause 1m");
}

#[test]
fn the_crash_command_aborts_the_node_and_loses_no_write() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, leader);
    nc.ok("put k kept");
    nc.send(b"fault crash\n");
    let mut rest = Vec::new();
    // The connection ends, possibly with a reset, but without a reply.
    let _ = nc.lines.read_to_end(&mut rest);
    assert_eq!(rest, b"");
    let mut ended = Vec::new();
    wait_for("the process is gone", || {
        ended.extend(cluster.nodes.pump(Duration::ZERO, |_, _| {}).unwrap());
        !ended.is_empty()
    });
    assert!(ended[0].0 == leader && !ended[0].1.success(), "{ended:?}");
    let mut other = Nc::connect(&cluster, another(&cluster, leader));
    assert_eq!(value_of(&other.ok("get k"), "value"), "\"kept\"");
    cluster.nodes.start_node(leader).unwrap();
    wait_for("it is back", || cluster.nodes.status(leader).is_some_and(|status| status["leader"].is_u64()));
}

#[test]
fn hundreds_of_idle_and_slow_debug_clients_do_not_block_a_node() {
    let cluster = start_cluster(3, &[]);
    let leader = leader_of(&cluster);
    let mut nc = Nc::connect(&cluster, leader);
    nc.ok("put k v");
    let ballot = nc.json("status")["ballot"].clone();
    let idle: Vec<Nc> = (0..200).map(|_| Nc::connect(&cluster, leader)).collect();
    let mut slow: Vec<Nc> = (0..200).map(|_| Nc::connect(&cluster, leader)).collect();
    wait_for("all are connected", || nc.json("metrics")["debug_connections"] == 401);
    // Connections above the limit get an error.
    let more: Vec<Nc> = (0..120).map(|_| Nc::connect(&cluster, leader)).collect();
    wait_for("all are accepted", || nc.json("metrics")["connections_refused"] == 401 + 120 - 512);
    let refused: Vec<String> = more.into_iter().map(Nc::rest).filter(|rest| !rest.is_empty()).collect();
    assert_eq!(refused, vec!["ERR too_many_connections\n"; 9]);
    let cpu_time = |nc: &mut Nc| Duration::from_micros(nc.json("status")["cpu_us"].as_u64().unwrap());
    let mut before = cpu_time(&mut nc);
    for (number, client) in slow.iter_mut().enumerate() {
        // These clients request much output, or endless output, and read nothing.
        let asks: &[u8] = match number % 3 {
            0 => b"tail -f\n",
            1 => b"tail 1000\nmetrics\nstatus\nslots\n",
            _ => b"put half a lin",
        };
        client.send(asks);
    }
    // A node that waited for one of them would answer no write, and lose its leadership.
    // One that worked too long for them would spend CPU time, which other processes do not add to.
    for number in 0..50 {
        nc.ok(&format!("put k {number}"));
        let after = cpu_time(&mut nc);
        assert!(after - before < Duration::from_secs(2), "{:?}", after - before);
        before = after;
    }
    assert_eq!(nc.json("status")["ballot"], ballot, "the leader stayed");

    drop((idle, slow));
    wait_for("they are forgotten", || nc.json("metrics")["debug_connections"] == 1);
}

#[test]
fn an_unfounded_node_reports_that_it_waits() {
    let mut cluster = prepare(3, &["--request-timeout", "300ms"]);
    for id in [1, 2] {
        cluster.start_node(id).unwrap();
    }
    cluster.wait_for("node 1 answers", |nodes| nodes.status(1).is_some());
    let mut nc = Nc::connect(&cluster, 1);
    let reply = nc.ask("ready");
    assert_eq!(value_of(&reply, "can_write"), "false");
    assert!(value_of(&reply, "can_write_reason").contains("not_founded"), "{reply:?}");
    wait_for("it knows whom it waits for", || nc.json("status")["waits_for"].to_string().contains('3'));
    nc.err("put k v", "not_founded");
}

#[test]
fn a_node_that_allows_faults_warns_that_clients_can_crash_it() {
    let mut cluster = start_cluster(1, &["--allow-faults"]);
    cluster.wait_for_line(&["can crash this node, through the client port"]);
}
