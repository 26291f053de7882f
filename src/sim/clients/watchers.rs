//! Clients that watch a range, and do nothing else.
//!
//! Each one has the client's real state machine. After the end of a watch, and after its own death, it goes on from the
//! last revision that it knows, like a program that keeps its position. Two things are checked (`checks::watches`): what
//! each node sends for each request, and what the state machine makes of that.

use super::client::{Mix, SimClient};
use super::library::{Library, Program};
use crate::checks::WatchPosition;
use crate::cluster::Cluster;
use crate::network::Host;
use crate::options::Options;
use crate::prng::{Prng, Stream};
use crate::queue::Event;
use crate::report::Violation;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_client::End;
use synod_client::machine::Input as ClientInput;
use synod_engine::machine::PROGRESS_EVERY;
use synod_proto::kv::typed::TypedValue;
use synod_proto::kv::{KeyChanges, Range as KeyRange, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Maximum number of watching clients that a seed draws.
const WATCHERS_MAX: usize = 2;
/// The names of their random streams begin here, whatever the number of other clients.
const FIRST_NAME: usize = 1 << 16;
/// Longest pause between two watches of a client, microseconds.
const PAUSE_US: u64 = 200_000;
/// Longest time that a restless client keeps a watch, microseconds.
const RESTLESS_US: u64 = 6_000_000;
/// A client that is not restless ends its watch, and begins the next, after one in this many lists of changes.
const ENDS_ITSELF: u32 = 30;
/// No run is as long.
const FOREVER: Duration = Duration::from_secs(86_400);
/// After the faults, a client has all changes of its range within this time, even if its node stays cut off.
const PATIENCE: Duration = Duration::from_secs(5);
/// Each further node that stays cut off may cost a connect timeout and a backoff.
const PATIENCE_PER_NODE: Duration = Duration::from_millis(1500);

/// All watching clients of a run, by the index of the client.
#[derive(Debug, Default)]
pub(crate) struct Watchers(BTreeMap<usize, Watcher>);

#[derive(Debug)]
struct Watcher {
    position: WatchPosition,
    /// The operation of the state machine; `None`: another one begins soon.
    token: Option<u64>,
    last_token: u64,
    /// It ends its watch, or dies, after some seconds.
    is_restless: bool,
    /// It was told that changes are lost, and no watch has answered it since.
    is_starting_over: bool,
    rng: Rng,
}

/// The watching clients of a seed. The other clients come before them.
pub(crate) fn clients(options: &Options, prng: Prng) -> Vec<SimClient> {
    let drawn = prng.stream(Stream::Shape, 0, 2).usize(0..=WATCHERS_MAX);
    let count = options.watchers.unwrap_or(drawn);
    let mix = Mix::draw(1, &mut prng.stream(Stream::Shape, 0, 3)); // it is never used
    let names = FIRST_NAME..FIRST_NAME + count;
    names.map(|name| SimClient::new(name, 0, options.size(), mix.clone(), prng)).collect()
}

impl Watchers {
    /// These clients watch something.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster, clients: Range<usize>) {
        cluster.watchers = clients.clone();
        for (client, name) in clients.zip(FIRST_NAME as u64..) {
            let mut rng = cluster.prng.stream(Stream::Client, name, u64::MAX - 1);
            let range = range(&mut rng);
            cluster.log_at(Host::Client(client), || format!("watches {range:?}"));
            let watcher = Watcher {
                position: WatchPosition::new(range, 0),
                token: None,
                last_token: 0,
                is_restless: rng.bool(),
                is_starting_over: false,
                rng,
            };
            self.0.insert(client, watcher);
            self.watch_within(cluster, client, PAUSE_US);
        }
    }

    fn watch_within(&mut self, cluster: &mut Cluster, client: usize, most_us: u64) {
        let generation = cluster.clients[client].generation;
        let Some(watcher) = self.0.get_mut(&client) else {
            return;
        };
        let pause = Duration::from_micros(watcher.rng.u64(0..most_us));
        let lane = 0;
        let event = Event::Submit { client, generation, lane };
        cluster.queue.push(cluster.now + pause, event);
    }

    /// Whether every watch has reached `revision`. After the faults, it must have the changes of its range within
    /// `patience` (`watch-leaves-lost-node`). If only other keys have changed, it may take until the next progress
    /// report.
    pub(crate) fn know_all(
        &self,
        cluster: &Cluster,
        revision: u64,
        patience: Duration,
        waited: Duration,
    ) -> Result<bool, Violation> {
        if self.0.values().all(|watcher| watcher.position.after >= revision && !watcher.is_starting_over) {
            return Ok(true);
        }
        let lacks_change = |watcher: &Watcher| cluster.shared.checks.borrow().lacks_change(&watcher.position, revision);
        if waited > patience + PROGRESS_EVERY || waited > patience && self.0.values().any(lacks_change) {
            let known = Vec::from_iter(self.0.values().map(|watcher| watcher.position.after));
            let text = format!("after {waited:?}, clients know all changes up to {known:?}, of {revision}");
            return Err(Violation { rule: "liveness", text });
        }
        Ok(false)
    }
}

impl Program for Watchers {
    /// Begins the client's next watch, and ends the one that it has. A restless client may die instead.
    fn on_due(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        _: usize,
    ) -> Result<(), Violation> {
        let Some(watcher) = self.0.get_mut(&client) else {
            return Ok(());
        };
        if watcher.is_restless && watcher.token.is_some() && watcher.rng.bool() {
            return library.crash(cluster, client, self);
        }

        watcher.last_token += 1;
        let token = watcher.last_token;
        let range = watcher.position.range.clone();
        let after = watcher.position.after;
        let earlier = watcher.token.replace(token);
        let is_restless = watcher.is_restless;
        if let Some(token) = earlier {
            library.input(cluster, client, ClientInput::Unwatch { token }, self)?;
        }

        let submitted =
            ClientInput::Submit { token, op: RequestOp::Watch { range, after }, deadline: cluster.now + FOREVER };
        // After the faults, a watch gets the time to ask every node for its history, including those that stay cut off.
        if is_restless && cluster.liveness_phase.is_none() {
            self.watch_within(cluster, client, RESTLESS_US);
        }
        library.input(cluster, client, submitted, self)
    }

    fn on_finished(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        token: u64,
        end: &End,
    ) -> Result<(), Violation> {
        let Some(watcher) = self.0.get_mut(&client) else {
            return Ok(());
        };
        if watcher.token != Some(token) {
            return Err(Violation {
                rule: "watch-without-gaps",
                text: format!("{} has ended a watch, and is told {end:?}", Host::Client(client)),
            });
        }

        let event = match end {
            End::Done(Served::Changes(list)) => {
                watcher.is_starting_over = false;
                let range = watcher.position.range.clone();
                let after = watcher.position.after;
                let who = Host::Client(client).to_string();
                let checked = cluster.shared.checks.borrow_mut().check_changes(&who, &mut watcher.position, list);
                cluster.shared.checks.borrow().unless_ignored(checked)?;
                cluster.shared.counts.borrow_mut().marks("changes watched", list.changes.len() as u64);
                let large_writes = list.writes.iter().filter(|write| write.first < write.last).count();
                cluster.shared.counts.borrow_mut().marks("large writes watched", large_writes as u64);
                cluster.shared.counts.borrow_mut().marks("emptied ranges watched", list.emptied.len() as u64);

                if !watcher.is_restless && watcher.rng.u32(0..ENDS_ITSELF) == 0 {
                    self.watch_within(cluster, client, PAUSE_US);
                }
                // A history has a delete for each key.
                if list.revision > after && !range.reports_emptied {
                    let list = without_tags(list.clone(), range.content);
                    library.record_list(cluster, client, &RequestOp::Watch { range, after }, &list)?;
                }
                return Ok(());
            }
            // The changes are lost, and a real program reads the range again. During the faults, this client continues
            // from the oldest change on offer instead, to test that. But a short history can outrun it for ever.
            End::Done(Served::Compacted { after }) => {
                let current = cluster.shared.checks.borrow().revision();
                watcher.position.after = if cluster.liveness_phase.is_some() { current } else { *after };
                watcher.is_starting_over = true;
                "watches compacted"
            }
            _ => "watches refused",
        };

        watcher.token = None;
        cluster.log_at(Host::Client(client), || format!("has its watch ended: {end}"));
        cluster.shared.counts.borrow_mut().mark(event);
        self.watch_within(cluster, client, PAUSE_US);
        Ok(())
    }

    fn on_replaced(&mut self, cluster: &mut Cluster, client: usize) {
        if let Some(watcher) = self.0.get_mut(&client) {
            watcher.token = None;
            self.watch_within(cluster, client, PAUSE_US);
        }
    }
}

/// The time after the faults within which every watch must have the changes of its range.
pub(crate) fn patience(cluster: &Cluster) -> Duration {
    let further_nodes = (cluster.nodes.len() - cluster.majority().len()).saturating_sub(1);
    PATIENCE + PATIENCE_PER_NODE * further_nodes as u32
}

/// Keys of plain operations, of transactions, or all.
fn range(rng: &mut Rng) -> KeyRange {
    let key = |rng: &mut Rng| format!("{}{}", ["k", "t"][rng.usize(0..2)], rng.u8(0..4));
    let range = match rng.u8(0..4) {
        0 => KeyRange::of_key(key(rng)),
        1 => KeyRange { start: key(rng).into(), ..KeyRange::default() },
        _ => KeyRange::of_prefix(["", "", "k", "t"][rng.usize(0..4)]),
    };

    let content =
        [RangeContent::Values, RangeContent::Tagged, RangeContent::Keys, RangeContent::Transitions][rng.usize(0..4)];
    let reports_emptied = !content.has_previous() && rng.clone().bool();
    let range = KeyRange { content, reports_emptied, ..range };
    if content != RangeContent::Values && rng.clone().u8(0..4) > 0 {
        range.with_details()
    } else {
        range
    }
}

/// Converts a list to the plain values that a history has, in which a collection is empty.
fn without_tags(mut list: KeyChanges, content: RangeContent) -> KeyChanges {
    for change in &mut list.changes {
        let plain = match content {
            RangeContent::Transitions => change.transition().map(|transition| transition.change),
            RangeContent::DetailedTransitions => {
                change.detailed_transition().map(|detailed| detailed.transition.change)
            }
            RangeContent::Details => change.split_details().map(|(_, rest)| rest),
            _ => continue,
        };
        *change = plain.expect("it was checked");
    }

    if !matches!(content, RangeContent::Values | RangeContent::Keys | RangeContent::Count) {
        for value in list.changes.iter_mut().flat_map(|change| &mut change.value) {
            *value = match TypedValue::from_tagged(value) {
                TypedValue::String(plain) => plain,
                TypedValue::Collection(_) => Default::default(),
            };
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;
    use crate::{FaultSet, Transcript};
    use synod_paxos::time::Time;

    /// Makes the node of a watch fail, and checks that the watch is up to date again within the promised time.
    fn leaves_node_after(fail: fn(&mut World, usize)) {
        for seed in 1..=6 {
            let options = Options {
                nodes: Some(3),
                faults: FaultSet::NONE,
                clients: Some(1),
                lanes: Some(1),
                watchers: Some(1),
                lockers: Some(0),
                redis_clients: Some(0),
                http_clients: Some(0),
                users: Some(false),
                read_lease: Some(Duration::ZERO),
                ..Options::new(seed)
            };
            let mut world = World::new(&options, Transcript::default());
            for watcher in world.clients.watchers.0.values_mut() {
                watcher.is_restless = false;
                watcher.position.range = KeyRange::default();
            }
            let node_of_watch = |world: &World| {
                let serves = |machine: &synod_engine::machine::Machine| machine.watched().next().is_some();
                world.cluster.nodes.iter().position(|node| node.machine().is_some_and(serves))
            };
            let check = |ran: Result<(), Violation>| ran.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
            check(world.run_to(Time::from_millis(2_000)));
            let node = node_of_watch(&world).unwrap_or_else(|| panic!("seed {seed}: nobody serves the watch"));
            fail(&mut world, node);
            let failed_at = world.cluster.now;
            let before = world.cluster.shared.checks.borrow().revision();
            check(world.run_to(failed_at + PATIENCE - Duration::from_millis(500)));
            let revision = world.cluster.shared.checks.borrow().revision();
            assert!(revision > before, "seed {seed}: nothing was written");
            check(world.run_to(failed_at + PATIENCE));
            let mut watchers = world.clients.watchers.0.values();
            assert!(watchers.all(|watcher| watcher.position.after >= revision), "seed {seed}");
        }
    }

    #[test]
    fn a_watch_leaves_a_node_that_is_cut_off() {
        leaves_node_after(|world, node| {
            for other in (0..world.cluster.nodes.len()).filter(|other| *other != node) {
                world.cluster.network.cut_link(node, other, world.cluster.now);
                world.cluster.network.cut_link(other, node, world.cluster.now);
            }
        });
    }

    #[test]
    fn a_watch_leaves_a_node_that_is_paused() {
        leaves_node_after(|world, node| world.cluster.nodes[node].paused_until = world.cluster.now + FOREVER);
    }
}
