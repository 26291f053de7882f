//! Many leases that are renewed while leaders are killed: how many are lost.
//!
//! Each lease has one key, and each keep-alive is a request of its own, as if every lease had its own process. A lease is
//! lost if a keep-alive does not find it, or if its key is missing at the end. Then the renewals stop, and all keys must
//! expire: leases that never end would survive the kills, too.

use crate::background::{Work, beside};
use crate::cluster::{Cluster, TIMEOUT};
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::Latencies;
use crate::now;
use crate::settings::Settings;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use synod::client::blocking::Client;
use synod::client::{End, Pool};
use synod::kv::{Action, ActionAnswer, Answer, Done, Op, Range, Txn};
use synod::wire::{RequestOp, Served};

const PREFIX: &str = "services/";
/// Leases that one transaction grants.
const LEASES_OF_TXN: u64 = 500;

/// What the keep-alives have met.
struct Renewals {
    /// Of those that were answered, from the time at which each was due.
    latencies: Latencies,
    /// Keep-alives that were not done, or whose outcome is unknown.
    failed: u32,
    /// The leases that a keep-alive did not find.
    lost: BTreeSet<u64>,
}

pub(crate) fn leases(settings: &Settings, driver: &mut Driver) {
    let (leases, every, ttl) =
        (settings.leases as u64, settings.every, settings.ttl.unwrap_or(Duration::from_secs(10)));
    let (mut cluster, kills) = (Cluster::start(settings, &[]), settings.kills.unwrap_or(10));
    let (mut client, pool) = (cluster.client(), cluster.pool(settings.connections.unwrap_or(100)));
    grant(&mut client, leases, ttl);
    let begun = now();
    let kill_leaders = || {
        (0..kills).for_each(|_| kill_leader(&mut cluster, every));
        // A lease whose renewals the last kill has swallowed ends within this time.
        cluster.rest(ttl);
        leases - keys(&mut client)
    };
    let (renewals, missing) = beside(|work| renew(pool, leases, every, work), kill_leaders);
    let stopped = now();
    let has_expired = cluster.wait_until(ttl + TIMEOUT, |_| keys(&mut client) == 0);
    assert!(has_expired, "the leases do not expire");

    let name = format!("keep-alives of {leases} leases, every {every:?} with a TTL of {ttl:?}, across {kills} kills");
    driver.alone(1, &name, || renewals.latencies.figures(stopped - begun).and("unanswered", renewals.failed.into()));
    driver.note("from the last renewal until all keys are gone, s", stopped.elapsed().as_secs_f64());
    driver.check("lost leases", missing.max(renewals.lost.len() as u64) as f64, AtMost(0.0));
}

/// The id of a lease, and the name of its key.
fn name(lease: u64) -> Bytes {
    format!("{PREFIX}{lease:016x}").into()
}

fn keys(client: &mut Client) -> u64 {
    client.count(Range::of_prefix(PREFIX)).expect("the cluster answers")
}

fn grant(client: &mut Client, leases: u64, ttl: Duration) {
    let with_key = |lease| {
        let lease = name(lease);
        let put = Action::PutWithLease { key: lease.clone(), value: "10.0.0.7:8080".into(), lease: lease.clone() };
        [Action::Grant { lease, ttl_ms: ttl.as_millis() as u64 }, put]
    };
    for first in (0..leases).step_by(LEASES_OF_TXN as usize) {
        let actions = (first..leases.min(first + LEASES_OF_TXN)).flat_map(with_key);
        let op = RequestOp::Write(Op::Txn(Box::new(Txn::default().then(actions))));
        client.call(op).expect("the cluster grants the leases");
    }
    assert_eq!(keys(client), leases, "each lease has its key");
}

/// Kills the leader and restarts it. Every lease is due once while it is down, and once before.
fn kill_leader(cluster: &mut Cluster, every: Duration) {
    cluster.rest(every);
    let leader = cluster.wait_for_leader();
    cluster.kill(leader);
    cluster.rest(every);
    cluster.start_node(leader).expect("the node can be started");
    cluster.catch_up(leader, |_| {});
}

/// Sends keep-alives at a steady rate, whether or not the earlier ones were answered.
fn renew(mut pool: Pool, leases: u64, every: Duration, work: &Work) -> Renewals {
    let begun = pool.now();
    // Keep-alives are numbered from 0, and go round the leases.
    let due = |number: u64| begun + every.mul_f64(number as f64 / leases as f64);
    let mut renewals = Renewals { latencies: Latencies::new(), failed: 0, lost: BTreeSet::new() };
    let (mut next, mut completions) = (0, Vec::new());
    while work.lasts() {
        let at = pool.now();
        while due(next) <= at {
            let lease = next % leases;
            let op = Op::Txn(Box::new(Txn::of(Action::KeepAlive { lease: name(lease) })));
            let client = lease as usize % pool.clients();
            pool.submit(at, client, next, RequestOp::Write(op), every);
            next += 1;
        }
        pool.turn(Some(due(next)), &mut completions).expect("the poll works");
        for completion in completions.drain(..) {
            let End::Done(Served::Done(Done { answer: Answer::Txn(answer), .. })) = completion.end else {
                renewals.failed += 1;
                continue;
            };
            let took = completion.ended.0.saturating_sub(due(completion.token).0);
            renewals.latencies.add(Duration::from_nanos(took));
            if matches!(answer.answers[..], [ActionAnswer::Failed(_) | ActionAnswer::Absent]) {
                renewals.lost.insert(completion.token % leases);
            }
        }
    }
    pool.close(Duration::from_secs(1), &mut completions).expect("the poll works");
    renewals
}
