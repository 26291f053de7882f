//! A holder learns at once that its lock was broken. No renewal is due during these tests.

use super::{block_on, long_lock, pid_in, start};
use crate::support::run::Ran;
use crate::support::{PATIENCE, TestCluster, client, directory, start_cluster, wait_for};
use synod::client::{Cause, Options, asynchronous};
use synod::kv::{Action, Ttl, Txn};

/// The sum of a number in the status of all nodes that run.
fn total(cluster: &TestCluster, field: &str) -> u64 {
    let statuses = cluster.ids().into_iter().filter_map(|id| cluster.status(id));
    statuses.map(|status| status[field].as_u64().expect("a number")).sum()
}

pub(super) fn connect(cluster: &TestCluster) -> asynchronous::Client {
    let options = Options { timeout: PATIENCE, ..Options::random().expect("random numbers") };
    asynchronous::Client::connect(&cluster.addresses(), options).expect("a thread")
}

#[test]
fn holders_notice_a_break_after_a_failover() {
    let mut cluster = start_cluster(3, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let directory = directory();
    let file = directory.path().join("pid");
    let command = start(&cluster, "lock command --ttl 10m --", &format!("echo $$ >{}; exec sleep 60", file.display()));
    pid_in(&file);
    let take = |name| client.lock(name, &long_lock()).expect("an answer").expect("it is free");
    let [mut stepping, mut running, mut untouched] = ["stepping", "running", "untouched"].map(take);
    let tasks = connect(&cluster);
    let task = block_on(tasks.lock("task", &long_lock())).expect("an answer").expect("it is free");
    wait_for("all holders watch", || total(&cluster, "watches") == 5);

    let leader = cluster.wait_for_leader();
    assert!(cluster.nodes.kill_node(leader));
    // A change that leaves the holder's value in place does not break the lock.
    let rewrite = Action::Put { key: "lock/untouched".into(), value: untouched.value(), ttl: Ttl::Keep };
    client.txn(Txn::of(rewrite)).expect("an answer");

    client.del("lock/command").expect("deleted");
    Ran::end_of(command).reports(4, "the lock is lost: its key was removed");
    client.put("lock/stepping", "somebody else").expect("replaced");
    wait_for("`renew` fails", || {
        untouched.renew().expect("it is held");
        stepping.renew().is_err()
    });
    let ran = running.run(|held| {
        client.del("lock/running").expect("deleted");
        wait_for("the work must end", || held.must_end_within().is_some());
    });
    assert!(ran.expect_err("the work has ended without the lock").to_string().contains("lock_lost"));
    client.del("lock/task").expect("deleted");
    assert_eq!(block_on(task.lost()).cause, Cause::LockLost);
    assert!(untouched.release().expect("an answer"));
}

#[test]
fn holders_of_an_async_client_share_a_connection() {
    let cluster = start_cluster(1, &[]);
    let tasks = connect(&cluster);
    let take = |number| block_on(tasks.lock(format!("job-{number}"), &long_lock())).expect("an answer");
    let locks: Vec<_> = (0..100).map(|number| take(number).expect("it is free")).collect();
    wait_for("all holders watch", || total(&cluster, "watches") == 100);
    let connections = total(&cluster, "plain_clients");
    assert!((1..=3).contains(&connections), "{connections}");

    block_on(tasks.del("lock/job-7")).expect("deleted");
    block_on(locks[7].lost());
    assert_eq!(locks.iter().filter(|lock| lock.time_left().is_zero()).count(), 1);
    drop(locks);
    wait_for("the watches end", || total(&cluster, "watches") == 0);
}
