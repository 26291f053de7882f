//! Leaders that have lost their majority. Random faults rarely produce these schedules.

use crate::cluster::{ALL, Cluster, others};

#[test]
fn leader_without_a_majority_answers_no_read() {
    let mut cluster = Cluster::started();
    let (leader, _) = cluster.ask(&ALL, "put color blue");
    let mut session = cluster.connect(leader);
    cluster.kill(&others(leader));

    // For all that the leader knows, the others have elected a successor and changed the key.
    let answer = session.ask("get color");
    assert!(answer.starts_with("not done"), "{answer}");
}

#[test]
fn deposed_leader_acknowledges_no_replaced_write() {
    let mut cluster = Cluster::started();
    let (leader, _) = cluster.ask(&ALL, "put color blue");
    let mut session = cluster.connect(leader);
    cluster.kill(&others(leader));
    session.send("put shape round");
    cluster.connect(leader).ask("help"); // the leader has now read the earlier connection, too

    // A successor that knows nothing of the proposal fills its slot.
    cluster.signal(leader, "STOP");
    cluster.start(&others(leader));
    cluster.ask(&others(leader), "put color green");
    cluster.signal(leader, "CONT");

    let answer = session.receive();
    assert!(answer.starts_with("unknown") || answer.starts_with("not done"), "{answer}");
    assert_eq!(cluster.answer("get shape"), "not found");
}

#[test]
fn retry_at_another_leader_runs_once() {
    let mut cluster = Cluster::started();
    let (_, first_answer) = cluster.ask(&ALL, "once 7 1 put color blue");
    let (leader, _) = cluster.ask(&ALL, "put color green");
    cluster.kill(&[leader]);

    let ask = |line| cluster.ask(&others(leader), line).1;
    assert_eq!(ask("once 7 1 put color blue"), first_answer);
    assert_eq!(ask("get color"), "value green");

    assert!(ask("once 7 2 put color red").starts_with("ok"));
    assert!(ask("once 7 1 put color blue").contains("forgotten"));
    assert_eq!(ask("get color"), "value red");
}
