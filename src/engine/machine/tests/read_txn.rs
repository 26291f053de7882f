//! Transactions that only read.

use crate::kv::state::EXPIRED_KEYS_MAX;
use crate::kv::testing::ClientLog;
use crate::kv::{Action, ActionAnswer, Condition, Op, Test, Txn, TxnAnswer};
use std::time::Duration;

const TTL: Duration = Duration::from_millis(200);

fn op(txn: Txn) -> Op {
    Op::Txn(Box::new(txn))
}

fn lease_exists() -> Condition {
    let key = "l".into();
    let test = Test::Lease;
    Condition { key, test }
}

#[test]
fn keys_and_leases_that_wait_for_their_removal_are_absent() {
    let mut log = ClientLog::new();
    log.state.raise_version(3);
    let early = (0..EXPIRED_KEYS_MAX).map(|key| Action::put_with_ttl(key.to_string(), "", TTL / 2));
    let late = [Action::grant("l", TTL), Action::put_with_ttl("k", "a", TTL)];
    log.write(op(Txn::default().then(early.chain(late))));
    log.now.0 += 1_000;
    log.entry(&[]);
    assert_eq!((log.state.keys(), log.state.leases()), (1, 1));
    for condition in [Condition::exists("k"), Condition::value("k", "a"), lease_exists()] {
        let txn = Txn::when([condition]).otherwise([Action::get("k")]);
        let held = false;
        let answers = vec![ActionAnswer::Absent];
        assert_eq!(log.state.read_txn(&txn, log.now), Ok(TxnAnswer { held, answers }));
    }
}
