//! The interface between the store and programs: the [`Executor`] that runs them, and the [`View`] that it gets.
//!
//! A program is a list of *units*, each of which is atomic. The leader runs a program that may write while it forms an
//! entry, and logs its effects and its reply. Any node runs a read-only program, after a read index.
//!
//! Not here: the meaning of a program's bytes (`synod-redis`), the view of a real node ([`crate::kv::Overlay`]), and
//! when programs run (`machine::clients`).

use crate::kv::effect::{Effect, EffectError};
use bytes::Bytes;
use std::fmt;
use std::ops::{Bound, ControlFlow};
use synod_paxos::LogTime;
use synod_proto::cluster_config::{ClusterSettings, REDIS_BYTES, REDIS_STEPS};
use synod_proto::versions::Capability;

pub use crate::kv::collection::tree::Element;
pub use crate::kv::{Found, StringRef, Value};
pub use crate::timer::{Clocks, TimeLimit, Timer};

/// Default budget of a unit: about 100 ms, a third of the election timeout. A step is worth about 10 ns. In an announced
/// pause, a unit gets ten times that time instead.
pub const UNIT_STEPS: u64 = REDIS_STEPS;
/// Default limit of a unit's changes, and of its request: `--redis-bytes`.
pub const UNIT_BYTES: usize = REDIS_BYTES;
/// A script may always have a heap of this size, unless `--redis-bytes` is lower.
pub(crate) const HEAP_BYTES: usize = 64 << 20;
/// A script may take this long for each step of its budget. That is 250 ms by default, less than an election timeout.
pub const STEP_NANOS_MAX: u64 = 25;
/// Bytes that can be copied, compared or hashed in one step.
pub const BYTES_PER_STEP: usize = 32;

/// Runs programs.
pub trait Executor: fmt::Debug {
    /// Runs the units of `program` in order, each between [`View::begin_unit`] and [`View::end_unit`] or
    /// [`View::undo_unit`], and returns the reply. At [`Stop::Later`] it undoes the unit and returns the reply of the units
    /// before it. If there are none it returns `None`, and is called again later.
    fn run(&mut self, program: &Bytes, view: &mut dyn View) -> Option<Vec<u8>>;

    /// The user and script of the first unit of `program`, which decide its place in the slow queue.
    fn origin(&self, program: &Bytes) -> Origin;

    /// Takes the cluster's settings, which say which commands it refuses.
    fn apply_settings(&mut self, _: &ClusterSettings) {}

    /// The clocks by which slow units are timed. Without them, steps stand for time.
    fn clocks(&self) -> Option<Clocks> {
        None
    }
}

/// Who sent a unit and what it runs, each as a hash. The slow queue uses this to share its time fairly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The user.
    pub user: u64,
    /// The script or command.
    pub script: u64,
    /// The user, the script or command, and its keys.
    pub call: u64,
}

/// The keys as a program sees them. A key whose deadline has passed is absent.
///
/// The view charges the steps for its own work. The program charges those for what it does with a value.
pub trait View {
    /// The log time, which stands still while a program runs.
    fn now(&self) -> LogTime;

    /// The log time by which keys and fields are absent. In a read, [`View::now`] is only an estimate, and may go back.
    fn absent_by(&self) -> LogTime {
        self.now()
    }

    /// Whether a field with this deadline is absent. A read waits if only the leader's clock has reached it
    /// (`reads-wait-for-expiry`).
    fn is_due(&mut self, deadline: LogTime) -> Result<bool, Stop> {
        Ok(deadline <= self.absent_by())
    }

    /// Whether the protocol version in force has a capability.
    fn has(&self, _: Capability) -> bool {
        true
    }

    /// The Unix time at [`View::now`], in milliseconds.
    fn unix_ms(&self) -> u64;

    /// The Unix time of this unit, in microseconds. At a leader it is later than that of every unit before it
    /// (`unit-times-increase`), so unlike [`View::unix_ms`] it does not follow from the log.
    fn unix_us(&mut self) -> Result<u64, Stop> {
        Ok(self.unix_ms().saturating_mul(1_000))
    }

    /// The next of a sequence of random numbers.
    fn random(&mut self) -> u64;

    /// Reads a key.
    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop>;

    /// Hints that these pairs of key and subkey will soon be looked up. This affects only the speed of those lookups.
    fn prefetch<'e>(&'e self, _elements: &mut dyn Iterator<Item = (&'e [u8], &'e [u8])>) {}

    /// Hints that these keys will soon be looked up.
    fn prefetch_keys(&self, _keys: &mut dyn Iterator<Item = &[u8]>) {}

    /// Shows `visit` the keys within the bounds, in order, until it breaks.
    fn scan(&mut self, bounds: (Bound<&[u8]>, Bound<&[u8]>), visit: &mut Visitor<'_>) -> Result<(), Stop>;

    /// The number of keys in a [database](crate::kv::databases). `None`: only a scan can tell.
    fn count_keys(&mut self, _db: u8) -> Result<Option<u64>, Stop> {
        Ok(None)
    }

    /// A random key of any database, which [`View::get`] may no longer find. `None`: only a scan can find one.
    fn draw_key(&mut self) -> Result<Option<&[u8]>, Stop> {
        Ok(None)
    }

    /// Whether one of these keys has changed or expired after the revision beside it. Also true if that is not known any
    /// more.
    fn any_changed(&mut self, keys: &[(Bytes, u64)]) -> Result<bool, Stop>;

    /// Applies an effect, so that later reads see it. It becomes real with the program's entry.
    fn emit(&mut self, effect: Effect<'_>) -> Result<(), Stop>;

    /// Emits an [`Effect::Insert`] for each element.
    fn insert_all(&mut self, key: &[u8], elements: &[Element<'_>]) -> Result<(), Stop> {
        elements.iter().try_for_each(|(subkey, value)| self.emit(Effect::Insert { key, subkey, value }))
    }

    /// Declares that this program sets deadlines only under a condition, so its keys may be locks. That decides nothing,
    /// but the entry has a flag for it, which the digest covers.
    fn mark_conditional(&mut self);

    /// Declares that this unit's reply holds data that cannot be read again, although no effect removes it. The unit
    /// then takes effect only if its reply is logged.
    fn mark_consuming(&mut self) {}

    /// Declares that a command of this unit has changed a key and returned data, as a pop does. The unit may then log as much as
    /// it frees, so it gets none of the disks' last space.
    fn mark_pop(&mut self) {}

    /// Takes steps from the unit's budget.
    fn spend(&mut self, steps: u64) -> Result<(), Stop>;

    /// Counts work that is done already, whether or not the budget covers it.
    fn charge(&mut self, steps: u64) {
        _ = self.spend(steps.min(self.steps_left()));
    }

    /// Announces work of about this many steps that cannot be interrupted. Fails with [`Stop::Later`] if this attempt is
    /// too short for it, and a longer one can follow.
    fn expect(&mut self, _steps: u64) -> Result<(), Stop> {
        Ok(())
    }

    /// Whether a unit that needs more steps gets a longer attempt.
    fn is_short_attempt(&self) -> bool {
        false
    }

    /// The timer that limits this unit in place of a budget.
    fn timer(&self) -> Option<Timer> {
        None
    }

    /// The steps that are left of the unit's budget. With a timer: the most that one piece of work may take.
    fn steps_left(&self) -> u64;

    /// The bytes that a script may allocate.
    fn heap_bytes(&self) -> usize {
        HEAP_BYTES
    }

    /// The error for a script that allocates more than [`View::heap_bytes`].
    fn heap_limit(&self) -> Stop {
        Stop::HeapBytes(self.heap_bytes())
    }

    /// Fails if the node has no memory for a reply of this many bytes. Must precede the copying of a large one.
    fn check_reply(&self, _bytes: usize) -> Result<(), Stop> {
        Ok(())
    }

    /// Begins a unit with a fresh budget. Fails with [`Stop::Later`] if the turn has no time left.
    fn begin_unit(&mut self) -> Result<(), Stop>;

    /// Lets this unit add data beyond the quota. A view without a quota ignores this.
    fn allow(&mut self, _: Allowance) {}

    /// Lets a leader check the program's whole cost, now that the size of the reply is known. `bytes` covers the
    /// replies of this unit and all earlier ones. Must precede [`View::end_unit`]. After an error, the unit must be
    /// undone.
    fn reserve_reply(&mut self, _bytes: usize) -> Result<(), Stop> {
        Ok(())
    }

    /// Ends the unit and keeps its effects. It fails and undoes them if there is no space for them, or if the caller
    /// has ignored a [`Stop`] other than [`Stop::Invalid`] and [`Stop::ReadOnly`].
    fn end_unit(&mut self) -> Result<(), Stop>;

    /// Ends the unit and undoes its effects.
    fn undo_unit(&mut self);
}

/// How far a write may raise the usage. Above the quota is a reserve for the writes that free it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Allowance {
    /// Up to the quota.
    #[default]
    Quota,
    /// Up to the quota, but a little into the reserve of the disks, for a write that also removes data.
    DiskReserve,
    /// Up to the quota, but further into the reserve of the disks, for a write that moves an element, as `LMOVE` does.
    Move,
    /// Up to the first half of the reserve, for a write that may either help to remove data or add some.
    HalfReserve,
    /// Up to the first half of the reserve, for a write that adds only TTLs. Those are no new data for the disks.
    FirstTtl,
    /// All of the reserve.
    Reserve,
    /// Also half of the disks' last space, for a write that fills only the log, as `PUBLISH` and a script's reply do.
    LogOnly,
    /// All of that space, for a write that removes data without returning it, as `DEL` and `LTRIM` do.
    Removal,
}

/// The callback of [`View::scan`].
pub type Visitor<'v> = dyn FnMut(&[u8], Found<'_>) -> ControlFlow<()> + 'v;

/// The advice in error messages for an element that is too large to be popped.
pub(crate) const REMOVING_UNREAD: &str =
    "LTRIM, HDEL, ZREMRANGEBYRANK, XDEL and DEL remove a large element without reading it";

/// Why a unit cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// It must run in a later entry, turn or attempt. This is no error: the client does not see it.
    #[error("it must wait for other writes")]
    Later,
    /// It has spent its budget of this many steps.
    #[error("it exceeds the limit of {0} steps (--redis-steps)")]
    Steps(u64),
    /// It has used up its time.
    #[error("it exceeds {0}")]
    Time(TimeLimit),
    /// An effect exceeds a limit, and was not applied.
    #[error("{0}")]
    Invalid(EffectError),
    /// A read-only program has emitted an effect.
    #[error("a read-only program cannot write")]
    ReadOnly,
    /// It adds data, and the memory quota is used up. The text says whose, and what to do.
    #[error("{0}")]
    OverQuota(String),
    /// It adds data, and the disks of a quorum are full.
    #[error("the disks of a quorum are full")]
    DiskFull,
    /// This view cannot do that. The text says why.
    #[error("{0}")]
    Unsupported(&'static str),
    /// Its effects, with a reply that must not be lost, exceed this many bytes.
    #[error(
        "its changes and its reply exceed the limit of {0} bytes (--redis-bytes); work in smaller steps, or raise that \
         limit at every node. {REMOVING_UNREAD}"
    )]
    UnitBytes(usize),
    /// A script's heap exceeds this many bytes.
    #[error("the script exceeds the memory limit of {} MiB (four times --redis-bytes)", .0 >> 20)]
    HeapBytes(usize),
}
