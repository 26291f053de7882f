//! The table of users and settings: its founding, its changes, and the requests that older users have admitted.

use super::cluster::{Cluster, NEWEST, others};
use crate::kv::testing::put_of;
use crate::machine::{FoundingUsers, Input, Settings};
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::{EntryKind, Message, NodeId, Slot};
use synod_proto::cluster_config::{ClusterConfig, ConfigRequest, Replacement, StoredConfig};
use synod_proto::wire::{Code, MembersOp, MembersRequest, Outcome, RefusalCause, RequestOp, Served};

const MOMENT: Duration = Duration::from_millis(120);
const OLD: u16 = NEWEST - 1;

fn start(version: u16) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[version; 3]);
    cluster.run(Duration::from_secs(2));
    let leader = cluster.leader();
    (cluster, leader)
}

fn stored(cluster: &Cluster, id: NodeId) -> Arc<StoredConfig> {
    Arc::clone(cluster.machine(id).state().cluster_config().expect("it has a table"))
}

/// Asks `to` to replace the table that it has applied.
fn change(cluster: &mut Cluster, to: NodeId, edit: impl FnOnce(&mut ClusterConfig)) -> u64 {
    let StoredConfig { slot, mut config, .. } = (*stored(cluster, to)).clone();
    edit(&mut config);
    replace(cluster, to, slot, config)
}

fn replace(cluster: &mut Cluster, to: NodeId, slot: Slot, config: ClusterConfig) -> u64 {
    let replacement = Some(Replacement { slot, config: config.into() });
    cluster.request(to, RequestOp::ClusterConfig(ConfigRequest { as_voter: false, voter: None, replacement }.into()))
}

fn outcome(cluster: &mut Cluster, request: u64) -> Outcome {
    cluster.run(MOMENT);
    cluster.reply(request).expect("it is answered").outcome.clone()
}

fn is_outdated(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::NotDone { code: Code::Busy, detail, .. } if detail == "the users have changed")
}

/// A cluster of the last release with data, whose nodes have restarted with the new build and these settings.
fn upgraded_nodes(adjust: fn(&mut Settings)) -> (Cluster, NodeId) {
    let (mut cluster, leader) = start(OLD);
    cluster.write(leader, put_of("k", vec![0]));
    cluster.run(MOMENT);
    restart_all(&mut cluster, adjust);
    let leader = cluster.leader();
    (cluster, leader)
}

fn restart_all(cluster: &mut Cluster, adjust: fn(&mut Settings)) {
    cluster.adjust = adjust;
    for id in (1..=3).map(NodeId) {
        cluster.stop_node(id);
        cluster.start_node(id, NEWEST);
    }
    cluster.run(Duration::from_secs(2));
}

fn finish_upgrade(cluster: &mut Cluster, leader: NodeId) -> Result<(), String> {
    let request = cluster.request(leader, RequestOp::FinishUpgrade);
    match outcome(cluster, request) {
        Outcome::Done(_) => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

fn read_users_file(cluster: &mut Cluster, id: u16, users: &str) {
    let users = FoundingUsers { users: users.into(), history: String::new() };
    cluster.send(others(NodeId(id))[0], NodeId(id), Input::FoundingUsers(users.into()));
    cluster.run(MOMENT);
}

#[test]
fn upgrade_waits_for_equal_flags() {
    let (mut cluster, leader) = upgraded_nodes(|settings| settings.founding.redis_flush = settings.node != NodeId(2));
    assert!(finish_upgrade(&mut cluster, leader).unwrap_err().contains("the flags that become settings"));
    assert!(cluster.machine(leader).state().cluster_config().is_none());

    restart_all(&mut cluster, |settings| settings.founding.redis_flush = false);
    let leader = cluster.leader();
    assert_eq!(finish_upgrade(&mut cluster, leader), Ok(()));
    let config = &stored(&cluster, NodeId(3)).config;
    assert!(!config.settings.redis_flush && !config.founding.redis_flush);
}

#[test]
fn upgrade_waits_for_equal_users() {
    let (mut cluster, leader) = upgraded_nodes(|settings| settings.has_users_file = true);
    assert!(finish_upgrade(&mut cluster, leader).unwrap_err().contains("has not read its users file"));

    for (id, users) in [(1, "a"), (2, "a"), (3, "b")] {
        read_users_file(&mut cluster, id, users);
    }
    assert!(finish_upgrade(&mut cluster, leader).unwrap_err().contains("another users file"));

    read_users_file(&mut cluster, 3, "a");
    assert_eq!(finish_upgrade(&mut cluster, leader), Ok(()));
    let stored = stored(&cluster, NodeId(2));
    assert_eq!((stored.config.users.as_str(), stored.users_slot), ("a", stored.slot));
}

#[test]
fn table_outlasts_other_flags() {
    let (mut cluster, leader) = start(NEWEST);
    change(&mut cluster, others(leader)[0], |config| config.settings.evict = vec!["db=2".into()]);
    cluster.run(MOMENT);

    restart_all(&mut cluster, |settings| settings.founding.evict = vec!["db=1".into()]);
    for id in (1..=3).map(NodeId) {
        let prefixes = cluster.machine(id).evictor().prefixes().iter().map(ToString::to_string);
        assert_eq!(Vec::from_iter(prefixes), ["db=2"]);
    }
}

#[test]
fn concurrent_change_is_refused() {
    let (mut cluster, leader) = start(NEWEST);
    let StoredConfig { slot, config, .. } = (*stored(&cluster, leader)).clone();
    let with_users = |users: &str| ClusterConfig { users: users.into(), ..config.clone() };
    let mut attempt = |users| {
        let request = replace(&mut cluster, leader, slot, with_users(users));
        outcome(&mut cluster, request)
    };

    let first = attempt("a");
    assert!(matches!(&first, Outcome::Done(Served::ClusterConfig(stored)) if stored.config.users == "a"));
    assert!(matches!(attempt("b"), Outcome::NotDone { cause: Some(RefusalCause::ConfigChanged), .. }));
    assert_eq!(attempt("a"), first, "a repeat succeeds");
}

#[test]
fn founding_values_never_change() {
    let (mut cluster, leader) = start(NEWEST);
    let request = change(&mut cluster, leader, |config| config.founding.redis_flush = false);
    assert!(matches!(outcome(&mut cluster, request), Outcome::Done(_)));
    assert!(stored(&cluster, leader).config.founding.redis_flush);
}

/// Starts a change, lets a write arrive while its entry is open, and returns the outcome of that write.
fn write_behind(edit: impl FnOnce(&mut ClusterConfig)) -> Outcome {
    let (mut cluster, leader) = start(NEWEST);
    cluster.holds = Some(Box::new(
        |_, input| matches!(input, Input::Paxos { message: Message::Accept { entry, .. }, .. } if entry.kind == EntryKind::ClusterConfig),
    ));
    change(&mut cluster, leader, edit);
    cluster.deliver();

    let write = cluster.write(leader, put_of("k", vec![0]));
    cluster.deliver();
    cluster.release();
    outcome(&mut cluster, write)
}

#[test]
fn write_behind_new_users_is_judged_again() {
    assert!(is_outdated(&write_behind(|config| config.users = "a".into())));
}

#[test]
fn write_behind_new_settings_runs() {
    assert!(matches!(write_behind(|config| config.settings.redis_flush = false), Outcome::Done(_)));
}

#[test]
fn follower_with_old_users_serves_no_later_state() {
    let (mut cluster, leader) = start(NEWEST);
    let [behind, _] = others(leader);
    cluster.holds = Some(Box::new(move |to, input| to == behind && matches!(input, Input::Paxos { .. })));
    change(&mut cluster, leader, |config| config.users = "a".into());
    cluster.run(MOMENT);

    let write = cluster.write(behind, put_of("k", vec![0]));
    let read = cluster.request(behind, RequestOp::Get { key: "k".into() });
    let stale =
        cluster.request(behind, RequestOp::GetStale { key: "k".into(), at_least: stored(&cluster, leader).slot });
    assert!(is_outdated(&outcome(&mut cluster, write)));

    cluster.release();
    assert!(is_outdated(&outcome(&mut cluster, read)));
    assert!(is_outdated(&outcome(&mut cluster, stale)));
    let retry = cluster.write(behind, put_of("k", vec![0]));
    assert!(matches!(outcome(&mut cluster, retry), Outcome::Done(_)));
}

#[test]
fn follower_that_stays_behind_sends_its_clients_away() {
    let (mut cluster, leader) = start(NEWEST);
    let [behind, _] = others(leader);
    change(&mut cluster, leader, |config| config.users = "a".into());
    cluster.run(Duration::from_secs(2));

    cluster.holds = Some(Box::new(|_, input| matches!(input, Input::Forward { .. })));
    let write = cluster.write(behind, put_of("k", vec![0]));
    cluster.deliver();
    for (_, input) in &mut cluster.held {
        let Input::Forward { users_slot, .. } = input else { unreachable!() };
        *users_slot = Slot::ZERO;
    }
    cluster.release();
    assert!(matches!(outcome(&mut cluster, write), Outcome::NotDone { code: Code::NoQuorum, .. }));
}

#[test]
fn members_wait_for_an_open_table() {
    let (mut cluster, leader) = start(NEWEST);
    cluster.holds = Some(Box::new(|_, input| matches!(input, Input::Paxos { message: Message::Accept { .. }, .. })));
    change(&mut cluster, leader, |config| config.users = "a".into());
    let config = cluster.machine(leader).state().configurations().number();
    let prefer = MembersRequest { config, op: MembersOp::Prefer(vec![leader]) };
    let request = cluster.request(leader, RequestOp::Members(prefer.into()));
    cluster.deliver();

    cluster.release();
    assert!(matches!(outcome(&mut cluster, request), Outcome::NotDone { code: Code::Busy, .. }));
}

#[test]
fn requests_wait_for_the_gateway() {
    let (mut cluster, leader) = start(NEWEST);
    change(&mut cluster, leader, |config| config.users = "a".into());
    cluster.run(MOMENT);
    cluster.send(others(leader)[0], leader, Input::UsersInForce { users_slot: Slot::ZERO });

    for id in [leader, others(leader)[0]] {
        let write = cluster.write(id, put_of("k", vec![0]));
        assert!(is_outdated(&outcome(&mut cluster, write)));
    }
}

#[test]
fn snapshot_has_the_table() {
    let (mut cluster, leader) = start(NEWEST);
    let before = cluster.machine(leader).state().content();
    change(&mut cluster, leader, |config| config.users = "a".into());
    cluster.run(MOMENT);

    let mut state = cluster.machine(leader).state().clone();
    assert_ne!(state.content(), before);
    let mut loader = crate::kv::snapshot::Loader::new(state.begin_snapshot(), crate::kv::State::new());
    let mut add = |item: crate::kv::item::ItemRef<'_>| {
        loader.add(item).unwrap();
        1
    };
    while state.next_of_snapshot(100, &mut add).unwrap() {}
    assert_eq!(loader.finish().unwrap().cluster_config(), state.cluster_config());
}
