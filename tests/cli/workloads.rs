//! Workloads against real clusters: the scripts of `workloads/`, the presets of `synod bench`, and their output.

use crate::support::run::{Ran, Run, synod, with_path};
use crate::support::seeds::seed;
use crate::support::{PATIENCE, TestCluster, client, start_cluster};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

/// Runs `synod` with the seed of the tests, unless `words` have one. It reads the nodes' logs meanwhile, because a node
/// blocks if its log pipe is full.
fn run(cluster: &mut TestCluster, words: &[&str], line: &str) -> Ran {
    let mut command = cluster.synod(words);
    command.args(line.split_whitespace()).env("SYNOD_TIMEOUT", "40s");
    if words.iter().any(|word| ["run", "bench"].contains(word)) && !words.contains(&"--seed") {
        command.args(["--seed", &seed().to_string()]);
    }

    let mut child = command.start();
    while child.try_wait().expect("a child").is_none() {
        cluster.rest(Duration::from_millis(20));
    }
    Ran::end_of(child)
}

/// Runs `synod bench` at a fixed rate for `millis`. If a busy machine has fewer than `ops_min` operations by then, it gets
/// another run of twice the length.
fn bench(cluster: &mut TestCluster, words: &[&str], flags: &str, mut millis: u128, ops_min: u64) -> Ran {
    loop {
        let ran =
            run(cluster, &[&["--output", "json", "bench"], words].concat(), &format!("{flags} --duration {millis}ms"))
                .ok();
        assert_eq!(ran.json()["ops"], ran.json()["done"], "{words:?}: {ran:?}");
        if ran.json()["ops"].as_u64() >= Some(ops_min) {
            return ran;
        }
        millis *= 2;
        assert!(millis < PATIENCE.as_millis(), "{words:?} has fewer than {ops_min} operations: {ran:?}");
    }
}

fn run_script(cluster: &mut TestCluster, text: impl AsRef<[u8]>, flags: &[&str]) -> Ran {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(text.as_ref()).expect("room for a script");
    let path = file.path().to_str().expect("a name that is text").to_owned();
    run(cluster, &[&["run", &path], flags].concat(), "")
}

/// These tests share one cluster, because starting a cluster takes most of the time.
#[test]
fn scripts_and_presets_run_against_a_cluster() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    workload_scripts_pass(&mut cluster);
    every_command_sets_its_value(&mut cluster);
    a_failed_expectation_is_named_and_is_exit_code_1(&mut cluster);
    an_invalid_script_is_exit_code_2(&mut cluster);
    a_script_is_read_from_standard_input_with_parameters(&mut cluster);
    a_script_saved_by_windows_is_read(&mut cluster);
    unwritable_figures_do_not_change_the_exit_code(&mut cluster);
    json_figures_have_the_documented_fields(&mut cluster);
    a_seed_repeats_the_operations(&mut cluster);
    every_preset_runs_operations(&mut cluster);
    the_history_of_register_is_well_formed_and_linearizable(&mut cluster);
    transactions_and_scans_are_replayed(&mut cluster);
    leases_are_replayed(&mut cluster);
    a_steady_rate_is_kept(&mut cluster);
    ctrl_c_ends_a_run_and_prints_its_figures(&mut cluster);
}

fn workload_scripts_pass(cluster: &mut TestCluster) {
    for name in ["smoke", "counter", "faults"] {
        let path = format!("{}/workloads/{name}.workload", env!("CARGO_MANIFEST_DIR"));
        run(cluster, &["--timeout", "15s", "run", &path], "").ok();
    }
    // `mixed` also measures the machine. Here it gets a number of rounds in place of a duration, and more time for each.
    let mut mixed = include_str!("../../workloads/mixed.workload").to_owned();
    for (timed, counted) in [("for $duration", "repeat 50"), ("p99 < 2s", "p99 < 1h")] {
        assert!(mixed.contains(timed), "{timed}");
        mixed = mixed.replace(timed, counted);
    }
    run_script(cluster, mixed, &[]).ok();
}

fn every_command_sets_its_value(cluster: &mut TestCluster) {
    let script = "
put v.word blue --ttl 1h
incr v.word
expect not_a_number
let by = 7
incr v.hits $by
expect value 7
incr v.hits -10
expect value < 0
ttl v.word
expect value > 1000
expire v.word never
ttl v.word
expect value never
let red = red
txn
  if v.word = blue
  if v.nothing absent
  put v.word $red
  get v.word
else
  get v.hits
end
expect ok
expect value red
txn
  if v.word = blue
  get v.hits
end
expect not_held
list v.
expect value 2
get v.word v.nothing
expect not_found
expect value 1
cas v.lock --old $red me
expect no
get v.lock
cas v.lock --old $value me --ttl 1h
expect written
ttl v.lock
expect value > 1000
client other
  del v.lock
  put v.lock you
end
watch v.lock
expect absent
watch --prefix v.l
expect value you
wait
del v.word v.hits v.lock
expect ok
expect txn p99 < 30s
";
    run_script(cluster, script, &[]).ok();
    for (text, expected) in [
        ("txn\n  if a odd\nend\n", "line 2, column 3: unknown condition"),
        ("txn\n  put a 1 --ttl 0s\nend\n", "line 2, column 3: a TTL must be above zero"),
        ("txn\nend\n", "line 1, column 1: the transaction is empty"),
        ("txn\n  get a\n", "line 1, column 1: this `txn` has no `end`"),
        ("del --prefix a\n", "line 1, column 1: del --prefix needs --yes"),
        ("settle x\n", "line 1, column 1: settle resolves"),
    ] {
        run_script(cluster, text, &[]).shows(2, expected);
    }
}

fn a_failed_expectation_is_named_and_is_exit_code_1(cluster: &mut TestCluster) {
    run_script(cluster, "put a 1\nget a\n  expect value 2\n", &[])
        .shows(1, "line 3, column 3: main: expected value = \"2\"");
    run_script(cluster, "get a\nexpect ops > 1\nexpect p50 < 1h\n", &[])
        .shows(1, "line 2, column 1: expected ops > 1, but it was 1");
}

#[test]
fn unwritable_history_fails_the_run() {
    let cluster = start_cluster(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let mut shell = with_path("sh");
    shell.args(["-c", "trap '' XFSZ; ulimit -f 0; echo 'put k v' | synod run --history history.jsonl -"]);
    shell.current_dir(&folder).envs(cluster.variables()).env("SYNOD_TIMEOUT", "30s");
    shell.run().reports(4, "the history is incomplete");
}

#[test]
fn manual_explains_every_preset() {
    let page = include_str!("../../docs/reference/workloads.md");
    for preset in synod_workload::presets::PRESETS {
        assert!(page.contains(&format!("| `{}` | {} |", preset.name, preset.about)), "{}", preset.name);
    }
}

fn an_invalid_script_is_exit_code_2(cluster: &mut TestCluster) {
    for (text, flags, expected) in [
        ("put bad 1\n  frobnicate\n", &[][..], "line 2, column 3: unknown verb `frobnicate`"),
        ("put bad 1\nkill 1\n", &[], "line 2, column 1: `kill` and `start` need"),
        ("put bad 1\nget bad --stale\n", &["--check"], "a history cannot contain"),
        ("put bad 1\n", &["--set", "n=3"], "the script has no `param n`"),
        ("\n", &[], "the script is empty"),
    ] {
        run_script(cluster, text, flags).shows(2, expected);
    }
    // Nothing of a bad script has run.
    run_script(cluster, "get bad\nexpect absent\n", &[]).ok();
}

fn a_script_is_read_from_standard_input_with_parameters(cluster: &mut TestCluster) {
    let script = "param what default\nput piped $what\nget piped\nexpect value given\nprint it is $value\n";
    cluster.synod(["run", "-", "--set", "what=given"]).run_with(script).reports(0, "it is given");
}

fn a_script_saved_by_windows_is_read(cluster: &mut TestCluster) {
    let text = "\u{feff}put saved grün\r\nget saved\r\nexpect value grün\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        run_script(cluster, bytes, &[]).ok();
    }
    run_script(cluster, b"get saved\r\nput saved gr\xfcn\r\n", &[]).shows(2, "line 2: not text in UTF-8");
}

fn unwritable_figures_do_not_change_the_exit_code(cluster: &mut TestCluster) {
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("a full disk");
    let mut child = cluster
        .synod(["run", "-"])
        .stdin(Stdio::piped())
        .stdout(full)
        .stderr(Stdio::piped())
        .spawn()
        .expect("synod runs");
    let mut input = child.stdin.take().expect("a pipe");
    input.write_all(b"put full 1\n").expect("it reads");
    drop(input);
    Ran::end_of(child).shows(0, "the results of the run cannot be written");
}

fn json_figures_have_the_documented_fields(cluster: &mut TestCluster) {
    let figures = run_script(cluster, "put a 1\nget a\nget b", &["--output", "json", "--seed", "7"])
        .reports(0, "--seed 7")
        .json();
    for (name, expected) in [("ops", 3), ("done", 3), ("not_done", 0), ("unknown", 0), ("seed", 7)] {
        assert_eq!(figures[name], expected, "{name} of {figures}");
    }
    for figures in [&figures, &figures["operations"]["get"]] {
        assert!(figures["ops_per_s"].is_number(), "{figures}");
        for name in ["p50", "p90", "p99", "p999", "max"] {
            assert!(figures["latency_us"][name].as_f64() > Some(0.0), "{name} of {figures}");
        }
    }
    assert_eq!(figures["operations"]["get"]["done"], 2);
}

/// The operations of a history by process, without times and the run's key prefix.
fn operations(path: &std::path::Path) -> BTreeMap<u64, Vec<String>> {
    let mut by_process: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for line in std::fs::read_to_string(path).expect("a history").lines() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        if line["type"] == "invoke" {
            let key = line["key"].as_str().expect("a text");
            let key = key.split_once('.').expect("a run's name").1;
            let process = line["process"].as_u64().expect("a number");
            let operation = format!("{} {key} {}", line["f"], line["value"]);
            by_process.entry(process).or_default().push(operation);
        }
    }
    by_process
}

fn a_seed_repeats_the_operations(cluster: &mut TestCluster) {
    let text = "keys k uniform 50\nvalues v unique 16\nclients 4 c pipeline 2\n repeat 20\n  mix\n   1 put $k $v\n   1 get $k\n\
                \x20 end\n end\nend\n";
    let directory = tempfile::tempdir().expect("a directory");
    let mut runs = Vec::new();
    for (name, seed) in [("first", "5"), ("second", "5"), ("other", "6")] {
        let path = directory.path().join(name);
        let flags = ["--seed", seed, "--history", path.to_str().expect("text")];
        run_script(cluster, text, &flags).ok();
        // Process numbers depend on timing, so only the sequences of operations are compared.
        let mut run: Vec<_> = operations(&path).into_values().collect();
        run.sort();
        runs.push(run);
    }
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[0], runs[2]);
}

fn every_preset_runs_operations(cluster: &mut TestCluster) {
    for preset in ["ycsb-a", "ycsb-b", "ycsb-c", "ycsb-d", "ycsb-f", "scan", "txn", "put", "get", "mixed", "register"] {
        let flags = "--clients 4 --pipeline 2 --keys 100 --warmup 50ms --value-size 64B --rate 200";
        let ran = bench(cluster, &[preset], flags, 300, 11);
        assert_eq!(
            ran.stderr.contains("is not fully optimized"),
            !synod_engine::version::IS_OPTIMIZED,
            "{}",
            ran.stderr
        );
        let figures = ran.json();
        let seconds = figures["seconds"]["done"].as_array().expect("a column");
        let sum: u64 = seconds.iter().filter_map(Value::as_u64).sum();
        assert_eq!(figures["done"], sum, "{preset}: {figures}");
        let costs = [&figures["generator"]["cpu_s_per_million"], &figures["nodes_cpu_s_per_million"]];
        assert!(costs.iter().all(|cost| cost.as_f64() > Some(0.0)), "{preset}: {figures}");
        if !["register", "put", "txn"].contains(&preset) {
            assert_eq!(figures["no"], 0, "keys were loaded first: {preset}: {figures}");
        }
    }
}

fn the_history_of_register_is_well_formed_and_linearizable(cluster: &mut TestCluster) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("history.jsonl");
    let path = path.to_str().expect("text");
    let flags = "--clients 8 --pipeline 2 --keys 20 --warmup 100ms --rate 2000";
    let figures = bench(cluster, &["register", "--check", "--history", path], flags, 1_000, 1_500).json();
    assert_eq!(figures["check"]["verdict"], "linearizable", "{figures}");
    let cas = &figures["operations"]["cas"];
    let all = cas["done"].as_f64().expect("a number");
    let no = cas["no"].as_f64().expect("a number");
    assert!((all - no) / all >= 1.0 / 3.0, "a third or more match: {cas}");
    let total = figures["ops"].as_f64().expect("a number");
    for (name, share) in [("get", 0.4), ("put", 0.3), ("cas", 0.2), ("del", 0.1)] {
        let ops = figures["operations"][name]["ops"].as_f64().expect("a number");
        assert!((ops / total - share).abs() < 0.06, "{name}: {ops} of {total}");
    }
    run(cluster, &["check", path], "").ok();
    // The history includes loading and warm-up, and each line has its fields in the documented order.
    let text = std::fs::read_to_string(path).expect("a history");
    assert!(text.lines().count() as f64 > 2.0 * total);
    for line in text.lines() {
        assert!(line.starts_with("{\"process\":"), "{line}");
        let fields: serde_json::Map<String, Value> = serde_json::from_str(line).expect("JSON");
        let names: Vec<&String> = fields.keys().collect();
        let (always, more) = names.split_at(6);
        assert_eq!(always, ["process", "type", "f", "key", "value", "time"], "{line}");
        let place: &[&str] = if fields["type"] == "ok" { &["slot", "revision"] } else { &[] };
        let optional: Vec<&str> = more.iter().skip(place.len()).map(|name| name.as_str()).collect();
        assert!(
            more.iter().take(place.len()).eq(place)
                && matches!(optional[..], [] | ["version"] | ["protocol"] | ["version", "protocol"]),
            "{line}"
        );
        assert!(fields["key"].as_str().is_some_and(|key| key.len() == 16), "{line}");
    }
}

fn transactions_and_scans_are_replayed(cluster: &mut TestCluster) {
    for preset in ["txn", "ycsb-e"] {
        let flags = "--check --clients 8 --keys 50 --warmup 0s --rate 1000";
        let check = &bench(cluster, &[preset], flags, 500, 50).json()["check"];
        assert_eq!((&check["verdict"], &check["method"]), (&"linearizable".into(), &"replay".into()), "{check}");
    }
}

fn leases_are_replayed(cluster: &mut TestCluster) {
    run_script(cluster, include_str!("../../workloads/leases.workload"), &["--check"]).shows(0, "linearizable");
}

fn a_steady_rate_is_kept(cluster: &mut TestCluster) {
    let figures = run(
        cluster,
        &["--output", "json", "bench", "get"],
        "--clients 4 --keys 50 --rate 200 --duration 1s --warmup 0s",
    )
    .json();
    let missed = 200.0 - figures["ops"].as_f64().expect("a number");
    assert!(missed >= 0.0, "the second has only 200 intended starts: {figures}");
    // A start may be missed only if the operations of all four clients have outlasted the run.
    assert!(missed == 0.0 || figures["latency_us"]["max"].as_f64() >= Some((missed + 3.0) * 5_000.0), "{figures}");
}

fn ctrl_c_ends_a_run_and_prints_its_figures(cluster: &mut TestCluster) {
    let mut client = client(&cluster.addresses(), PATIENCE);
    let before = client.revision().expect("a revision");
    let line = format!("--output json bench put --duration 60s --warmup 0s --seed {}", seed());
    let mut child = cluster.synod(line.split(' ')).start();
    // There are more writes than clients, so some client has had an answer.
    cluster.wait_for("it writes", |_| client.revision().expect("a revision") > before + 100);
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    while child.try_wait().expect("a child").is_none() {
        cluster.rest(Duration::from_millis(20));
    }
    // A shell ends its loop on Ctrl-C only if the command died by the signal.
    assert_eq!(child.wait().expect("a child").signal(), Some(2));
    assert!(Ran::end_of(child).json()["done"].as_u64() > Some(0));
}

#[test]
fn a_workload_without_a_cluster_is_exit_code_5() {
    // No service listens on port 9 of the loopback interface.
    let command = || synod(["--endpoints", "127.0.0.1:9", "--timeout", "500ms"]);
    command().args(["bench", "get", "--duration", "1s"]).run().shows(5, "");
    for (script, code) in [("get a", 5), ("get a\nexpect no_endpoint", 0), ("get a\nexpect ok", 1)] {
        command().args(["run", "-"]).run_with(script).shows(code, "");
    }
}

#[test]
fn a_preset_prints_its_script_with_the_flags_applied() {
    let text = synod(["bench", "ycsb-f", "--clients", "3", "--show"]).run().ok().stdout;
    assert!(text.contains("param clients 3\n"), "{text}");
    assert!(synod_workload::script::parse(text.as_bytes(), &BTreeMap::new()).is_ok());
}

/// `synod cluster` owns the nodes' processes here, and kills and starts them as the script requires.
#[test]
fn a_rolling_kill_loses_no_write_and_fails_no_operation() {
    let path = format!("{}/workloads/failover.workload", env!("CARGO_MANIFEST_DIR"));
    synod(["cluster", "--temporary", "--run", &path, "--seed", &seed().to_string(), "--", "--segment-bytes", "8MiB"])
        .env("SYNOD_TIMEOUT", "10s")
        .run()
        .ok();
}
