//! `synod undo`.

mod collections;
mod files;
mod flushes;
mod large;
mod model;
mod resume;
mod sides;
mod site;
mod version_8;

use crate::support::redis::Redis;
use crate::support::run::{self, Ran, Run, with_path};
use crate::support::{PATIENCE, TLS, TestCluster, client, directory, read_some, start_cluster, wait_for};
use site::Site;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod::kv::{Action, Expires, Range, Txn};
use synod_cluster::local::REDIS_ADDRESS;

/// The action and key of each line.
fn actions(output: &str) -> Vec<String> {
    output.lines().map(|line| Vec::from_iter(line.split('\t').take(2)).join(" ")).collect()
}

/// Runs `synod undo`, and `writer` between its plan and its first transaction.
fn undo_beside(cluster: &TestCluster, words: &[String], writer: impl FnOnce() + Send) -> Ran {
    through_proxy(cluster, words, directory().path(), writer).0
}

/// As [`undo_beside`], with `folder` for its saved file. Also returns the bytes that the node has sent. The command prints its
/// plan before it writes, so a proxy holds back what it sends after its first output.
fn through_proxy(
    cluster: &TestCluster,
    words: impl IntoIterator<Item: AsRef<OsStr>>,
    folder: &Path,
    writer: impl FnOnce() + Send,
) -> (Ran, u64) {
    let output = tempfile::NamedTempFile::new().expect("a file");
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    proxy.set_nonblocking(true).expect("a socket");
    let address = proxy.local_addr().expect("it is bound").to_string();
    let node = cluster.address(1);
    let mut command = run::synod(["--endpoints", &address, "undo"]);
    command.env("SYNOD_TIMEOUT", "30s").env("TMPDIR", folder);
    command.args(words).stdout(output.reopen().expect("it exists")).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    let writer = Mutex::new(Some(writer));
    let forward = |mut near: TcpStream, mut far: &TcpStream| -> io::Result<()> {
        let mut bytes = vec![0; 1 << 16];
        while let count @ 1.. = read_some(&mut near, &mut bytes)? {
            let mut waiting = writer.lock().expect("the writer does not fail");
            if output.as_file().metadata()?.len() > 0
                && let Some(writer) = waiting.take()
            {
                writer();
            }
            drop(waiting);
            far.write_all(&bytes[..count])?;
        }
        Ok(())
    };
    let received = AtomicU64::new(0);
    let reply = |mut far: TcpStream, mut near: TcpStream| -> io::Result<()> {
        let mut bytes = vec![0; 1 << 16];
        while let count @ 1.. = read_some(&mut far, &mut bytes)? {
            received.fetch_add(count as u64, Ordering::SeqCst);
            near.write_all(&bytes[..count])?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        wait_for("the undo ends", || {
            while let Ok((near, _)) = proxy.accept() {
                let far = TcpStream::connect(node).expect("the node listens");
                let [replies, back] = [&far, &near].map(|it| it.try_clone().expect("a descriptor"));
                scope.spawn(move || reply(replies, back));
                scope.spawn(move || (forward(near, &far), far.shutdown(Shutdown::Both)));
            }
            child.try_wait().expect("it is a child").is_some()
        });
    });
    let mut ran = Ran::end_of(child);
    ran.stdout = std::fs::read_to_string(output.path()).expect("text");
    (ran, received.into_inner())
}

/// Runs a line of the shell on a terminal. Returns its output, and the undo command in it.
fn on_terminal(cluster: &TestCluster, line: &str) -> (String, Option<String>) {
    let mut script = run::at_terminal(line);
    script.envs(cluster.variables()).stdin(Stdio::null());
    let said = script.run().ok().stdout;
    let offer = said.lines().find_map(|line| Some(line.split_once("to take it back: ")?.1.to_owned()));
    (said, offer)
}

fn shell(cluster: &TestCluster, line: &str) -> Ran {
    with_path("bash").args(["-eo", "pipefail", "-c", line]).envs(cluster.variables()).run()
}

#[test]
fn an_undo_keeps_expiries_and_later_changes_and_names_what_it_cannot_restore() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let run = |line: &str| shell(&cluster, line);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let hour = Duration::from_secs(3600);
    let leases = ["live", "ends", "lock/job/1"].map(|id| Action::grant(id, hour));
    let leased = [("leased", "live"), ("orphan", "ends"), ("lock/job", "lock/job/1")];
    let puts = [Action::put("plain", "1"), Action::put("again", "1"), Action::put_with_ttl("ttl", "1", hour)];
    let leased = leased.map(|(key, lease)| Action::put_with_lease(key, "1", lease));
    client.txn(Txn::default().then(leases.into_iter().chain(puts).chain(leased))).expect("written");
    Redis::connect(cluster.redis_address(1)).must("SADD set x");
    let expiry = |client: &mut synod::client::blocking::Client, key| client.details(key).expect("read")?.0.expires;
    let Some(Expires::At(original)) = expiry(&mut client, "ttl") else { panic!("it has a TTL") };
    client.put_with_ttl("brief", "1", Duration::from_secs(2)).expect("written");
    let brief = client.txn(Txn::default().then([Action::del("brief")])).expect("removed").revision;
    run("synod del again leased lock/job orphan plain set ttl").ok();
    let mistake = client.revision().expect("read");
    run("synod put again 2; synod lease revoke ends; sleep 2.1").ok();

    let planned = [
        "skip again",
        "leave brief",
        "restore leased",
        "leave lock/job",
        "leave orphan",
        "restore plain",
        "restore set",
        "restore ttl",
    ];
    let undo = |more: &str| run(&format!("synod undo {brief}..{mistake} --partial {more}"));
    assert_eq!(actions(&undo("--dry-run").reports(1, "would change 4 keys").stdout), planned);
    assert_eq!(actions(&run(&format!("synod undo {brief}..{mistake}")).stdout), ["conflict again"]);
    assert_eq!(run("synod list").stdout, "again\n");
    assert_eq!(actions(&undo("").reports(1, "1 key cannot be restored").stdout), planned);
    assert_eq!(run("synod list --values").stdout, "again\t2\nleased\t1\nplain\t1\nset\t\t(set)\nttl\t1\n");
    assert_eq!(expiry(&mut client, "leased"), Some(Expires::WithLease("live".into())));
    assert!(matches!(expiry(&mut client, "ttl"), Some(Expires::At(date)) if date.abs_diff(original) < 2_000));

    let revision = client.revision().expect("read");
    assert!(!undo("").stdout.contains("restore\t"));
    assert_eq!(client.revision().expect("read"), revision, "a repeat writes nothing");
    undo("--key again --force").reports(0, "changed 1 key");
    assert_eq!(run("synod get again").stdout, "1\n");
    run("synod undo 99").reports(2, "in the future");
}

#[test]
fn a_prefix_returns_to_an_earlier_point_in_several_transactions() {
    let cluster = start_cluster(1, &[]);
    let synod = |line: &str| cluster.synod(line.split(' ')).run();
    let mut client = client(&cluster.addresses(), PATIENCE);
    for part in 0..2 {
        let puts = (0..600).map(|number| Action::put(format!("app/{part}/{number}"), "old"));
        client.txn(Txn::default().then(puts)).expect("written");
    }
    let values = |client: &mut synod::client::blocking::Client| {
        let entries = client.scan(Range::of_prefix("app/")).expect("read").entries;
        Vec::from_iter(entries.into_iter().map(|entry| (entry.key, entry.value.value)))
    };
    let before = values(&mut client);
    for line in ["del --prefix app/ --yes", "put app/0/1 new", "put app/new 1", "put other 1"] {
        synod(line).ok();
    }
    synod("undo --prefix app/ --to 2").reports(2, "--yes");
    synod("undo --prefix app/ --to 2 --yes").reports(0, "this takes 3 transactions");
    assert!(values(&mut client) == before && client.get("other").expect("read").is_some());
    synod("undo --prefix app/ --to 2 --yes").reports(0, "nothing to undo");
    synod("del app/0/1").ok();
    synod("undo --prefix app/ --to 2 --yes").reports(0, "changed 1 key");
    synod("undo --key other --to 1h --yes").reports(2, "--dry-run prints the revision");
    let planned = synod("undo --key other --to 1h --dry-run --output json").reports(0, "use --to 0");
    assert!(planned.stdout.contains(r#""to":0"#), "{}", planned.stdout);
    synod("undo --key other --to 0 --yes").reports(0, "changed 1 key");
}

#[test]
fn a_revision_that_exceeds_one_reply_of_a_watch_is_read_in_parts() {
    let cluster = start_cluster(1, &["--history-bytes", "40MiB"]);
    let synod = |line: &str| cluster.synod(line.split(' ')).run();
    let mut client = client(&cluster.addresses(), PATIENCE);
    for key in ["a", "b", "c"] {
        client.put(key, vec![0; 11 << 20]).expect("written");
    }
    synod("del a b c").ok();
    let planned = synod("undo 4 --dry-run").reports(0, "this takes 3 transactions").stdout;
    assert_eq!(actions(&planned), ["restore a", "restore b", "restore c"]);
}

#[test]
fn the_printed_commands_undo_a_delete_and_then_the_import_before_it() {
    let cluster = start_cluster(1, &[]);
    let folder = directory();
    let file = folder.path().join("bad.jsonl");
    let lines = ["a", "b", "new"].map(|name| format!(r#"{{"key":"my app/{name}","value":"bad"}}"#));
    std::fs::write(&file, lines.join("\n") + "\n" + r#"{"key":"my app/set","type":"set","elements":["a"]}"#)
        .expect("written");
    shell(&cluster, "synod put 'my app/a' good; synod put 'my app/b' good").ok();
    let (said, import) = on_terminal(&cluster, &format!("synod import {}", file.display()));
    assert!(said.contains("--prefix 'my app/'") && !said.contains("collection"), "{said}");
    shell(&cluster, "synod put 'my app/b' repaired").ok();
    let (_, delete) = on_terminal(&cluster, "synod del --prefix my --yes");

    shell(&cluster, &delete.expect("a command")).reports(0, "changed 4 keys");
    let undone = shell(&cluster, &(import.expect("a command").trim_end().to_owned() + " --partial"))
        .reports(1, "changed 3 keys");
    assert_eq!(
        actions(&undone.stdout),
        ["restore my app/a", "skip my app/b", "delete my app/new", "delete my app/set"]
    );
    assert_eq!(shell(&cluster, "synod list my --values").stdout, "my app/a\tgood\nmy app/b\trepaired\n");
}

#[test]
fn deletes_that_exceed_the_history_are_undone_in_part_or_from_files() {
    let cluster = start_cluster(1, &["--history-bytes", "1MiB"]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    // The deletes are revisions 4 to 6. The history holds one of them, and a part of another.
    for part in 0..3 {
        let puts = (0..1000).map(|number| Action::put(format!("app/{part}/{number}"), vec![b'v'; 600]));
        client.txn(Txn::default().then(puts)).expect("written");
    }
    for part in 0..3 {
        client.del_range(Range::of_prefix(format!("app/{part}/"))).expect("deleted");
    }
    shell(&cluster, "synod undo 4..5").reports(3, "compacted");
    shell(&cluster, "synod undo --to 3 --prefix app/ --yes").reports(3, "compacted");
    shell(&cluster, "synod undo 6 --prefix app/ --dry-run").reports(0, "would change 1000 keys");
    shell(&cluster, "synod undo 4..6").reports(1, "no longer has the changes up to revision 5");
    assert_eq!(client.count(Range::default()).expect("read"), 0);
    shell(&cluster, "synod undo 4..6 --partial").reports(1, "only the later ones");
    assert_eq!(client.count(Range::of_prefix("app/2/")).expect("read"), 1000);
    let from_files = format!("synod undo 4..6 --data-dir {}", cluster.data_dir(1).display());
    shell(&cluster, &from_files).reports(0, "changed 2000 keys");
}

#[test]
fn keys_that_change_after_the_plan_cost_no_further_transaction() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let keys = || (0..500).map(|number| format!("app/{number:03}"));
    let leased = [Action::grant("lease", Duration::from_secs(3600)), Action::put_with_lease("app/l", "old", "lease")];
    client.txn(Txn::default().then(keys().map(|key| Action::put(key, "old")).chain(leased))).expect("written");
    client.del_range(Range::default()).expect("deleted");
    let ran = undo_beside(&cluster, &["2".into(), "--partial".into()], || {
        let puts = keys().step_by(10).map(|key| Action::put(key, "new"));
        client.txn(Txn::default().then(puts).then([Action::Revoke { lease: "lease".into() }])).expect("written");
    });
    ran.reports(1, "changed 450 keys in revision 4\n")
        .reports(1, "50 keys cannot be restored")
        .shows(1, "leave\tapp/l\t");

    // One of the keys becomes a collection.
    client.del_range(Range::default()).expect("deleted");
    let mut redis = Redis::connect(cluster.redis_address(1));
    let ran = undo_beside(&cluster, &["5".into(), "--partial".into()], || drop(redis.ask("SADD app/007 x")));
    assert!(ran.reports(1, "changed 499 keys").stdout.ends_with("app/007\tit has changed meanwhile\n"));
}

#[test]
fn the_changes_of_one_user_are_found_and_undone_except_for_a_forbidden_key() {
    let folder = directory();
    let users = folder.path().join("users");
    std::fs::write(&users, "admin no-secret admin\n").expect("written");
    let secret = run::synod(["user", "add", "bob", "write=app/", "--users"]).arg(&users).run().ok().stdout;
    let cluster = start_cluster(1, &[TLS, "--users", users.to_str().expect("text")]);
    let admin = |line: &str| shell(&cluster, line);
    let bob = |line: &str| admin(&format!("unset SYNOD_TLS_CERT SYNOD_TLS_KEY; SYNOD_SECRET={} {line}", secret.trim()));
    admin("synod put app/a 1; synod put app/b 1 --lease $(synod lease grant 1h); synod put app/c 1").ok();
    bob("synod del app/a app/b app/c").ok();
    admin("synod put app/d 1").ok();
    bob("synod put app/e 1").ok();

    let history = admin("synod history --user bob | grep -v was | cut -f1-3").ok().stdout;
    assert_eq!(history, "4\tdel\tapp/a\n4\tdel\tapp/b\n4\tdel\tapp/c\n6\tput\tapp/e\n");
    bob("synod undo --to 3 --user bob --prefix app/ --yes").reports(1, "nothing was changed");
    let undone = bob("synod undo --to 3 --user bob --prefix app/ --yes --partial").reports(1, "changed 3 keys");
    assert!(undone.stdout.contains("skip\tapp/b\tbob may not"), "{}", undone.stdout);
    assert_eq!(admin("synod list").stdout, "app/a\napp/c\napp/d\n");
}

#[test]
fn full_lease_costs_only_the_keys_that_do_not_fit() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let name = |prefix: &str, index: usize| format!("{prefix}{index:0>1020}");
    let leased =
        |prefix: &'static str, count| (0..count).map(move |at| Action::put_with_lease(name(prefix, at), "1", "l"));
    let first = [Action::grant("l", Duration::from_secs(3600)), Action::put("app/plain", "1")];
    client.txn(Txn::default().then(first.into_iter().chain(leased("app/", 3)))).expect("written");

    // The names of a lease's keys have at most 1 MiB, so this leaves space for two of the three.
    let deletes = (0..3).map(|at| Action::del(name("app/", at))).chain([Action::del("app/plain")]);
    let revision = client.txn(Txn::default().then(deletes)).expect("deleted").revision;
    client.txn(Txn::default().then(leased("new/", 1_022))).expect("written");

    let undone = cluster.synod(["undo", &revision.to_string(), "--partial"]).run();
    assert_eq!(undone.stdout.matches("the lease is full").count(), 1, "{}", undone.stderr);
    assert_eq!(client.entries(Range::of_prefix("app/")).count(), 3, "{}", undone.stderr);
}
