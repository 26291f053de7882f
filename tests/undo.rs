//! `synod undo`.

use crate::support::redis::Redis;
use crate::support::run::{Run, with_path};
use crate::support::{PATIENCE, client, start_cluster};
use std::time::Duration;
use synod::kv::{Action, Expires, Range, Txn};
use synod_lab::cluster::local::REDIS_ADDRESS;

/// The action and key of each line.
fn actions(output: &str) -> Vec<String> {
    output.lines().map(|line| Vec::from_iter(line.split('\t').take(2)).join(" ")).collect()
}

#[test]
fn an_undo_keeps_expiries_and_later_changes_and_names_what_it_cannot_restore() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let run = |line: &str| with_path("bash").args(["-eo", "pipefail", "-c", line]).envs(cluster.variables()).run();
    let (mut client, hour) = (client(&cluster.addresses(), PATIENCE), Duration::from_secs(3600));
    let leases = ["live", "ends", "lock/job/1"].map(|id| Action::grant(id, hour));
    let leased = [("leased", "live"), ("orphan", "ends"), ("lock/job", "lock/job/1")];
    let puts = [Action::put("plain", "1"), Action::put("again", "1"), Action::put_with_ttl("ttl", "1", hour)];
    let leased = leased.map(|(key, lease)| Action::put_with_lease(key, "1", lease));
    client.txn(Txn::default().then(leases.into_iter().chain(puts).chain(leased))).expect("written");
    Redis::connect(cluster.redis_address(1)).ask("SADD set x");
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
        "skip set",
        "restore ttl",
    ];
    let undo = |more: &str| run(&format!("synod undo {brief}..{mistake} {more}"));
    assert_eq!(actions(&undo("--dry-run").reports(1, "would change 3 keys").stdout), planned);
    assert_eq!(run("synod list").stdout, "again\n");
    assert_eq!(actions(&undo("").reports(1, "2 keys cannot be restored").stdout), planned);
    assert_eq!(run("synod list --values").stdout, "again\t2\nleased\t1\nplain\t1\nttl\t1\n");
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
    synod("undo --prefix app/ --to 2 --yes").reports(0, "this takes 2 transactions");
    assert!(values(&mut client) == before && client.get("other").expect("read").is_some());
    synod("undo --prefix app/ --to 2 --yes").reports(0, "nothing to undo");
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
fn an_undo_destroys_a_collection_only_if_it_is_forced() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let synod = |line: &str| cluster.synod(line.split(' ')).run();
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.ask("HSET h a 1 b 2");
    let before = client(&cluster.addresses(), PATIENCE).revision().expect("read");
    redis.ask("RENAME h h2");
    let to = format!("undo --key h2 --to {before} --yes");
    for line in [&format!("undo {}", before + 1), &to] {
        assert!(synod(line).reports(1, "cannot be restored").stdout.contains("skip\th2\tit is now a hash"));
    }
    synod(&format!("{to} --force")).reports(0, "changed 1 key");
}
