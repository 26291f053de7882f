//! Each reason for which a node refuses `synod init` or a roster, in a situation where no other reason applies.

use super::machines::{BACKUP, Node, OTHER_BACKUP, found, init_of, meet, node_part, request_for};
use synod::kv::Author;
use synod_engine::machine::{Directive, Input, Origin};
use synod_paxos::NodeId;
use synod_proto::wire::{Code, InitRequest, Outcome};

#[track_caller]
fn assert_refusal(outcome: Option<Outcome>, expected: Code, words: &str) {
    let is_expected =
        matches!(&outcome, Some(Outcome::NotDone { code, detail, .. }) if *code == expected && detail.contains(words));
    assert!(is_expected, "not {expected:?} with {words:?}: {outcome:?}");
}

/// The node refuses both the trial and the request for good, and is afterwards as it was.
#[track_caller]
fn assert_refuses(node: &mut Node, init: &InitRequest, join: &[&Node], words: &str) {
    node.sync();
    let before = (node.hello(), node.rosters());
    for is_trial in [true, false] {
        assert_refusal(Some(node.init(&InitRequest { is_trial, ..init.clone() }, join)), Code::Refused, words);
        assert_eq!((node.hello(), node.rosters()), before);
    }
}

#[track_caller]
fn assert_accepts(node: &mut Node, init: &InitRequest, join: &[&Node]) {
    let outcome = node.init(init, join);
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert_eq!(node.rosters().last(), Some(&init.roster()));
}

/// Node 1 of a cluster of three, whose directory was lost. One peer has told it so, and it waits for the other.
fn recovering() -> Node {
    let mut nodes = [1, 2, 3].map(Node::waiting);
    let init = init_of(&nodes.each_ref());
    for node in &mut nodes {
        assert_accepts(node, &init, &[]);
    }
    let [first, second, third] = &mut nodes;
    meet(second, first);
    meet(second, third);
    let mut emptied = first.emptied();
    emptied.end_survey(emptied.survey([Some(second.hello())]));
    meet(&mut emptied, second);
    emptied
}

#[test]
fn a_founded_node_accepts_only_a_repeat_of_its_own_request() {
    let [mut first, second] = found(Node::waiting(1), Node::waiting(2));
    let same = init_of(&[&first, &second]);
    let larger = init_of(&[&first, &second, &Node::waiting(3)]);
    let replaced = init_of(&[&first, &second.emptied()]);
    for init in [larger, replaced] {
        assert_refuses(&mut first, &init, &[], "it belongs to cluster");
        assert_refuses(&mut first.restarted(), &init, &[], "it belongs to cluster");
    }
    assert_accepts(&mut first, &same, &[&second]);
    assert_eq!(first.rosters().len(), 1);
}

#[test]
fn a_node_with_a_cluster_list_refuses() {
    let mut node = Node::listing(1, &[1, 2]);
    let init = init_of(&[&node, &Node::waiting(2)]);
    assert_refuses(&mut node, &init, &[], "it runs with --cluster");
}

#[test]
fn a_former_member_refuses() {
    for mut node in [recovering(), Node::with(1, Origin::Cluster(7), |_| {})] {
        let init = init_of(&[&node]);
        assert_refuses(&mut node, &init, &[], "it was a member of a cluster");
    }
}

#[test]
fn a_node_refuses_a_request_for_another_directory() {
    let mut node = Node::restored(1, BACKUP);
    let other_incarnation = Node::with(1, Origin::Backup(BACKUP), |settings| settings.incarnation.token += 1);
    for named in [other_incarnation, Node::restored(1, OTHER_BACKUP), Node::waiting(1), Node::restored(2, BACKUP)] {
        assert_refuses(&mut node, &init_of(&[&named]), &[], "a different data directory from that of n1");
    }
}

#[test]
fn a_node_replaces_its_roster_only_by_one_with_all_its_nodes() {
    let [mut node, second, third, fourth] = [1, 2, 3, 4].map(Node::waiting);
    let [first, alone, other, larger] =
        [&[&node, &second][..], &[&node], &[&node, &third], &[&node, &third, &fourth]].map(init_of);
    let all = init_of(&[&node, &second, &third]);
    assert_accepts(&mut node, &first, &[]);
    for mut node in [node.restarted(), node] {
        for init in [&alone, &other, &larger] {
            assert_refuses(&mut node, init, &[], "has begun a cluster of n1 n2");
        }
        assert_accepts(&mut node, &all, &[]);
    }
}

#[test]
fn a_node_refuses_if_any_of_its_addresses_leads_to_another_cluster_or_founding() {
    let founding = |others: &[&Node]| {
        let mut node = Node::waiting(4);
        let init = init_of(&[others, &[&node]].concat());
        node.request(&init);
        node
    };
    let [mut node, second, idle] = [2, 3, 5].map(Node::waiting);
    let init = init_of(&[&node, &second]);
    let renamed = Node::with(4, Origin::Empty, |settings| settings.cluster_name = "other".into());
    let [_, founded] = found(node.clone(), second.clone());
    for (neighbour, words) in [
        (renamed, "leads to a node with --cluster-name \"other\""),
        (founded, "leads to n3 of cluster"),
        (recovering(), "leads to n1, which was a member of a cluster"),
        (second.emptied(), "leads to a data directory of n3 other than"),
        (founding(&[]), "leads to n4, which is initializing a cluster of n4"),
        (founding(&[&second]), "leads to n4, which is initializing a cluster of n3 n4"),
        (Node::listing(4, &[4, 6]), "leads to n4, which is initializing a cluster of n4 n6"),
        (Node::restored(4, BACKUP), "leads to n4, which holds a backup of slot 9"),
    ] {
        assert_refuses(&mut node.clone(), &init, &[&neighbour, &idle], &format!("seed0:7001 {words}"));
        assert_refuses(&mut node.clone(), &init, &[&idle, &neighbour], &format!("seed1:7001 {words}"));
    }
    assert_accepts(&mut node, &init, &[&second, &idle]);
}

#[test]
fn a_restored_node_refuses_beside_another_backup_but_not_beside_an_empty_node() {
    let mut node = Node::restored(1, BACKUP);
    let init = init_of(&[&node]);
    assert_refuses(&mut node, &init, &[&Node::restored(2, OTHER_BACKUP)], "which holds a backup");
    assert_accepts(&mut node, &init, &[&Node::restored(2, BACKUP), &Node::waiting(3)]);
}

#[test]
fn a_silent_address_puts_the_request_off() {
    let [mut node, second, third] = [1, 2, 3].map(Node::waiting);
    let init = init_of(&[&node]);
    let before = node.hello();
    assert_eq!(node.request(&init), None);
    let survey = node.survey([Some(second.hello()), None, Some(third.hello())]);
    assert_refusal(node.end_survey(survey), Code::Busy, "seed1:7001 does not answer");
    node.sync();
    assert_eq!(node.hello(), before);
    assert_accepts(&mut node, &init, &[&second, &third]);
}

#[test]
fn a_second_request_is_put_off_while_the_first_is_shown_and_checked() {
    let [mut node, second] = [1, 2].map(Node::waiting);
    let both = init_of(&[&node, &second]);
    let alone = init_of(&[&node]);
    assert_eq!(node.request(&both), None);
    assert_refusal(node.request(&alone), Code::Busy, "checking another `synod init`");
    assert_eq!(node_part(&mut node.hello()).listed, [NodeId(1), NodeId(2)]);
    node.end_survey(node.survey([]));
    node.sync();
    assert_eq!(node.rosters(), [both.roster()]);
}

#[test]
fn only_a_survey_that_began_after_the_request_decides_it() {
    let [mut node, mut other] = [1, 2].map(Node::waiting);
    let init = init_of(&[&node]);
    let rival = init_of(&[&other]);
    let early = node.survey([Some(other.hello())]);
    assert_accepts(&mut other, &rival, &[&node]);
    assert_eq!((node.request(&init), node.end_survey(early)), (None, None));
    assert_refusal(node.end_survey(node.survey([Some(other.hello())])), Code::Refused, "leads to n2 of cluster");
}

#[test]
fn a_node_that_is_founded_during_the_survey_refuses() {
    let [mut node, mut second, third] = [1, 2, 3].map(Node::waiting);
    let first = init_of(&[&node, &second]);
    let larger = init_of(&[&node, &second, &third]);
    assert_accepts(&mut node, &first, &[]);
    assert_accepts(&mut second, &first, &[]);
    assert_eq!(node.request(&larger), None);
    let survey = node.survey([Some(second.hello())]);
    node.step(Input::Roster { from: NodeId(2), founded: false, roster: first.roster() });
    assert_refusal(node.end_survey(survey), Code::Refused, "it belongs to cluster");
    node.sync();
    assert_eq!(node.rosters(), [first.roster()]);
}

#[test]
fn a_trial_changes_nothing() {
    let mut node = Node::waiting(1);
    let trial = InitRequest { is_trial: true, ..init_of(&[&node]) };
    let before = node.hello();
    assert!(matches!(node.init(&trial, &[]), Outcome::Done(_)));
    assert_eq!((node.hello(), node.rosters()), (before, Vec::new()));
}

#[test]
fn a_request_is_refused_if_it_is_malformed_or_forwarded_or_the_node_shuts_down() {
    let [mut node, second] = [1, 2].map(Node::waiting);
    let init = init_of(&[&node, &second]);
    let mut portless = init.clone();
    portless.founders[1].1 = "nowhere".into();
    for (malformed, words) in [
        (init_of(&[]), "a new cluster has 1 to"),
        (init_of(&[&second, &node]), "in ascending order"),
        (init_of(&[&node, &node]), "in ascending order"),
        (init_of(&[&node, &Node::restored(2, BACKUP)]), "the same backup"),
        (portless, "is not host:port"),
    ] {
        assert_refusal(node.request(&malformed), Code::BadRequest, words);
    }
    let forwarded = Input::Forward {
        from: NodeId(2),
        relay: 1,
        request: request_for(&init),
        heartbeat: None,
        users_slot: Default::default(),
        author: Author::NOBODY,
    };
    let outcome = node.step(forwarded).into_iter().find_map(|directive| match directive {
        Directive::ForwardReply { reply, .. } => Some(reply.outcome),
        _ => None,
    });
    assert_refusal(outcome, Code::BadRequest, "");
    node.step(Input::Shutdown);
    assert_refusal(node.request(&init), Code::ShuttingDown, "");
}

#[test]
fn a_node_is_founded_only_by_confirmations_of_its_present_roster_from_all_founders() {
    let [mut node, second, third] = [1, 2, 3].map(Node::waiting);
    let old = init_of(&[&node, &second, &third]);
    let new = init_of(&[&node, &second, &third.emptied()]);
    let is_founded_by = |node: &mut Node, from, init: &InitRequest| {
        node.step(Input::Roster { from: NodeId(from), founded: false, roster: init.roster() });
        node.sync();
        node.store().is_some()
    };
    assert_accepts(&mut node, &old, &[]);
    assert!(!is_founded_by(&mut node, 2, &old), "a majority is not enough");
    assert_accepts(&mut node, &new, &[]);
    assert!(!is_founded_by(&mut node, 3, &new), "n2 has confirmed only the old roster");
    assert!(!is_founded_by(&mut node, 2, &old), "this copy is late");
    assert!(is_founded_by(&mut node, 2, &new));
}

#[test]
fn until_its_roster_is_durable_a_node_shows_the_founding_but_confirms_nothing() {
    let [node, second] = [1, 2].map(Node::waiting);
    for init in [init_of(&[&node]), init_of(&[&node, &second])] {
        let mut node = node.clone();
        node.request(&init);
        node.end_survey(node.survey([]));
        let shown = node_part(&mut node.hello()).clone();
        assert_eq!(shown.listed, Vec::from_iter(init.roster().iter().map(|entry| entry.node)));
        assert_eq!((shown.roster, shown.founded, node.store()), (Vec::new(), false, None));
    }
}

#[test]
fn a_repeat_founds_a_single_node_whichever_of_its_records_were_lost() {
    let mut node = Node::waiting(1);
    node.request(&init_of(&[&node]));
    node.end_survey(node.survey([]));
    for mut node in node.restarted_in_sync() {
        let init = init_of(&[&node]);
        assert_accepts(&mut node, &init, &[]);
        assert!(node.store().is_some());
    }
}

#[test]
fn a_node_makes_up_no_roster_with_a_peer_that_another_command_has_named() {
    let [mut node, second] = [1, 2].map(Node::waiting);
    let mut emptied = second.emptied();
    let old = init_of(&[&node, &second]);
    let new = init_of(&[&node, &emptied]);
    assert_accepts(&mut node, &old, &[]);
    assert_accepts(&mut emptied, &new, &[]);
    meet(&mut node, &mut emptied);
    assert_eq!((node.rosters(), node.store(), emptied.store()), (vec![old.roster()], None, None));
}

#[test]
fn a_node_takes_the_roster_of_a_founded_peer_only_with_its_directory_and_data() {
    let [first, mut second] = found(Node::restored(1, BACKUP), Node::restored(2, BACKUP));
    let store = second.store();
    let roster = init_of(&[&first, &second]).roster();
    let of_cluster = |id| Node::with(1, Origin::Cluster(id), |_| {});
    for (mut node, is_taken, case) in [
        (Node::restored(1, BACKUP), true, "the founder, which has missed the request"),
        (Node::restored(1, OTHER_BACKUP), false, "another backup"),
        (of_cluster(store.expect("it is founded") ^ 1), false, "a snapshot of another cluster"),
    ] {
        let mut greeted = node.clone();
        second.dial(&mut greeted);
        node.step(Input::Roster { from: NodeId(2), founded: true, roster: roster.clone() });
        for node in [&mut node, &mut greeted] {
            node.sync();
            let expected = if is_taken { store } else { None };
            assert_eq!(node.store(), expected, "{case}");
        }
    }
    let mut emptied = first.emptied();
    emptied.step(Input::Roster { from: NodeId(2), founded: true, roster });
    emptied.sync();
    assert_eq!(emptied.store(), None, "it must recover first");
}
