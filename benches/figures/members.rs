//! Measures for how long a change of members or of the leader stalls writes.
//!
//! Three voters and a read replica run under the load of `failover`. In each change, the replica becomes a voter and a
//! voter becomes the replica, which takes two configurations. The figures are the longest time without any acknowledged
//! write, and the slowest write, from just before the request until shortly after the change is complete.

use crate::failover::{COLUMNS, Load, WRITES, print};
use crate::figure::head;
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{NodeFlags, SEGMENT};
use crate::support::{self, TestCluster};
use serde_json::{Value, json};
use std::time::Duration;
use synod::client::Options;
use synod::client::blocking::{Client, MemberRole, MemberView, MembersOp, MembersView, NewMember};
use synod::paxos::NodeId;

/// The number of changes.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Changes of each kind
    #[arg(long, env = "CHANGES", default_value_t = 50)]
    changes: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Time after a change in which the last clients find the leader.
const WINDOW: Duration = Duration::from_millis(500);
/// After a longer stall, the log of the nodes is printed. A change should take about five syncs or round trips.
const LOGGED_MS: f64 = 100.0;
/// Time limit of one change.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// The name of a kind of change, and its request.
type Kind = (&'static str, fn(&MembersView) -> MembersOp);

const KINDS: [Kind; 4] = [
    ("no change", |_| MembersOp::List),
    ("leader transfer", |view| MembersOp::Leader(follower(view))),
    ("a follower is replaced", |view| swap(view, follower(view))),
    ("the leader is replaced", |view| swap(view, view.leader.expect("it has answered"))),
];

fn follower(view: &MembersView) -> NodeId {
    let is_follower = |member: &&MemberView| member.role == MemberRole::Voter && Some(member.node) != view.leader;
    view.members.iter().find(is_follower).expect("there are three voters").node
}

/// Exchanges the roles of `voter` and the read replica.
fn swap(view: &MembersView, voter: NodeId) -> MembersOp {
    let changed = view.members.iter().filter(|member| member.node == voter || member.role == MemberRole::Learner);
    let add = changed.map(|member| NewMember {
        node: member.node,
        address: member.address.clone(),
        role: if member.node == voter { MemberRole::Learner } else { MemberRole::Voter },
    });
    MembersOp::Change { add: add.collect(), remove: Vec::new() }
}

/// Makes one change, and reads the nodes' logs meanwhile.
fn change(cluster: &mut TestCluster, client: &mut Client, op: impl Fn(&MembersView) -> MembersOp) {
    let seen = client.members().expect("the cluster serves");
    let changed =
        client.change_members(&seen, op(&seen), Some(CHANGE_MAX), |_, _| cluster.rest(Duration::from_millis(1)));
    changed.expect("the change is possible");
    cluster.rest(WINDOW);
}

/// Starts three voters and a read replica.
fn start(flags: &[String]) -> (TestCluster, Client) {
    let flags: Vec<&str> = SEGMENT.into_iter().chain(flags.iter().map(String::as_str)).collect();
    let mut cluster = support::start_cluster_within(3, 4, &[&flags[..], &support::SHORT_ELECTION_TIMEOUT].concat());
    cluster.set_listed(vec![1, 2, 3, 4]);
    cluster.start_node(4).expect("the node can be started");
    let (options, security) = (Options::random(), cluster.security());
    let (options, security) = (options.expect("randomness"), security.expect("the certificates are there"));
    let mut client = Client::connect_with(&cluster.addresses(), options, security).expect("a client");
    let is_current = |view: MembersView| view.members.iter().all(|member| member.problem.is_empty());
    let has_settled = cluster.wait_until(CHANGE_MAX, |_| client.members().is_ok_and(is_current));
    assert!(has_settled, "the founders are not current");
    let replica = NewMember { node: NodeId(4), address: cluster.address(4).to_string(), role: MemberRole::Learner };
    change(&mut cluster, &mut client, |_| MembersOp::Change { add: vec![replica.clone()], remove: Vec::new() });
    (cluster, client)
}

/// Measures one kind of change on a cluster of its own, and prints the results.
fn measure((name, op): Kind, args: &Args) -> (String, Value) {
    let (mut cluster, mut client) = start(&args.flags.list());
    let mut load = Load::start(&cluster, WRITES);
    cluster.rest(WINDOW);
    let (mut silences, mut slowest) = (Vec::new(), Vec::new());
    for _ in 0..args.changes {
        load.receive();
        load.results.clear();
        let (from, logged) = (now(), cluster.log().len());
        change(&mut cluster, &mut client, op);
        let silence = load.silence(from, now());
        if silence > LOGGED_MS {
            eprintln!("{name}: {silence:.0} ms\n{}", cluster.log()[logged..].join("\n"));
        }
        silences.push(silence);
        slowest.push(load.latencies(from, now()).at(1.0));
    }
    let failed = load.failed();
    load.finish();
    print(&format!("{name}: no write acknowledged"), &silences);
    print(&format!("{name}: slowest write"), &slowest);
    assert_eq!(failed, 0, "{name}: writes have failed");
    (name.into(), json!({ "silences_ms": silences, "slowest_ms": slowest }))
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    println!("{} putting clients, three voters and a read replica\n\n{}", WRITES.clients, head(&COLUMNS));
    let results = KINDS.map(|kind| measure(kind, args));
    args.json.write(&Value::Object(results.into_iter().collect()));
}
