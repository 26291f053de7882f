//! The command line as a script sees it: output, error output and exit codes.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{self, Ran, Run};
use crate::support::{PATIENCE, start_cluster, wait_for};
use bytes::BytesMut;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use synod::client::probe::hello as hello_from;
use synod::paxos::{Incarnation, NodeId};
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::hello::NodeHello;
use synod::wire::{Frame, Hello, HelloKind};
use synod_sim::lessons::LESSONS;

/// Node 1 of a cluster whose other nodes may not be running. Dropping it kills the process.
struct Node {
    _process: Process,
    endpoint: String,
    _dir: tempfile::TempDir,
    _ports: Ports,
}

/// Starts node 1 of a cluster with `of` nodes.
fn start_node(of: u16) -> Node {
    start_node_at(Ports::reserve(), of)
}

fn start_node_at(ports: Ports, of: u16) -> Node {
    let dir = tempfile::tempdir().expect("a directory");
    let child = Command::new(env!("CARGO_BIN_EXE_synodd"))
        .args(["--id", "1", "--cluster", &ports.members(of), "--data-dir"])
        .arg(dir.path().join("1"))
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("synodd runs");
    let node = Node { _process: Process(child), endpoint: ports.address(1), _dir: dir, _ports: ports };
    // The node listens before it has created its log, which takes a while on a busy disk. It answers HELLO only after that.
    wait_for("the node starts", || hello_from(&node.endpoint, PATIENCE).is_ok());
    node
}

/// Runs commands that each wait for their whole timeout, all at once. Even on a busy machine, they get their first
/// answers before it.
fn until_timeout<const COUNT: usize>(endpoint: &str, commands: [&[&str]; COUNT]) -> [Ran; COUNT] {
    commands.map(|words| command(endpoint, &["--timeout", "3s"]).args(words).start()).map(Ran::end_of)
}

fn command(endpoint: &str, words: &[&str]) -> Command {
    run::synod([&["--endpoints", endpoint], words].concat())
}

fn synod(endpoint: &str, words: &[&str]) -> Ran {
    command(endpoint, words).run()
}

#[test]
fn replies_go_to_standard_output_and_a_negative_one_is_exit_code_1() {
    let node = start_node(1);
    let ask = |words: &[&str]| synod(&node.endpoint, words).parts();
    let yes = |stdout: &str| (Some(0), stdout.to_string(), String::new());
    let no = |stderr: &str| (Some(1), String::new(), stderr.to_string());
    assert_eq!(ask(&["put", "color", "blue"]), yes("OK 1\n"));
    assert_eq!(ask(&["get", "color"]), yes("blue\n"));
    assert_eq!(ask(&["--raw", "get", "color"]), yes("blue"));
    assert_eq!(ask(&["get", "nothing"]), no(""));
    assert_eq!(
        ask(&["put", "color", "red", "--if-absent"]),
        no("synod: current \"blue\"\nsynod: version 1\nsynod: not written: the key exists\n")
    );
    assert_eq!(ask(&["put", "color", "red", "--prev"]), yes("OK 2\nprevious \"blue\"\n"));
    assert_eq!(
        ask(&["cas", "color", "--old", "blue", "green"]),
        no("synod: current \"red\"\nsynod: version 2\nsynod: not written: the key is not as expected\n")
    );
    assert_eq!(ask(&["cas", "color", "--version", "2", "green"]), yes("OK 3\n"));
    assert_eq!(ask(&["del", "color"]), yes("OK 4\n"));
    assert_eq!(ask(&["del", "color"]), no(""));
    let (code, stdout, stderr) = ask(&["get", "color", "--stale"]);
    assert_eq!((code, stdout.as_str()), (Some(1), ""));
    assert!(stderr.starts_with("synod: stale: at most "), "{stderr}");
}

#[test]
fn oversized_input_is_given_no_wrong_size() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(20_000_000).expect("it grows");
    for line in [r#"synod put key --file "$0""#, r#"synod put key - <"$0""#, r#"echo "put key @$0" | synod txn -"#] {
        let mut shell = run::with_path("sh");
        shell.args(["-c", line]).arg(file.path()).env("SYNOD_ENDPOINTS", Ports::reserve().address(1));
        shell.run().reports(2, ": it is too large: a value has at most 16777216 bytes\n");
    }
}

/// One command after another: its line, exit code, standard output, and a part of the error output.
#[test]
fn keys_are_listed_expired_counted_and_changed_together() {
    let node = start_node(1);
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    let sell = file(
        "sell",
        "\u{feff}# with a byte-order mark and CR LF\r\nif n = 5\r\nincr n -1\r\nget n user:1\r\nelse\r\nget n",
    );
    let wrong = file("wrong", "get n\nif n odd\n");
    let empty = file("empty", "");
    let txn = format!("txn {sell}");
    let bad = format!("txn {wrong}");
    let no_txn = format!("txn {empty}");
    for (line, code_, stdout, stderr) in [
        ("put user:1 ann", 0, "OK 1\n", ""),
        ("put user:2 b\tb --ttl 1h", 0, "OK 2\n", ""),
        ("put user:2 c --ttl 1h --if-absent", 1, "", "current \"b\\x09b\""),
        ("put z 1 --ttl 1h --prev", 0, "OK 3\nprevious absent\n", ""),
        ("put z 1 --ttl 0s", 2, "", "a TTL must be above zero; del removes"),
        ("put z 1 --ttl 100years", 2, "", "exceeds the maximum TTL of 3652 days"),
        ("list", 0, "user:1\nuser:2\nz\n", ""),
        ("ls user: --values", 0, "user:1\tann\nuser:2\t\"b\\x09b\"\n", ""),
        ("list --reverse --limit 2", 0, "z\nuser:2\n", ""),
        ("list --from user:2 --to z", 0, "user:2\n", ""),
        ("list --count", 0, "3\n", ""),
        ("list none", 0, "", ""),
        ("list --limit 0", 2, "", "a limit must be above zero"),
        ("list --from b --to a", 2, "", "--from is above --to"),
        ("get user:1 z", 0, "user:1\tann\nz\t1\n", ""),
        ("get user:1 none", 1, "user:1\tann\n", ""),
        ("ttl user:1", 0, "never\n", ""),
        ("ttl user:2", 0, "59m", ""),
        ("ttl none", 1, "", ""),
        ("cas z --old 2 3 --ttl 1h", 1, "", "current \"1\""),
        ("cas none --old 2 3 --ttl 1h", 1, "", "current absent\nsynod: not written: the key is absent"),
        ("expire user:1 1h", 0, "OK 4\n", ""),
        ("ttl user:1", 0, "59m", ""),
        ("expire user:1 never", 0, "OK 5\n", ""),
        ("expire none 1h", 1, "", ""),
        ("expire user:1 soon", 2, "", "`soon` is not a duration"),
        ("incr n 7", 0, "7\n", ""),
        ("incr n -2", 0, "5\n", ""),
        ("incr user:1", 1, "", "the value is not a whole number"),
        ("incr n many", 2, "", "\"many\" is not a whole number"),
        (&txn, 0, "number 4\nvalue 4\nvalue ann\n", ""),
        (&txn, 1, "value 4\n", "the conditions did not hold"),
        (&bad, 2, "", "wrong: line 2: conditions come before"),
        (&no_txn, 2, "", "the transaction is empty"),
        ("del z none", 1, "OK ", "1 of 2 keys were absent"),
        ("del --prefix user:", 2, "", "--yes"),
        ("del --prefix user: --yes", 0, "removed 2 keys\n", "to take it back: synod undo "),
        ("del --prefix user: --yes", 0, "removed 0 keys\n", ""),
        ("finish-upgrade", 0, "the cluster uses version 9 of the protocol\n", ""),
        ("settle nonsense", 2, "", "not a token"),
        ("list", 0, "n\n", ""),
    ] {
        let (_, out, error) = command(&node.endpoint, &[]).args(line.split(' ')).run().reports(code_, stderr).parts();
        let is_exact = stdout.is_empty() || stdout.ends_with('\n');
        assert!(if is_exact { out == stdout } else { out.starts_with(stdout) }, "{line}: {out}");
        assert_eq!(error.is_empty(), stderr.is_empty(), "{line}: {error}");
    }
}

#[test]
fn a_level_is_listed_a_ttl_is_kept_and_stat_describes_a_key() {
    let node = start_node(1);
    let run = |line: &str| command(&node.endpoint, &[]).args(line.split(' ')).run();
    for line in ["lease grant 1h --id web", "put a/b/c 1 --lease web", "put a/b/d 2 --ttl 1h", "put a/e 3", "put f 4"] {
        run(line).ok();
    }
    for (line, stdout) in [
        ("list --delimiter /", "a/\nf\n"),
        ("ls a/ --delimiter / --values", "a/b/\na/e\t3\n"),
        ("list a/ --delimiter / --limit 1", "a/b/\n"),
        ("list a/ --delimiter / --from a/c", "a/e\n"),
    ] {
        assert_eq!(run(line).ok().stdout, stdout, "{line}");
    }
    let level = run("list a/ --delimiter / --output json").json();
    assert!(level["entries"][0]["key"] == "a/e" && level["prefixes"][0]["prefix"] == "a/b/", "{level}");

    let created = run("stat a/b/c --output json").json()["version"].clone();
    let version = run("put a/b/c five --keep-ttl --output json").json()["revision"].clone();
    let facts = run("stat a/b/c").shows(0, "\nlease web\n").stdout;
    assert!(
        facts.starts_with(&format!("type string\nbytes 4\nversion {version}\ncreated {created}\nttl 5")),
        "{facts}"
    );
    run("cas a/b/d --old 2 6 --keep-ttl").ok();
    let facts = run("stat a/b/d --output json").json();
    assert!(facts["ttl_ms"].as_u64() > Some(0) && facts["type"] == "string" && facts["lease"].is_null(), "{facts}");
    run("put a/b/c 7").ok();
    assert!(run("stat a/b/c").ok().stdout.contains("\nttl never\nchanged 2"));

    for (line, code, stderr) in [
        ("stat a/b", 1, "the key is absent"),
        ("stat ", 2, "the key is empty"),
        ("put f 5 --keep-ttl --ttl 1h", 2, "cannot be used with"),
        ("list --delimiter / --reverse", 2, "cannot be used with"),
        ("put f 5 --if-absent", 1, "not written: the key exists"),
        ("list a/*", 0, "leave out the *"),
        ("list a/* --count", 0, "leave out the *"),
        ("get a/", 1, "`synod list PREFIX --values`"),
        ("del a/", 1, "`synod del --prefix PREFIX`"),
    ] {
        run(line).reports(code, stderr);
    }
}

#[test]
fn input_that_is_easily_misread_does_what_it_says_or_is_explained() {
    let node = start_node(1);
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("value", "content".to_owned()),
        ("large", "x".repeat(1 << 20)),
        ("values", "if a version 0\nput a @value\nput b '@value'\nput c \"1\\x0a2\n3\"\n".into()),
        ("literal", "put d @value\nget d".into()),
        ("missing", "put a 1\nput b @none".into()),
        ("many", "put a @large\n".repeat(1000)),
        ("failing", "incr n\nincr a".into()),
    ] {
        std::fs::write(dir.path().join(name), text).expect("written");
    }
    for (line, code_, stdout, stderr) in [
        ("txn values", 0, "done\ndone\ndone\n", ""),
        ("txn --literal literal", 0, "done\nvalue @value\n", ""),
        ("txn missing", 2, "", "line 2: none: No such file"),
        ("txn many", 2, "", "line 33: the files have more than"),
        ("txn failing", 1, "", "the transaction changed nothing"),
        ("del --dry-run a", 2, "", "del has no flag \"--dry-run\""),
        ("del -recurse a", 2, "", "del --prefix PREFIX"),
        ("get --prefix a", 2, "", "list PREFIX --values"),
        ("del --prefix a* --yes", 0, "removed 0 keys\n", "leave out the *"),
        ("get a b c", 0, "a\tcontent\nb\t@value\nc\t\"1\\x0a2\\x0a3\"\n", ""),
        ("put a 1 --ttl 1M", 2, "", "write m for minutes"),
        ("get a --at 10M", 2, "", "a time ago such as 10m"),
        ("put a 1 --ttl 1H", 2, "", "as in 1h"),
    ] {
        let (_, out, error) =
            command(&node.endpoint, &[]).args(line.split(' ')).current_dir(&dir).run().reports(code_, stderr).parts();
        assert!(out.starts_with(stdout), "{line}: {out}");
        assert_eq!(error.is_empty(), stderr.is_empty(), "{line}: {error}");
    }
}

#[test]
fn a_write_that_never_ran_is_settled_as_never() {
    let node = start_node(1);
    synod(&node.endpoint, &["put", "k", "v"]).ok();
    let status = synod(&node.endpoint, &["--output", "json", "status"]).json();
    let cluster = status["nodes"][0]["status"]["cluster_id"].as_str().expect("an id");
    let client = 7;
    let until_ms = 60_000;
    let token = format!("{cluster}-{client:032x}-1-{until_ms:x}");
    for _ in 0..2 {
        synod(&node.endpoint, &["settle", &token]).reports(3, "has not run, and never will");
    }
    let elsewhere = format!("{:016x}{}", 5, &token[16..]);
    synod(&node.endpoint, &["--timeout", "2s", "settle", &elsewhere]).shows(4, ""); // a token of another cluster
}

#[test]
fn every_data_command_prints_json() {
    let node = start_node(1);
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("txn");
    std::fs::write(&file, "if a exists\nget a\nincr a").expect("written");
    let txn = format!("txn {}", file.display());
    // line, name, value
    for (line, name, value) in [
        ("put a 1 --ttl 1h", "/answer", "\"written\""),
        ("put b \u{1}", "/revision", "2"),
        ("list", "/entries/1/key", "\"b\""),
        ("list", "/entries/1/value", "null"),
        ("list --values", "/entries/0/value", "\"1\""),
        ("list --count", "/count", "2"),
        ("get a b", "/entries/1/value", "\"\\u0001\""),
        ("ttl b", "/ttl_ms", "null"),
        ("expire b 1h", "/answer", "\"written\""),
        ("incr a 4", "/number", "5"),
        ("incr b", "/error", "\"not_a_number\""),
        (&txn, "/answers/1/number", "6"),
        ("del a none", "/answers/1/answer", "\"not_found\""),
        ("del --prefix b --yes", "/count", "1"),
        ("finish-upgrade", "/protocol", "9"),
    ] {
        let object = command(&node.endpoint, &["--output", "json"]).args(line.split(' ')).run().json();
        let found = object.pointer(name).unwrap_or(&serde_json::Value::Null);
        assert_eq!(found.to_string(), value, "{line}: {object}");
        assert_eq!(object["outcome"], "done", "{line}: {object}");
    }
}

#[test]
fn json_passes_no_control_character_to_a_terminal() {
    let node = start_node(1);
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("script"), "put '\u{9b}' 1\n").expect("written");
    let output = |line: &str| {
        command(&node.endpoint, &["--output", "json"]).args(line.split(' ')).current_dir(&dir).run().stdout
    };
    output("user add --users users alice read=\u{9b}");
    output("run script --history history");
    let history = std::fs::read_to_string(dir.path().join("history")).expect("a history");
    for json in [
        history,
        output("user list --users users"),
        output("backup b\u{9b}"),
        output("restore b\u{9b} --data-dir d\u{9b}"),
        output("doctor --data-dir d\u{9b}"),
    ] {
        assert!(json.contains("\\u009b") && !json.contains('\u{9b}'), "{json:?}");
    }
}

#[test]
fn values_are_read_from_files_and_json_marks_binary_ones() {
    let node = start_node(1);
    command(&node.endpoint, &["put", "bytes", "-"]).run_with(b"\xff\x00\n").ok();
    assert_eq!(command(&node.endpoint, &["--raw", "get", "bytes"]).output().expect("synod runs").stdout, b"\xff\x00\n");
    let json = |words: &[&str]| command(&node.endpoint, &["--output", "json"]).args(words).run().json();
    assert_eq!(json(&["get", "bytes"])["value_base64"], "/wAK");

    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("value");
    std::fs::write(&path, "from a file").expect("written");
    synod(&node.endpoint, &["put", "file", "--file", path.to_str().expect("UTF-8")]).ok();
    assert_eq!(json(&["get", "file"])["value"], "from a file");
    assert_eq!(json(&["get", "nothing"])["answer"], "not_found");
    assert_eq!(json(&["status"])["nodes"][0]["status"]["role"], "leader");
    synod(&node.endpoint, &["put", "file", "--file", "/nowhere/at/all"]).shows(2, "No such file");
}

/// Standard output is a full disk. If a completed write ended with exit code 3, its caller would repeat it.
#[test]
fn a_completed_write_is_never_reported_as_not_done() {
    let node = start_node(1);
    let with_full_disk = |words: &[&str]| {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux");
        let output = command(&node.endpoint, words).stdout(full).run();
        assert!(output.stderr.contains("standard output") || output.code == Some(3), "{words:?}");
        output.code.expect("it ended by itself")
    };
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup").display().to_string();
    assert_eq!(with_full_disk(&["backup", &file]), 0, "of an empty cluster");
    assert!(dir.path().join("backup").exists());
    assert_eq!(with_full_disk(&["put", "k", "one"]), 0);
    assert_eq!(with_full_disk(&["--output", "json", "put", "k", "two"]), 0);
    assert_eq!(with_full_disk(&["cas", "k", "--old", "two", "three"]), 0);
    assert_eq!(with_full_disk(&["--output", "json", "cas", "k", "--old", "two", "four"]), 1);
    assert_eq!(with_full_disk(&["debug", "1", "put", "other", "v"]), 0);
    assert_eq!(with_full_disk(&["get", "k"]), 3, "there the output is the result");
    assert_eq!(with_full_disk(&["backup", "-"]), 3, "there, too");
    assert_eq!(synod(&node.endpoint, &["get", "k"]).stdout, "three\n");
    assert_eq!(with_full_disk(&["del", "k"]), 0);

    let output = command(&node.endpoint, &["--output", "json", "backup", "-"]).output().expect("synod runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("\"keys\":1"), "{output:?}");
    std::fs::write(dir.path().join("from stdout"), &output.stdout).expect("written");
    synod(&node.endpoint, &["inspect", &dir.path().join("from stdout").display().to_string()]).shows(0, "");
}

#[test]
fn value_cannot_control_a_terminal() {
    let node = start_node(1);
    let shown = |line: &str| run::at_terminal(line).env("SYNOD_ENDPOINTS", &node.endpoint).run().ok().stdout;
    synod(&node.endpoint, &["put", "text", "a\tb\nc"]).ok();
    synod(&node.endpoint, &["put", "escape", "\x1b[2J"]).ok();

    assert_eq!(shown("synod get text"), "a\tb\r\nc\r\n");
    assert_eq!(shown("synod get escape"), "\"\\x1b[2J\"\r\n");
    assert_eq!(shown("synod get escape --raw"), "\x1b[2J");
    assert_eq!(synod(&node.endpoint, &["get", "escape"]).stdout, "\x1b[2J\n", "a pipe gets the bytes");
}

#[test]
fn any_text_can_be_stored_and_compared() {
    let node = start_node(1);
    let ask = |words: &[&str]| synod(&node.endpoint, words).parts();
    for value in ["-", "@nowhere", "--prev", "--file", "-h"] {
        assert_eq!(ask(&["put", "--literal", "k", value]).0, Some(0), "{value}");
        assert_eq!(ask(&["get", "k"]).1, format!("{value}\n"));
    }
    assert_eq!(ask(&["put", "k", "-h"]).0, Some(2));
    assert!(ask(&["put", "--if-absnt", "lock"]).2.contains("did you mean --if-absent?"));

    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("value"), "two\nlines\n").expect("written");
    let path = dir.path().join("value").display().to_string();
    let text = format!("@{path}");
    for words in [&["put", "k", &text][..], &["cas", "k", "--old", "-h", &text], &["cas", "k", "--old", &text, "new"]] {
        synod(&node.endpoint, words).reports(2, "For this text, add --literal");
    }
    assert_eq!(ask(&["put", "file", "old"]).0, Some(0));
    assert_eq!(ask(&["cas", "file", "--old", "old", "--file", &path]).0, Some(0));
    assert_eq!(ask(&["cas", "file", "--old", "two\nlines\n", "new"]).0, Some(0));
    assert_eq!(ask(&["cas", "file", "--old", "-", "-"]).0, Some(2), "standard input can be read once");

    for (line, expected) in [
        ("status", 0),
        ("get nothing", 1),
        ("incr file", 1),
        ("txn if file absent; get file; else; put other 1", 1),
        ("no-such-command", 2),
        ("ping", 0),
    ] {
        let (code, stdout, _) = ask(&["--output", "json", "debug", "1", line]);
        let json: serde_json::Value = serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert!(code == Some(expected) && json.is_object(), "{line}: {code:?} {json}");
    }
    let debug = ask(&["--output", "json", "debug", "1", "config"]).1;
    let debug: serde_json::Value = serde_json::from_str(&debug).expect("JSON");
    let address = debug["debug_listen"].as_str().unwrap_or_else(|| panic!("{debug}")).to_string();
    let output = synod(&address, &["get", "k"]);
    assert!(output.stderr.contains("debug port"), "{output:?}");
}

/// Programs are often started together with their cluster. `localhost` also tests the resolution of names.
#[test]
fn a_command_waits_for_its_cluster_until_its_deadline() {
    let ports = Ports::reserve();
    let port = ports.base;
    let early = command(&format!("localhost:{port}"), &["--timeout", "30s", "put", "early", "v"]).spawn();
    thread::sleep(Duration::from_millis(1_500));
    let _node = start_node_at(ports, 1);
    let status = early.expect("synod runs").wait().expect("it ends");

    assert_eq!(status.code(), Some(0));
}

#[test]
fn invalid_usage_is_exit_code_2_without_a_connection() {
    let long_key = "k".repeat(1025);
    for words in [
        &["put", "k"][..],
        &["frobnicate"],
        &["cas", "k", "new"],
        &["put", "", "v"],
        &["get", &long_key],
        &["--timeout", "5", "get", "k"],
        &["--endpoints", "nonsense", "get", "k"],
        &["get", "k", "--at-least", "3"],
        &["--output", "json", "lesson"],
    ] {
        let output = synod("127.0.0.1:1", words);
        assert_eq!(output.code, Some(2), "{output:?}");
        assert!(output.stdout.is_empty() && !output.stderr.is_empty(), "{words:?}");
    }
}

#[test]
fn a_write_to_an_unfounded_cluster_is_exit_code_3() {
    let node = start_node(3);
    for output in until_timeout(&node.endpoint, [&["put", "k", "v"], &["get", "k"]]) {
        output.reports(3, "not done: not_founded");
    }
}

#[test]
fn a_write_without_a_reply_is_unknown_exit_code_4() {
    let endpoint = start_silent_node();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "\n{\"key\":\"k\",\"value\":\"v\"}").expect("written");
    let name = file.path().to_str().expect("a name in ASCII");
    let [put, import, get] =
        until_timeout(&endpoint, [&["put", "k", "v"], &["import", name], &["--output", "json", "get", "k"]]);
    put.reports(4, "unknown, it may or may not take effect");
    for (line, expected) in [("incr n", 4), ("settle token", 4), ("get k", 5)] {
        synod(&endpoint, &["debug", "1", line]).shows(expected, "");
    }
    let next_step = format!("imported 0 lines; to continue: synod import --endpoints {endpoint} --from-line 2 {name}");
    import.reports(4, &next_step);
    assert_eq!(get.code, Some(3), "{get:?}");
    let json = get.json();
    assert_eq!((&json["outcome"], &json["code"]), (&"not_done".into(), &"deadline_passed".into()));
}

#[test]
fn an_unreachable_cluster_is_exit_code_5() {
    let ports = Ports::reserve();
    let endpoint = ports.address(1);
    let commands = [&["put", "k", "v"][..], &["status"], &["debug", "1", "status"]];
    for (words, output) in commands.into_iter().zip(until_timeout(&endpoint, commands)) {
        assert_eq!(output.code, Some(5), "{output:?}");
        if words[0] == "status" {
            let table = &output.stdout;
            assert!(table.contains(&format!("{endpoint}  down: connection refused\n")), "{table}");
        }
        if words[0] == "put" {
            assert!(output.stderr.contains("connection refused"), "{output:?}");
        }
    }
}

#[test]
fn an_incompatible_server_is_exit_code_6() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let written = stream.and_then(|mut stream| stream.write_all(b"220 mail.example ESMTP\r\n"));
            written.expect("written");
        }
    });
    synod(&endpoint, &["put", "k", "v"]).shows(6, "");
}

/// A shell ends its loop on Ctrl-C only if the command died by the signal. In the shell, `$?` is still 130.
#[test]
fn an_interrupted_command_dies_by_the_signal() {
    crate::support::signals::restore_defaults_for_children();
    let endpoint = start_silent_node();
    for (words, signal) in
        [(&["get", "k"][..], rustix::process::Signal::INT), (&["get", "k"], rustix::process::Signal::TERM)]
    {
        let mut child = command(&endpoint, &["--timeout", "20s"]).args(words).start();
        thread::sleep(Duration::from_millis(500));
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, signal).expect("it runs");
        let status = child.wait().expect("ends");
        assert_eq!(status.signal(), Some(signal.as_raw()), "{words:?}: {status}");
    }
}

/// As in `synod sim | head -1`: without an error message, and long before the end of its duration.
#[test]
fn a_closed_output_pipe_ends_the_simulator_quietly() {
    let words = ["sim", "--from", "1", "--duration", "10m", "--storm", "1s", "--jobs", "1"];
    let mut child = command("127.0.0.1:1", &words).start();
    drop(child.stdout.take());
    assert_eq!(Ran::end_of(child).ok().stderr, "");
}

/// As in `synod … 2>&1 | head -1`: lost output changes neither the effect of a command nor its exit code.
#[test]
fn a_closed_output_pipe_does_not_change_the_exit_code() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("it is bound").port().to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let history = dir.path().join("history");
    let operation = r#"{:process 0, :type :invoke, :f :put, :key "k", :value "a", :time 1}"#;
    let lines = [operation, &operation.replace(":invoke", ":ok").replace(":time 1", ":time 2")].join("\n");
    std::fs::write(&history, lines).expect("a file");
    let history = history.to_str().expect("a name");
    let data = dir.path().join("data");
    let data = data.to_str().expect("a name");
    for (words, expected) in [
        (vec!["cluster", "--nodes", "1", "--base-port", &port, "--data-dir", data], 2),
        (vec!["cluster", "--torture", "1s", "--base-port", &port, "--data-dir", data], 2),
        (vec!["run", "--seed", "1", "no such script"], 2),
        (vec!["check", history], 0),
        (vec!["check", "--edn", history], 0),
        (vec!["check", "no such history"], 2),
        (vec!["inspect", "--hex", "00"], 2),
        (vec!["lesson"], 0),
    ] {
        let nobody = || {
            let (reader, writer) = std::io::pipe().expect("a pipe");
            drop(reader);
            writer
        };
        let mut unread = command("127.0.0.1:1", &words);
        let unread = unread.stdout(nobody()).stderr(nobody()).status().expect("synod runs");
        assert_eq!(unread.code(), Some(expected), "{words:?}");
        let said = command("127.0.0.1:1", &words).stdout(nobody()).run().shows(expected, "").stderr;
        assert!(!said.contains("panicked") && !said.contains("Broken pipe"), "{words:?}: {said}");
    }
}

#[test]
fn a_lesson_prints_its_rule_run_and_diagram_without_a_cluster() {
    let listed = synod("127.0.0.1:1", &["lesson"]).stdout;
    let rows = listed.lines().filter(|line| line.starts_with("  "));
    assert_eq!(rows.count(), LESSONS.len(), "{listed}");
    assert!(listed.contains("Begin with: synod lesson majority\n\nQuorums\n  majority "), "{listed}");
    let short = synod("127.0.0.1:1", &["lesson", "confirm-reads"]).ok().stdout;
    let whole = synod("127.0.0.1:1", &["lesson", "confirm-reads", "--whole"]).ok().stdout;
    for words in [
        "the rule:  A leader answers a read only after a quorum has confirmed that it still leads.",
        " 2. Cut off node 1.\n",
        "      n2 answers put x=new: written",
        "VIOLATION  Node 1 returns the old value, although a newer write was acknowledged.",
        "with the rule kept, the same moves do no harm",
        "next: synod lesson recover-before-reads",
    ] {
        assert!(short.contains(words) && whole.contains(words), "{words}: {short}{whole}");
    }
    let diagram = ["```mermaid\nsequenceDiagram", "    n2->>n3: ACCEPT 2.2 slot 2 x=new\n"];
    for words in ["> cut n1\n", "n3 -> n2  PROMISE", "--break confirm-reads "].into_iter().chain(diagram) {
        assert!(!short.contains(words) && whole.contains(words), "{words}: {short}{whole}");
    }
    let page = synod("127.0.0.1:1", &["lesson", "--page"]).ok().stdout;
    assert_eq!(page.matches("```mermaid").count(), LESSONS.len());
    synod("127.0.0.1:1", &["lesson", "minority"]).shows(2, "");
}

/// Starts a node that answers HELLO and opens sessions, but never replies to anything else. Its debug port shows its
/// id, reads one more line and closes the connection.
fn start_silent_node() -> String {
    let debug_port = TcpListener::bind("127.0.0.1:0").expect("a port");
    let debug = debug_port.local_addr().expect("bound").to_string();
    thread::spawn(move || {
        for stream in debug_port.incoming() {
            let mut stream = stream.expect("a connection");
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"{\"id\":1,\"cluster_id\":\"0000000000000001\"}\nOK\n");
            let _ = stream.read(&mut [0; 4096]);
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.expect("a connection");
            let debug = debug.clone();
            thread::spawn(move || keep_silent(stream, &debug));
        }
    });
    endpoint
}

fn keep_silent(mut stream: TcpStream, debug: &str) {
    let mut inbox = BytesMut::new();
    let mut scratch = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut scratch) {
        inbox.extend_from_slice(&scratch[..count]);
        while let Some((header, body)) = frame::next_frame(&mut inbox, FRAME_BYTES_MAX).expect("a client's frame") {
            let answer = match frame::decode(header, body).expect("a client's body") {
                Frame::Hello(_) => Frame::Hello(hello(debug)),
                _ => continue,
            };
            let mut out = Vec::new();
            frame::encode(&answer, header.request_id, &mut out);
            if stream.write_all(&out).is_err() {
                return;
            }
        }
    }
}

fn hello(debug: &str) -> Hello {
    Hello {
        version_min: 8,
        version_max: 8,
        features: 0,
        kind: HelloKind::Node(Box::new(NodeHello {
            founded: true,
            debug: debug.into(),
            listed: vec![NodeId(1)],
            ..NodeHello::new(NodeId(1), Incarnation::default(), "127.0.0.1:1")
        })),
        cluster_name: "synod".into(),
        cluster_id: 1,
    }
}

#[test]
fn get_of_a_collection_gives_one_piece_of_advice() {
    let cluster = start_cluster(1, &[]);
    cluster.synod(["import", "-"]).run_with(r#"{"key":"h","type":"hash","elements":[["a","1"]]}"#).ok();
    let words = "such as a list or a hash; `synod get KEY --elements` shows a collection\n";
    cluster.synod(["get", "h"]).run().reports(3, words);
}
