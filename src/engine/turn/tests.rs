//! The turn over a simulated disk and an environment that only records what it receives.

mod snapshots;
mod unreadable;

use super::*;
use crate::env::Synced;
use crate::kv::testing::del;
use crate::kv::{Author, Op, SessionRef, Writer};
use crate::machine::{RequestId, Settings};
use crate::storage::File;
use crate::storage::Options;
use crate::storage::identity::IDENTITY_NAME;
use crate::storage::sim::{Fault, Op as DiskOp, SimDisk, SimFile};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use synod_paxos::time::Boottime;
use synod_paxos::{Ballot, Entry, LogTime, Message, NodeId, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Outcome, Record, Reply, Request, RequestOp, Transfer, body};

mod disk_faults;
mod full_disk;
mod garbage;
mod lost_log;
mod missing_files;
mod repairs;
mod slow_disk;
mod small_files;

/// Delivers one list of inputs in each gather, and records in `lines` what the turn does.
#[derive(Default)]
struct RecordingEnvironment {
    now: Time,
    arrivals: VecDeque<Vec<Input>>,
    /// Requests about the node's files, which arrive with the next inputs.
    requests: Vec<TurnInput>,
    /// Inputs that arrive while a turn answers, a list for each further gather.
    late_arrivals: VecDeque<Vec<Input>>,
    /// The first gather of a turn leaves clients unread.
    postpones: bool,
    lines: Vec<String>,
    /// Offers and pieces of snapshots for clients.
    handed: Vec<Transfer>,
    waits: Vec<Option<Duration>>,
    /// The time that each sync reports.
    sync_time: Duration,
    /// The segment whose sync runs in the background, and whether that ends in the next turn.
    syncing: Option<SimFile>,
    ends_sync: bool,
    memory: Option<crate::machine::Memory>,
}

impl Environment<SimFile> for RecordingEnvironment {
    fn now(&mut self) -> Time {
        self.now = self.now + Duration::from_micros(10);
        self.now
    }

    fn unix_ms(&mut self) -> u64 {
        0
    }

    fn boottime(&mut self) -> Boottime {
        Boottime(self.now.0)
    }

    fn memory(&mut self) -> Option<crate::machine::Memory> {
        self.memory
    }

    fn gather(&mut self, _: &Machine, wait: Option<Duration>, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        self.waits.push(wait);
        let next = self.arrivals.pop_front().unwrap_or_default();
        if next.is_empty() {
            self.now = self.now + wait.unwrap_or(Duration::from_millis(1));
        }
        inputs.extend(next.into_iter().map(TurnInput::from).chain(self.requests.drain(..)));
        Ok(())
    }

    fn has_postponed_clients(&self) -> bool {
        self.postpones
    }

    fn gather_more(&mut self, _: &Machine, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        self.lines.push("more".into());
        let next = self.late_arrivals.pop_front().unwrap_or_default();
        inputs.extend(next.into_iter().map(TurnInput::from));
        Ok(())
    }

    fn send(&mut self, to: NodeId, _: u64, frame: Frame) {
        self.lines.push(format!("send {to} {}", frame.name()));
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        let class = match reply.outcome {
            Outcome::Done(_) => "done".to_string(),
            Outcome::NotDone { code, .. } => format!("not done: {}", code.name()),
            Outcome::Unknown { code } => format!("unknown: {}", code.name()),
        };
        self.lines.push(format!("reply {} {class}", id.request));
    }

    fn has_room(&mut self, _: u64) -> bool {
        true
    }

    fn reply_to_watch(&mut self, id: RequestId, reply: Reply) {
        self.reply(id, reply);
    }

    fn hand(&mut self, connection: u64, transfer: Transfer) {
        self.lines.push(format!("hand {connection} {transfer}"));
        self.handed.push(transfer);
    }

    fn refuse(&mut self, peer: NodeId, code: ErrorCode, _: &str) {
        self.lines.push(format!("refuse {peer} {code}"));
    }

    fn follow_config(&mut self, _: Arc<StoredConfig>) {}

    fn flush(&mut self) {}

    fn sliced(&mut self, _: Duration) {}

    fn appended(&mut self, _: &[Record]) {
        self.lines.push("sync".into());
    }

    fn sync(&mut self, mut file: SimFile) -> Synced<SimFile> {
        file.sync()?;
        Ok((file, self.sync_time))
    }

    fn begin_sync(&mut self, file: SimFile) {
        self.syncing = Some(file);
    }

    fn end_sync(&mut self, wait: bool) -> Option<Synced<SimFile>> {
        let may_end = wait || std::mem::take(&mut self.ends_sync);
        let file = self.syncing.take_if(|_| may_end)?;
        Some(self.sync(file))
    }

    fn event(&mut self, _: Time, what: Event) {
        match what {
            Event::Synced { .. } => self.lines.push("synced".into()),
            Event::Note(note) => self.lines.push(format!("note {note}")),
            _ => {}
        }
    }
}

/// A cluster of one node. The test controls its disk.
fn one_node(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    node(disk, NodeId(1), vec![NodeId(1)], None)
}

/// The node `id` of a cluster. The test controls its disk, and may add a record to its log.
fn node(
    disk: &SimDisk,
    id: NodeId,
    nodes: Vec<NodeId>,
    known: Option<Record>,
) -> (Turn<SimDisk>, RecordingEnvironment) {
    let options = Options { segment_bytes: 4 << 20, ..Options::new(id, "test", 7) };
    let (mut storage, identity) = Storage::open(disk.clone(), &options).unwrap();
    let founder = |node: &NodeId| synod_proto::wire::RosterEntry {
        node: *node,
        incarnation: identity.incarnation,
        base: Default::default(),
    };
    let roster = (known == Some(Record::Founded)).then(|| Record::Roster(nodes.iter().map(founder).collect()));
    let settings = Settings {
        incarnation: identity.incarnation,
        start: identity.start(),
        past_starts: identity.past_starts().to_vec(),
        cluster_name: "test".into(),
        disk_reserve: 1 << 20,
        ..Settings::new(id, nodes)
    };
    let proposal_bytes = settings.window_bytes as u64;
    let mut machine = Machine::new(settings);
    storage.recover(|record| machine.recover(record).unwrap()).unwrap();
    for record in roster.into_iter().chain(known) {
        machine.recover(record).unwrap();
    }
    let mut turn = Turn::new(machine, storage, None, proposal_bytes, 64 << 20).unwrap();
    let mut env = RecordingEnvironment::default();
    turn.start(&mut env).unwrap();
    (turn, env)
}

/// A cluster of one node that leads.
fn one_leader(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, mut env) = one_node(disk);
    let now = |env: &RecordingEnvironment| env.now;
    while turn.machine().status(now(&env)).role != "leader" || !turn.records.is_empty() || is_starting(&turn) {
        turn.run(&mut env).unwrap();
        assert!(env.now < Time::from_millis(5000), "no leader: {:#?}", env.lines);
    }
    env.lines.clear();
    (turn, env)
}

/// Whether a new cluster has yet to take its version.
fn is_starting(turn: &Turn<SimDisk>) -> bool {
    turn.machine().state().version() < turn.machine().settings().version
}

/// The first write of a client of its own. It changes no key.
fn small_write(request: u64) -> Input {
    from_client(request, u128::from(request) + 1, 1, RequestOp::Write(del("absent")))
}

/// A request of the client that most tests use. The number is also its id.
fn numbered(number: u64, op: RequestOp) -> Input {
    from_client(number, 1, number, op)
}

/// A request of a client, whose earlier writes are complete. A write may run for longer than any test lasts.
fn from_client(request: u64, client: u128, number: u64, op: RequestOp) -> Input {
    let writer = Writer::Client { id: client, valid_until: LogTime(85_000) };
    Input::Client {
        id: RequestId { connection: 1, request },
        request: Request { deadline_ms: 1000, writer, number, low: number, op },
        author: Author::NOBODY,
    }
}

/// A read of this node's own state once it has applied a slot.
fn stale_read(request: u64, at_least: Slot) -> Input {
    let key = Bytes::from_static(b"k");
    from_client(request, 0, 0, RequestOp::GetStale { key, at_least })
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> RequestOp {
    RequestOp::Write(Op::Put { key: key.into(), value: value.into(), if_absent: false, want_previous: false })
}

#[test]
fn what_claims_durability_leaves_after_the_sync() {
    let disk = SimDisk::new(1);
    let (mut turn, mut env) = one_leader(&disk);
    env.arrivals.push_back(vec![small_write(1), small_write(2)]);
    turn.run(&mut env).unwrap();
    assert_eq!(env.lines, ["sync", "synced", "reply 1 done", "reply 2 done"], "one batch, one sync");
}

#[test]
fn after_a_failed_sync_nothing_leaves() {
    let disk = SimDisk::new(2);
    let (mut turn, mut env) = one_leader(&disk);
    disk.fail(DiskOp::Sync, 1, Fault::Io);
    env.arrivals.push_back(vec![small_write(1)]);
    let error = turn.run(&mut env).unwrap_err();
    assert!(matches!(error, Fatal::Storage(_)), "{error}");
    assert_eq!(env.lines, ["sync"], "neither an answer nor a vote");
}

#[test]
fn records_that_a_turn_leaves_belong_to_the_next_one_which_does_not_wait() {
    let disk = SimDisk::new(3);
    let (mut turn, mut env) = one_leader(&disk);
    let appended = turn.records.appended;
    // A record of the test, of which the machine must not learn.
    turn.records.appended -= 1;
    turn.records.push(Record::ChosenUpto(Slot::ZERO));
    turn.run(&mut env).unwrap();
    assert_eq!(env.waits.last(), Some(&Some(Duration::ZERO)));
    assert_eq!((turn.records.appended, turn.records.is_empty()), (appended, true));
    turn.run(&mut env).unwrap();
    assert_ne!(env.waits.last(), Some(&Some(Duration::ZERO)), "an idle loop waits");
}

/// Node 2 of three in a founded cluster. Node 1 leads: it has proposed slot 1, and its next ACCEPT says that the slot
/// is chosen.
fn follower_that_hears_of_a_chosen_slot(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    follower_that_hears_of(disk, &body::batch(LogTime(1), &[]))
}

/// The same with this entry in slot 1.
fn follower_that_hears_of(disk: &SimDisk, first: &Entry) -> (Turn<SimDisk>, RecordingEnvironment) {
    let nodes = (1..=3).map(NodeId).collect();
    let (mut turn, mut env) = node(disk, NodeId(2), nodes, Some(Record::Founded));
    let config = turn.machine().replica().membership().number;
    let accept = |slot, chosen_upto| Input::Paxos {
        from: NodeId(1),
        message: Message::Accept {
            ballot: Ballot { round: 1, node: NodeId(1) },
            config,
            slot: Slot(slot),
            chosen_upto: Slot(chosen_upto),
            entry: match slot {
                1 => first.clone(),
                _ => body::batch(LogTime(slot), &[]),
            },
        },
    };
    env.arrivals.push_back(vec![accept(1, 0)]);
    turn.run(&mut env).unwrap();
    env.lines.clear();
    env.arrivals.push_back(vec![accept(2, 1)]);
    (turn, env)
}

#[test]
fn a_follower_votes_before_it_applies_and_applies_before_the_turn_ends() {
    let disk = SimDisk::new(7);
    let (mut turn, mut env) = follower_that_hears_of_a_chosen_slot(&disk);
    turn.run(&mut env).unwrap();
    assert_eq!(env.lines, ["sync", "synced", "send n1 ACCEPTED"]);
    assert_eq!(turn.machine().state().applied(), Slot(1));

    // A failed sync ends the turn before anything is applied.
    let disk = SimDisk::new(8);
    let (mut turn, mut env) = follower_that_hears_of_a_chosen_slot(&disk);
    disk.fail(DiskOp::Sync, 1, Fault::Io);
    turn.run(&mut env).unwrap_err();
    assert_eq!(turn.machine().state().applied(), Slot(0));
}

#[test]
fn who_waits_for_a_chosen_slot_is_answered_before_the_sync() {
    let disk = SimDisk::new(9);
    let (mut turn, mut env) = follower_that_hears_of_a_chosen_slot(&disk);
    env.arrivals.push_front(vec![stale_read(5, Slot(1))]);
    turn.run(&mut env).unwrap();
    assert!(env.lines.is_empty(), "it waits: {:?}", env.lines);
    turn.run(&mut env).unwrap();
    assert_eq!(env.lines, ["reply 5 done", "sync", "synced", "send n1 ACCEPTED"]);
}

#[test]
fn the_directory_gets_the_new_format_in_the_turn_that_applies_the_new_version() {
    let disk = SimDisk::new(12);
    let format = |disk: &SimDisk| disk.contents(IDENTITY_NAME).unwrap()[11];
    let (mut turn, mut env) = follower_that_hears_of(&disk, &body::version(LogTime(1), 2));
    assert_eq!(format(&disk), 3, "it is accepted, and not known as chosen");
    turn.run(&mut env).unwrap();
    assert_eq!((turn.machine().state().version(), format(&disk)), (2, 4));
    turn.run(&mut env).unwrap(); // the end of the chosen prefix is on disk
    drop(turn);

    // A start raises the format, too: a crash may have come between the entry and the file.
    disk.overwrite(IDENTITY_NAME, 8, &3u32.to_be_bytes());
    let content = disk.contents(IDENTITY_NAME).unwrap();
    let content = &content[..content.len() - 4];
    disk.overwrite(IDENTITY_NAME, content.len() as u64, &crc32fast::hash(content).to_be_bytes());
    let (turn, _) = node(&disk, NodeId(2), (1..=3).map(NodeId).collect(), None);
    assert_eq!((turn.machine().state().version(), format(&disk)), (2, 4));
}

/// Enough clients for another gather, each with a request that is answered at once.
fn many_stale_reads() -> Vec<Input> {
    let mut reads: Vec<Input> =
        (100..100 + GATHER_AGAIN_MIN as u64).map(|request| stale_read(request, Slot::ZERO)).collect();
    for (read, connection) in reads.iter_mut().zip(2..) {
        let Input::Client { id, .. } = read else { unreachable!("a read") };
        id.connection = connection;
    }
    reads
}

#[test]
fn what_the_answered_ask_next_joins_the_turn() {
    let disk = SimDisk::new(10);
    let (mut turn, mut env) = one_leader(&disk);
    env.lines.clear();
    env.arrivals.push_back([many_stale_reads(), vec![small_write(1)]].concat());
    env.late_arrivals.push_back(vec![small_write(2)]);
    turn.run(&mut env).unwrap();
    let both = ["more", "sync", "synced", "reply 1 done", "reply 2 done"];
    assert_eq!(env.lines[GATHER_AGAIN_MIN..], both, "the reads are answered, and one sync serves both writes");

    // After few answers the turn does not gather again.
    env.lines.clear();
    env.arrivals.push_back(vec![stale_read(3, Slot::ZERO), small_write(4)]);
    turn.run(&mut env).unwrap();
    assert_eq!(env.lines, ["reply 3 done", "sync", "synced", "reply 4 done"]);
}

#[test]
fn postponed_clients_are_read_after_the_answers_and_join_the_batch() {
    let disk = SimDisk::new(10);
    let (mut turn, mut env) = one_leader(&disk);
    env.lines.clear();
    env.postpones = true;
    env.arrivals.push_back(vec![stale_read(1, Slot::ZERO)]);
    env.late_arrivals.push_back(vec![small_write(2)]);
    turn.run(&mut env).unwrap();
    assert_eq!(env.lines, ["reply 1 done", "more", "sync", "synced", "reply 2 done"]);
}

#[test]
fn a_turn_ends_however_much_comes_while_it_answers() {
    let disk = SimDisk::new(11);
    let (mut turn, mut env) = one_leader(&disk);
    env.lines.clear();
    env.arrivals.push_back(many_stale_reads());
    env.late_arrivals.extend((0..10).map(|_| many_stale_reads()));
    turn.run(&mut env).unwrap();
    let looks = env.lines.iter().filter(|line| *line == "more").count();
    assert_eq!(looks, MORE_GATHERS_MAX);
    assert_eq!(env.lines.len() - looks, (1 + MORE_GATHERS_MAX) * GATHER_AGAIN_MIN, "each is answered");
}

/// An acceptor that took a later part of its log for the first one would lose earlier promises.
#[test]
fn an_acceptor_that_fails_while_it_rereads_begins_anew() {
    let disk = SimDisk::new(6);
    let (mut turn, mut env) = one_leader(&disk);
    env.arrivals.push_back(vec![small_write(1)]);
    let write = |number| numbered(number, put("key", vec![b'v'; 1 << 20]));
    env.arrivals.extend((1..=3).map(|number| vec![write(number)]));
    for _ in 0..4 {
        turn.run(&mut env).unwrap();
    }
    let slices = |turn: &Turn<SimDisk>| -> Vec<(usize, bool)> {
        let slice = |input: &Input| match input {
            Input::Reread { records, more } => Some((records.len(), *more)),
            _ => None,
        };
        turn.inputs.iter().filter_map(TurnInput::as_machine).filter_map(slice).collect()
    };
    env.arrivals.extend([vec![Input::AcceptorDown], vec![Input::AcceptorUp]]);
    while slices(&turn).is_empty() {
        turn.run(&mut env).unwrap();
    }
    let first = slices(&turn);
    assert!(first[0].1, "the log is too short for this test: {first:?}");
    // It requests the next part, then fails and restarts before that has arrived.
    env.arrivals.push_back(vec![Input::AcceptorDown, Input::AcceptorUp]);
    turn.run(&mut env).unwrap();
    assert_eq!(slices(&turn), first, "one slice, from the beginning");
    for _ in 0..20 {
        turn.run(&mut env).unwrap();
    }
    assert!(turn.machine().status(env.now).acceptor_up, "{:#?}", env.lines);
}

#[test]
fn what_was_answered_survives_the_crash_of_the_machine() {
    let disk = SimDisk::new(5);
    let (mut turn, mut env) = one_leader(&disk);
    env.arrivals.push_back(vec![small_write(1)]);
    turn.run(&mut env).unwrap();
    assert!(env.lines.contains(&"reply 1 done".to_string()));
    drop(turn);
    disk.crash();
    let (turn, env) = one_leader(&disk);
    assert_eq!(turn.machine().status(env.now).client_records, 1);
}

/// On a full disk, the records that still wait and the new entries must fit together. Otherwise the log would have no
/// space left for promises.
#[test]
fn what_the_last_turn_left_and_what_comes_now_are_refused_room_together() {
    const KIB: usize = 1 << 10;
    let entry = |slot: u64, bytes: usize| {
        let op = Op::Put { key: "k".into(), value: vec![7; bytes].into(), if_absent: false, want_previous: false };
        let command =
            crate::kv::Command { writer: SessionRef { id: 0, opened: Slot(0) }.into(), number: 1, low: 0, op };
        body::batch(LogTime(slot), &[command])
    };
    for left in (0..2000).step_by(250) {
        let disk = SimDisk::new(12);
        let nodes = (1..=3).map(NodeId).collect();
        let (mut turn, mut env) = node(&disk, NodeId(2), nodes, Some(Record::Founded));
        let config = turn.machine().replica().membership().number;
        let ballot = Ballot { round: 1, node: NodeId(1) };
        let accept = |slot: u64, bytes: usize| Input::Paxos {
            from: NodeId(1),
            message: Message::Accept {
                ballot,
                config,
                slot: Slot(slot),
                chosen_upto: Slot(0),
                entry: entry(slot, bytes),
            },
        };
        env.arrivals.push_back(vec![accept(1, 10)]);
        turn.run(&mut env).unwrap();
        disk.set_capacity(disk.used_bytes());
        // An entry that the follower learned in the last turn still waits to be written when the next ACCEPT arrives.
        let learned = Record::Learned { slot: Slot(1000), entry: entry(1000, left * KIB) };
        turn.records.push(learned);
        turn.records.appended -= 1; // the machine does not count it
        env.arrivals.push_back(vec![accept(2, 3000 * KIB)]);
        turn.run(&mut env).unwrap();
        assert!(turn.records.retry_at().is_none(), "{left} KiB waited, and the log was asked for too much");
    }
}

/// More than a segment holds may arrive in one turn. A leader must not take that for a full disk and refuse writes.
#[test]
fn what_does_not_fit_a_segment_is_no_full_disk() {
    let disk = SimDisk::new(14);
    let nodes = (1..=3).map(NodeId).collect();
    let (mut turn, mut env) = node(&disk, NodeId(2), nodes, Some(Record::Founded));
    turn.run(&mut env).unwrap();
    let entry = Entry { body: vec![7; 2_500_000].into(), ..body::batch(LogTime(1), &[]) };
    let accept = |slot| Input::Paxos {
        from: NodeId(1),
        message: Message::Accept {
            ballot: Ballot { round: 1, node: NodeId(1) },
            config: 1,
            slot: Slot(slot),
            chosen_upto: Slot(0),
            entry: entry.clone(),
        },
    };
    env.arrivals.push_back(vec![accept(1), accept(2)]);
    turn.run(&mut env).unwrap();
    assert!(turn.machine().status(env.now).free_bytes < 5 << 20, "both did not fit");
    turn.run(&mut env).unwrap();
    assert!(turn.machine().status(env.now).free_bytes > 1 << 40);
}

/// Overwriting can fail for lack of space, too: on a copy-on-write file system, or with an exceeded quota.
#[test]
fn a_log_that_has_no_room_to_be_written_waits_for_it_and_claims_nothing_meanwhile() {
    let disk = SimDisk::new(13);
    let (mut turn, mut env) = one_leader(&disk);
    env.arrivals.push_back(vec![small_write(1)]);
    turn.run(&mut env).unwrap();
    env.lines.clear();
    for nth in 1..=5 {
        disk.fail(DiskOp::Write, nth, Fault::NoSpace);
    }
    env.arrivals.push_back(vec![numbered(1, put("k", "v"))]);
    turn.run(&mut env).unwrap();
    assert!(env.lines.is_empty(), "it is neither done nor refused");
    assert!(turn.wait(env.now).is_some_and(|wait| !wait.is_zero()), "it does not spin");
    let told = ask(&mut turn, &mut env, 2, put("k", "w"));
    assert_eq!(told, "no_space", "what comes now is refused");
    while !env.lines.contains(&"reply 1 done".to_string()) {
        turn.run(&mut env).unwrap();
        assert!(env.now < Time::from_millis(10_000), "{:#?}", env.lines);
    }
    assert_eq!(disk.fired()[&(DiskOp::Write, Fault::NoSpace)], 5);
    assert_eq!(ask(&mut turn, &mut env, 3, put("k", "x")), "done");
    drop(turn);
    disk.crash();
    let (turn, _) = one_leader(&disk);
    assert_eq!(turn.machine().state().get(b"k").map(|found| found.value), Some("x".into()));
}

/// The outcome of one request of session 1, after the turns that it takes.
fn ask(turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, number: u64, op: RequestOp) -> String {
    try_ask(turn, env, number, op).unwrap_or_else(|fatal| panic!("request {number}: {fatal}"))
}

/// Like `ask`, but returns the error if the node stops meanwhile.
fn try_ask(
    turn: &mut Turn<SimDisk>,
    env: &mut RecordingEnvironment,
    number: u64,
    op: RequestOp,
) -> Result<String, Fatal> {
    env.lines.clear();
    env.arrivals.push_back(vec![numbered(number, op)]);
    for _ in 0..100 {
        turn.run(env)?;
        if let Some(line) = env.lines.iter().find(|line| line.starts_with("reply")) {
            let class = line.rsplit_once(' ').map_or("", |(_, class)| class);
            return Ok(class.into());
        }
    }
    panic!("request {number} is not answered: {:#?}", env.lines);
}

#[test]
fn on_a_full_disk_writes_are_refused_before_they_are_proposed_and_all_else_goes_on_until_there_is_room() {
    let disk = SimDisk::new(9);
    let (mut turn, mut env) = one_leader(&disk);
    env.arrivals.push_back(vec![small_write(1)]);
    turn.run(&mut env).unwrap();
    disk.set_capacity(disk.used_bytes());
    let put = |number: u64| put(number.to_string(), vec![7; 200_000]);
    let del = |number: u64| RequestOp::Write(Op::Del { key: number.to_string().into(), want_previous: false });
    // Writes that fit are done, others are refused; none has an unknown outcome, and the node keeps running.
    let puts: Vec<String> = (1..40).map(|number| ask(&mut turn, &mut env, number, put(number))).collect();
    let done = puts.iter().take_while(|class| *class == "done").count();
    assert!((5..39).contains(&done), "{puts:?}");
    assert!(puts[done..].iter().all(|class| class == "no_space"), "{puts:?}");
    let dels: Vec<String> = (40..60).map(|number| ask(&mut turn, &mut env, number, del(number - 39))).collect();
    assert!(dels.iter().all(|class| class == "done"), "deletes use the reserve: {dels:?}");
    let get = |key: &str| RequestOp::Get { key: key.to_owned().into() };
    assert_eq!(ask(&mut turn, &mut env, 60, get("19")), "done", "reads need no room");
    // The deletes use the reserve, except the part for votes.
    let dels = (61..20_000).map(|number| ask(&mut turn, &mut env, number, del(number)));
    let last = dels.enumerate().find(|(_, class)| class != "done");
    assert_eq!(last.as_ref().map(|(_, class)| class.as_str()), Some("no_space"));
    assert_eq!(ask(&mut turn, &mut env, 20_001, get("1")), "done");
    disk.set_capacity(u64::MAX);
    assert_eq!(ask(&mut turn, &mut env, 20_002, put(1)), "done", "room is used at once");
    // Nothing that was acknowledged is lost.
    drop(turn);
    disk.crash();
    let (turn, _) = one_leader(&disk);
    assert_eq!(turn.machine().state().get(b"1").map(|found| found.value.len()), Some(200_000));
}
