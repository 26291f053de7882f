//! Clients that watch a range, and do nothing else.
//!
//! Each one has the client's real state machine. After the end of a watch, and after its own death, it goes on from the
//! last revision that it knows, like a program that keeps its position. Two things are checked (`checks::watches`): what
//! each node sends for each request, and what the state machine makes of that.

use super::checks::WatchPosition;
use super::client::{Mix, SimClient};
use super::network::Host;
use super::options::Options;
use super::prng::{Prng, Stream};
use super::queue::Event;
use super::report::Violation;
use super::world::World;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_client::End;
use synod_client::machine::Input as ClientInput;
use synod_engine::machine::PROGRESS_EVERY;
use synod_proto::kv::typed::TypedValue;
use synod_proto::kv::{KeyChanges, Range as KeyRange, RangeContent};
use synod_proto::wire::{Frame, Outcome, Reply, Request, RequestOp, Served};

/// Most watching clients of a run.
const WATCHERS_MAX: usize = 2;
/// The names of their random streams begin here, whatever the number of other clients.
const FIRST_NAME: usize = 1 << 16;
/// Longest pause between two watches of a client, microseconds.
const PAUSE_US: u64 = 200_000;
/// Longest time that a restless client keeps a watch, microseconds.
const RESTLESS_US: u64 = 6_000_000;
/// After one list in this number, another client ends its watch and begins the next.
const ENDS_ITSELF: u32 = 30;
/// No run is as long.
const FOREVER: Duration = Duration::from_secs(86_400);
/// After the faults, a client has all changes of its range within this time, even if its node stays cut off.
const PATIENCE: Duration = Duration::from_secs(5);
/// Each further node that stays cut off may cost a connect timeout and a backoff.
const PATIENCE_PER_NODE: Duration = Duration::from_millis(1500);

/// All watches of a run.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// By the index of the client.
    watchers: BTreeMap<usize, Watcher>,
    /// What the node of each request has sent, by connection and request id.
    requests: BTreeMap<(u64, u64), WatchPosition>,
}

#[derive(Debug)]
struct Watcher {
    position: WatchPosition,
    /// The operation of the state machine; `None`: another one begins soon.
    token: Option<u64>,
    last_token: u64,
    /// It ends its watch, or dies, after some seconds.
    is_restless: bool,
    rng: Rng,
}

/// The watching clients of a seed. The other clients come before them.
pub(super) fn clients(options: &Options, prng: Prng) -> Vec<SimClient> {
    let drawn = prng.stream(Stream::Shape, 0, 2).usize(0..=WATCHERS_MAX);
    let count = options.watchers.unwrap_or(drawn);
    let mix = Mix::draw(1, &mut prng.stream(Stream::Shape, 0, 3)); // it is never used
    let names = FIRST_NAME..FIRST_NAME + count;
    names.map(|name| SimClient::new(name, 0, options.size(), mix.clone(), prng)).collect()
}

impl World {
    /// These clients watch something.
    pub(super) fn begin_watches(&mut self, clients: Range<usize>) {
        for (client, name) in clients.zip(FIRST_NAME as u64..) {
            let mut rng = self.prng.stream(Stream::Client, name, u64::MAX - 1);
            let range = range(&mut rng);
            self.log_at(Host::Client(client), || format!("watches {range:?}"));
            let watcher = Watcher {
                position: WatchPosition { range, after: 0 },
                token: None,
                last_token: 0,
                is_restless: rng.bool(),
                rng,
            };
            self.watches.watchers.insert(client, watcher);
            self.watch_within(client, PAUSE_US);
        }
    }

    pub(super) fn is_watcher(&self, client: usize) -> bool {
        self.watches.watchers.contains_key(&client)
    }

    fn watch_within(&mut self, client: usize, most_us: u64) {
        let generation = self.clients[client].generation;
        let Some(watcher) = self.watches.watchers.get_mut(&client) else {
            return;
        };
        let pause = Duration::from_micros(watcher.rng.u64(0..most_us));
        let lane = 0;
        let event = Event::Submit { client, generation, lane };
        self.queue.push(self.now + pause, event);
    }

    /// A watching client was replaced.
    pub(super) fn watch_again(&mut self, client: usize) {
        if let Some(watcher) = self.watches.watchers.get_mut(&client) {
            watcher.token = None;
            self.watch_within(client, PAUSE_US);
        }
    }

    /// Begins a watch. The client ends the one that it has, or dies.
    pub(super) fn watch(&mut self, client: usize) -> Result<(), Violation> {
        let Some(watcher) = self.watches.watchers.get_mut(&client) else {
            return Ok(());
        };
        if watcher.is_restless && watcher.token.is_some() && watcher.rng.bool() {
            return self.crash_client(client);
        }
        watcher.last_token += 1;
        let (token, WatchPosition { range, after }) = (watcher.last_token, watcher.position.clone());
        let (earlier, is_restless) = (watcher.token.replace(token), watcher.is_restless);
        if let Some(token) = earlier {
            self.client_input(client, ClientInput::Unwatch { token })?;
        }
        let submitted =
            ClientInput::Submit { token, op: RequestOp::Watch { range, after }, deadline: self.now + FOREVER };
        if is_restless {
            self.watch_within(client, RESTLESS_US);
        }
        self.client_input(client, submitted)
    }

    /// The state machine of a client reports something about its watch.
    pub(super) fn on_watched(&mut self, client: usize, token: u64, end: &End) -> Result<(), Violation> {
        let Some(watcher) = self.watches.watchers.get_mut(&client) else {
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
                let (range, after) = (watcher.position.range.clone(), watcher.position.after);
                let who = Host::Client(client).to_string();
                let checked = self.shared.checks.borrow_mut().check_changes(&who, &mut watcher.position, list);
                self.shared.checks.borrow().unless_ignored(checked)?;
                self.shared.counts.borrow_mut().marks("changes watched", list.changes.len() as u64);
                if !watcher.is_restless && watcher.rng.u32(0..ENDS_ITSELF) == 0 {
                    self.watch_within(client, PAUSE_US);
                }
                if list.revision > after {
                    let list = without_tags(list.clone(), range.content);
                    self.record_list(client, &RequestOp::Watch { range, after }, &list)?;
                }
                return Ok(());
            }
            // A program would read the range again.
            End::Done(Served::Compacted { after }) => {
                watcher.position.after = *after;
                "watches compacted"
            }
            _ => "watches refused",
        };
        watcher.token = None;
        self.log_at(Host::Client(client), || format!("has its watch ended: {end}"));
        self.shared.counts.borrow_mut().mark(event);
        self.watch_within(client, PAUSE_US);
        Ok(())
    }

    /// A client sends a request.
    pub(super) fn on_watch_request(&mut self, connection: u64, request_id: u64, request: &Request) {
        if let RequestOp::Watch { range, after } = &request.op {
            let (range, after) = (range.clone(), *after);
            let position = WatchPosition { range, after };
            self.watches.requests.insert((connection, request_id), position);
        }
    }

    /// A frame arrives at a client.
    pub(super) fn check_watch_reply(
        &mut self,
        client: usize,
        connection: u64,
        request_id: u64,
        frame: &Frame,
    ) -> Result<(), Violation> {
        let Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }) = frame else {
            return Ok(());
        };
        let who = format!("a watch of {}", Host::Client(client));
        let Some(position) = self.watches.requests.get_mut(&(connection, request_id)) else {
            return Err(Violation {
                rule: "watch-without-gaps",
                text: format!("{who} was never requested, and reports changes"),
            });
        };
        let checked = self.shared.checks.borrow_mut().check_changes(&who, position, list);
        self.shared.checks.borrow().unless_ignored(checked)
    }

    /// After the faults, every watch must receive its changes (`watch-leaves-lost-node`). That other keys have changed, it
    /// learns with the next progress report.
    pub(super) fn finish_watches(&mut self) -> Result<(), Violation> {
        let is_served = self.majority().iter().any(|node| self.nodes[*node].build().version > 1);
        let revision = self.shared.checks.borrow().revision();
        let begun = self.now;
        let further_nodes = (self.nodes.len() - self.majority().len()).saturating_sub(1);
        let patience = PATIENCE + PATIENCE_PER_NODE * further_nodes as u32;
        let knows_all = |watcher: &Watcher| watcher.position.after >= revision;
        while is_served && !self.watches.watchers.values().all(knows_all) {
            let waited = self.now.since(begun);
            let lacks_change =
                |watcher: &Watcher| self.shared.checks.borrow().lacks_change(&watcher.position, revision);
            if waited > patience + PROGRESS_EVERY
                || waited > patience && self.watches.watchers.values().any(lacks_change)
            {
                let known = self.watches.watchers.values().map(|watcher| watcher.position.after);
                return Err(Violation {
                    rule: "liveness",
                    text: format!(
                        "after {waited:?}, clients know all changes up to {:?}, of {revision}",
                        known.collect::<Vec<_>>()
                    ),
                });
            }
            self.step()?;
        }
        Ok(())
    }
}

/// Keys of plain operations, of transactions, or all.
fn range(rng: &mut Rng) -> KeyRange {
    let key = |rng: &mut Rng| format!("{}{}", ["k", "t"][rng.usize(0..2)], rng.u8(0..4));
    let range = match rng.u8(0..4) {
        0 => KeyRange::of_key(key(rng)),
        1 => KeyRange { start: key(rng).into(), ..KeyRange::default() },
        _ => KeyRange::of_prefix(["", "", "k", "t"][rng.usize(0..4)]),
    };
    let content = [RangeContent::Values, RangeContent::Tagged, RangeContent::Keys][rng.usize(0..3)];
    KeyRange { content, ..range }
}

/// A history has plain values, in which a collection is empty.
fn without_tags(mut list: KeyChanges, content: RangeContent) -> KeyChanges {
    if content == RangeContent::Tagged {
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
    use crate::sim::{FaultSet, Transcript};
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
            for watcher in world.watches.watchers.values_mut() {
                (watcher.is_restless, watcher.position.range) = (false, KeyRange::default());
            }
            let node_of_watch = |world: &World| {
                let serves = |machine: &synod_engine::machine::Machine| machine.watched().next().is_some();
                world.nodes.iter().position(|node| node.machine().is_some_and(serves))
            };
            let check = |ran: Result<(), Violation>| ran.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
            check(world.run_to(Time::from_millis(2_000)));
            let node = node_of_watch(&world).unwrap_or_else(|| panic!("seed {seed}: nobody serves the watch"));
            fail(&mut world, node);
            let (failed_at, before) = (world.now, world.shared.checks.borrow().revision());
            check(world.run_to(failed_at + PATIENCE - Duration::from_millis(500)));
            let revision = world.shared.checks.borrow().revision();
            assert!(revision > before, "seed {seed}: nothing was written");
            check(world.run_to(failed_at + PATIENCE));
            let mut watchers = world.watches.watchers.values();
            assert!(watchers.all(|watcher| watcher.position.after >= revision), "seed {seed}");
        }
    }

    #[test]
    fn a_watch_leaves_a_node_that_is_cut_off() {
        leaves_node_after(|world, node| {
            for other in (0..world.nodes.len()).filter(|other| *other != node) {
                world.network.cut(node, other, world.now);
                world.network.cut(other, node, world.now);
            }
        });
    }

    #[test]
    fn a_watch_leaves_a_node_that_is_paused() {
        leaves_node_after(|world, node| world.nodes[node].paused_until = world.now + FOREVER);
    }
}
