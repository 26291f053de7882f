//! A large string through snapshots, restarts and the change to protocol version 7. The checker compares all digests.

use crate::support::seeds::seed;
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_sim::Scenario;

const MOMENT: Duration = Duration::from_secs(5);

fn edit(scenario: &mut Scenario, offset: usize) {
    let socket = scenario.connect(NodeId(1), Port::Redis);
    scenario.send(socket, format!("SETRANGE zbitmap {offset} edit\r\n").as_bytes());
    scenario.run_for(MOMENT);
    assert_eq!(scenario.receive(socket), b":20004\r\n");
}

/// The node starts from a new snapshot, so it holds the string in one piece. It then applies a write of another key.
fn restart(scenario: &mut Scenario, node: NodeId) {
    scenario.command(node, "snapshot", MOMENT);
    scenario.run_for(MOMENT);
    scenario.kill(node);
    scenario.start(node);
    scenario.run_for(MOMENT);
    scenario.command(node, "incr restarts", MOMENT);
}

/// No build of version 6 can connect, so a single node leaves the old data.
#[test]
fn large_string_of_stored_data_gets_its_sum() {
    let node = NodeId(1);
    let mut scenario = Scenario::new(1, seed());
    scenario.change_settings(|settings| settings.version = 6);
    scenario.run_for(MOMENT);
    edit(&mut scenario, 20_000);
    assert!(scenario.count("large string before version 7") > 0 && scenario.count("summed pages") == 0);

    scenario.change_settings(|settings| settings.version = PROTOCOL_VERSION_MAX);
    for offset in [2_046, 4_094] {
        restart(&mut scenario, node);
        edit(&mut scenario, offset);
    }

    for event in ["large string across an upgrade", "summed pages", "summed string from a snapshot"] {
        assert!(scenario.count(event) > 0, "{event}");
    }
}

/// The checker compares the memory that each node takes for an edit with what the leader has admitted.
#[test]
fn restarted_nodes_edit_within_the_admitted_memory() {
    let mut scenario = Scenario::new(3, seed());
    scenario.run_for(MOMENT);
    edit(&mut scenario, 20_000);

    for node in scenario.ids() {
        restart(&mut scenario, node);
        edit(&mut scenario, 2_046);
        assert_eq!(scenario.machine(node).unwrap().applier().largest_drafts().1, 4_096, "{node} has changed two pages");
    }
}
