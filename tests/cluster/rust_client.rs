//! The client library against a cluster that loses its leaders.

use crate::support::background::Background;
use crate::support::seeds::seed;
use crate::support::{TestCluster, client, start_cluster};
use fastrand::Rng;
use std::time::Duration;
use synod::client::blocking::Client;
use synod::client::{Options, ReadsFrom};
use synod::kv::{Action, Range, Txn};

const ACCOUNTS: u64 = 40;
const BALANCE: i64 = 100;
/// Between two accounts, so that a scan takes several pages.
const FILLER_BYTES: usize = 100 << 10;

fn account(number: u64) -> String {
    format!("account/{number:02}")
}

/// Moves money between accounts.
fn transfer(endpoints: &[String], mut rng: Rng) -> Background {
    let mut client = client(endpoints, Duration::from_secs(20));

    Background::start(move || {
        let from = rng.u64(0..ACCOUNTS);
        let to = rng.u64(0..ACCOUNTS);
        let amount = rng.i64(1..10);
        let txn = Txn::default().then([
            Action::incr(account(from), -amount),
            Action::incr(account(to), amount),
            Action::incr("transfers", 1),
        ]);
        client.txn(txn).expect("a majority lives");
        true
    })
}

/// Scans all accounts, and checks that no transfer is seen in part.
fn audit(endpoints: &[String], reads_from: ReadsFrom) -> Background {
    let mut options = Options::random().expect("randomness");
    options.timeout = Duration::from_secs(20);
    options.reads_from = reads_from;
    let mut client = Client::connect(endpoints, options).expect("a client");
    let mut revision = 0;
    Background::start(move || {
        let snapshot = client.scan(Range::of_prefix("account/")).expect("a majority lives");
        let balances = snapshot.entries.iter().filter(|entry| !entry.key.ends_with(b"filler"));
        let balances: Vec<i64> = balances
            .map(|entry| std::str::from_utf8(&entry.value.value).expect("digits"))
            .map(|text| text.parse().expect("a number"))
            .collect();
        assert_eq!(balances.len() as u64, ACCOUNTS);
        assert_eq!(balances.iter().sum::<i64>(), ACCOUNTS as i64 * BALANCE);
        assert!(snapshot.revision >= revision, "a later scan shows no earlier state");
        revision = snapshot.revision;
        true
    })
}

#[test]
fn scans_show_whole_transactions_and_each_runs_once_while_leaders_are_killed() {
    let mut cluster = start_cluster(3, &[]);
    let endpoints = cluster.addresses();
    let mut client = client(&endpoints, Duration::from_secs(20));
    for number in 0..ACCOUNTS {
        client.put(account(number), BALANCE.to_string()).expect("put");
        let filler = format!("{}/filler", account(number));
        client.put(filler, vec![b'f'; FILLER_BYTES]).expect("put");
    }
    let mut rng = Rng::with_seed(seed());
    let writers = [transfer(&endpoints, rng.fork()), transfer(&endpoints, rng.fork())];
    let auditors = [audit(&endpoints, ReadsFrom::Leader), audit(&endpoints, ReadsFrom::Any)];
    let wait_for_progress = |cluster: &mut TestCluster| {
        for writer in &writers {
            writer.wait_for_more(cluster, 10);
        }
        for auditor in &auditors {
            auditor.wait_for_more(cluster, 2);
        }
    };
    for _ in 0..3 {
        wait_for_progress(&mut cluster);
        let leader = cluster.wait_for_leader();
        assert!(cluster.kill_node(leader));
        wait_for_progress(&mut cluster);
        cluster.start_node(leader).expect("it starts again");
        cluster.wait_for_leader();
    }
    let transfers: u64 = writers.map(Background::finish).iter().sum();
    assert!(auditors.map(Background::finish).iter().all(|scans| *scans > 3) && transfers > 50);
    assert_eq!(client.incr("transfers", 0).expect("incr"), transfers as i64);
}
