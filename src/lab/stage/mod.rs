//! The stage of golden scripts: real [`Machine`]s, while the script decides which messages arrive or are lost, and when
//! time passes.
//!
//! Messages wait in the network until the script delivers them. Each node has its own clock, which advances only when
//! the script lets that node wait. A node's records are synced at the end of its turn, unless the script holds its disk
//! back. Nothing is random, so a script always has the same output.
//!
//! * `commands` executes the lines of a script, with `arguments`, `network`, `time`, `client`, `locks`, `members`,
//!   `programs` and `snapshots`. `words`, `entries` and `facts` format the output, and `never` finds failures.
//! * For the [playground](crate::playground), `journal` keeps `records` of what happened, and `why` explains it.
//!   `judge` decides what is chosen, and `plain` words the client's messages. `cards` and `roles` describe the nodes, and
//!   `moves` lists what can happen next.
//!
//! Not here: the scripts themselves (`tests/scripts`).

mod arguments;
pub(crate) mod cards;
mod client;
mod commands;
mod disk;
mod entries;
mod facts;
pub mod handshake;
pub(crate) mod journal;
mod judge;
mod locks;
mod members;
pub(crate) mod moves;
mod network;
mod never;
mod plain;
mod programs;
pub(crate) mod records;
pub(crate) mod roles;
mod snapshots;
mod time;
mod why;
mod words;

use disk::Disk;
use journal::Journal;
use network::{MessageFilter, SentMessage};
use records::Tone;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use synod_engine::input::TurnInput;
use synod_engine::kv::SessionRef;
use synod_engine::machine::{Directive as Effect, Input, Machine, Note, Settings};
use synod_engine::snapshots::transfer::{Remote, SnapshotTransfer};
use synod_engine::storage::Files;
use synod_engine::storage::sim::SimDisk;
use synod_paxos::rules::Rules;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Ballot, Incarnation, Message, NodeId, Slot, Start};
use synod_proto::wire::{Record, Request};
use words::Line;

/// The Unix time at which the wall clocks of all nodes start, in milliseconds.
const START_UNIX_MS: u64 = 1_800_000_000_000;
/// Maximum work of one script, in steps of a machine.
const WORK_MAX: u64 = 100_000;

/// The error says why a command cannot be executed.
type StageResult<T = ()> = Result<T, String>;

/// A node: its machine while it runs, its disk and its clock.
struct Node {
    machine: Option<Machine>,
    settings: Settings,
    now: Time,
    /// Time that the machine was suspended, which only the boot-time clock and the wall clock include.
    slept: Duration,
    /// How far its wall clock is ahead, in milliseconds.
    clock_error_ms: i64,
    disk: Disk,
    /// The node's snapshot files.
    files: SimDisk,
    transfer: SnapshotTransfer<<SimDisk as Files>::File>,
    /// Records appended since the start that are not synced yet.
    pending: Vec<Record>,
    /// Number of records synced since the start.
    synced: u64,
    /// Whether the script holds the disk back, so that nothing is synced.
    holds_sync: bool,
    /// The number of pending records that the running sync covers.
    syncing: usize,
    /// The last slot whose application was shown.
    shown_applied: Slot,
    /// The highest ballot that created an entry up to that slot.
    shown_ballot: Ballot,
    /// The journal has compared the chosen entries up to here with those of the other nodes.
    checked_upto: Slot,
}

impl Node {
    /// Whether the node keeps all rules that safety depends on. If not, its messages may claim more than its disk
    /// proves.
    fn keeps_safety_rules(&self) -> bool {
        let pre_vote = true;
        let backoff = true;
        let rules = self.settings.rules;
        Rules::KEPT == Rules { pre_vote, backoff, ..rules }
    }
}

/// Optional parts of the output.
#[derive(Default)]
struct Shown {
    heartbeats: bool,
    records: bool,
    founding: bool,
    reports: bool,
    /// Show only the lines of [`Stage::report`], and add details to the answers among them.
    answers: bool,
}

/// The state of a script.
#[derive(Default)]
pub struct Stage {
    nodes: BTreeMap<NodeId, Node>,
    network: Vec<SentMessage>,
    /// Messages that the script holds back. Crashes and cuts do not lose them.
    delayed: Vec<SentMessage>,
    /// New messages that match one of these are held back.
    holds: Vec<MessageFilter>,
    /// Directed pairs of nodes between which all messages are lost.
    cut_links: BTreeSet<(NodeId, NodeId)>,
    /// Connections as pairs of nodes, with the dialling node first.
    links: BTreeSet<(NodeId, NodeId)>,
    /// Inputs for a node's next turn: results of disk reads, and closed connections.
    next_inputs: VecDeque<(NodeId, Input)>,
    session: SessionRef,
    /// The client's requests, by request id.
    requests: Vec<Request>,
    numbers: u64,
    /// The client does not renew the time limit of its writes.
    keeps_time_limit: bool,
    /// Each write comes from a new client.
    has_many_clients: bool,
    /// The revision up to which the client's watches have reported all changes.
    watched_upto: u64,
    /// The processes that have asked for the lock, by name.
    contenders: BTreeMap<String, locks::Contender>,
    checks: never::Checks,
    /// Number of starts of all nodes, which makes each start's token unique.
    starts: u64,
    /// Copies of data directories.
    saved: BTreeMap<NodeId, (Settings, Vec<Record>)>,
    /// The slots in which leaders began. Before version 3, only its slot distinguishes a barrier from a gap filler.
    barriers: BTreeSet<Slot>,
    /// Leaders split a longer batch into a chain; `None`: as real nodes do.
    entry_bytes: Option<usize>,
    /// The nodes do no housekeeping.
    is_plain: bool,
    shown: Shown,
    is_quiet: bool,
    lines: Vec<Line>,
    journal: Option<Journal>,
    /// Number of messages and notes so far.
    activity: u64,
    /// Counts up to [`WORK_MAX`].
    work: u64,
    /// The bound that the script has exceeded. From then on, no machine runs.
    failure: Option<String>,
}

impl Stage {
    /// Returns the output since the last call.
    fn take_lines(&mut self) -> Vec<String> {
        self.lines.drain(..).map(|line| line.to_string()).collect()
    }

    fn fail(&mut self, reason: String) {
        self.failure.get_or_insert(reason);
    }

    /// Adds to the work of the script. False if it must stop.
    fn charge(&mut self, steps: u64) -> bool {
        self.work += steps;
        if self.work > WORK_MAX {
            self.fail(format!("the run is too long: its nodes take more than {WORK_MAX} steps"));
        }
        self.failure.is_none()
    }

    fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// A node of this script.
    fn known(&self, word: &str) -> StageResult<NodeId> {
        let id = arguments::node(word)?;
        self.nodes.get(&id).map(|_| id).ok_or(format!("there is no {id}"))
    }

    fn running(&self, word: &str) -> StageResult<NodeId> {
        let id = self.known(word)?;
        self.is_up(id).then_some(id).ok_or(format!("{id} is down"))
    }

    fn stopped(&self, word: &str) -> StageResult<NodeId> {
        let id = self.known(word)?;
        (!self.is_up(id)).then_some(id).ok_or(format!("{id} is running"))
    }

    fn is_up(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.machine.is_some())
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no {id}"))
    }

    fn say(&mut self, line: String) {
        self.show(Line::Told(line));
    }

    /// Adds a line of output that is shown even after `show answers`, which hides all other lines.
    fn report(&mut self, line: String) {
        if !self.is_quiet && self.charge(1) {
            self.lines.push(Line::Told(line));
        }
    }

    fn show(&mut self, line: Line) {
        if !self.is_quiet && !self.shown.answers && self.charge(1) {
            self.lines.push(line);
        }
    }

    /// Adds a node without starting it.
    fn add(&mut self, settings: Settings) {
        self.journal_disk_lost(settings.node);
        let node = Node {
            machine: None,
            now: Time::from_millis(1),
            slept: Duration::ZERO,
            clock_error_ms: 0,
            disk: Disk::default(),
            files: SimDisk::new(1),
            transfer: SnapshotTransfer::default(),
            pending: Vec::new(),
            synced: 0,
            holds_sync: false,
            syncing: 0,
            shown_applied: Slot::ZERO,
            shown_ballot: Ballot::ZERO,
            checked_upto: Slot::ZERO,
            settings,
        };
        self.nodes.insert(node.settings.node, node);
    }

    /// Starts a node from its disk, without connections.
    fn start(&mut self, id: NodeId) -> StageResult {
        self.charge(self.nodes[&id].disk.records().len() as u64);
        self.starts += 1;
        // The tokens of different starts are far apart, like the random ones of real nodes.
        let token = self.starts << 32;
        let node = self.node(id);
        let start = &mut node.settings.start;
        let next = Start { counter: start.counter + 1, token };
        if start.counter > 0 {
            node.settings.past_starts.push(*start);
        }
        node.settings.start = next;

        let settings = node.settings.clone();
        let mut machine = Machine::new(Settings {
            // The timer of an early heartbeat would change which deadline `wait n1` waits for in a saved script.
            has_early_heartbeats: false,
            has_housekeeping: !self.is_plain,
            entry_bytes: self.entry_bytes.unwrap_or(settings.entry_bytes),
            ..settings
        });
        machine.set_executor(Box::<synod_redis::Executor>::default());

        if let Some(state) = self.restored(id)? {
            machine.restore(state);
        }
        let node = self.node(id);
        for record in node.disk.records() {
            machine.recover(record.clone())?;
        }
        machine.begin_from(snapshots::origin(&node.files))?;

        let mut effects = Vec::new();
        machine.start(node.now, &mut effects);
        node.shown_applied = machine.state().applied();
        node.shown_ballot = machine.state().timeline().ballot;
        node.machine = Some(machine);
        node.synced = 0;
        node.checked_upto = Slot::ZERO;

        self.perform(id, effects);
        self.end_turn(id);
        Ok(())
    }

    /// Ends a node's process. Unsynced records and messages on its connections are lost, and its peers notice
    /// immediately.
    fn crash(&mut self, id: NodeId) {
        let node = self.node(id);
        node.machine = None;
        node.holds_sync = false;
        node.transfer = SnapshotTransfer::default();
        node.pending.clear();
        node.syncing = 0;

        self.network.retain(|message| message.to != id && (message.from != id || message.is_received));
        self.next_inputs.retain(|(node, _)| *node != id);
        for peer in self.ids() {
            self.links.remove(&(id, peer));
            if self.links.remove(&(peer, id)) {
                self.turn(peer, vec![Input::LinkDown { peer: id }, Input::Died { peer: id }]);
            }
        }
    }

    /// Deletes the data directory. The next start creates a new one.
    fn erase(&mut self, id: NodeId) {
        self.journal_disk_lost(id);
        let node = self.node(id);
        node.disk = Disk::default();
        node.files = SimDisk::new(1);
        node.settings.past_starts.clear();
        node.settings.start = Start::default();
        node.settings.incarnation = Incarnation { generation: 1, token: node.settings.incarnation.token + 0x1_0000 };
    }

    /// Copies a data directory.
    fn save(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        self.saved.insert(id, (node.settings.clone(), node.disk.records().to_vec()));
    }

    /// Replaces the data directory by the copy.
    fn restore(&mut self, id: NodeId) -> StageResult {
        let (settings, records) = self.saved.get(&id).ok_or(format!("{id} was not saved"))?.clone();
        self.add(settings);
        for record in records {
            self.node(id).disk.push(record);
        }
        Ok(())
    }

    /// Lets both nodes dial each other, unless their link is cut or open already, and reports any refusal.
    fn meet(&mut self, a: NodeId, b: NodeId) {
        let mut refusals = Vec::new();
        for (from, to) in [(a, b), (b, a)] {
            let is_cut = self.cut_links.contains(&(from, to)) || self.cut_links.contains(&(to, from));
            if is_cut || self.links.contains(&(from, to)) {
                continue;
            }
            let (Some(dialler), Some(acceptor)) = (&self.nodes[&from].machine, &self.nodes[&to].machine) else {
                continue;
            };

            let (at_dialler, at_acceptor) = handshake::connect((from, dialler), (to, acceptor));
            if at_dialler.refusal.is_none() && at_acceptor.refusal.is_none() {
                self.links.insert((from, to));
            }
            for ((id, peer), side) in [((to, from), at_acceptor), ((from, to), at_dialler)] {
                if let Some((code, detail)) = &side.refusal {
                    refusals.push(format!("{id} refuses {peer}: {}: {detail}", code.name()));
                }
                if !side.inputs.is_empty() {
                    self.turn(id, side.inputs);
                }
            }
        }

        refusals.sort();
        refusals.dedup();
        for line in refusals {
            self.report(line);
        }
    }

    fn meet_all(&mut self) {
        let ids = self.ids();
        for (index, a) in ids.iter().enumerate() {
            for b in &ids[index + 1..] {
                self.meet(*a, *b);
            }
        }
    }

    /// One turn of a node: decide, speak, sync, answer.
    fn turn(&mut self, id: NodeId, inputs: Vec<Input>) {
        if !self.is_up(id) {
            return;
        }
        self.update_clock(id);
        for input in inputs {
            self.step(id, input);
        }
        self.step(id, Input::Gathered);
        self.end_turn(id);
    }

    /// The clock is the first input of each turn.
    fn update_clock(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        if node.machine.is_some() {
            let real = node.now + node.slept;
            let clock = Boottime(real.0);
            let unix_ms = START_UNIX_MS + real.since(Time(0)).as_millis() as u64;
            let unix_ms = unix_ms.saturating_add_signed(node.clock_error_ms);
            self.step(id, Input::Clock { clock, unix_ms });
        }
    }

    fn end_turn(&mut self, id: NodeId) {
        if !self.node(id).holds_sync {
            self.sync(id);
        }
        while let Some(index) = self.next_inputs.iter().position(|(node, _)| *node == id) {
            let (_, input) = self.next_inputs.remove(index).expect("it was found there");
            self.turn(id, vec![input]);
        }
        self.continue_transfers(id);
        self.report_changes(id);
    }

    /// Tells watches what the turn has applied.
    fn report_changes(&mut self, id: NodeId) {
        let node = self.node(id);
        let Some(machine) = &mut node.machine else { return };
        let mut effects = Vec::new();
        machine.report_changes(node.now, &mut |_| true, &mut effects);
        self.perform(id, effects);
    }

    /// Syncs all appended records, and releases the messages that waited for them.
    fn sync(&mut self, id: NodeId) {
        while !self.node(id).pending.is_empty() {
            self.node(id).syncing = self.node(id).pending.len();
            self.end_sync(id);
        }
    }

    /// Makes the records of the running sync durable, and tells the machine.
    fn end_sync(&mut self, id: NodeId) {
        let node = self.node(id);
        let unit = std::mem::take(&mut node.syncing);
        node.synced += unit as u64;
        let records: Vec<Record> = node.pending.drain(..unit).collect();

        // With the rule `sync_covers_its_unit` switched off, the sync also claims the records that were appended while
        // it ran. A real node applies this rule in its `Turn`. The stage replaces the turn, so it applies the rule
        // here.
        let rules = node.settings.rules;
        let up_to = node.synced + if rules.sync_covers_its_unit { 0 } else { node.pending.len() as u64 };

        self.journal_synced(id, &records);
        let disk = &mut self.node(id).disk;
        for record in records {
            if rules.use_ballots_once {
                disk.assert_unused(&record);
            }
            disk.push(record);
        }
        self.step(id, Input::Synced { up_to });
    }

    /// Passes an input to a running node: to its machine, to its snapshot transfer, or to both.
    fn step(&mut self, id: NodeId, input: impl Into<TurnInput>) {
        if !self.is_up(id) || !self.charge(1) {
            return;
        }
        let input = match input.into() {
            TurnInput::Machine(input) => input,
            TurnInput::Transfer { from: Remote::Peer(from), transfer } => return self.on_transfer(id, from, transfer),
            other => unreachable!("{other:?} is not sent to a node of the stage"),
        };

        match input {
            Input::LinkUp { peer } => {
                self.step_machine(id, input);
                self.with_transfer(id, |transfer, context| transfer.on_link_up(peer, context));
            }
            Input::Died { peer } => {
                self.step_machine(id, input);
                self.with_transfer(id, |transfer, context| transfer.on_peer_died(peer, context));
            }
            _ => self.step_machine(id, input),
        }
    }

    /// Lets a node's machine handle an input and apply what is chosen, and carries out the effects.
    fn step_machine(&mut self, id: NodeId, input: Input) {
        let before = self.before_step(id, &input);
        let node = self.node(id);
        let now = node.now;
        let Some(machine) = &mut node.machine else { return };
        let mut effects = Vec::new();
        machine.step(now, input, &mut effects);
        machine.apply(now, &mut effects);

        let first_open = effects.iter().find_map(|effect| match effect {
            Effect::Note(Note::Paxos(synod_paxos::Note::Leads { first_open, .. })) => Some(*first_open),
            _ => None,
        });
        // A new leader begins with a barrier, whose slot is noted so that the output can name it. A plain cluster has
        // none.
        if !self.is_plain {
            self.barriers.extend(first_open);
        } else if first_open.is_some() {
            // In a plain cluster, a new leader's first heartbeats are dropped, and appear neither in the output nor in
            // the journal.
            effects.retain(|effect| !matches!(effect, Effect::Send { message: Message::Heartbeat(_), .. }));
        }

        self.show_applied(id);
        self.journal_chosen(id);
        if let Some(before) = before {
            self.check_step(id, &before);
        }
        self.perform(id, effects);
    }

    /// Carries out the effects of a node's step, as its event loop would.
    fn perform(&mut self, id: NodeId, effects: Vec<Effect>) {
        let first_line = self.lines.len();
        self.journal_notes(id, &effects);
        for effect in effects {
            match effect {
                Effect::Append(record) => {
                    self.show_record(id, &record);
                    self.journal_written(id);
                    self.node(id).pending.push(record);
                }
                Effect::Send { to, message } => self.send_message(id, to, message, first_line),
                Effect::SendRoster { to, founded, roster } => {
                    let from = id;
                    self.send(id, to, "ROSTER", Input::Roster { from, founded, roster }.into(), first_line);
                }
                Effect::SendProgress { to, progress } => {
                    self.send(id, to, "PROGRESS", Input::Progress { from: id, progress }.into(), first_line);
                }
                Effect::ClusterConfig(_) => {} // the stage has no gateway, and its clusters have no users
                Effect::SendPing { .. } => {}  // no PONG comes, so no peer stands out as slow
                Effect::SendFreeMemory { to, bytes, usage } => {
                    self.send(id, to, "FREE_MEMORY", Input::FreeMemory { from: id, bytes, usage }.into(), first_line);
                }
                Effect::Forward { to, relay, request, heartbeat, author, users_slot, .. } => {
                    let input = Input::Forward { from: id, relay, request, heartbeat, author, users_slot };
                    self.send(id, to, "FORWARD", input.into(), first_line);
                }
                Effect::ForwardReply { to, relay, reply } => {
                    let input = Input::ForwardReply { from: id, relay, reply };
                    self.send(id, to, "FORWARD_REPLY", input.into(), first_line);
                }
                Effect::Reply { id: request, reply } | Effect::WatchReply { id: request, reply, .. } => {
                    self.on_reply(id, request, &reply);
                }
                Effect::ReadChosen { to, first, last, .. } => {
                    self.say(format!("{id} reads slots {first}..{last} from its log for {to}"));
                    let entries = self.node(id).disk.chosen(first, last);
                    if !entries.is_empty() || !self.offer_snapshot(id, to, first) {
                        self.next_inputs.push_back((id, Input::ChosenRead { to, first, entries }));
                    }
                }
                Effect::Reread { .. } => {
                    let records = self.node(id).disk.records().to_vec();
                    self.say(format!("{id} reads its promises and acceptances again from its log"));
                    self.next_inputs.push_back((id, Input::Reread { records, more: false }));
                }
                Effect::Refuse { peer, code, .. } => {
                    if self.shown.answers {
                        self.report(format!("{id} disconnects {peer}: {}", code.name()));
                    }
                    self.close_links(id, peer);
                }
                Effect::Note(note) => {
                    self.activity += 1;
                    // Notes about memory are shown even after `show answers`, which hides the others.
                    let is_of_memory = matches!(note, Note::MemoryShort { .. } | Note::MemoryAvailable);
                    let say = if is_of_memory { Stage::report } else { Stage::say };
                    say(self, format!("{id} {}", words::of_note(note)));
                }
                Effect::Halt { reason } => {
                    self.journal_event(id, &format!("halts: {reason}"), Tone::Bad);
                    self.report(format!("{id} halts: {reason}"));
                }
                Effect::Finished => {
                    self.say(format!("{id} has finished: its process may end"));
                }
            }
        }
    }

    /// Node `id` closes its connections to a peer. Both notice, and the script decides when they connect again.
    fn close_links(&mut self, id: NodeId, peer: NodeId) {
        let between = |message: &SentMessage| [(id, peer), (peer, id)].contains(&(message.from, message.to));
        self.network.retain(|message| message.is_received || !between(message));
        if self.links.remove(&(id, peer)) {
            self.next_inputs.push_back((id, Input::LinkDown { peer }));
        }
        if self.links.remove(&(peer, id)) {
            self.turn(peer, vec![Input::LinkDown { peer: id }]);
        }
    }
}
