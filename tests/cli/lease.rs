//! Leases in the blocking library, `synod lease run` and `synod lease keep-alive`, with a real node.

use super::lock::{end, pid_in, start};
use crate::support::run::{Ran, Run};
use crate::support::{PATIENCE, TestCluster, client, start_cluster, wait_for};
use rustix::process::test_kill_process;
use std::thread;
use std::time::Duration;
use synod::client::Cause;
use synod::client::blocking::{Client, Error};
use synod::kv::{Action, ActionError, Range, Txn};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn leases_of_programs_and_commands() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    keys_go_with_their_lease(&mut client);
    a_command_has_its_lease_while_it_runs(&cluster, &mut client);
    a_lease_is_renewed_until_it_is_revoked(&cluster, &mut client);
}

fn keys_go_with_their_lease(client: &mut Client) {
    let id = client.grant_lease("svc/", MINUTE).expect("an answer");
    assert!(id.starts_with(b"svc/") && id.len() == 20, "{id:?}");
    for key in ["svc/b", "svc/a"] {
        client.put_with_lease(key, "up", id.clone()).expect("an answer");
    }
    let revision = client.revision().expect("an answer");
    assert_eq!(client.keep_lease_alive(id.clone()).expect("an answer"), Some(MINUTE));
    assert_eq!(client.revision().expect("an answer"), revision);
    let lease = client.lease(id.clone()).expect("an answer").expect("it exists");
    assert_eq!((lease.ttl_ms, lease.keys), (60_000, 2));
    assert_eq!(client.lease_keys(id.clone()).expect("an answer"), ["svc/a", "svc/b"]);

    let guard = client.hold_lease("svc/", MINUTE).expect("an answer");
    client.put_with_lease("svc/c", "up", guard.id()).expect("an answer");
    assert_eq!(client.leases(Range::of_prefix("svc/")).expect("an answer").len(), 2);
    drop(guard);
    assert_eq!(client.revoke_lease(id.clone()).expect("an answer"), Some(2));
    assert_eq!(client.entries(Range::of_prefix("svc/")).count(), 0);

    assert_eq!(client.lease(id.clone()).expect("an answer"), None);
    assert_eq!(client.keep_lease_alive(id.clone()).expect("an answer"), None);
    assert_eq!(client.revoke_lease(id.clone()).expect("an answer"), None);
    let error = client.put_with_lease("svc/a", "up", id).expect_err("the lease is gone");
    let cause = Cause::Rejected(ActionError::NoLease);
    assert!(matches!(&error, Error::NotDone(failure) if failure.cause == cause), "{error}");
}

fn a_command_has_its_lease_while_it_runs(cluster: &TestCluster, client: &mut Client) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("pid");
    let script = "$SYNOD put web up --lease $SYNOD_LEASE >/dev/null; sleep 3.5; $SYNOD get web; exit 7";
    let outlasting = start(cluster, "lease run 3s --", script);
    let script = format!("echo $$ >{}; exec sleep 60", file.display());
    let losing = start(cluster, "lease run 3s --prefix lost/ --", &script);

    let pid = pid_in(&file);
    let lease = client.leases(Range::of_prefix("lost/")).expect("an answer").remove(0);
    client.revoke_lease(lease.id).expect("an answer");
    Ran::end_of(losing).reports(4, "the lease is lost: it was revoked");
    assert!(test_kill_process(pid).is_err());

    assert_eq!(end(outlasting), (Some(7), "up\n".into(), String::new()));
    assert_eq!(client.get("web").expect("an answer"), None);
    assert_eq!(end(start(cluster, "lease run 10ms --", "true")).0, Some(2));
}

fn a_lease_is_renewed_until_it_is_revoked(cluster: &TestCluster, client: &mut Client) {
    let id = client.grant_lease("", Duration::from_secs(3)).expect("an answer");
    let keeper = cluster.synod(["lease", "keep-alive", &String::from_utf8_lossy(&id)]).start();
    let mut last_ms = u64::MAX;
    let mut renewals = 0;
    wait_for("the lease is renewed again and again", || {
        thread::sleep(Duration::from_millis(100));
        let remaining_ms = client.lease(id.clone()).expect("an answer").expect("it lives").remaining_ms;
        renewals += u32::from(remaining_ms > last_ms);
        last_ms = remaining_ms;
        renewals == 2
    });
    client.revoke_lease(id).expect("an answer");
    let (code, stdout, stderr) = end(keeper);
    assert_eq!((code, stdout.as_str()), (Some(1), "renewed for 3s\n"), "{stderr}");
    assert!(stderr.contains("revoked"), "{stderr}");
}

#[test]
fn failed_write_fails_its_transaction() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("waiting/7", "invoice").expect("an answer");

    let claim = [Action::del("waiting/7"), Action::put_with_lease("running/7", "invoice", "gone")];
    let error = client.txn(Txn::default().then(claim)).expect_err("the lease is gone");
    let cause = Cause::Rejected(ActionError::NoLease);
    assert!(matches!(&error, Error::NotDone(failure) if failure.cause == cause), "{error}");
    assert!(error.to_string().contains("then[1] (put_with_lease \"running/7\")"), "{error}");

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("txn");
    std::fs::write(&file, "put paid yes\nincr waiting/7\n").expect("a file");
    let message =
        "then[1] (incr \"waiting/7\") failed: the value is not a whole number; the transaction changed nothing";
    cluster.synod(["txn", file.to_str().expect("text")]).run().reports(1, message);

    let keys = client.entries(Range::default()).map(|entry| entry.expect("an answer").key);
    assert_eq!(Vec::from_iter(keys), ["waiting/7"]);
}

#[test]
fn expire_refuses_a_held_lock() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let id = client.grant_lease("lock/job/", MINUTE).expect("an answer");
    client.put_with_lease("lock/job", "holder", id.clone()).expect("an answer");

    cluster.synod(["expire", "lock/job", "1h"]).run().reports(1, "the key is a held lock");
    assert_eq!(client.revoke_lease(id).expect("an answer"), Some(1));
}
