//! Runs the table of `docs/reference/interfaces.md`. Every cell starts from the same data, and must show and change the
//! same as the others in its row.

use super::browser::Browser;
use super::keys::{API, rows_are};
use crate::support::process::Process;
use crate::support::run::{Run, read_to};
use crate::support::{PATIENCE, TestCluster, client, connect, now, start_cluster};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod::client::blocking::{self, LockOptions};
use synod::client::{Options, asynchronous};
use synod::kv::{Action, Condition, Expect, Range, Ttl, Txn};
use synod_cluster::local::REDIS_ADDRESS;

const HOUR: Duration = Duration::from_secs(3600);

/// For each row of the table: its name, the words that the output must contain (with `!`: must not contain), and the
/// lines of [`state`] that are removed (`-`) and added (`+`).
const EXPECTED: [(&str, &str, &str); 28] = [
    ("read", "blue", ""),
    ("show versions", "REV CURRENT", ""),
    ("write", "", "-app/n=41 +app/n=7"),
    ("create", "", "+new=7"),
    ("compare and set", "", "-app/n=41 +app/n=7"),
    ("write, keeping the TTL", "", "-color=blue,1h +color=7,1h"),
    ("set a TTL", "", "-app/n=41 +app/n=41,1h"),
    ("increment", "42", "-app/n=41 +app/n=42"),
    ("transaction", "", "-app/n=41"),
    ("delete", "", "-color=blue,1h"),
    ("delete a prefix", "", "-app/db/host=db1 -app/n=41"),
    ("list", "host n !color", ""),
    ("list one level", "db n !host !color", ""),
    ("count", "2", ""),
    ("watch", "blue", ""),
    ("watch from the current value", "blue", ""),
    ("watch with previous values", "red blue", ""),
    ("recent history", "red blue", ""),
    ("read at a revision", "red !blue", ""),
    ("read at a time", "blue !red", ""),
    ("list at a revision", "n !host", ""),
    ("grant a lease", "", "+lease:1h,0"),
    ("write with a lease", "", "-lease:2h,1 +lease:2h,2 +new=7,2h"),
    ("list leases", "web", ""),
    ("renew a lease", "", ""),
    ("revoke a lease", "", "-lease:2h,1 -svc=up,2h"),
    ("lock", "id", ""),
    ("list the members", "voter", ""),
];

/// The revisions that the table and [`EXPECTED`] name in capitals.
#[derive(Clone, Copy)]
struct Revisions {
    /// At which `color` was created as red.
    old: u64,
    /// At which it became blue.
    current: u64,
    /// The version of `app/n`.
    version: u64,
}

impl Revisions {
    fn fill_in(self, text: &str) -> String {
        let names = [("REV", self.old), ("CURRENT", self.current), ("VERSION", self.version)];
        names.iter().fold(text.into(), |text, (name, number)| text.replace(name, &number.to_string()))
    }
}

fn reset(client: &mut blocking::Client) -> Revisions {
    for lease in client.leases(Range::default()).unwrap() {
        client.revoke_lease(lease.id).unwrap();
    }
    client.del_range(Range::default()).unwrap();
    client.txn(Txn::default().then(["web", "lock/job/1"].map(|lease| Action::grant(lease, 2 * HOUR)))).unwrap();
    client.put_with_lease("svc", "up", "web").unwrap();
    let old = client.put("color", "red").unwrap();
    let version = client.put("app/n", "41").unwrap();
    let current = client.put_with_ttl("color", "blue", HOUR).unwrap();
    client.put("app/db/host", "db1").unwrap();
    Revisions { old, current, version }
}

/// All keys and leases but those of locks, with TTLs in whole hours.
fn state(client: &mut blocking::Client) -> BTreeSet<String> {
    let hours = |ms: u64| format!("{}h", ms.div_ceil(3_600_000));
    let mut lines = BTreeSet::new();
    for entry in client.scan(Range::default()).unwrap().entries {
        let ttl = match client.ttl(entry.key.clone()).unwrap() {
            Some(Ttl::After(ms)) => format!(",{}", hours(ms)),
            _ => String::new(),
        };
        lines.insert(format!("{}={}{ttl}", entry.key.escape_ascii(), entry.value.value.escape_ascii()));
    }
    let leases = client.leases(Range::default()).unwrap().into_iter().filter(|lease| !lease.id.starts_with(b"lock"));
    lines.extend(leases.map(|lease| format!("lease:{},{}", hours(lease.ttl_ms), lease.keys)));
    lines.retain(|line| !line.starts_with("lock"));
    lines
}

fn difference(before: &BTreeSet<String>, after: &BTreeSet<String>) -> String {
    let gone = before.difference(after).map(|line| format!("-{line}"));
    Vec::from_iter(gone.chain(after.difference(before).map(|line| format!("+{line}")))).join(" ")
}

fn shows(text: &str, expected: &str) -> bool {
    let has = |word: &str| text.split(|c: char| !c.is_alphanumeric()).any(|found| found.eq_ignore_ascii_case(word));
    expected.split_whitespace().all(|word| word.strip_prefix('!').map_or_else(|| has(word), |word| !has(word)))
}

/// The parts of a cell between pairs of `mark`.
fn marked(cell: &str, mark: char) -> Vec<&str> {
    cell.split(mark).skip(1).step_by(2).collect()
}

/// The output of a command. A watch does not end, so it is read up to the last word of its change.
fn output(command: &mut Command, input: &str, last_word: Option<&str>) -> String {
    let Some(last_word) = last_word else { return command.run_with(input).ok().stdout };
    let mut watch = Process(command.stdin(Stdio::piped()).start());
    watch.0.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    read_to(last_word, watch.0.stdout.as_mut().unwrap())
}

fn curl(cluster: &TestCluster, parts: &[&str]) -> Command {
    let (method, target) = parts[0].split_once(' ').unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-sSN", "--noproxy", "*", "--max-time", "40", "--fail-with-body", "-X", method]);
    curl.args(["-H", "Content-Type: application/json", &format!("http://{}{target}", cluster.api_address(1))]);
    for part in &parts[1..] {
        curl.args([if part.starts_with("If-") { "-H" } else { "-d" }, *part]);
    }
    curl
}

/// Calls the method with this name, and formats its result. `$wait` is `.await` for the async client.
macro_rules! call {
    ($client:ident, $method:expr, $row:expr, $at:ident $(, $($wait:tt)+)?) => {{
        let app = Range::of_prefix("app/");
        let color = Range::of_key("color");
        let text = |result: &dyn std::fmt::Debug| format!("{result:?}");
        match $method {
            "get" => text(&$client.get("color")$($($wait)+)?.unwrap()),
            "put" => text(&$client.put("app/n", "7")$($($wait)+)?.unwrap()),
            "put_if_absent" => text(&$client.put_if_absent("new", "7")$($($wait)+)?.unwrap()),
            "cas" => text(&$client.cas("app/n", Expect::Version($at.version), "7")$($($wait)+)?.unwrap()),
            "put_with_ttl" => text(&$client.put_with_ttl("color", "7", Ttl::Keep)$($($wait)+)?.unwrap()),
            "expire" => text(&$client.expire("app/n", HOUR)$($($wait)+)?.unwrap()),
            "incr" => text(&$client.incr("app/n", 1)$($($wait)+)?.unwrap()),
            "txn" => {
                let txn = Txn::when([Condition::exists("color")]).then([Action::del("app/n")]);
                text(&$client.txn(txn)$($($wait)+)?.unwrap())
            }
            "del" => text(&$client.del("color")$($($wait)+)?.unwrap()),
            "del_range" => text(&$client.del_range(app)$($($wait)+)?.unwrap()),
            "scan" if $row.starts_with("watch") => {
                let snapshot = $client.scan(color.clone())$($($wait)+)?.unwrap();
                $client.watch(color, Some(snapshot.revision))$($($wait)+)?.unwrap();
                text(&snapshot)
            }
            "scan" => text(&$client.scan(app)$($($wait)+)?.unwrap()),
            "list_level" => text(&$client.list_level("app/", "/")$($($wait)+)?.unwrap()),
            "count" => text(&$client.count(app)$($($wait)+)?.unwrap()),
            "get_at" => text(&$client.get_at("color", $at.old)$($($wait)+)?.unwrap()),
            "revision_at" => {
                let revision = $client.revision_at(Duration::ZERO)$($($wait)+)?.unwrap();
                text(&$client.get_at("color", revision)$($($wait)+)?.unwrap())
            }
            "scan_at" => text(&$client.scan_at(app, $at.version)$($($wait)+)?.unwrap()),
            "with_previous" => {
                let mut watch = $client.watch(color.with_previous(), Some($at.old))$($($wait)+)?.unwrap();
                let transition = watch.next()$($($wait)+)?.unwrap().unwrap().transition().unwrap();
                text(&(transition.previous.unwrap().typed_value(), transition.change.typed_value()))
            }
            "watch" => text(&$client.watch(color, Some($at.old))$($($wait)+)?.unwrap().next()$($($wait)+)?),
            "grant_lease" => text(&$client.grant_lease("", HOUR)$($($wait)+)?.unwrap()),
            "put_with_lease" => text(&$client.put_with_lease("new", "7", "web")$($($wait)+)?.unwrap()),
            "leases" => text(&$client.leases(Range::default())$($($wait)+)?.unwrap()),
            "keep_lease_alive" => text(&$client.keep_lease_alive("web")$($($wait)+)?.unwrap().unwrap()),
            "revoke_lease" => text(&$client.revoke_lease("web")$($($wait)+)?.unwrap()),
            "lock" => text(&$client.lock("job", &LockOptions::default())$($($wait)+)?.unwrap().unwrap().value()),
            "members" => text(&$client.members()$($($wait)+)?.unwrap()),
            other => panic!("{}: the test does not know `{other}`", $row),
        }
    }};
}

/// Follows the steps of a cell in a new page: a key or prefix to open, a field with its text, or a button.
fn operate(browser: &mut Browser, cluster: &TestCluster, cell: &str) {
    browser.open("about:blank");
    browser.wait_for("location.href === 'about:blank'");
    browser.open(&format!("http://{}/#keys", cluster.debug_address(1)));
    browser.wait_for(&rows_are(&["app/", "color", "svc"]));
    for step in cell.split(", ").filter(|step| *step != "always shown") {
        match step.split_once('`').map(|(field, text)| (field.trim(), text.trim_end_matches('`'))) {
            Some(("", prefix)) if prefix.ends_with('/') => {
                browser.type_into("prefix", prefix);
                browser.press_key("Enter");
            }
            Some(("", key)) => {
                browser.eval(&format!("location.hash = '#keys/{key}'"));
                browser.wait_for("document.getElementById('value').value");
            }
            Some(("Folders", "none")) => drop(browser.eval("document.getElementById('delimiter').value = ''")),
            Some(("TTL", text)) => browser.type_into("ttl", text),
            Some(("Lease", text)) => browser.type_into("lease-input", text),
            Some(("Lease TTL", text)) => browser.type_into("lease-ttl", text),
            Some(_) => panic!("the test does not know the step {step}"),
            None => press(browser, step.trim_matches('*')),
        }
    }
    if cell.ends_with('*') && cell != "*Members*" {
        browser.wait_for("document.querySelector('#keys output.done') !== null");
    }
}

/// Fills in what the button needs, and agrees if it asks.
fn press(browser: &mut Browser, label: &str) {
    if label == "Save" {
        browser.type_into("value", "7");
    }
    let is_it =
        format!("(it) => it.checkVisibility() && !it.disabled && !it.ariaDisabled && it.textContent === {label:?}");
    browser.wait_for(&format!("([...document.querySelectorAll('#keys button')].findLast({is_it}).click(), true)"));
    if label == "New key" {
        browser.type_into("key-input", "new");
    } else if label.ends_with('…') {
        browser.wait_for("document.getElementById('confirm-yes').checkVisibility()");
        browser.eval("document.getElementById('confirm-yes').click()");
    }
}

#[test]
fn every_cell_of_the_table_has_the_result_of_its_row() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/interfaces.md");
    let page = std::fs::read_to_string(path).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| ")).skip(1);
    let rows = Vec::from_iter(rows.map(|line| Vec::from_iter(line.split('|').skip(1).map(str::trim))));
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row[0])), EXPECTED.map(|(name, ..)| name));

    let cluster = start_cluster(1, &[API, ["--redis-listen", REDIS_ADDRESS]].concat());
    let mut browser = Browser::start(&[]);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut blocking = client(&cluster.addresses(), PATIENCE);
    let mut options = Options::random().unwrap();
    options.timeout = PATIENCE;
    let asynchronous = asynchronous::Client::connect(&cluster.addresses(), options).unwrap();
    let shown_in_browser = "document.getElementById('keys').innerText + ' ' + document.getElementById('value').value";

    for (row, (name, words, changes)) in rows.iter().zip(EXPECTED) {
        for (interface, column) in
            [("synod", 1), ("HTTP", 2), ("blocking", 3), ("async", 3), ("browser", 4), ("Redis", 5)]
        {
            if row[column].is_empty() {
                continue;
            }
            let at = reset(&mut blocking);
            let before = state(&mut blocking);
            let cell = at.fill_in(row[column]);
            let words = at.fill_in(words);
            let parts = marked(&cell, '`');
            let last_word = if cell.contains("&prev") {
                Some("red")
            } else {
                name.starts_with("watch").then_some("blue")
            };
            let mut shown = match interface {
                "synod" => {
                    let mut synod = cluster.synod(["--timeout", "30s"].into_iter().chain(parts[0].split(' ')));
                    output(&mut synod, &parts[1..].join("\n"), last_word)
                }
                "HTTP" => output(&mut curl(&cluster, &parts), "", last_word),
                "Redis" => {
                    let mut redis = connect(cluster.redis_address(1));
                    writeln!(redis, "{}\nECHO end", parts.join("\n")).unwrap();
                    read_to("$3\r\nend", &mut redis)
                }
                "blocking" => call!(blocking, parts[0], name, at),
                "async" => runtime.block_on(async { call!(asynchronous, parts[0], name, at, .await) }),
                _ => {
                    operate(&mut browser, &cluster, &cell);
                    String::new()
                }
            };
            // Poll for the result, because the web UI makes its changes asynchronously. The other interfaces are done
            // by now.
            let until = now() + PATIENCE;
            loop {
                let changed = difference(&before, &state(&mut blocking));
                if shows(&shown, &words) && changed == changes {
                    break;
                }
                assert!(interface == "browser" && now() < until, "{name}, {interface}: changes {changed:?}\n{shown}");
                std::thread::sleep(Duration::from_millis(20));
                shown = browser.eval(shown_in_browser).as_str().unwrap().into();
            }
        }
    }
}
