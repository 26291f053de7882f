//! Arguments and output of `synod members`, without a cluster.

use super::*;
use crate::Cli;
use crate::args::Command;
use MemberRole::{Learner, Voter};
use clap::Parser;

fn op(line: &str) -> Result<MembersOp, String> {
    let words = ["synod", "members"].into_iter().chain(line.split(' '));
    match Cli::try_parse_from(words).map_err(|error| error.to_string())?.command {
        Command::Members(MembersArgs { action: Some(action) }) => {
            action.op().and_then(checked).map_err(|error| error.to_string())
        }
        other => panic!("{other:?}"),
    }
}

/// Three voters, and the read replica n7.
fn view() -> MembersView {
    let member = |(id, role)| MemberView {
        node: NodeId(id),
        address: format!("db{id}:7001"),
        role,
        target: Some(role),
        is_preferred: false,
        has_outdated_list: false,
        lag: Some(0),
        problem: String::new(),
    };
    MembersView {
        config: 8,
        is_complete: true,
        leader: Some(NodeId(2)),
        waits_for: String::new(),
        members: [(1, Voter), (2, Voter), (3, Voter), (7, Learner)].map(member).to_vec(),
    }
}

#[test]
fn nodes_are_separated_by_spaces_or_commas() {
    assert_eq!(op("add 4=a:1 5=b:1"), op("add 4=a:1,5=b:1"));
    assert_eq!(op("remove n4 n5"), op("remove 4,5"));
    assert_eq!(op("replace 1 2 4=a:1 5=b:1"), op("replace 1,2 4=a:1,5=b:1"));
    assert!(op("replace 1 2 4=a:1 5=b:1").is_ok());
    assert_eq!(op("prefer none"), Ok(MembersOp::Prefer(Vec::new())));
}

#[test]
fn invalid_arguments_are_explained() {
    for (line, reason) in [
        ("add db4:7001", "is not ID=HOST:PORT"),
        ("add 4=db4", "is not HOST:PORT"),
        ("add 4=a:1 4=b:1", "n4 is named twice"),
        ("remove 0", "from 1 to 65535"),
        ("remove 4=db4:7001", "from 1 to 65535"),
        ("replace 3", "both the old and the new"),
        ("replace 6=db6:7001", "both the old and the new"),
        ("replace 3 db6:7001", "is not ID=HOST:PORT"),
        ("replace 3 3=db6:7001", "synod members add 3=db6:7001"),
        ("prefer 1 none", "cannot be combined"),
    ] {
        let error = op(line).expect_err(line);
        assert!(error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn address_and_role_do_not_change_at_once() {
    let check = |line: &str| {
        let Ok(MembersOp::Change { add, .. }) = op(line) else {
            panic!("{line} is no change");
        };
        check_moves(&add, &view())
    };
    for line in ["add 7=db7:7001", "add --replica 7=new:1", "add 3=new:1", "add --replica 3=db3:7001", "add 4=new:1"] {
        assert_eq!(check(line), Ok(()), "{line}");
    }
    for (line, advice) in [
        ("add 4=db4:7001 7=new:1", "`synod members add --replica 7=new:1`"),
        ("replace 3 7=new:1", "`synod members add --replica 7=new:1`"),
        ("add --replica 3=new:1", "`synod members add 3=new:1`"),
    ] {
        let error = check(line).expect_err(line);
        assert!(error.contains(advice), "{line}: {error}");
    }
}

#[test]
fn a_replacement_keeps_the_role_and_needs_a_member_unless_it_is_repeated() {
    let role = |line: &str| {
        let Ok(MembersOp::Change { mut add, remove }) = op(line) else {
            panic!("{line} is no change");
        };
        fit_replacement(&mut add, &remove, &view())?;
        Ok::<_, String>(add[0].role)
    };
    assert_eq!(role("replace 3 6=db6:7001"), Ok(Voter));
    assert_eq!(role("replace 3 7=db7:7001"), Ok(Voter));
    assert_eq!(role("replace 7 8=db8:7001"), Ok(Learner));
    assert_eq!(role("replace 9 7=db7:7001"), Ok(Learner));
    assert_eq!(role("replace 9 3=db3:7001"), Ok(Voter));
    assert!(role("replace 7 2=db2:7001").is_err_and(|refusal| refusal.starts_with("n2 is a voter")));
    let refusal = "n9 is not a member: check `synod members`";
    assert_eq!(role("replace 9 6=db6:7001"), Err(refusal.into()));
}

#[test]
fn a_replacement_can_be_repeated_while_the_old_voter_drains() {
    let mut view = view();
    view.members[3].target = None;
    let mut add = [NewMember { node: NodeId(3), address: "db3:7001".into(), role: Voter }];
    assert_eq!(fit_replacement(&mut add, &[NodeId(7)], &view), Ok(()));
    assert_eq!(add[0].role, Voter);
}

#[test]
fn a_change_in_progress_shows_targets_problems_and_how_to_start_the_new_node() {
    let mut view = view();
    view.is_complete = false;
    view.waits_for = "n7 is not connected".into();
    view.members[0].is_preferred = true;
    view.members[2].target = None;
    let new = &mut view.members[3];
    new.target = Some(Voter);
    new.lag = None;
    new.problem = "is not connected".into();
    new.address = "[::1]:7007".into();
    let expected = "\
configuration 8: 3 voters, 1 may fail
id  address     role     lag  note
1   db1:7001    voter    0    preferred
2   db2:7001    leader   0    -
3   db3:7001    voter    0    will be removed
7   [::1]:7007  learner  -    will be a voter; is not connected
a change is in progress: n7 is not connected
";
    assert_eq!(show::list(&view), expected);
    let start = show::how_to_start(&op("replace 3 7=[::1]:7007").expect("it is valid"), &view);
    let list = "--join db1:7001,db2:7001,db3:7001";
    assert!(start.as_ref().is_some_and(|text| text.ends_with(list)), "{start:?}");
    assert_eq!(members_json(&view)["members"][2]["target"], "removed");
}

#[test]
fn advice_has_real_addresses_and_concerns_only_nodes_with_a_list() {
    let mut view = view();
    let add = op("add --replica 7=db7:7009").expect("it is valid");
    view.members[2].address.clear();
    view.members[3].address = "[::1]:7007".into();
    let [note] = &show::warnings(&add, &view, &view)[..] else {
        panic!("no node needs a restart");
    };
    assert!(note.starts_with("note: n7 advertises [::1]:7007, "), "{note}");
    view.members[0].has_outdated_list = true;
    let next = show::warnings(&add, &view, &view).remove(1);
    assert!(next.contains("'1=db1:7001,2=db2:7001,3=HOST:PORT,7=[::1]:7007'"), "{next}");
    assert!(show::list(&view).contains("\n3   unknown "));
    assert_eq!(members_json(&view)["members"][2]["address"], "");
    view.members[3].address = "db7:7009".into();
    view.members[3].problem = "advertises far:7001".into();
    let note = show::warnings(&add, &view, &view).remove(0);
    assert!(note.starts_with("note: n7 advertises far:7001 to clients, but its peers keep db7:7009"), "{note}");
    view.members[3].lag = None;
    let start = show::how_to_start(&add, &view).expect("n7 is not connected");
    assert!(start.ends_with("--join db1:7001,db2:7001"), "{start}");
}

#[test]
fn the_result_names_the_nodes_that_can_be_stopped() {
    let before = view();
    let mut after = view();
    after.members.drain(..2);
    let op = op("remove 1 2 9").expect("it is valid");
    let line = "OK configuration 8: voters n3; 0 may fail; read replicas n7. You can stop n1 and n2\n";
    assert_eq!(show::result(&op, &before, &after), line);
    assert_eq!(show::warnings(&op, &before, &after), ["note: n9 was not a member"]);
}

#[test]
fn tolerance_names_the_failed_voters() {
    let mut view = view();
    view.members[2].lag = None;
    assert!(show::list(&view).starts_with("configuration 8: 3 voters, 1 may fail, but n3 is already unavailable\n"));
    view.members[0].problem = "is recovering".into();
    assert!(show::result(&MembersOp::Cancel, &view, &view).contains("but n1 and n3 are already unavailable"));
}
