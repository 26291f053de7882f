//! The rules, on made-up states. `tests/cluster/disasters` follows the advice with real nodes.

use super::rules::diagnose;
use super::*;
use synod_client::probe::Stray;

/// What is at a member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Intact,
    Down,
    /// Running, but it refuses this client.
    Closed,
    Empty,
    /// Empty, and a peer has told it so.
    Emptied,
    /// It has taken a new incarnation, and has fetched nothing yet.
    Recovering,
    Restored,
    OtherBackup,
    OtherCluster,
    /// Its log is set aside, and a snapshot is left.
    LogLost,
    /// Its log is set aside, and it had no snapshot yet.
    OnlyLogLeft,
    /// The scrub has found damage.
    Damaged,
    Outvoted,
    Full,
}

use Kind::{
    Closed, Damaged, Down, Emptied, Empty, Full, Intact, LogLost, OnlyLogLeft, OtherBackup, OtherCluster, Outvoted,
    Recovering, Restored,
};

const KINDS: [Kind; 14] = [
    Intact,
    Down,
    Closed,
    Empty,
    Emptied,
    Recovering,
    Restored,
    OtherBackup,
    OtherCluster,
    LogLost,
    OnlyLogLeft,
    Damaged,
    Outvoted,
    Full,
];

impl Kind {
    /// Whether it answers, and could help another node to recover.
    fn is_witness(self) -> bool {
        matches!(self, Intact | Damaged | Full)
    }

    fn is_silent(self) -> bool {
        matches!(self, Down | Closed)
    }
}

/// The status of node `id` among `kinds`.
fn status(id: u16, kinds: &[Kind]) -> Value {
    let all = Vec::from_iter(1..=kinds.len() as u16);
    let up = all.iter().filter(|peer| **peer != id && !kinds[usize::from(**peer) - 1].is_silent());
    let serves = kinds.iter().filter(|kind| kind.is_witness()).count() > kinds.len() / 2;
    let mut status = json!({
        "id": id, "role": "follower", "founded": true, "cluster_id": "a", "config": 1, "voters": all, "applied": 90,
        "keys": 7, "digest": "d", "voter": true, "voter_code": "confirmed",
        "has_quorum": serves, "peers_up": Vec::from_iter(up), "free_bytes": 1_u64 << 40, "tls_mode": "off",
        "damage": [],
    });
    let unfounded = |applied: u64, code: &str| {
        json!({
            "founded": false, "cluster_id": "0", "applied": applied, "voter": false, "voter_code": code,
            "has_quorum": false,
        })
    };
    let changes = match kinds[usize::from(id) - 1] {
        Intact | Down | Closed => json!({}),
        Empty => unfounded(0, "no_cluster"),
        Emptied => unfounded(0, "lost_state"),
        Recovering => {
            json!({ "applied": 0, "voter": false, "voter_code": "recovering" })
        }
        Restored => unfounded(50, "no_cluster"),
        OtherBackup => unfounded(60, "no_cluster"),
        OtherCluster => json!({ "cluster_id": "b", "has_quorum": false }),
        LogLost => unfounded(70, "log_set_aside"),
        OnlyLogLeft => unfounded(0, "log_set_aside"),
        Damaged => json!({ "damage": [{ "file": "wal" }] }),
        Outvoted => json!({ "diverged": 80, "voter": false }),
        Full => json!({ "free_bytes": 1_000 }),
    };
    for (name, value) in changes.as_object().unwrap() {
        status[name] = value.clone();
    }
    status
}

fn row(id: u16, answer: Result<Value, NoStatus>) -> NodeStatus {
    NodeStatus { id: Some(NodeId(id)), address: format!("db{id}:1"), answer, via: None, stray: None }
}

fn rows(kinds: &[Kind], joins: bool) -> Vec<NodeStatus> {
    let row = |(id, kind): (u16, &Kind)| {
        let mut status = status(id, kinds);
        if joins {
            status["joins"] = true.into();
            status["join_addresses"] = json!([{ "id": id, "address": "db:1" }]);
        }
        let answer = match kind {
            Down => Err(NoStatus::Down("connection refused".into())),
            Closed => Err(NoStatus::NoAnswer("clients need TLS here".into())),
            _ => Ok(status),
        };
        row(id, answer)
    };
    (1..).zip(kinds).map(row).collect()
}

fn diagnosis(rows: &[NodeStatus]) -> Option<Diagnosis> {
    diagnose(&Vec::from_iter(rows.iter().map(Node::of)))
}

#[track_caller]
fn expect(rows: &[NodeStatus], name: &str, words: &str) {
    let found = diagnosis(rows);
    let text = text(found.as_ref());
    let found = found.as_ref().map_or("", Diagnosis::name);
    assert!(found == name && text.contains(words), "not {name} with {words:?}, but {found}: {text}");
}

#[test]
fn the_diagnosis_follows_from_the_states_of_all_nodes() {
    let table: &[(&[Kind], &str, &str)] = &[
        (&[Intact, Intact, Intact], "", ""),
        (&[Down], "no_answer", "keep its directory, which `synod salvage`"),
        (&[Closed, Down], "no_answer", "clients need TLS"),
        (&[Empty, Empty, Down], "nodes_missing", "start n3, or repair the network. Use the old data"),
        (&[Restored, Restored, Down], "nodes_missing", "Do not initialize a cluster"),
        (&[Emptied, Emptied, Down], "nodes_missing", "the only copy"),
        (&[Empty, Empty, Closed], "unreachable", "n3"),
        (&[Empty, Restored, Empty], "partial_restore", "leave n2 alone. Stop n1 and n3"),
        (&[Restored, OtherBackup, Restored], "different_backups", "slot 60 on n2; slot 50 on n1 and n3"),
        (&[LogLost, Empty, LogLost], "all_data_lost", "directories of n1 and n3"),
        (&[OnlyLogLeft, Emptied, Empty], "all_data_lost", "`synod salvage` on the directory of n1"),
        (&[LogLost, Emptied, Down], "nodes_missing", "gone for good, run `synod salvage` on the directory of n1"),
        (&[Emptied, Emptied, Emptied], "all_data_lost", "restore a backup"),
        (&[Recovering, Emptied, Emptied], "all_data_lost", "restore a backup"),
        (&[Emptied, Intact, Intact], "recovering", "recovers by itself"),
        (&[Emptied, Intact], "recovering", "n1"),
        (&[Emptied, LogLost, Intact, Intact], "recovering", "n1 and n2"),
        (&[Emptied, Emptied, Intact], "lost_majority", "`synod salvage` on the directory of n3"),
        (&[LogLost, LogLost, Intact], "lost_majority", "directories of n1, n2 and n3"),
        (&[LogLost, LogLost, Recovering], "lost_majority", "directories of n1 and n2"),
        (&[LogLost, Down, Intact], "no_majority", "directories of n1 and n3"),
        (&[Restored, Restored, Intact], "lost_majority", "directory of n3"),
        (&[Emptied, Emptied, Empty, Down, Intact], "lost_majority", "directories of n4 and n5"),
        (&[Emptied, Down, Intact], "no_majority", "start n2 with the old data"),
        (&[Down, Down, Intact], "no_majority", "gone for good, run `synod salvage` on the directory of n3"),
        (&[Down, Intact], "no_majority", "gone for good, start with an empty directory"),
        (&[Closed, Closed, Intact], "unreachable", "n1"),
        (&[Down, Intact, Intact], "node_down", "start n1"),
        (&[Down, Intact, Intact], "node_down", "If the machine is gone, use `synod members replace`"),
        (&[Restored, Restored, Intact], "lost_majority", "n1 and n2 hold, restore it on the other nodes too"),
        (&[Restored, Intact, Intact], "stray_backup", "stop n1, move"),
        (&[Restored, Down, Intact], "no_majority", "start n2"),
        (&[OtherCluster, OtherCluster, Intact], "wrong_directory", "it may be the one with fewer nodes"),
        (&[Outvoted, Intact, Intact], "diverged", "restart n1. If it diverges again, move"),
        (&[Outvoted, Down, Intact], "no_majority", "start n2"),
        (&[Outvoted, Outvoted, Intact], "diverged", "keep a copy of every directory"),
        (&[Damaged], "damage", "do not restart n1"),
        (&[Damaged, Damaged, Damaged], "damage", "do not restart n1. Run `synod backup` now"),
        (&[Damaged, Intact, Intact], "damage", "wait for the repair, keep"),
        (&[Full, Intact, Intact], "full_disk", "full on n1\n"),
        (&[Full, Full, Intact], "full_disk", "writes are refused"),
        (&[Full], "full_disk", "`synod salvage`"),
    ];
    for (kinds, name, words) in table {
        for joins in [false, true] {
            println!("{kinds:?}, --join: {joins}");
            expect(&rows(kinds, joins), name, words);
        }
    }
    expect(&rows(&[Empty, Empty], true), "waits_for_init", "`synod init 1=db1:1 2=db2:1`");
    expect(&rows(&[Restored], true), "waits_for_init_restored", "`synod init --restored 1=db1:1`");
    let mut early = rows(&[Empty], true);
    early[0].answer.as_mut().unwrap()["join_addresses"] = json!([]);
    expect(&early, "nodes_missing", "the nodes in --join");
    expect(&rows(&[Restored, Down], true), "nodes_missing", "restart the nodes without it in --join");
    expect(&rows(&[Restored, Down], false), "nodes_missing", "restart the nodes without it in --cluster");
    expect(&rows(&[Empty, Empty], false), "no_leader", "wait");
}

#[test]
fn the_advice_follows_the_code_of_a_reason_and_not_its_words() {
    let lost = "log_set_aside";
    for (kinds, code, name, words) in [
        ([Empty; 3], "no_cluster", "waits_for_init", "synod init"),
        ([Empty; 3], "lost_state", "all_data_lost", "restore a backup"),
        ([Empty; 3], "log_set_aside", "all_data_lost", "`synod salvage` on the directories of n1 and n2"),
        ([Empty; 3], "id_in_use", "id_in_use", "n1 at db1:1"),
        ([Intact; 3], "recovering", "lost_majority", "salvage"),
        ([Intact; 3], "superseded", "duplicate_id", "n1"),
        ([Intact; 3], "confirmed", "", ""),
    ] {
        for reason in ["words of a later version", lost] {
            let changes = json!({ "voter_code": code, "voter_reason": reason, "has_quorum": code == "confirmed" });
            let mut rows = changed(&kinds, &[1, 2], &changes);
            rows[2].answer.as_mut().unwrap()["has_quorum"] = false.into();
            expect(&rows, name, words);
        }
    }
}

#[test]
fn one_changed_field_is_diagnosed_at_its_node() {
    let tls_failure = json!([{ "id": 3, "reason": "its certificate has expired" }]);
    for (changes, name, words) in [
        (json!({ "disk_stalled": true }), "stalled", "disk of n2"),
        (json!({ "diverged": 5, "voter": false, "damage": [{}] }), "diverged", "restart n2"),
        (json!({ "lagging": true }), "stalled", "wait for n2 to catch up"),
        (json!({ "lagging": true, "disk_stalled": true }), "stalled", "disk of n2"),
        (json!({ "lagging": true, "installing_slot": 99 }), "", ""),
        (json!({ "disk_reserve_bytes": 1_u64 << 41 }), "full_disk", "n2"),
        (json!({ "peers_up": [], "protocol_version": 6, "protocol_version_max": 6 }), "old_build", "upgrade n2"),
        (json!({ "protocol_version": 6, "protocol_version_max": 7 }), "", ""),
        (json!({ "peers_up": [1] }), "not_connected", "n2 has no connection to n3"),
        (json!({ "peers_up": [1], "tls_failures": tls_failure }), "no_tls", "restart n3 with --tls-cert"),
        (json!({ "voter_code": "superseded" }), "duplicate_id", "n2"),
        (json!({ "voter": false, "voter_code": "unconfirmed" }), "", ""),
        (json!({ "founded": false, "applied": 0, "cluster_name": "test" }), "wrong_name", "--cluster-name synod"),
    ] {
        let mut rows = rows(&[Intact; 3], true);
        rows[0].answer.as_mut().unwrap()["cluster_name"] = "synod".into();
        rows[0].answer.as_mut().unwrap()["protocol_version"] = 7.into();
        for (field, value) in changes.as_object().unwrap() {
            rows[1].answer.as_mut().unwrap()[field] = value.clone();
        }
        expect(&rows, name, words);
    }
}

#[test]
fn endpoints_that_are_no_members_are_diagnosed_too() {
    let fourth = |kind| Ok(status(4, &[Intact, Intact, Intact, kind]));
    let mut removed = status(4, &[Intact; 4]);
    removed["role"] = json!("removed");
    removed["config"] = json!(0);
    let no_tls = NoStatus::LacksTls("the other side speaks no TLS".into());
    for (answer, name, words) in [
        (fourth(Empty), "not_a_member", "run `synod members add 4=db4:1`"),
        (Ok(removed), "not_a_member", "stop n4"),
        (fourth(Restored), "stray_backup", "n4"),
        (fourth(OtherCluster), "two_clusters", "b (7 keys, no quorum) on n4 at db4:1"),
        (Ok(status(3, &[Intact; 3])), "duplicate_id", "n3"),
        (Ok(status(3, &[Intact, Intact, Empty])), "id_in_use", "n3 at db4:1"),
        (Err(no_tls), "no_tls", "restart db4:1"),
        (Err(NoStatus::Down(String::new())), "unused_endpoint", "take db4:1 out"),
    ] {
        let mut rows = rows(&[Intact; 3], true);
        let stray = Some(Stray { reason: String::new(), is_second_process: false });
        rows.push(NodeStatus { stray, ..row(4, answer) });
        expect(&rows, name, words);
    }
}

/// Nodes with `--join`, of which those with these ids report other fields.
fn changed(kinds: &[Kind], ids: &[usize], changes: &Value) -> Vec<NodeStatus> {
    let mut rows = rows(kinds, true);
    for id in ids {
        for (field, value) in changes.as_object().unwrap() {
            rows[id - 1].answer.as_mut().unwrap()[field] = value.clone();
        }
    }
    rows
}

#[test]
fn an_empty_node_with_the_id_of_a_running_member_is_no_loss() {
    let rival = json!({ "voter_code": "id_in_use" });
    for (kinds, ids) in [([Empty; 3], &[1, 2, 3][..]), ([Empty, Empty, Intact], &[1, 2])] {
        expect(&changed(&kinds, ids, &rival), "id_in_use", "member: n1 at db1:1");
    }
}

#[test]
fn a_cluster_that_serves_is_not_salvaged() {
    let rows = changed(&[Restored, Restored, Intact], &[3], &json!({ "has_quorum": true }));
    expect(&rows, "unreachable", "may not be the member");
}

#[test]
fn a_founder_with_the_roster_only_needs_a_connection() {
    let cut_off = json!({ "cluster_id": "a", "peers_up": [] });
    let linked = json!({ "cluster_id": "a" });
    for kind in [Empty, Restored] {
        for count in 1..=3 {
            let mut kinds = [Intact; 3];
            kinds[..count].fill(kind);
            let ids = &[1, 2, 3][..count];
            expect(&changed(&kinds, ids, &cut_off), "not_connected", "n1 has no connection");
            let name = if count == 1 { "recovering" } else { "no_leader" };
            expect(&changed(&kinds, ids, &linked), name, "wait");
        }
    }
    expect(&changed(&[Empty; 3], &[1], &cut_off), "waits_for_init", "");
    expect(&changed(&[Empty, Down], &[1], &cut_off), "nodes_missing", "first move their directories aside");
    let other = json!({ "cluster_id": "b", "peers_up": [] });
    expect(&changed(&[Restored, Intact, Intact], &[1], &other), "stray_backup", "n1");
}

#[test]
fn every_node_at_the_join_addresses_is_asked_and_counted() {
    let found = json!([{ "id": 1, "address": "a:1" }, { "id": 2, "address": "db2:1" }]);
    let mut rows = changed(&[Empty], &[1], &json!({ "join_addresses": found }));
    let further = further_endpoints(&rows);
    assert_eq!(further, ["a:1", "db2:1"]);
    expect(&rows, "nodes_missing", "no answer from n2");

    // Only the other nodes can reach n1 at the address that it advertises.
    rows.extend(further.iter().map(|address| NodeStatus {
        id: None,
        address: address.clone(),
        ..row(0, Err(NoStatus::Down(String::new())))
    }));
    drop_failed_aliases(&mut rows, &further);
    expect(&rows, "nodes_missing", "no answer from db2:1\n");

    let beside_cluster = changed(&[Restored, Intact], &[1], &json!({ "join_addresses": found }));
    assert_eq!(further_endpoints(&beside_cluster), ["a:1"]);
}

#[test]
fn address_of_a_named_node_is_not_asked_again() {
    let resolve = |name: &str| {
        let addresses: &[&str] = match name {
            "up:1" => &["10.0.0.1:1", "[fd00::1]:1"],
            "down:1" => &["10.0.0.3:1", "[fd00::3]:1"],
            "all:1" => &["10.0.0.1:1", "10.0.0.3:1"],
            _ => &[],
        };
        Vec::from_iter(addresses.iter().map(|address| address.parse().unwrap()))
    };
    let further = |rows: &[NodeStatus]| {
        let mut further = ["[fd00::1]:1", "10.0.0.3:1", "[fd00::3]:1", "10.0.0.4:1"].map(String::from).to_vec();
        drop_named_addresses(&mut further, rows, resolve);
        further
    };
    let up = |name: &str| NodeStatus { address: name.into(), ..row(1, Ok(status(1, &[Empty]))) };
    let down = |name: &str| NodeStatus { address: name.into(), ..row(3, Err(NoStatus::Down(String::new()))) };

    assert_eq!(further(&[up("up:1"), down("down:1")]), ["10.0.0.4:1"]);
    assert_eq!(further(&[up("all:1")]).len(), 4, "only its address names the missing node");
}

#[test]
fn a_node_whose_data_is_only_in_memory_is_backed_up_before_it_stops() {
    let stranded = json!({ "damage": [{ "kind": "unwritable" }], "voter": false });
    expect(&changed(&[Intact; 3], &[1], &stranded), "damage", "stop n1, move its directory aside");
    for kinds in [[Intact, Damaged, Intact], [Intact, Down, Down], [Intact, Emptied, Emptied]] {
        expect(&changed(&kinds, &[1], &stranded), "damage", "do not stop n1 before `synod backup`");
    }
}

#[test]
fn no_restart_is_advised_while_damage_may_be_hidden() {
    let hidden = json!({ "damage": null });
    let kinds = [Outvoted, Outvoted, Intact];
    expect(&changed(&kinds, &[1], &json!({ "damage": [{}] })), "damage", "do not restart n1");
    expect(&changed(&kinds, &[1, 2, 3], &hidden), "diverged", "restart no node yet, and run this command as an admin");
    expect(&changed(&[Outvoted, Intact, Intact], &[1, 2, 3], &hidden), "diverged", "and restart n1");
}

#[test]
fn no_founding_is_advised_that_would_be_refused() {
    let listed = changed(&[Empty; 3], &[2], &json!({ "joins": false }));
    expect(&listed, "mixed_flags", "restart n2 with --join");

    let mut twins = rows(&[Empty; 2], true);
    let stray =
        Some(Stray { reason: "a second process with id 2; the first is at db2:1".into(), is_second_process: true });
    twins.push(NodeStatus { stray, ..twins[1].clone() });
    expect(&twins, "duplicate_id", "two processes run as n2");

    let mut named = changed(&[Empty; 3], &[1, 2, 3], &json!({ "cluster_name": "synod" }));
    named[0].answer.as_mut().unwrap()["cluster_name"] = "other".into();
    expect(&named, "wrong_name", "start n1 with --cluster-name synod");
    let mut restored = changed(&[Restored; 3], &[1, 2, 3], &json!({ "cluster_name": "synod" }));
    restored[0].answer.as_mut().unwrap()["cluster_name"] = "other".into();
    expect(&restored, "wrong_name", "restore the same backup there again, and start it with --cluster-name synod");
}

#[test]
fn a_flag_for_which_a_node_is_refused_is_named() {
    for (kinds, ids, changes, words) in [
        ([Empty, Intact, Intact], &[1][..], json!({ "lease_ms": 500 }), "restart n1 without --read-lease"),
        ([Empty, Intact, Intact], &[2, 3], json!({ "tls_mode": "require" }), "restart n1 with --tls-mode require"),
        ([Empty, Intact, Intact], &[2, 3], json!({ "users": "0a" }), "restart n1 with the same --users"),
        ([Restored; 3], &[2, 3], json!({ "lease_ms": 500 }), "restart n1 with --read-lease 500ms"),
        ([Empty; 3], &[3], json!({ "lease_ms": 500 }), "restart n3 without --read-lease"),
        ([Empty; 3], &[3], json!({ "users": "0a" }), "restart n1 with the same --users"),
    ] {
        expect(&changed(&kinds, ids, &changes), "wrong_flag", words);
    }
    // An empty node takes the length of its cluster, and members may differ during a rolling restart.
    expect(&changed(&[Empty, Intact, Intact], &[2, 3], &json!({ "lease_ms": 500 })), "recovering", "");
    expect(&changed(&[Intact; 3], &[3], &json!({ "users": "0a" })), "", "");
}

#[test]
fn a_node_that_the_voters_have_heard_of_is_asked_and_named() {
    let heard = json!({ "known_peers": [{ "id": 7, "address": "db7:1" }] });
    let replica = |role: &str| {
        let mut status = status(1, &[Intact, Emptied, Emptied]);
        status["id"] = 7.into();
        status["role"] = role.into();
        status["learners"] = if role == "learner" { json!([7, 8]) } else { json!([8]) };
        status
    };
    let with = |kinds: &[Kind], answer| [changed(kinds, &[1], &heard), vec![row(7, answer)]].concat();
    let emptied = changed(&[Emptied; 3], &[1], &heard);
    assert!(further_endpoints(&emptied).contains(&"db7:1".into()));
    expect(&emptied, "nodes_missing", "start n7 with the old data");
    expect(&with(&[Emptied; 3], Err(NoStatus::Down(String::new()))), "nodes_missing", "gone for good, stop the nodes");
    for role in ["learner", "removed"] {
        let rows = with(&[Emptied; 3], Ok(replica(role)));
        expect(&rows, "lost_majority", "data is left on n7 at db7:1");
        expect(&rows, "lost_majority", "directories of n7 and n8");
        expect(&with(&[Emptied, Down, Down], Ok(replica(role))), "no_majority", "directories of n7 and n8");
    }
    expect(&changed(&[Recovering, Emptied, Emptied], &[1], &heard), "lost_majority", "directory of n7");
    assert!(!further_endpoints(&changed(&[Recovering, Intact, Intact], &[1], &heard)).contains(&"db7:1".into()));
}

#[test]
fn digests_are_compared_only_if_all_nodes_give_one() {
    let with = |digest: Value| changed(&[Restored; 3], &[2], &json!({ "digest": digest }));
    expect(&with(Value::Null), "waits_for_init_restored", "");
    expect(&with("e".into()), "different_backups", "slot 50 on n2");
}

/// Every combination of up to three nodes, and a sample of larger clusters.
fn combinations() -> impl Iterator<Item = Vec<Kind>> {
    let nth =
        |size: u32, number: usize| (0..size).map(move |place| KINDS[number / KINDS.len().pow(place) % KINDS.len()]);
    let small = (1..=3).flat_map(move |size| (0..KINDS.len().pow(size)).map(move |number| nth(size, number).collect()));
    let mut rng = fastrand::Rng::with_seed(1);
    let large = (0..4_000).map(move |_| {
        let kind = |rng: &mut fastrand::Rng| {
            if rng.bool() { Intact } else { KINDS[rng.usize(..KINDS.len())] }
        };
        (0..rng.usize(4..=7)).map(|_| kind(&mut rng)).collect()
    });
    small.chain(large)
}

/// Checks the text that an operator reads against what the nodes really hold.
#[test]
fn no_advice_gives_up_the_only_copy() {
    for kinds in combinations() {
        let found = diagnosis(&rows(&kinds, true));
        assert_eq!(found.is_none(), kinds.iter().all(|kind| *kind == Intact), "{kinds:?}");
        let Some(found) = found else { continue };
        let step = found.next_step();
        let says = |words: &[&str]| words.iter().any(|word| step.contains(word));
        let check = |holds: bool, rule: &str| assert!(holds, "{rule}: {kinds:?}: {step}");
        let count = |is_so: fn(Kind) -> bool| kinds.iter().filter(|kind| is_so(**kind)).count();
        // Without its own nodes, the other cluster is the only one, and the test does not know its state.
        if count(|kind| kind == OtherCluster) > 0 && !matches!(found, Diagnosis::WrongDirectory { .. }) {
            continue;
        }
        let needed = kinds.len().div_ceil(2);

        check(!says(&["delete", "remove", "wipe", "rm "]), "nothing is deleted");
        if says(&["an empty", "node empty", "by itself"]) {
            let with_data = count(Kind::is_witness) + count(|kind| kind == Outvoted);
            check(with_data >= needed, "an empty node can recover");
        }
        if says(&["an empty", "node empty"]) {
            check(count(Kind::is_witness) >= needed, "the witnesses are sound");
            check(says(&["aside", "gone for good"]), "the directory is kept");
        }
        if says(&["synod init"]) {
            let is_alike = kinds.iter().all(|kind| *kind == kinds[0]);
            check(is_alike && matches!(kinds[0], Empty | Restored | OtherBackup), "a founding loses nothing");
            check(says(&["--restored"]) == (kinds[0] != Empty), "a restore is checked");
        }
        if let Diagnosis::LostMajority { copies, .. } = &found {
            for (id, kind) in (1..).map(NodeId).zip(&kinds) {
                let may_have_data =
                    kind.is_witness() || kind.is_silent() || matches!(kind, Outvoted | LogLost | OnlyLogLeft);
                let is_named = copies.found.contains_key(&id) || copies.silent.contains(&id);
                check(is_named == may_have_data, "salvage reads every copy");
            }
        }
        if let Diagnosis::AllDataLost { copies } = &found {
            check(
                copies.found.len() == count(|kind| matches!(kind, LogLost | OnlyLogLeft)),
                "salvage reads all remains",
            );
            let copies = count(|kind| kind.is_witness() || kind.is_silent() || kind == Outvoted);
            check(copies == 0, "no copy is left");
        }
    }
}
