//! Every order of two racing `synod init` commands, on real machines.
//!
//! A command sends one request to each of its nodes, in any order. Each probe of a survey, the end of a survey and each
//! dial is a move of its own. The search visits every state that the moves can reach, and takes states
//! of a node with the same [`Node::fingerprint`] for one. It checks in each:
//!
//! * Two stores never share a directory. If `--join` lists all nodes, there is at most one store.
//! * A store has the roster of a command, and that roster was durable at all its nodes.
//! * If both commands die now, repeating them ends with a store that all its remaining founders know.

use super::machines::{Node, init_of};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use synod_proto::wire::{Hello, InitRequest, RosterEntry};

/// The index of a node: its id less one.
type Place = usize;
/// The index of a node's state in [`Search::states`].
type StateId = usize;

#[derive(Clone, Copy, Debug)]
struct Race {
    /// The nodes that each command names.
    commands: [&'static [Place]; 2],
    /// Whether `--join` lists all nodes. Otherwise each node lists only itself.
    has_full_lists: bool,
    faults: Faults,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Faults {
    None,
    /// The reply to any dial may be lost, so a node may miss the end of a founding that it has completed.
    LostReplies,
    /// One node may lose its power or its directory. Only then is a sync a move of its own.
    OneCrash,
}

#[derive(Clone, Copy, Debug)]
enum Move {
    /// A request of this command arrives. A command reads the incarnations when it sends its first one.
    Request(usize, Place),
    /// The second node answers a probe of the first.
    Probe(Place, Place),
    EndSurvey(Place),
    Dial(Place, Place),
    DialWithoutReply(Place, Place),
    Sync(Place),
    LosePower(Place),
    LoseDirectory(Place),
}

/// The state of all nodes and commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    nodes: Vec<StateId>,
    /// The answers so far, as indexes in [`Search::hellos`], for each node at which a request waits.
    surveys: BTreeMap<Place, BTreeMap<Place, usize>>,
    /// The index in [`Search::requests`] of each command that has begun.
    requests: [Option<usize>; 2],
    sent: BTreeSet<(usize, Place)>,
    had_crash: bool,
}

/// What happens to one node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request(usize),
    Survey(Vec<usize>),
    Sync,
    LosePower,
    LoseDirectory,
}

struct State {
    node: Node,
    hello: usize,
    entry: RosterEntry,
    store: Option<u64>,
    rosters: Vec<Vec<RosterEntry>>,
}

/// Many worlds share the state of a node, so each step of a machine is computed once.
struct Search {
    race: Race,
    states: Vec<State>,
    fingerprints: BTreeMap<String, StateId>,
    hellos: Vec<Hello>,
    requests: Vec<InitRequest>,
    /// The next state, and whether a request has begun to wait.
    events: BTreeMap<(StateId, Event), (StateId, bool)>,
    dials: BTreeMap<([StateId; 2], bool), [StateId; 2]>,
    /// The nodes from which a repeat is known to finish.
    finishing: BTreeSet<Vec<StateId>>,
}

impl Race {
    fn size(&self) -> usize {
        self.commands.concat().into_iter().max().expect("a command names a node") + 1
    }

    fn join_list(&self, node: Place) -> impl Iterator<Item = Place> + use<> {
        let all = if self.has_full_lists { 0..self.size() } else { 0..0 };
        all.filter(move |other| *other != node)
    }

    /// Searches breadth first, so a failure shows a shortest way to it.
    fn explore(self) {
        let mut search = Search::new(self);
        let nodes = (1..=self.size() as u16).map(|id| search.intern(Node::waiting(id))).collect();
        let first = World { nodes, ..World::default() };
        let mut seen = BTreeSet::from([first.clone()]);
        let mut open = VecDeque::from([(first, Vec::new())]);
        let mut winners = BTreeSet::new();
        while let Some((world, path)) = open.pop_front() {
            if let Err(violation) = search.check(&world).and_then(|()| search.check_repeat(&world)) {
                panic!("{self:?}: {violation}, after {path:?}");
            }

            winners.extend(search.winners(&world));
            for next_move in search.moves(&world) {
                let next = search.after(world.clone(), next_move);
                if next == world {
                    continue;
                }
                let is_final = |(old, new): (&StateId, &StateId)| {
                    search.states[*old].store.is_none_or(|store| search.states[*new].store == Some(store))
                };
                assert!(
                    world.nodes.iter().zip(&next.nodes).all(is_final) || matches!(next_move, Move::LoseDirectory(_)),
                    "{self:?}: founded-is-final: {next_move:?}, after {path:?}"
                );
                if !seen.contains(&next) {
                    seen.insert(next.clone());
                    open.push_back((next, [&path[..], &[next_move]].concat()));
                }
            }
        }
        println!("{self:?}: {} worlds, {} states of a node", seen.len(), search.states.len());
        assert_eq!(winners.len(), 2, "{self:?}: each command must win in some order");
    }
}

impl Search {
    fn new(race: Race) -> Search {
        Search {
            race,
            states: Vec::new(),
            fingerprints: BTreeMap::new(),
            hellos: Vec::new(),
            requests: Vec::new(),
            events: BTreeMap::new(),
            dials: BTreeMap::new(),
            finishing: BTreeSet::new(),
        }
    }

    fn moves(&self, world: &World) -> Vec<Move> {
        let mut moves = Vec::new();
        for node in 0..world.nodes.len() {
            let is_due = |command: &usize| {
                self.race.commands[*command].contains(&node) && !world.sent.contains(&(*command, node))
            };
            moves.extend((0..2).filter(is_due).map(|command| Move::Request(command, node)));
            if let Some(answers) = world.surveys.get(&node) {
                let missing = Vec::from_iter(self.race.join_list(node).filter(|other| !answers.contains_key(other)));
                moves.extend(missing.is_empty().then_some(Move::EndSurvey(node)));
                moves.extend(missing.into_iter().map(|other| Move::Probe(node, other)));
            }
            for other in (0..world.nodes.len()).filter(|other| *other != node) {
                moves.push(Move::Dial(node, other));
                moves.extend((self.race.faults == Faults::LostReplies).then_some(Move::DialWithoutReply(node, other)));
            }
            moves.extend((self.race.faults == Faults::OneCrash).then_some(Move::Sync(node)));
            if self.race.faults == Faults::OneCrash && !world.had_crash {
                moves.extend([Move::LosePower(node), Move::LoseDirectory(node)]);
            }
        }
        moves
    }

    fn after(&mut self, mut world: World, next_move: Move) -> World {
        match next_move {
            Move::Request(command, node) => {
                let request =
                    world.requests[command].unwrap_or_else(|| self.begin(&world, self.race.commands[command]));
                world.requests[command] = Some(request);
                world.sent.insert((command, node));
                self.send(&mut world, node, request);
            }
            Move::Probe(node, other) => {
                let hello = self.states[world.nodes[other]].hello;
                world.surveys.entry(node).or_default().insert(other, hello);
            }
            Move::EndSurvey(node) => {
                let answers = world.surveys.remove(&node).expect("a request waits");
                self.happen(&mut world, node, Event::Survey(answers.into_values().collect()));
            }
            Move::Dial(node, other) => self.dial(&mut world, node, other, false),
            Move::DialWithoutReply(node, other) => self.dial(&mut world, node, other, true),
            Move::Sync(node) => _ = self.happen(&mut world, node, Event::Sync),
            Move::LosePower(node) | Move::LoseDirectory(node) => {
                let is_kept = matches!(next_move, Move::LosePower(_));
                self.happen(&mut world, node, if is_kept { Event::LosePower } else { Event::LoseDirectory });
                world.surveys.remove(&node);
                world.had_crash = true;
            }
        }
        world
    }

    /// A command reads the HELLOs of its nodes. Returns the index of its request.
    fn begin(&mut self, world: &World, named: &[Place]) -> usize {
        let nodes = Vec::from_iter(named.iter().map(|node| &self.states[world.nodes[*node]].node));
        index_in(&mut self.requests, init_of(&nodes))
    }

    fn send(&mut self, world: &mut World, node: Place, request: usize) {
        if self.happen(world, node, Event::Request(request)) {
            world.surveys.insert(node, BTreeMap::new());
        }
    }

    /// Returns whether a request has begun to wait.
    fn happen(&mut self, world: &mut World, at: Place, event: Event) -> bool {
        let key = (world.nodes[at], event);
        let (next, waits) = self.events.get(&key).copied().unwrap_or_else(|| {
            let (node, waits) = self.compute(key.0, &key.1);
            let result = (self.intern(node), waits);
            self.events.insert(key, result);
            result
        });
        world.nodes[at] = next;
        waits
    }

    fn compute(&self, state: StateId, event: &Event) -> (Node, bool) {
        let mut node = self.states[state].node.clone();
        let mut waits = false;
        match event {
            Event::Request(request) => {
                // A waiting node surveys all the time, so an earlier survey may end just after the request has arrived.
                let earlier = node.survey([]);
                waits = node.request(&self.requests[*request]).is_none() && node.end_survey(earlier).is_none();
            }
            Event::Survey(answers) => {
                let survey = node.survey(answers.iter().map(|hello| Some(self.hellos[*hello].clone())));
                assert!(node.end_survey(survey).is_some(), "the request gets no reply");
            }
            Event::Sync => node.sync(),
            Event::LosePower => node = node.restarted(),
            Event::LoseDirectory => node = node.emptied(),
        }
        (node, waits)
    }

    fn dial(&mut self, world: &mut World, from: Place, to: Place, is_reply_lost: bool) {
        let pair = [world.nodes[from], world.nodes[to]];
        [world.nodes[from], world.nodes[to]] = self.dials.get(&(pair, is_reply_lost)).copied().unwrap_or_else(|| {
            let [mut one, mut other] = pair.map(|state| self.states[state].node.clone());
            one.dial_losing(&mut other, is_reply_lost);
            let next = [one, other].map(|node| self.intern(node));
            self.dials.insert((pair, is_reply_lost), next);
            next
        });
    }

    fn intern(&mut self, mut node: Node) -> StateId {
        if self.race.faults != Faults::OneCrash {
            node.sync();
        }
        *self.fingerprints.entry(node.fingerprint()).or_insert_with(|| {
            let hello = index_in(&mut self.hellos, node.hello());
            self.states.push(State { hello, entry: node.entry(), store: node.store(), rosters: node.rosters(), node });
            self.states.len() - 1
        })
    }

    /// The id and the roster of each founded node's store.
    fn stores(&self, world: &World) -> Vec<(u64, &[RosterEntry])> {
        let states = world.nodes.iter().map(|state| &self.states[*state]);
        states.filter_map(|state| Some((state.store?, state.rosters.last().map_or(&[][..], Vec::as_slice)))).collect()
    }

    /// The nodes that still have the directory that a roster names.
    fn founders(&self, world: &World, roster: &[RosterEntry]) -> Vec<&State> {
        world.nodes.iter().map(|state| &self.states[*state]).filter(|state| roster.contains(&state.entry)).collect()
    }

    /// The commands whose store is founded.
    fn winners(&self, world: &World) -> Vec<usize> {
        let stores = self.stores(world);
        let is_founded = |request: usize| stores.iter().any(|(_, roster)| self.requests[request].roster() == *roster);
        (0..2).filter(|command| world.requests[*command].is_some_and(is_founded)).collect()
    }

    fn check(&self, world: &World) -> Result<(), &'static str> {
        let stores = self.stores(world);
        for (id, roster) in &stores {
            if !world.requests.iter().flatten().any(|request| self.requests[*request].roster() == *roster) {
                return Err("found-only-by-init: no command has named the roster of a store");
            }
            if !self.founders(world, roster).iter().all(|state| state.rosters.iter().any(|held| held == roster)) {
                return Err("confirm-one-roster: the roster of a store was never durable at one of its founders");
            }
            for (_, rival) in stores.iter().filter(|(other, _)| other != id) {
                if rival.iter().any(|entry| roster.contains(entry)) {
                    return Err("later-roster-keeps-founders: two stores share a directory");
                }
                if self.race.has_full_lists {
                    return Err("survey-before-init: there are two stores");
                }
            }
        }
        Ok(())
    }

    /// Both commands die, and the operator runs them again, one after the other, until a store exists.
    fn check_repeat(&mut self, world: &World) -> Result<(), &'static str> {
        if !world.surveys.is_empty() || !self.finishing.insert(world.nodes.clone()) {
            return Ok(());
        }
        let mut world = self.settled(world.clone());
        for named in self.race.commands {
            if self.stores(&world).is_empty() {
                let request = self.begin(&world, named);
                for node in named {
                    self.send(&mut world, *node, request);
                    world = self.surveyed(world, *node);
                }
                world = self.settled(world);
            }
        }
        let stores = self.stores(&world);
        let is_known = |(id, roster): &(u64, &[RosterEntry])| {
            self.founders(&world, roster).iter().all(|founder| founder.store == Some(*id))
        };
        if !stores.is_empty() && stores.iter().all(is_known) {
            Ok(())
        } else {
            Err("liveness: repeating the commands does not finish the founding")
        }
    }

    fn surveyed(&mut self, world: World, node: Place) -> World {
        if !world.surveys.contains_key(&node) {
            return world;
        }
        let probes = self.race.join_list(node).map(|other| Move::Probe(node, other));
        probes.chain([Move::EndSurvey(node)]).fold(world, |world, next_move| self.after(world, next_move))
    }

    /// All nodes sync and dial until nothing changes.
    fn settled(&mut self, mut world: World) -> World {
        let mut seen = BTreeSet::new();
        while seen.insert(world.nodes.clone()) {
            for node in 0..world.nodes.len() {
                self.happen(&mut world, node, Event::Sync);
                for other in (0..self.race.size()).filter(|other| *other != node) {
                    self.dial(&mut world, node, other, false);
                }
            }
        }
        world
    }
}

fn index_in<T: PartialEq>(known: &mut Vec<T>, value: T) -> usize {
    known.iter().position(|other| *other == value).unwrap_or_else(|| {
        known.push(value);
        known.len() - 1
    })
}

#[test]
fn commands_without_a_common_node_meet_through_the_join_lists() {
    Race { commands: [&[0], &[1]], has_full_lists: true, faults: Faults::OneCrash }.explore();
    Race { commands: [&[0, 1], &[2]], has_full_lists: true, faults: Faults::None }.explore();
}

#[test]
fn commands_with_a_common_node_need_no_join_list() {
    for commands in [[&[0][..], &[0, 1]], [&[0, 1], &[1, 2]], [&[0], &[0, 1, 2]], [&[0, 1], &[0, 1, 2]]] {
        Race { commands, has_full_lists: false, faults: Faults::LostReplies }.explore();
    }
}

#[test]
fn a_node_may_lose_its_power_or_its_directory_at_any_moment() {
    Race { commands: [&[0], &[0, 1]], has_full_lists: true, faults: Faults::OneCrash }.explore();
    Race { commands: [&[0, 1], &[0, 1]], has_full_lists: false, faults: Faults::OneCrash }.explore();
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-slow"]
    fn commands_with_a_common_node_do_not_block_each_other_through_their_surveys() {
        for commands in [[&[0, 1][..], &[1, 2]], [&[0, 1], &[0, 1, 2]]] {
            Race { commands, has_full_lists: true, faults: Faults::None }.explore();
        }
    }
}
