//! `synod export` and `synod import` between two clusters.

use crate::support::run::{self, Run};
use crate::support::{PATIENCE, TestCluster, client, start_cluster};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// More keys than fit into one transaction.
const KEYS: usize = 1_200;

fn command(cluster: &TestCluster, words: &[&str]) -> Command {
    run::synod([&["--endpoints", &cluster.endpoints()], words].concat())
}

/// Runs the command and returns its exit code, output and error output.
fn synod(cluster: &TestCluster, words: &[&str]) -> (Option<i32>, String, String) {
    command(cluster, words).run().parts()
}

/// The same with standard input.
fn synod_with(cluster: &TestCluster, words: &[&str], input: &str) -> (Option<i32>, String, String) {
    command(cluster, words).run_with(input).parts()
}

/// Lines as `export` writes them. One in seven has a value that is not text.
fn lines() -> Vec<String> {
    let line = |number: usize| match number % 7 {
        0 => format!("{{\"key\":\"k/{number:05}\",\"value_base64\":\"/wA=\"}}\n"),
        _ => format!("{{\"key\":\"k/{number:05}\",\"value\":\"{number} \\\"grün\\\"\\n\"}}\n"),
    };
    (1..=KEYS).map(line).collect()
}

fn write(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).expect("written");
    path.to_str().expect("a name in ASCII").to_owned()
}

#[test]
fn an_export_fills_another_cluster_and_an_interrupted_import_continues() {
    let old = start_cluster(1, &[]);
    let mut new = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let lines = lines();
    let imported = format!("imported {KEYS} lines\n");
    let file = write(folder.path(), "keys.jsonl", &lines.concat());
    assert_eq!(synod(&old, &["import", &file]), (Some(0), imported, String::new()));
    let (code, exported, note) = synod(&old, &["export", "k/"]);
    assert_eq!((code, &exported), (Some(0), &lines.concat()));
    assert!(note.starts_with("1200 keys as of revision "), "{note}");

    let next = interrupt_after(&mut new, &lines[..700]);
    assert_eq!(next, "701");
    let rest = synod(&new, &["import", "--from-line", &next, &file]);
    assert_eq!(rest, (Some(0), "imported 500 lines\n".into(), String::new()));
    assert_eq!(synod(&new, &["export"]).1, exported);

    bad_lines_are_named_and_what_was_written_is_counted(&new, folder.path());
    keys_expire_and_the_last_line_of_a_key_counts(&new, folder.path());
    exports_of_etcd_and_consul_are_decoded(&new, folder.path());
    json_output_has_no_control_characters(&new);
}

/// Passes lines to an import that waits for more, and interrupts it. Returns the line with which it can continue.
fn interrupt_after(cluster: &mut TestCluster, lines: &[String]) -> String {
    let mut import = command(cluster, &["import", "-"]).stdin(Stdio::piped()).start();
    let mut stdin = import.stdin.take().expect("piped");
    stdin.write_all(lines.concat().as_bytes()).expect("it reads all");
    // It writes what has arrived before it waits for more.
    let count = lines.len().to_string();
    let is_written = |cluster: &TestCluster| synod(cluster, &["list", "--count"]).1.trim() == count;
    cluster.wait_for("all lines are written", is_written);
    // The node has sent the last answer, which woke the import. It sleeps again once it has counted those lines.
    let is_asleep = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") S "))
    };
    let threads = format!("/proc/{}/task", import.id());
    cluster.wait_for("the import waits for input", |_| {
        std::fs::read_dir(&threads).expect("Linux").flatten().all(is_asleep)
    });
    let pid = rustix::process::Pid::from_child(&import);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    let output = import.wait_with_output().expect("it ends");
    drop(stdin);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(2), "{said}");
    let start = format!("synod: interrupted; {}", continuation(cluster));
    let next = said.trim_end().strip_prefix(&start);
    let next = next.and_then(|next| next.strip_suffix(" -"));
    next.unwrap_or_else(|| panic!("{said}")).to_owned()
}

/// How an import that ended early says to continue, up to the number of the line.
fn continuation(cluster: &TestCluster) -> String {
    format!("to continue: synod import --endpoints {} --from-line ", cluster.endpoints())
}

fn bad_lines_are_named_and_what_was_written_is_counted(cluster: &TestCluster, folder: &Path) {
    let text =
        "{\"key\":\"new/1\",\"value\":\"1\"}\n\n{\"key\":\"\",\"value\":\"2\"}\n{\"key\":\"new/3\",\"value\":\"3\"}\n";
    let file = write(folder, "bad.jsonl", text);
    let (code, _, said) = synod(cluster, &["import", &file]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.ends_with("bad.jsonl: line 3: the key is empty; nothing was written\n"), "{said}");
    assert_eq!(synod(cluster, &["list", "new/"]).1, "");

    let (code, _, said) = synod_with(cluster, &["import", "-"], text);
    let expected = format!(
        "synod: standard input: line 3: the key is empty\nsynod: imported 1 line; {}2 -\n",
        continuation(cluster)
    );
    assert_eq!((code, said), (Some(2), expected));
    assert_eq!(synod(cluster, &["list", "new/"]).1, "new/1\n");

    let file = folder.join("appendonly.aof");
    std::fs::write(&file, b"REDIS0004\0\x05old/k\x01v\xff#TS:1700000000\r\n*2\r\n").expect("the file is written");
    let said = command(cluster, &["import", "-"]).stdin(std::fs::File::open(file).expect("it exists")).output();
    let said = String::from_utf8(said.expect("it runs").stderr).expect("text");
    assert!(said.contains("append-only") && said.contains("imported 1 key") && !said.contains("--from-line"), "{said}");
}

fn keys_expire_and_the_last_line_of_a_key_counts(cluster: &TestCluster, folder: &Path) {
    let text = "{\"key\":\"t\",\"value\":\"1\"}\r\n{\"key\":\"t\",\"value\":\"2\",\"ttl_ms\":3600000}\r\n";
    let file = write(folder, "twice.jsonl", text);
    let import = ["--output", "json", "import", &file];
    let done =
        |count, kept| format!("{{\"outcome\":\"done\",\"answer\":\"imported\",\"count\":{count},\"kept\":{kept}}}\n");
    assert_eq!(synod(cluster, &import).1, done(2, 0));
    assert_eq!(synod(cluster, &["get", "t"]).1, "2\n");
    assert!(synod(cluster, &["ttl", "t"]).1.starts_with("59m"));
    let (_, exported, _) = synod(cluster, &["export", "t"]);
    assert!(exported.starts_with("{\"key\":\"t\",\"value\":\"2\",\"ttl_ms\":35"), "{exported}");
    let if_absent = [&import[..], &["--if-absent"]].concat();
    assert_eq!(synod(cluster, &if_absent).1, done(0, 2));
    assert_eq!(synod(cluster, &["del", "t"]).0, Some(0));
    assert_eq!(synod(cluster, &if_absent).1, done(1, 1));
    assert_eq!(synod(cluster, &["get", "t"]).1, "1\n", "the first line was written");
}

#[test]
fn import_continues_after_the_last_line_of_a_collection() {
    let cluster = start_cluster(1, &[]);
    let first = r#"{"key":"q","type":"list","more":true,"elements":["a"]}"#;
    let last = r#"{"key":"q","type":"list","continued":true,"elements":["b"]}"#;
    command(&cluster, &["import", "-"]).run_with(format!("{first}\n{last}\nwrong\n")).reports(2, "--from-line 3");

    let corrected = [first, last, r#"{"key":"k","value":"v"}"#].join("\n");
    command(&cluster, &["import", "--from-line", "3", "-"]).run_with(corrected).shows(0, "imported 1 line");
}

#[test]
fn incomplete_input_fails_the_import() {
    let cluster = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let import = |words: &[&str]| command(&cluster, &[&["import"], words].concat());

    import(&["-"]).run_with("").reports(1, "its exporter may have failed");
    for without_keys in ["[]", r#"{"header":{"revision":1}}"#] {
        import(&["-"]).run_with(without_keys).shows(0, "imported 0 keys");
    }
    import(&[&write(folder.path(), "empty", "")]).run().shows(0, "imported 0 lines");

    let cut = r#"{"header":{},"kvs":[{"key":"YQ==","mod_revision":2,"value":"eA=="}],"more":true,"count":2}"#;
    import(&[&write(folder.path(), "cut", cut)]).run().reports(2, "--limit").reports(2, "nothing was written");
    let piped = import(&["-"]).run_with(cut).reports(2, "--limit").reports(2, "imported 1 key");
    assert!(!piped.stderr.contains("--from-line"), "{piped:?}");
    import(&["--allow-incomplete", "-"]).run_with(cut).shows(0, "imported 1 key");
}

fn exports_of_etcd_and_consul_are_decoded(cluster: &TestCluster, folder: &Path) {
    let etcd = r#"{"header":{"revision":2},"kvs":[{"key":"by9l","mod_revision":2,"value":"Ymx1ZQ=="}]}"#;
    let leased = etcd.replace("\"value", "\"lease\":7,\"value");
    command(cluster, &["import", "-"]).run_with(&leased).reports(2, "it has a lease or session");
    command(cluster, &["import", "--skip-unsupported", "-"]).run_with(&leased).reports(0, "left out \"o/e\"");
    assert_eq!(synod(cluster, &["get", "o/e"]).0, Some(1));
    let (code, output, said) = synod_with(cluster, &["import", "-"], etcd);
    assert_eq!((code, output.as_str()), (Some(0), "imported 1 key\n"), "{said}");

    let consul = r#"[{"key":"o/a","flags":0,"value":"eA=="},{"key":"o/c","flags":0,"value":"cmVk"}]"#;
    let cut = write(folder, "cut.json", consul.trim_end_matches(']'));
    command(cluster, &["import", &cut]).run().reports(2, "cut off; nothing was written");
    let file = write(folder, "consul.json", consul);
    assert_eq!(synod(cluster, &["import", "--from-line", "2", &file]).0, Some(0));
    assert_eq!(synod(cluster, &["list", "--values", "o/"]).1, "o/c\tred\no/e\tblue\n");
}

fn json_output_has_no_control_characters(cluster: &TestCluster) {
    let text = "c1\u{7f}\u{9b}";
    assert_eq!(synod(cluster, &["put", text, text]).0, Some(0));
    for words in [
        &["export", "c1"][..],
        &["get", text],
        &["list", "c1", "--values"],
        &["trace", text],
        &["debug", "1", "get", text],
    ] {
        let (code, output, said) = synod(cluster, &[&["--output", "json"], words].concat());
        assert_eq!(code, Some(0), "{words:?}: {said}");
        assert!(output.contains(r"c1\u007f\u009b"), "{words:?}: {output}");
        assert!(!output.trim_end().contains(char::is_control), "{words:?}: {output}");
        serde_json::from_str::<serde_json::Value>(&output).expect("JSON");
    }
}

#[test]
fn collections_move_from_a_redis_dump_through_exports_and_backups() {
    let old = start_cluster(1, &[]);
    let new = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let dump = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/redis-7.0.rdb");
    assert_eq!(synod(&old, &["import", dump]), (Some(0), "imported 16 keys\n".into(), String::new()));
    // The list is too long for one write, for one page and for one line of an export.
    let items: Vec<String> = (0..12_000).map(|number| format!("\"{number}\"")).collect();
    let queue = format!(r#"{{"key":"queue","type":"list","elements":[{}]}}"#, items.join(","));
    assert_eq!(synod_with(&old, &["import", "-"], &queue).0, Some(0));

    // The time that is left differs between any two exports.
    let export = |cluster, words: &[&str]| {
        let (code, text, note) = synod(cluster, words);
        assert!(code == Some(0) && note.starts_with("17 keys as of revision "), "{note}");
        let parse = |line| serde_json::from_str::<serde_json::Value>(line).expect("JSON");
        let mut lines: Vec<_> = text.lines().map(parse).collect();
        for line in &mut lines {
            line["ttl_ms"] = line["ttl_ms"].is_u64().into();
            line["expires_unix_ms"] = line["expires_unix_ms"].is_u64().into();
        }
        (text, lines)
    };
    let (text, lines) = export(&old, &["export"]);
    let of = |key: &'static str| lines.iter().filter(move |line| line["key"] == key);
    let exported = of("queue").flat_map(|line| line["elements"].as_array().expect("an array"));
    assert!(of("queue").count() > 1 && exported.map(ToString::to_string).eq(items));
    assert!(of("zset").all(|line| line["ttl_ms"] == true) && of("set").all(|line| line["ttl_ms"] == false));

    let file = write(folder.path(), "all.jsonl", &text);
    assert_eq!(synod(&new, &["import", &file]).0, Some(0));
    let others =
        [r#"{"key":"queue","type":"set","elements":["a"]}"#, r#"{"key":"text","type":"set","elements":["a"]}"#];
    let kept =
        synod_with(&new, &["import", "--if-absent", "-"], &(others.join("\n") + "\n{\"key\":\"set\",\"value\":\"\"}"));
    assert_eq!(kept.1, "imported 0 lines, kept 3 existing keys\n");
    assert_eq!(export(&new, &["export"]).1, lines);

    let backup = folder.path().join("backup").display().to_string();
    assert_eq!(synod(&new, &["backup", &backup]).0, Some(0));
    assert_eq!(export(&new, &["export", "--backup", &backup]).1, lines);
}

#[test]
fn import_into_a_cache_warns() {
    let cluster = start_cluster(1, &["--evict", "db=1"]);
    let import = |lines: &[&str]| command(&cluster, &["import", "-"]).run_with(lines.join("\n")).ok().stderr;
    let lasting = r#"{"key":"a","value":"1"}"#;
    assert_eq!(import(&[lasting]), "");
    let said = import(&[
        r#"{"key":"__db1__:a","value":"1"}"#,
        lasting,
        r#"{"key":"__db1__:b","type":"set","elements":["a"]}"#,
    ]);
    assert!(said.contains("2 keys went into the cache \"db=1\""), "{said}");
}

#[test]
fn key_of_another_database_is_suggested() {
    let cluster = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let file = write(folder.path(), "lines", r#"{"key":"__db3__:l","value":"1"}"#);
    let backup = folder.path().join("backup").display().to_string();
    let hint = "its name for --key is \"__db3__:l\"";
    command(&cluster, &["import", "--key", "l", &file]).run().reports(1, hint);
    command(&cluster, &["import", "--key", "__db3__:l", &file]).run().ok();
    command(&cluster, &["backup", &backup]).run().ok();
    command(&cluster, &["export", "--backup", &backup, "--key", "l"]).run().reports(1, hint);
}

#[test]
fn a_key_with_a_lease_is_exported_with_the_time_that_is_left() {
    let cluster = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let backup = folder.path().join("backup").display().to_string();
    for words in [&["lease", "grant", "1h", "--id", "l"][..], &["put", "k", "v", "--lease", "l"], &["backup", &backup]]
    {
        command(&cluster, words).run().ok();
    }
    for words in [&["export"][..], &["export", "--backup", &backup]] {
        let line: serde_json::Value = serde_json::from_str(&synod(&cluster, words).1).expect("one line");
        let ttl_ms = line["ttl_ms"].as_u64().expect("a TTL");
        assert!((3_500_000..=3_600_000).contains(&ttl_ms), "{line}");
    }
}

#[test]
fn strings_share_a_transaction_although_collections_lie_between_them() {
    let cluster = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let string = |key: &str| format!("{{\"key\":\"{key}\",\"value\":\"1\"}}\n");
    let set = |key: &str| format!("{{\"key\":\"{key}\",\"type\":\"set\",\"elements\":[\"a\"]}}\n");
    let mixed = String::from_iter((0..100).map(|number| string(&format!("s{number}")) + &set(&format!("c{number}"))));
    command(&cluster, &["import", &write(folder.path(), "mixed", &mixed)]).run().shows(0, "imported 200 lines");
    assert_eq!(client(&cluster.addresses(), PATIENCE).revision().expect("read"), 101);

    let twice = write(folder.path(), "twice", &[string("a"), set("b"), set("a"), string("b")].concat());
    for (flags, types) in [(&[][..], ["set", "string"]), (&["--if-absent"], ["string", "set"])] {
        command(&cluster, &[&["import", &twice], flags].concat()).run().ok();
        let found = ["a", "b"].map(|key| command(&cluster, &["--output", "json", "stat", key]).run().json());
        assert_eq!(found.map(|stat| stat["type"].clone()), types, "{flags:?}");
        command(&cluster, &["del", "a", "b"]).run().ok();
    }
}
