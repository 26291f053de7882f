//! An operator's mistakes with a new node: its flags, its id, its port.

use super::operator::{Operator, PATIENCE};
use crate::support::{self, TLS};
use socket2::{Domain, Socket, Type};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::{io, thread};

fn assert_refused(operator: &mut Operator, command: &str, cause: &str) {
    let (code, shown) = operator.try_run(&format!("synod members {command}"));
    assert!(code == Some(3) && shown.contains(cause), "{command}: {code:?} {shown}");
}

/// On a busy machine, a command may succeed before the leader has met the new read replica. Then `undo` runs, and the
/// command again.
fn assert_taken_back(operator: &mut Operator, command: &str, undo: &str, cause: &str) {
    let until = support::now() + PATIENCE;
    let (mut code, mut shown) = operator.try_run(&format!("synod members {command}"));
    while code == Some(0) && support::now() < until {
        operator.run(undo);
        (code, shown) = operator.try_run(&format!("synod members {command}"));
    }
    assert!(code == Some(3) && shown.contains(cause), "{command}: {code:?} {shown}");
}

/// `new-node-is-as-secure`
#[test]
fn a_less_secure_node_is_not_added_and_gets_no_data() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let users = directory.path().join("users").display().to_string();
    std::fs::write(&users, "admin no-secret admin\n").expect("the file can be written");
    let mut operator = Operator::start(1, 3, &[TLS, "--users", &users]);
    operator.run("synod put secret hidden");
    let start_with = |operator: &mut Operator, flags: &[&str]| {
        operator.stop(2);
        let flags = support::SMALL.iter().chain(flags);
        operator.cluster.set_flags(flags.map(|flag| (*flag).into()).collect());
        operator.launch(&[2], &[1, 2]);
        operator.cluster.wait_for("n2 runs", |nodes| nodes.ask(2, "ping").is_ok());
    };

    let plain = support::start_cluster(1, &[]);
    assert_refused(&mut operator, &format!("add 2={}", plain.address(1)), "speaks no TLS");
    for role in ["", "--replica"] {
        start_with(&mut operator, &["--tls-mode=allow"]);
        let command = format!("add {role} 2=db2:7001");
        assert_taken_back(&mut operator, &command, "synod members remove 2", "does not require TLS");
        operator.wait_for_members(|view| view["complete"] == true && view["members"][1].is_null());
        let status = operator.cluster.status(2).expect("it answers");
        assert_eq!(status["applied"], 0, "{status}");
    }

    // A replica that starts late stays listed. It returns if its replacement is no better.
    operator.stop(2);
    operator.run("synod members add --replica 2=db2:7001");
    operator.launch(&[2, 3], &[1, 2, 3]);
    operator.wait_for_members(|view| view["members"][1]["problem"].to_string().contains("does not require TLS"));
    let undo = "synod members remove 3; synod members add --replica 2=db2:7001 || true";
    assert_taken_back(&mut operator, "replace 2 3=db3:7001", undo, "n3 is less secure");
    operator.wait_for_members(|view| view["members"][1]["id"] == 2 && view["members"][2].is_null());

    // It needs no users file, because it gets the users from the cluster.
    start_with(&mut operator, &[]);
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

/// `advertised-address-needs-proof`
#[test]
fn nodes_that_advertise_a_wrong_address_keep_the_one_that_works() {
    let cluster = support::start_cluster_within(0, 3, &[]);
    let mut operator = Operator { cluster };
    operator.cluster.set_uses_join(true);
    // These ports refuse connections, and no other test can take them.
    let decoys: [_; 3] = std::array::from_fn(|_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let bound = socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into());
        bound.expect("a port is free");
        let address = socket.local_addr().ok().and_then(|address| address.as_socket());
        (socket, address.expect("it is bound"))
    });
    let wrong = |id: u16| decoys[usize::from(id) - 1].1;
    let launch = |operator: &mut Operator, id: u16| {
        let advertise = format!("--advertise={}", wrong(id));
        // The debug port would follow from the decoy's port, and another program may have it.
        let flags = support::SMALL.iter().map(|flag| (*flag).into()).chain([advertise, "--debug-listen=off".into()]);
        operator.cluster.set_flags(flags.collect());
        operator.launch(&[id], &[1]);
    };
    for id in 1..=3 {
        launch(&mut operator, id);
    }
    operator.run("synod init 1=db1:7001 2=db2:7001");
    let replace = "synod members replace 2 3=db3:7001";
    let shown = operator.run(replace);
    assert!(shown.contains("voters n1 n3;"), "{shown}");
    operator.run(replace);

    operator.stop(3);
    launch(&mut operator, 3);
    for (at, id) in [(0, 1), (1, 3)] {
        let address = operator.cluster.address(id);
        let problem = format!("advertises {}", wrong(id));
        operator.wait_for_members(|view| {
            view["members"][at]["address"] == address.to_string() && view["members"][at]["problem"] == problem
        });
    }
}

/// `voter-is-reached-at-its-address`
#[test]
fn a_node_that_is_reached_only_by_a_guess_is_named_and_does_not_become_a_voter() {
    let mut operator = Operator { cluster: support::start_cluster_within(0, 2, &support::LONG_ELECTION_TIMEOUT) };
    operator.cluster.set_uses_join(true);
    operator.launch(&[1], &[1]);
    operator.run("synod init 1=db1:7001");
    operator.wait_for_members(|view| view["complete"] == true);
    let real = operator.cluster.address(2);
    let wrong = SocketAddr::from(([127, 0, 0, 9], real.port()));
    let launch = |operator: &mut Operator, advertise: SocketAddr| {
        let flags = support::SMALL.iter().map(|flag| (*flag).into()).chain([format!("--advertise={advertise}")]);
        operator.cluster.set_flags(flags.collect());
        operator.launch(&[2], &[1]);
    };
    launch(&mut operator, wrong);
    let add = operator.spawn(&format!("synod --timeout 100s members add 2={wrong}"));
    let problem = format!("is reached only by a guess, at {real}: its address {wrong} does not lead to it");
    operator.wait_for_members(|view| {
        assert_ne!(view["members"][1]["role"], "voter");
        view["members"][1]["problem"] == problem && view["waits_for"] == format!("n2 {problem}")
    });
    let (_, shown) = operator.try_run("synod doctor");
    assert!(shown.contains(&format!("node 1: it reaches node 2 only by a guess, at {real}: {wrong} does")), "{shown}");

    operator.stop(2);
    launch(&mut operator, real);
    let (status, shown) = operator.wait(add);
    assert!(status.success() && shown.contains("voters n1 n2;"), "{shown}");
}

/// Passes all connections on to `target`, until that refuses one.
fn forward(listener: &TcpListener, target: SocketAddr) -> io::Result<()> {
    loop {
        let (outer, _) = listener.accept()?;
        let inner = TcpStream::connect(target)?;
        for (mut from, mut to) in [(outer.try_clone()?, inner.try_clone()?), (inner, outer)] {
            thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
        }
    }
}

#[test]
#[ignore = "make test-members"]
fn late_address_ends_the_guess() {
    let mut operator = Operator::init(4, &[]);
    let real = operator.cluster.address(4);
    let late = SocketAddr::from(([127, 0, 0, 9], real.port()));
    let flags = support::SMALL.iter().chain(&support::LONG_ELECTION_TIMEOUT).map(|flag| (*flag).into());
    operator.cluster.set_flags(flags.chain([format!("--advertise={late}")]).collect());
    operator.launch(&[4], &[1, 2, 3]);
    let add = operator.spawn(&format!("synod --timeout 100s members add 4={late}"));
    for id in 1..=3 {
        operator.cluster.wait_for_status(id, |status| status["guessed_links"][0]["id"] == 4);
    }

    let listener = TcpListener::bind(late).expect("the port is reserved");
    thread::spawn(move || forward(&listener, real));
    let (status, shown) = operator.wait(add);
    assert!(status.success() && shown.contains("voters n1 n2 n3 n4;"), "{shown}");
    for id in 1..=3 {
        operator.cluster.wait_for_status(id, |status| status["guessed_links"] == serde_json::json!([]));
    }
}
