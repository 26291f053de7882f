//! An operator's mistakes with a new node: its flags, its id, its port.

use super::operator::Operator;
use crate::support::{self, TLS};

fn assert_refused(operator: &mut Operator, command: &str, cause: &str) {
    let (code, shown) = operator.try_run(&format!("synod members {command}"));
    assert!(code == Some(3) && shown.contains(cause), "{command}: {code:?} {shown}");
}

/// `new-node-is-as-secure`
#[test]
fn a_less_secure_node_is_not_added_and_gets_no_data() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let users = directory.path().join("users").display().to_string();
    std::fs::write(&users, "admin no-secret admin\n").expect("the file can be written");
    let mut operator = Operator::start(1, 2, &[TLS, "--users", &users]);
    operator.run("synod put secret hidden");
    let start_with = |operator: &mut Operator, flags: &[&str]| {
        operator.stop(2);
        let flags = support::SMALL.iter().chain(flags);
        operator.cluster.set_flags(flags.map(|flag| (*flag).into()).collect());
        operator.launch(&[2], &[1, 2]);
        operator
            .cluster
            .wait_for("n2 runs", |nodes| nodes.ask(2, "ping").is_ok());
    };

    let plain = support::start_cluster(1, &[]);
    assert_refused(&mut operator, &format!("add 2={}", plain.address(1)), "speaks no TLS");
    for (flags, role, cause) in [
        (&["--tls-mode=allow"][..], "", "does not require TLS"),
        (&[], "", "Restart it with --users"),
        (&[], "--replica", "Restart it with --users"),
    ] {
        start_with(&mut operator, flags);
        let (code, shown) = operator.try_run(&format!("synod members add {role} 2=db2:7001"));
        if code == Some(0) && role == "--replica" {
            // On a busy machine, the command may end before the two nodes have met.
            operator.wait_for_members(|view| view["members"][1]["problem"].to_string().contains(cause));
            operator.run("synod members remove 2");
        } else {
            assert!(code == Some(3) && shown.contains(cause), "{code:?} {shown}");
        }
        operator.wait_for_members(|view| view["complete"] == true && view["members"][1].is_null());
        let status = operator.cluster.status(2).expect("it answers");
        assert_eq!(status["applied"], 0, "{status}");
    }

    start_with(&mut operator, &["--users", &users]);
    operator.run("synod members add --replica 2=db2:7001");
    operator.wait_until_ready(2);
}

#[test]
fn a_wrong_port_is_corrected_and_a_wrong_id_removes_nobody() {
    let mut operator = Operator::start(2, 4, &[]);
    for (command, cause) in [
        ("replace 2 1=db3:7001", "n1 is a member already"),
        ("add 1=db3:7001", "n1 is running at"),
        ("replace 2 3=db2:7001", "--id 2 and an empty directory"),
    ] {
        assert_refused(&mut operator, command, cause);
    }
    operator.launch(&[3], &[1, 2, 3]);
    let shown = operator.run("synod members add 3=db4:7001");
    let [real, wrong] = [3, 4].map(|id| operator.cluster.address(id));
    assert!(shown.contains(&format!("note: n3 advertises {real}")), "{shown}");
    assert!(shown.contains(&format!(",3={real}\n")), "{shown}");
    assert!(!shown.contains(&format!("3={wrong}")), "{shown}");
    // The leader shows the stored address of a member that is down.
    operator.wait_for_members(|view| view["config"] == 4 && view["complete"] == true);
    operator.stop(3);
    operator.wait_for_members(|view| {
        view["members"][2]["lag"].is_null() && view["members"][2]["address"] == real.to_string()
    });
}
