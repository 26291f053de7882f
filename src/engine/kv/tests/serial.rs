//! Programs and native writes on the same keys, in several open slots that are applied one at a time.
//!
//! The serial model is a second state that applies every command at once. It never has an overlay, a mark or a spare. A
//! program that does not wait must read and write at the leader exactly what it does there.

use crate::kv::programs::interface::{Found, Stop, Value, View};
use crate::kv::testing::{ClientLog, Programs};
use crate::kv::*;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::ops::{Bound, ControlFlow};
use synod_paxos::{LogTime, Slot};

const SEEDS: u64 = 100;
const ENTRIES: usize = 80;
const OPEN_MAX: usize = 5;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const LEASE: &str = "lease";
const KIND: u8 = 7;

/// A leader's state and overlay, and the model.
#[derive(Default)]
struct Leader {
    applied: Programs,
    overlay: Overlay,
    open: VecDeque<OpenEntry>,
    model: Programs,
    commands: u64,
    /// Programs that waited, and programs that ran beside at least two open entries.
    waited: u32,
    overlapped: u32,
}

struct OpenEntry {
    now: LogTime,
    commands: Vec<Command>,
    /// The model's answer to each command, and its keys after the last.
    answers: Vec<Option<Answer>>,
    keys: Vec<String>,
}

/// What a program does. Its effects depend on what it reads.
#[derive(Clone, Copy, Debug)]
struct Program {
    seed: u64,
    /// A revision that the leader has applied, as after WATCH.
    watched: u64,
}

/// What a program has seen, and for each of its watched keys whether that has changed.
#[derive(Debug, Default)]
struct Seen {
    reads: Vec<String>,
    changed: Vec<bool>,
}

fn key(rng: &mut Rng) -> &'static str {
    KEYS[rng.usize(..KEYS.len())]
}

fn native_write(rng: &mut Rng, model: &State) -> Op {
    let key = Bytes::from(key(rng));
    let lease = Bytes::from(LEASE);
    let value = Bytes::from(rng.u8(..).to_string());
    let ttl = [Ttl::Never, Ttl::Keep, Ttl::After(rng.u64(1..40))][rng.usize(..3)];
    let version = model.visible(&key).map_or(0, Stored::version);
    let want_previous = false;
    let action = match rng.u8(..18) {
        0 => return testing::put_of(key, value),
        1 => return Op::Del { key, want_previous },
        2 => {
            return Op::Cas { key, expect: Expect::Version(version), value, want_previous };
        }
        3 | 4 => {
            return Op::Load(Box::new(Load {
                key,
                kind: KIND,
                continues: if version != 0 && rng.bool() { NonZeroU64::new(version) } else { None },
                if_absent: false,
                ttl,
                elements: vec![(value.clone(), value)],
            }));
        }
        5 => Action::Put { key, value, ttl },
        6 => Action::Del { key },
        7 => Action::Expire { key, ttl },
        8 => Action::Add { key, by: 1 },
        9 => Action::AddDecimal { key, by: value },
        10 => Action::Append { key, suffix: value },
        11 => Action::SetRange { key, offset: 1, part: value },
        12 | 13 => Action::PutWithLease { key, value, lease },
        14 => Action::Attach { key, lease },
        15 | 16 => Action::KeepAlive { lease },
        _ => Action::Revoke { lease },
    };
    let lease = LEASE.into();
    let ttl_ms = 60;
    let actions = vec![Action::Grant { lease, ttl_ms }, action];
    Op::Txn(Box::new(if rng.bool() {
        Txn::default().then(actions)
    } else {
        Txn::when([Condition::value("absent", "")]).otherwise(actions)
    }))
}

fn describe(key: &[u8], found: Option<Found<'_>>) -> String {
    format!("{} {found:?}", key.escape_ascii())
}

/// At most `limit` keys from `start` on.
fn scan(view: &mut dyn View, start: &[u8], limit: usize) -> Result<Vec<String>, Stop> {
    let mut keys = Vec::new();
    view.scan((Bound::Included(start), Bound::Unbounded), &mut |key, found| {
        keys.push(describe(key, Some(found)));
        if keys.len() < limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(keys)
}

fn all_keys(log: &ClientLog) -> Vec<String> {
    let terms = Terms::after(&log.state, log.now, 0);
    scan(&mut Run::new(&log.state, Overlay::default(), terms), b"", usize::MAX).unwrap()
}

impl Program {
    /// Runs one unit, and then one that is undone.
    fn run(self, view: &mut dyn View) -> Result<Seen, Stop> {
        let rng = &mut Rng::with_seed(self.seed);
        let mut seen = Seen::default();
        view.begin_unit()?;
        for _ in 0..rng.u8(1..=2) {
            self.step(view, rng, &mut seen)?;
        }
        view.end_unit()?;
        if rng.u8(..4) == 0 {
            self.step(view, rng, &mut Seen::default()).ok();
            view.undo_unit();
        }
        Ok(seen)
    }

    fn step(self, view: &mut dyn View, rng: &mut Rng, seen: &mut Seen) -> Result<(), Stop> {
        let [key, from] = [key(rng), key(rng)].map(str::as_bytes);
        let value = &[rng.alphabetic() as u8];
        let at = Deadline::At(LogTime(view.now().0 + rng.u64(1..40)));
        let deadline = [Deadline::Never, Deadline::Keep, at][rng.usize(..3)];
        match rng.u8(..16) {
            0 => seen.reads.extend(scan(view, key, rng.usize(1..4))?),
            1 => seen.changed.push(view.any_changed(&[(key.into(), self.watched)])?),
            2 => view.emit(Effect::Put { key, value, deadline })?,
            3 => view.emit(Effect::SetDeadline { key, deadline })?,
            4 => view.emit(Effect::Copy { from, to: key })?,
            5 => view.emit(Effect::Remove { key })?,
            choice => {
                let found = view.get(key)?;
                seen.reads.push(describe(key, found));
                let effect = match found.map(|found| found.value) {
                    _ if choice == 6 => return Ok(()),
                    Some(Value::String(old)) if choice < 12 => {
                        Effect::Write { key, offset: old.len() as u32, part: value }
                    }
                    Some(Value::Collection { .. }) if choice == 7 => Effect::Cut { key, rank: 0, count: 1 },
                    // The longer runs replace the layers by a copy.
                    Some(Value::Collection { .. }) if choice < 10 => {
                        let subkeys = Vec::from_iter((0..rng.u8(..40)).map(|_| [rng.u8(b'a'..b'k')]));
                        return view
                            .insert_all(key, &Vec::from_iter(subkeys.iter().map(|subkey| (&subkey[..], &value[..]))));
                    }
                    Some(Value::Collection { .. }) => Effect::Insert { key, subkey: value, value: from },
                    Some(Value::String(_) | Value::Paged(_)) | None => Effect::Create { key, kind: KIND },
                };
                view.emit(effect)?;
            }
        }
        Ok(())
    }
}

impl Leader {
    fn next_slot(&self) -> Slot {
        Slot(self.applied.state.applied().0 + 1 + self.open.len() as u64)
    }

    /// Forms an entry of up to three commands. It ends early at a program that must wait, which is returned with the slot
    /// that it waits for.
    fn propose(&mut self, rng: &mut Rng, mut first: Option<Program>) -> Option<(Program, Slot)> {
        self.model.now.0 += rng.u64(..4);
        self.model.entry(&[]);
        let mut commands = Vec::new();
        let mut answers = Vec::new();
        let mut waiting = None;
        for _ in 0..rng.u8(1..=3) {
            let seed = rng.u64(..);
            let watched = self.applied.state.revision();
            let program = first.take().or((rng.u8(..3) > 0).then_some(Program { seed, watched }));
            let op = match program.map(|program| (program, self.run(program))) {
                Some((_, Ok(effects))) => Op::Effects(effects),
                Some((program, Err(slot))) => {
                    waiting = Some((program, slot));
                    break;
                }
                None => native_write(rng, &self.model.state),
            };
            self.overlay.mark(self.next_slot(), &op);
            let answer = match &op {
                Op::Effects(_) => Some(Answer::Program(Bytes::new())),
                _ => self.model.try_write(op.clone()).ok().map(|done| done.answer),
            };
            answers.push(answer);
            commands.push(self.command(op));
        }
        self.open.push_back(OpenEntry { now: self.model.now, commands, answers, keys: all_keys(&self.model) });
        waiting
    }

    fn command(&mut self, op: Op) -> Command {
        self.commands += 1;
        let id = 1;
        let valid_until = LogTime(self.model.now.0 + 5_000);
        Command { writer: Writer::Client { id, valid_until }, number: self.commands, low: self.commands, op }
    }

    /// Runs a program for the next entry, and on the model. `Err`: it waits for this slot.
    fn run(&mut self, program: Program) -> Result<Effects, Slot> {
        let state = &self.applied.state;
        let slot = self.next_slot();
        let terms = Terms { slot, ..Terms::after(state, self.model.now, 0) };
        let mut run = Run::new(state, std::mem::take(&mut self.overlay), terms);
        let seen = program.run(&mut run);
        let ran = run.finish();
        let effects = ran.effects(state.applied(), Some(Bytes::new()));
        self.overlay = ran.overlay;
        let Ok(seen) = seen else {
            assert_eq!(seen.unwrap_err(), Stop::Later);
            assert!(state.applied() < ran.waits_for && ran.waits_for <= slot, "it waits for an open slot");
            self.waited += 1;
            return Err(ran.waits_for);
        };
        let serial = self.model.run(|view| program.run(view)).expect("the model never waits");
        assert_eq!(seen.reads, serial.reads, "a program in slot {slot}");
        let is_missed = |(seen, serial): (&bool, &bool)| *serial && !seen;
        let is_missed = seen.changed.iter().zip(&serial.changed).any(is_missed);
        assert!(!is_missed, "a program in slot {slot} misses a change of a watched key");
        self.overlapped += u32::from(self.open.len() >= 2);
        Ok(effects)
    }

    /// Applies the oldest open entry.
    fn apply(&mut self) {
        let entry = self.open.pop_front().expect("an entry is open");
        self.applied.now = entry.now;
        let answers = self.applied.entry(&entry.commands).into_iter();
        let answers = answers.map(|applied| match applied {
            Applied::Done(done) => Some(done.answer),
            Applied::Refused(_) => None,
        });
        let slot = self.applied.state.applied();
        assert_eq!(Vec::from_iter(answers), entry.answers, "the answers of slot {slot}");
        assert_eq!(all_keys(&self.applied), entry.keys, "the keys after slot {slot}");
        self.overlay.on_applied(slot);
        assert!(!self.open.is_empty() || self.overlay.is_empty(), "after slot {slot}");
    }
}

#[test]
fn programs_and_native_writes_in_open_slots_have_the_results_of_a_serial_run() {
    let mut waited = 0;
    let mut overlapped = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let rng = &mut Rng::with_seed(seed);
        let mut leader = Leader::default();
        let mut waiting: Option<(Program, Slot)> = None;
        for _ in 0..ENTRIES {
            waiting = leader.propose(rng, waiting.map(|(program, _)| program));
            // A program may also run again too early, and must then wait again.
            let awaited = match waiting {
                Some((_, slot)) if rng.bool() => slot,
                _ => Slot::ZERO,
            };
            let open = rng.usize(..=OPEN_MAX).max(rng.usize(..=OPEN_MAX));
            while leader.open.len() > open || leader.applied.state.applied() < awaited {
                leader.apply();
            }
        }
        for _ in 0..leader.open.len() {
            leader.apply();
        }
        waited += leader.waited;
        overlapped += leader.overlapped;
    }
    assert!(waited > 1_000 && overlapped > 1_000, "{waited} and {overlapped}");
}
