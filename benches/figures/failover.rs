//! How node failures and changes of members stall 64 writing clients.
//!
//! *Outage*: the time from just before a kill to the end of the first write that began after the process had ended. So no
//! reply of the killed process counts, and the outage includes the duration of one write. *Silence*: the longest time
//! without any acknowledged write.
//!
//! The table `members` measures the pause of a change: the configuration, the no-ops up to the switch, the new ballot, its
//! promises, and the barrier each take a sync or a round trip.

use crate::background::{Writes, answer_all, beside};
use crate::cluster::{Cluster, KEYS, TIMEOUT};
use crate::conditions::Wrapper;
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::{Figures, millis};
use crate::now;
use crate::settings::Settings;
use rustix::process::Signal;
use std::time::Duration;
use synod::client::blocking::{MemberRole, MemberView, MembersOp, MembersView, NewMember};
use synod::paxos::NodeId;
use synod::wire::RequestOp;

const OUTAGE: &str = "outage, ms";
const SILENCE: &str = "silence, ms";
/// Time of load without an event: first as a warm-up, then as a baseline, and after a change of members.
const QUIET: Duration = Duration::from_millis(500);
/// Time after a failure, and after a restart, in which latencies are measured.
const WINDOW: Duration = Duration::from_secs(1);
/// After a longer stall, the log of the nodes is printed. A change should take about five syncs or round trips.
const LOGGED_MS: f64 = 100.0;
/// Time limit of one change.
const CHANGE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    LeaderKilled,
    /// It hands over its leadership.
    LeaderStopped,
    FollowerKilled,
}

fn under_load<T>(cluster: &mut Cluster, event: impl FnOnce(&mut Cluster) -> T) -> (Writes, T) {
    let mut pool = cluster.pool(64);
    answer_all(&mut pool, (0..64).map(|_| RequestOp::Get { key: "connect".into() }), TIMEOUT);
    beside(
        |work| Writes::run(pool, KEYS, 256, work),
        || {
            cluster.rest(QUIET);
            event(cluster)
        },
    )
}

/// Ends a node under load, and starts it again.
pub(crate) fn fail(cluster: &mut Cluster, failure: Failure) -> Figures {
    let (writes, [calm, failed, gone, started, back]) = under_load(cluster, |cluster| {
        let node = if failure == Failure::FollowerKilled {
            cluster.follower()
        } else {
            cluster.wait_for_leader()
        };
        let calm = now();
        cluster.rest(QUIET);
        let failed = now();
        if failure == Failure::LeaderStopped {
            assert!(cluster.signal(node, Signal::TERM), "the leader runs");
            cluster.wait_for_end(node);
        } else {
            cluster.kill(node);
        }
        let gone = now();
        cluster.rest(WINDOW);
        cluster.wait_for_leader();
        let started = now();
        cluster.start_node(node).expect("the node can be started");
        cluster.rest(WINDOW);
        let back = now();
        cluster.catch_up(node, |_| {});
        [calm, failed, gone, started, back]
    });
    let silence = writes.silence_ms(failed, started);
    let mut figures = match failure {
        Failure::LeaderKilled => {
            Figures::of(OUTAGE, millis(writes.first_end_after(gone) - failed)).and(SILENCE, silence)
        }
        _ => Figures::of(SILENCE, silence),
    };
    for (p99, longest, from, to) in [
        ("p99 before", "longest before", calm, failed),
        ("p99 after", "longest after", failed, started),
        ("p99 at its restart", "longest at its restart", started, back),
    ] {
        let latencies = writes.latencies(from, to);
        figures = figures.and(p99, latencies.at(0.99)).and(longest, latencies.at(1.0));
    }
    figures.and("failed writes", writes.failed.into())
}

pub(crate) fn failover(settings: &Settings, driver: &mut Driver) {
    let mut cluster = Cluster::start(settings, &[]);
    let kills = settings.kills.unwrap_or(11);
    let killed = driver.alone(kills, "leader killed", || fail(&mut cluster, Failure::LeaderKilled));
    for (name, failure) in [("leader stopped", Failure::LeaderStopped), ("follower killed", Failure::FollowerKilled)] {
        driver.alone(settings.rounds_or(5), name, || fail(&mut cluster, failure));
    }
    driver.check("kill -9 of the leader to the next write: median, ms", killed.spread(OUTAGE).median(), AtMost(100.0));
    driver.check("the same: longest, ms", killed.spread(OUTAGE).max(), AtMost(400.0));
}

/// The name of a kind of change, and its request.
type Change = (&'static str, fn(&MembersView) -> MembersOp);

const CHANGES: [Change; 4] = [
    ("no change", |_| MembersOp::List),
    ("leader transfer", |view| MembersOp::Leader(follower(view))),
    ("a follower is replaced", |view| swap(view, follower(view))),
    ("the leader is replaced", |view| swap(view, view.leader.expect("it has answered"))),
];

fn follower(view: &MembersView) -> NodeId {
    let is_follower = |member: &&MemberView| member.role == MemberRole::Voter && Some(member.node) != view.leader;
    view.members.iter().find(is_follower).expect("there are three voters").node
}

/// Exchanges the roles of `voter` and the read replica, which takes two configurations.
fn swap(view: &MembersView, voter: NodeId) -> MembersOp {
    let changed = view.members.iter().filter(|member| member.node == voter || member.role == MemberRole::Learner);
    let add = changed.map(|member| NewMember {
        node: member.node,
        address: member.address.clone(),
        role: if member.node == voter { MemberRole::Learner } else { MemberRole::Voter },
    });
    MembersOp::Change { add: add.collect(), remove: Vec::new() }
}

/// Makes one change, and waits until the last clients have found the leader.
fn change(cluster: &mut Cluster, op: impl Fn(&MembersView) -> MembersOp) {
    let mut client = cluster.client();
    let seen = client.members().expect("the cluster serves");
    let rest = Duration::from_millis(1);
    client.change_members(&seen, op(&seen), Some(CHANGE_MAX), |_, _| cluster.rest(rest)).expect("the change works");
    cluster.rest(QUIET);
}

fn start_with_replica(settings: &Settings) -> Cluster {
    let mut cluster = Cluster::launch(Wrapper::new(&[], &[], &settings.synodd()), (3, 4), &settings.flags(&[]));
    cluster.wait_until_settled();
    cluster.set_listed(vec![1, 2, 3, 4]);
    cluster.start_node(4).expect("the node can be started");
    let mut client = cluster.client();
    let is_current = |view: MembersView| view.members.iter().all(|member| member.problem.is_empty());
    cluster.wait_for("the founders are current", |_| client.members().is_ok_and(is_current));
    let replica = NewMember { node: NodeId(4), address: cluster.address(4).to_string(), role: MemberRole::Learner };
    change(&mut cluster, |_| MembersOp::Change { add: vec![replica.clone()], remove: Vec::new() });
    cluster
}

/// Three voters and a read replica. Each kind of change has a cluster of its own.
pub(crate) fn members(settings: &Settings, driver: &mut Driver) {
    for (name, op) in CHANGES {
        let mut cluster = start_with_replica(settings);
        driver.alone(settings.changes.unwrap_or(50), name, || {
            let logged = cluster.log().len();
            let (writes, (from, (), to)) = under_load(&mut cluster, |cluster| (now(), change(cluster, op), now()));
            assert_eq!(writes.failed, 0, "{name}: writes have failed");
            let silence = writes.silence_ms(from, to);
            if silence > LOGGED_MS {
                eprintln!("{name}: {silence:.0} ms\n{}", cluster.log()[logged..].join("\n"));
            }
            Figures::of(SILENCE, silence).and("slowest write, ms", writes.latencies(from, to).at(1.0))
        });
    }
}
