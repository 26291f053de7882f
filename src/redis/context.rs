//! What a command can do: read keys, emit effects and spend steps, on behalf of one user in one database.
//!
//! An ordinary error is a command's reply, and the unit goes on. A *halt* ends the unit and undoes it. The context
//! remembers a halt and fails every later access, so neither a transaction nor a script's `pcall` can get past it.

use crate::commands::receipts;
use crate::cursors::Cursors;
use crate::database;
use crate::error::{self, Error};
use crate::event::Event;
use crate::key_cursors::KeyCursors;
use crate::layout::Kind;
use crate::lua::cache::Scripts;
use crate::options::Options;
use crate::program::Program;
use crate::reply::{Protocol, Reply};
use crate::spec::Spec;
use crate::tracking::{self, Accesses};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};
use std::sync::LazyLock;
use std::time::Duration;
use synod_engine::kv::Tree;
use synod_engine::program::{Allowance, BYTES_PER_STEP, Found, Stop, StringRef, Timer, Value, View, Visitor};
use synod_paxos::LogTime;
use synod_proto::kv::effect::{EffectError, PROGRAM_REPLY_BYTES_MAX};
use synod_proto::kv::{Deadline, Effect};
use synod_proto::versions::Capability;

/// Steps for finding and starting a command.
const COMMAND_STEPS: u64 = 20;
/// Steps for one element that is copied into a reply, beside those for its bytes.
const ELEMENT_STEPS: u64 = 2;
/// Steps for a reply that are taken in advance, so that the budget and the limits are not checked for each element.
const PREPAID_STEPS: u64 = 64;
/// A run of insertions ends at this number of elements or bytes. That bounds the work before the view checks its limits.
pub(crate) const RUN_LEN_MAX: usize = 1024;
const RUN_BYTES_MAX: usize = 256 << 10;
/// With fewer keys, prefetching costs more than it saves.
const PREFETCHED_KEYS_MIN: usize = 8;
/// Every node has the memory for a reply of this size.
const UNCHECKED_REPLY_BYTES: usize = 1 << 20;
/// A unit is timed for the slow log once its reply has this size. Ordinary commands thus read no clock.
const UNTIMED_REPLY_BYTES: usize = 32 << 10;
/// Steps for one search in a collection.
pub(crate) const LOOKUP_STEPS: u64 = 32;

/// What an executor keeps between programs. Losing it costs only time.
#[derive(Debug, Default)]
pub(crate) struct Caches {
    pub(crate) cursors: Cursors,
    pub(crate) key_cursors: KeyCursors,
    pub(crate) scripts: Scripts,
    /// The last result of PFCOUNT for each stored key, after the hash of the value that it was computed from.
    pub(crate) counts: BTreeMap<Vec<u8>, (u64, i64)>,
}

/// The state that the commands of one unit share.
pub struct CommandContext<'a> {
    view: &'a mut dyn View,
    program: &'a Program,
    pub(crate) caches: &'a mut Caches,
    pub(crate) options: &'a Options,
    /// The selected database, below [`database::COUNT`].
    pub db: u8,
    /// The protocol that decides on the shape of replies. A script has its own.
    pub protocol: Protocol,
    halt: Option<Halt>,
    /// Whether the current command has emitted an effect.
    has_emitted: bool,
    /// Whether the current command is the whole unit, and not a part of a transaction or script.
    pub(crate) is_alone: bool,
    /// Whether the current command has opened the libraries of functions, which only such commands may change.
    pub(crate) has_opened_libraries: bool,
    /// Whether any command of the unit has emitted an effect.
    pub(crate) has_effects: bool,
    /// The bytes that the current command has copied into its reply.
    reply_bytes: usize,
    /// What is left of [`PREPAID_STEPS`]. The first ones are part of the cost of a unit.
    prepaid_steps: u64,
    /// The wall clock at the first [`CommandContext::start_timing`].
    pub(crate) timed_from: Option<Duration>,
    /// Set by a blocking command that found nothing: the arguments for its next attempt.
    pub(crate) blocked: Option<Vec<Bytes>>,
    /// How far the unit may go beyond the quota: the lowest allowance of its commands so far.
    pub(crate) allowance: Allowance,
    /// The allowance for a command that is normally refused at the quota (`denyoom`). Only a script raises it.
    pub(crate) denied_allowance: Allowance,
    /// The keys that the unit has used, if its client tracks them.
    pub(crate) accesses: Option<Box<Accesses>>,
}

/// Why a unit ends without effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It must run later. The client sees nothing of this.
    Later,
    /// It needs the script with this hash.
    NeedsScript(Bytes),
    /// It has reached a limit, and this is its reply.
    Failed(Error),
}

/// A stored key that the user may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key(Bytes);

impl std::ops::Deref for Key {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.0
    }
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Halt {
        Halt::Failed(match stop {
            Stop::Later => return Halt::Later,
            Stop::Invalid(EffectError::ValueTooLong) => error::TOO_LONG,
            Stop::OverQuota(detail) => Error::new(format!("OOM nothing was done: {detail}")),
            Stop::DiskFull => Error::new("MISCONF no space left on the disks, nothing was done"),
            Stop::Unsupported(why) => Error::new(format!("ERR {why}")),
            Stop::Steps(_)
            | Stop::UnitBytes(_)
            | Stop::HeapBytes(_)
            | Stop::Time(_)
            | Stop::Invalid(_)
            | Stop::ReadOnly => Error::new(format!("ERR nothing was done: {stop}")),
        })
    }
}

impl Halt {
    #[cold]
    fn error(&self) -> Error {
        match self {
            Halt::Later => Error::new("TRYAGAIN the command must wait for other writes"),
            Halt::NeedsScript(_) => error::NO_SCRIPT,
            Halt::Failed(error) => error.clone(),
        }
    }
}

/// Remembers the first halt, and returns the error that unwinds the command.
#[cold]
fn remember(first: &mut Option<Halt>, halt: Halt) -> Error {
    first.get_or_insert(halt).error()
}

/// Running commands.
impl<'a> CommandContext<'a> {
    pub(crate) fn new(
        view: &'a mut dyn View,
        program: &'a Program,
        caches: &'a mut Caches,
        options: &'a Options,
        db: u8,
    ) -> CommandContext<'a> {
        CommandContext {
            view,
            program,
            caches,
            options,
            db,
            protocol: program.protocol,
            halt: None,
            has_emitted: false,
            is_alone: false,
            has_opened_libraries: false,
            has_effects: false,
            reply_bytes: 0,
            prepaid_steps: PREPAID_STEPS,
            timed_from: None,
            blocked: None,
            allowance: Allowance::Reserve,
            denied_allowance: Allowance::Quota,
            accesses: None,
        }
    }

    /// Runs one command, whose row [`table::find`](crate::table::find) has returned. It first checks the user's rights
    /// to the keys that the command writes. A command that fails after an effect halts the whole unit.
    pub fn run(&mut self, spec: &Spec, words: &[Bytes]) -> Result<Reply, Error> {
        self.spend(COMMAND_STEPS + words.len() as u64)?;
        if let Some(user) = &self.program.user {
            // A write needs its rights even if it turns out to change nothing.
            for named in spec.keys(words).iter().filter(|named| named.is_written) {
                user.may_write(&database::stored_key(self.db, named.key))?;
            }
        }

        if spec.is_denied_at_quota() {
            self.allowance = self.allowance.min(self.denied_allowance);
        }
        if self.accesses.is_some() {
            tracking::note_command(self, spec, words);
        }

        self.reply_bytes = 0;
        self.has_opened_libraries = false;
        let reply = (spec.run)(self, spec.arguments(words));
        // A script that fails after a write is not undone here: each command that it calls has already reset
        // `has_emitted`.
        match (reply, std::mem::take(&mut self.has_emitted)) {
            (Err(error), true) => Err(self.halt(Halt::Failed(error))), // a command is never half done
            (Ok(reply), true) if !matches!(reply, Reply::Number(_) | Reply::Status(_)) => {
                // The command has changed a key and returned data, as a pop does. Its reply goes into the log, so the
                // unit may need as much disk space as it frees.
                self.view.mark_pop();
                Ok(reply)
            }
            (reply, _) => reply,
        }
    }

    /// Ends the unit without effect. Returns the error that the command should pass on.
    pub fn halt(&mut self, halt: Halt) -> Error {
        remember(&mut self.halt, halt)
    }

    /// Why the unit has been halted, if it has.
    pub(crate) fn halted(&self) -> Option<&Halt> {
        self.halt.as_ref()
    }

    /// Runs `step` on behalf of the node, and not of the user.
    pub(crate) fn with_all_rights<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        static OF_NODE: LazyLock<Program> = LazyLock::new(Program::default);
        let of_user = std::mem::replace(&mut self.program, &OF_NODE);
        let result = step(self);
        self.program = of_user;
        result
    }

    /// The program that runs.
    pub fn program(&self) -> &'a Program {
        self.program
    }

    /// Takes steps from the unit's budget. A step is worth about 10 ns.
    #[inline]
    pub fn spend(&mut self, steps: u64) -> Result<(), Error> {
        self.check()?;
        self.view.spend(steps).map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// See [`View::charge`].
    pub(crate) fn charge(&mut self, steps: u64) {
        self.view.charge(steps);
    }

    /// See [`View::expect`].
    pub fn expect(&mut self, steps: u64) -> Result<(), Error> {
        self.check()?;
        self.view.expect(steps).map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// See [`View::is_short_attempt`].
    pub(crate) fn is_short_attempt(&self) -> bool {
        self.view.is_short_attempt()
    }

    /// See [`View::timer`].
    pub(crate) fn timer(&self) -> Option<Timer> {
        self.view.timer()
    }

    /// Notes the time, because the unit may turn out to belong in the slow log.
    pub(crate) fn start_timing(&mut self) {
        self.timed_from = self.timed_from.or_else(|| Some((self.options.clocks?.wall)()));
    }

    /// See [`View::steps_left`].
    pub fn steps_left(&self) -> u64 {
        self.view.steps_left()
    }

    /// Takes the steps for copying or comparing this many bytes.
    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.spend(1 + (bytes / BYTES_PER_STEP) as u64)
    }

    /// Accounts for a string of this length in the reply.
    #[inline]
    pub(crate) fn spend_reply(&mut self, bytes: usize) -> Result<(), Error> {
        self.reply_bytes += bytes;
        let steps = ELEMENT_STEPS + (bytes / BYTES_PER_STEP) as u64;
        if steps > self.prepaid_steps {
            return self.prepay_reply(steps);
        }
        self.prepaid_steps -= steps;
        Ok(())
    }

    #[cold]
    fn prepay_reply(&mut self, steps: u64) -> Result<(), Error> {
        if self.reply_bytes > PROGRAM_REPLY_BYTES_MAX {
            return Err(error::REPLY_TOO_LONG);
        }
        self.check_reply(self.reply_bytes)?;
        let left = std::mem::replace(&mut self.prepaid_steps, PREPAID_STEPS);
        self.spend(steps - left + PREPAID_STEPS)
    }

    /// Ends the unit if the node has no memory for a reply of this size.
    #[inline]
    pub(crate) fn check_reply(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= UNTIMED_REPLY_BYTES {
            return Ok(());
        }
        self.start_timing();
        if bytes <= UNCHECKED_REPLY_BYTES {
            return Ok(());
        }
        self.view.check_reply(bytes).map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// Copies stored bytes into a reply, within the budget and the limit of a reply.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) -> Result<Reply, Error> {
        self.spend_reply(bytes.len())?;
        Ok(Reply::copy(bytes))
    }

    /// Whether a pattern matches, within the budget.
    pub fn matches(&mut self, pattern: &[u8], text: &[u8]) -> Result<bool, Error> {
        crate::glob::matches_within(pattern, text, &mut |comparisons| self.spend(1 + comparisons / 2))
    }

    /// The log time, which stands still while a program runs.
    pub fn now(&self) -> LogTime {
        self.view.now()
    }

    /// See [`View::absent_by`].
    pub(crate) fn absent_by(&self) -> LogTime {
        self.view.absent_by()
    }

    /// See [`View::is_due`].
    pub(crate) fn is_due(&mut self, deadline: LogTime) -> Result<bool, Error> {
        self.view.is_due(deadline).map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// See [`View::has`].
    pub(crate) fn has(&self, capability: Capability) -> bool {
        self.view.has(capability)
    }

    /// Fails until the cluster has `capability`.
    pub(crate) fn require(&self, capability: Capability) -> Result<(), Error> {
        if self.has(capability) {
            Ok(())
        } else {
            Err(Error::needs_version(capability.version()))
        }
    }

    /// The Unix time at [`CommandContext::now`], in milliseconds.
    pub fn unix_ms(&self) -> u64 {
        self.view.unix_ms()
    }

    /// See [`View::unix_us`].
    pub fn unix_us(&mut self) -> Result<u64, Error> {
        self.view.unix_us().map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// A random number.
    pub fn random(&mut self) -> u64 {
        self.view.random()
    }

    /// See [`View::heap_bytes`].
    pub(crate) fn heap_bytes(&self) -> usize {
        self.view.heap_bytes()
    }

    /// Ends the unit, because a script needs more memory than [`CommandContext::heap_bytes`].
    pub(crate) fn halt_at_heap_limit(&mut self) -> Error {
        self.halt(self.view.heap_limit().into())
    }

    /// See [`View::mark_consuming`].
    pub(crate) fn mark_consuming(&mut self) {
        self.view.mark_consuming();
    }

    /// See [`View::mark_conditional`].
    pub(crate) fn mark_conditional(&mut self) {
        self.view.mark_conditional();
    }

    #[inline]
    fn check(&self) -> Result<(), Error> {
        self.halt.as_ref().map_or(Ok(()), |halt| Err(halt.error()))
    }
}

/// Reading.
impl CommandContext<'_> {
    /// The stored key for a client's key in the selected database. A name that the database cannot hold becomes the empty
    /// key, which is always absent and cannot be written.
    ///
    /// # Errors
    /// The user may not read it.
    pub fn key(&self, name: &Bytes) -> Result<Key, Error> {
        self.key_in(self.db, name)
    }

    /// The same in any database.
    pub(crate) fn key_in(&self, db: u8, name: &Bytes) -> Result<Key, Error> {
        let is_valid = if self.program.is_confined() {
            database::can_hold(db, name)
        } else {
            database::is_storable(db, name)
        };
        if !is_valid {
            return Ok(Key(Bytes::new()));
        }
        let stored = database::stored_key(db, name);
        self.program.user.as_ref().map_or(Ok(()), |user| user.may_read(&stored))?;
        Ok(Key(stored))
    }

    /// The stored keys for several names. Their cache misses overlap, which speeds up the lookups that follow.
    pub(crate) fn keys<'n>(&self, names: impl Iterator<Item = &'n Bytes>) -> Result<Vec<Key>, Error> {
        let mut keys = Vec::with_capacity(names.size_hint().0);
        for name in names {
            keys.push(self.key(name)?);
        }
        if keys.len() >= PREFETCHED_KEYS_MIN {
            self.view.prefetch_keys(&mut keys.iter().map(|key| &key[..]));
        }
        Ok(keys)
    }

    /// Reads a key of any type.
    pub fn get(&mut self, key: &Key) -> Result<Option<Found<'_>>, Error> {
        self.check()?;
        if key.is_empty() {
            return Ok(None);
        }
        self.view.get(key).map_err(|stop| remember(&mut self.halt, stop.into()))
    }

    /// Reads a key that must be a string or absent.
    pub fn string(&mut self, key: &Key) -> Result<Option<StringRef<'_>>, Error> {
        match self.get(key)?.map(|found| found.value) {
            None => Ok(None),
            Some(Value::String(value)) => Ok(Some(StringRef::Flat(value))),
            Some(Value::Paged(string)) => Ok(Some(StringRef::Paged(string))),
            Some(Value::Collection { .. }) => Err(error::WRONG_TYPE),
        }
    }

    /// The elements of a key that must be of this kind; none if it is absent. Only an absent key has no elements.
    ///
    /// The result is a clone, which effects do not change. Drop it before emitting them, or they copy the nodes they touch.
    pub fn elements(&mut self, key: &Key, wanted: Kind) -> Result<Tree, Error> {
        Ok(self.collection(key, wanted)?.cloned().unwrap_or_default())
    }

    /// The same without a clone; `None`: the key is absent.
    pub fn collection(&mut self, key: &Key, wanted: Kind) -> Result<Option<&Tree>, Error> {
        match self.get(key)?.map(|found| found.value) {
            None => Ok(None),
            Some(Value::Collection { kind, elements }) if kind == wanted as u8 => Ok(Some(elements)),
            Some(_) => Err(error::WRONG_TYPE),
        }
    }

    /// The number of keys in the database. It takes the right to read all of them.
    pub(crate) fn count_keys(&mut self) -> Result<u64, Error> {
        self.check()?;
        self.program.user.as_ref().map_or(Ok(()), |user| user.may_scan(database::prefix(self.db)))?;
        if let Some(count) = self.view.count_keys(self.db).map_err(|stop| remember(&mut self.halt, stop.into()))? {
            let found = self.view.get(&database::stored_key(self.db, &receipts::KEY));
            let has_receipts = found.map_err(|stop| remember(&mut self.halt, stop.into()))?.is_some();
            return Ok(count - u64::from(has_receipts));
        }

        let mut count = 0;
        self.scan(self.db, b"", b"", &mut |name, _| {
            count += u64::from(!receipts::is_key(name));
            ControlFlow::Continue(())
        })?;
        Ok(count)
    }

    /// The name of a random key of the database; `None`: it is empty.
    pub(crate) fn random_key(&mut self) -> Result<Option<Bytes>, Error> {
        let count = self.count_keys()?;

        // Draw among the keys of all databases, until a key belongs to this one. That takes long if others have most
        // keys, so after as many draws as this database has keys, the scan below is cheaper.
        for _ in 0..count {
            let drawn = self.view.draw_key().map_err(|stop| remember(&mut self.halt, stop.into()))?;
            let Some((db, name)) = drawn.map(database::split) else { break };
            if drawn.and_then(database::owner) == Some(self.db) && !receipts::is_key(name) {
                let name = Bytes::copy_from_slice(name);
                let found = self.view.get(&database::stored_key(db, &name));
                if found.map_err(|stop| remember(&mut self.halt, stop.into()))?.is_some() {
                    return Ok(Some(name));
                }
            }
        }

        let mut skipped = self.random() % count.max(1);
        let mut chosen = None;
        self.scan(self.db, b"", b"", &mut |name, _| {
            if receipts::is_key(name) {
                return ControlFlow::Continue(());
            }
            if skipped == 0 {
                chosen = Some(Bytes::copy_from_slice(name));
                return ControlFlow::Break(());
            }
            skipped -= 1;
            ControlFlow::Continue(())
        })?;
        Ok(chosen)
    }

    /// Shows `visit` the keys of a database that begin with `prefix` and are not below `from`, in order, until it breaks.
    /// All three are names within the database.
    pub fn scan(&mut self, db: u8, prefix: &[u8], from: &[u8], visit: &mut Visitor<'_>) -> Result<(), Error> {
        self.check()?;

        let stored_prefix = [database::prefix(db), prefix].concat();
        if let Some(user) = &self.program.user {
            user.may_scan(&stored_prefix)?;
        }

        let range = synod_proto::kv::Range::of_prefix(Bytes::from(stored_prefix));
        let end = if range.end.is_empty() {
            Bound::Unbounded
        } else {
            Bound::Excluded(&range.end[..])
        };

        let mut next = Some([database::prefix(db), prefix.max(from)].concat());
        while let Some(start) = next.take().filter(|start| range.contains(start)) {
            let mut visit_stored = |stored: &[u8], found: Found<'_>| match database::split(stored) {
                // The function libraries are stored as a key, which clients must not see.
                _ if stored == database::LIBRARIES => ControlFlow::Continue(()),
                (owner, name) if owner == db => visit(name, found),
                (other, _) => {
                    // A scan of database 0 has met a key of another database. Continue after that database's keys.
                    next = Some(synod_proto::kv::Range::of_prefix(database::prefix(other)).end.into());
                    ControlFlow::Break(())
                }
            };
            let scanned = self.view.scan((Bound::Included(&start), end), &mut visit_stored);
            scanned.map_err(|stop| remember(&mut self.halt, stop.into()))?;
        }
        Ok(())
    }
}

/// Writing.
impl CommandContext<'_> {
    /// Applies an effect on stored keys, if the user may. Channels count as keys.
    pub fn emit(&mut self, effect: Effect<'_>) -> Result<(), Error> {
        self.check()?;
        match effect.changed_key() {
            Some(b"") => return Err(error::KEY_NAME),
            Some(database::LIBRARIES) if self.program.is_confined() && !self.has_opened_libraries => {
                return Err(error::LIBRARIES_KEY);
            }
            _ => {}
        }
        if let Some(user) = &self.program.user {
            match effect {
                Effect::Publish { channel, .. } | Effect::ShardPublish { channel, .. } => user.may_publish(channel)?,
                _ => effect.changed_key().map_or(Ok(()), |key| user.may_write(key))?,
            }
        }

        // An effect that creates a key is followed by the event `new`, if any subscriber wants that.
        let created = match effect {
            _ if !self.options.subscribers.wants_new_keys() => None,
            Effect::Create { key: database::LIBRARIES, .. } => None,
            Effect::Copy { to, .. } => Some(to), // as in Redis, it is `new` even if it replaces a key
            Effect::Put { key, .. } | Effect::Write { key, .. } | Effect::Create { key, .. } => {
                self.get(&Key(Bytes::copy_from_slice(key)))?.is_none().then_some(key)
            }
            _ => None,
        };

        match self.view.emit(effect) {
            Ok(()) => {
                self.has_emitted = true;
                self.has_effects = true;
                if self.accesses.is_some() {
                    tracking::note_effect(self, effect);
                }
                let code = Event::New as u8;
                created.map_or(Ok(()), |key| self.emit(Effect::Event { key, code }))
            }
            // These two fail only the command, unless it has already had an effect (see `run`). Any other reason always
            // halts the unit.
            Err(stop @ (Stop::Invalid(_) | Stop::ReadOnly)) => Err(Halt::from(stop).error()),
            Err(stop) => Err(self.halt(stop.into())),
        }
    }

    /// Reports an event to the subscribers of keyspace notifications.
    pub(crate) fn notify(&mut self, key: &Key, event: Event) -> Result<(), Error> {
        self.emit(Effect::Event { key, code: event as u8 })
    }

    /// Makes the key a string.
    pub fn put(&mut self, key: &Key, value: &[u8], deadline: Deadline) -> Result<(), Error> {
        self.emit(Effect::Put { key, value, deadline })
    }

    /// Removes a key that exists, and reports `del`.
    pub fn delete(&mut self, key: &Key) -> Result<(), Error> {
        self.emit(Effect::Remove { key })?;
        self.notify(key, Event::Del)
    }

    /// Makes the key an empty collection without a deadline. The command must then insert an element.
    pub fn create(&mut self, key: &Key, kind: Kind) -> Result<(), Error> {
        self.emit(Effect::Create { key, kind: kind as u8 })
    }

    /// Adds an element to a collection, or replaces its value.
    pub fn insert(&mut self, key: &Key, subkey: &[u8], value: &[u8]) -> Result<(), Error> {
        self.emit(Effect::Insert { key, subkey, value })
    }

    /// Inserts several elements, in their order. That is fastest if they are sorted by their subkeys.
    #[inline]
    pub(crate) fn insert_all(
        &mut self,
        key: &Key,
        mut elements: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Result<(), Error> {
        while let Some((subkey, value)) = elements.next() {
            // The first element of each run goes through `insert`, which checks the rights and tracks the key. The
            // others go to the view together.
            self.insert(key, subkey.as_ref(), value.as_ref())?;
            if elements.size_hint().1 == Some(0) {
                break;
            }

            let mut run = Vec::with_capacity(elements.size_hint().0.min(RUN_LEN_MAX));
            let mut bytes = 0;
            while run.len() < RUN_LEN_MAX
                && bytes < RUN_BYTES_MAX
                && let Some((subkey, value)) = elements.next()
            {
                bytes += subkey.as_ref().len() + value.as_ref().len();
                run.push((subkey, value));
            }

            let run = Vec::from_iter(run.iter().map(|(subkey, value)| (subkey.as_ref(), value.as_ref())));
            self.view.insert_all(key, &run).map_err(|stop| self.halt(stop.into()))?;
        }
        Ok(())
    }

    /// Removes the elements with these ranks.
    pub fn cut(&mut self, key: &Key, ranks: Range<usize>) -> Result<(), Error> {
        if ranks.is_empty() {
            return Ok(());
        }
        self.emit(Effect::Cut { key, rank: ranks.start as u64, count: ranks.len() as u64 })
    }
}
