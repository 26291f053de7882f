//! The client library against a cluster that loses its leaders.

use crate::support::{TestCluster, client, start_cluster};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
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

/// Moves money between accounts until `stop`, and counts the transfers.
fn transfer(endpoints: &[String], stop: &AtomicBool, transfers: &AtomicU64) {
    let mut client = client(endpoints, Duration::from_secs(20));

    while !stop.load(Ordering::Relaxed) {
        let (from, to) = (fastrand::u64(0..ACCOUNTS), fastrand::u64(0..ACCOUNTS));
        let amount = fastrand::i64(1..10);
        let txn = Txn::default().then([
            Action::incr(account(from), -amount),
            Action::incr(account(to), amount),
            Action::incr("transfers", 1),
        ]);
        client.txn(txn).expect("a majority lives");
        transfers.fetch_add(1, Ordering::Relaxed);
    }
}

/// Scans all accounts until `stop`, and checks that no transfer is seen in part. Counts the scans.
fn audit(endpoints: &[String], reads_from: ReadsFrom, stop: &AtomicBool, scans: &AtomicU64) {
    let mut options = Options::random().expect("randomness");
    (options.timeout, options.reads_from) = (Duration::from_secs(20), reads_from);
    let mut client = Client::connect(endpoints, options).expect("a client");
    let mut revision = 0;
    while !stop.load(Ordering::Relaxed) {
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
        scans.fetch_add(1, Ordering::Relaxed);
    }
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
    let stop = Arc::new(AtomicBool::new(false));
    let spawn = |work: fn(&[String], &AtomicBool, &AtomicU64)| {
        let (endpoints, stop, count) = (endpoints.clone(), stop.clone(), Arc::new(AtomicU64::new(0)));
        (count.clone(), thread::spawn(move || work(&endpoints, &stop, &count)))
    };
    let writers = [spawn(transfer), spawn(transfer)];
    let auditors = [
        spawn(|endpoints, stop, scans| audit(endpoints, ReadsFrom::Leader, stop, scans)),
        spawn(|endpoints, stop, scans| audit(endpoints, ReadsFrom::Any, stop, scans)),
    ];
    let wait_for_progress = |cluster: &mut TestCluster| {
        for (clients, more) in [(&writers, 10), (&auditors, 2)] {
            for (count, _) in clients {
                let goal = count.load(Ordering::Relaxed) + more;
                cluster.wait_for("the clients go on", |_| count.load(Ordering::Relaxed) >= goal);
            }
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
    stop.store(true, Ordering::Relaxed);
    let finish = |(count, thread): (Arc<AtomicU64>, JoinHandle<()>)| {
        thread.join().expect("the client ends well");
        count.load(Ordering::Relaxed)
    };
    let transfers: u64 = writers.map(finish).iter().sum();
    assert!(auditors.map(finish).iter().all(|scans| *scans > 3) && transfers > 50);
    assert_eq!(client.incr("transfers", 0).expect("incr"), transfers as i64);
}
