//! CLIENT TRACKING for one connection: which reads its client caches, and the messages that invalidate them.
//!
//! `cached-read-is-invalidated`: If a key changes after a tracked read, the client gets an invalidation after the read's
//! reply, or the connection ends. A read may run at the leader, so this node can apply a later change before the reply
//! arrives. Therefore a key is tracked before its read is sent, and invalidations wait while replies are due. A
//! needless invalidation only costs the client a read. The keys of a script are known only from its reply, so the node
//! then looks for changes after that reply's revision.
//!
//! If the words of a unit do not show which keys it reads or changes, the unit is *observed*: it runs as a transaction that
//! ends with a [report](synod_redis::tracking) of its keys. This concerns scripts, and writes whose own invalidations NOLOOP
//! leaves out. It also concerns a write that follows an observed unit, because all units of a request share a revision, and
//! only the reports show their order.
//!
//! Not here: finding the keys that have changed (`crate::trackers`).
//!
//! `docs/reference/redis.md` has the rules that users see.

use super::context::ProcessorContext;
use super::replies::Pending;
use super::transaction::Slot;
use crate::command::TrackingOptions;
use crate::error::Error;
use crate::resp::Reply;
use crate::run::{CommandRef, Queued, RedisCommand, Route};
use crate::shared::Shared;
use crate::trackers::{Interest, Stale};
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_gateway::access::Right;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::database;
use synod_redis::tracking::{Access, OBSERVE, REPORT};

/// Maximum memory of the keys of a connection. Beyond it, the client is told to drop its cache.
const BYTES_MAX: usize = 16 << 20;
/// Memory of a key or prefix in addition to its name.
const INTEREST_BYTES: usize = 320;
/// Maximum number of prefixes of a connection. They are compared in pairs.
const PREFIXES_MAX: usize = 256;

/// What a connection tracks. It is empty while tracking is off.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    is_on: bool,
    connection: u64,
    /// The connection that REDIRECT names.
    target: Option<u64>,
    /// The options of CLIENT TRACKING ON. Their list of prefixes is empty, because the prefixes are stored in
    /// `interests`.
    options: TrackingOptions,
    interests: BTreeSet<Interest>,
    bytes: usize,
    /// CLIENT CACHING has made the next command or transaction an exception from OPTIN or OPTOUT.
    is_exception: bool,
    /// The highest revision that a reply to this connection has shown. Later reads see at least that revision, even if
    /// this node has not applied it yet.
    revision_seen: u64,
    /// Whether the batch may contain an observed unit.
    has_observed: bool,
}

impl Tracking {
    /// Runs CLIENT TRACKING ON. `target` is the open connection that its REDIRECT names, which gets the invalidations.
    pub(super) fn turn_on(
        &mut self,
        connection: u64,
        target: Option<u64>,
        mut options: TrackingOptions,
        context: &mut ProcessorContext<'_>,
    ) -> Result<(), Error> {
        check_modes(&options, self.is_on.then_some(&self.options))?;
        check_prefixes(&options.prefixes, &self.prefixes())?;

        let mut prefixes = std::mem::take(&mut options.prefixes);
        if options.is_broadcast && prefixes.is_empty() {
            // The empty prefix matches every key.
            prefixes.push(Bytes::new());
        }

        context.shared.trackers.targets.extend(target);
        if context.shared.tracking.is_empty() {
            // No flushes were followed while no connection was tracking, so begin with those from now on.
            context.shared.trackers.flushes_after = context.node.position().slot;
        }
        context.shared.tracking.insert(connection);

        self.is_on = true;
        self.connection = connection;
        self.target = target;
        self.options = options;
        for prefix in prefixes {
            self.add(Interest::Prefix(prefix), context);
        }
        Ok(())
    }

    /// Ends it, and forgets all keys.
    pub(super) fn turn_off(&mut self, shared: &mut Shared) {
        if let Tracking { is_on: true, connection, interests, .. } = std::mem::take(self) {
            for interest in &interests {
                shared.trackers.remove(connection, interest);
            }
            shared.trackers.take(connection);
            shared.tracking.remove(&connection);
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(super) fn is_broadcast(&self) -> bool {
        self.options.is_broadcast
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The connection that gets the invalidations; `None`: this one.
    pub(super) fn redirect(&self) -> Option<u64> {
        self.target
    }

    /// The id of that connection, 0 if there is none, or -1 while tracking is off.
    pub(super) fn redirect_id(&self) -> i64 {
        if self.is_on { self.options.redirect.unwrap_or(0) as i64 } else { -1 }
    }

    /// The cluster has answered a request at this revision.
    pub(super) fn note_revision(&mut self, revision: u64) {
        if self.is_on {
            self.revision_seen = self.revision_seen.max(revision);
        }
    }

    /// Whether the client caches what the next command or transaction reads.
    fn caches_next(&self) -> bool {
        let TrackingOptions { is_broadcast, is_opt_in, is_opt_out, .. } = self.options;
        !is_broadcast && if self.is_exception { !is_opt_out } else { !is_opt_in }
    }

    /// CLIENT CACHING.
    pub(super) fn set_caching(&mut self, is_yes: bool) -> Result<(), Error> {
        Err(Error::new(if !self.is_on {
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
        } else if is_yes && !self.options.is_opt_in {
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
        } else if !is_yes && !self.options.is_opt_out {
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
        } else {
            self.is_exception = true;
            return Ok(());
        }))
    }

    /// The same within a transaction. Tracking too much is safe: YES counts for all of it, and NO for none of it.
    pub(super) fn queue_caching(&mut self, is_yes: bool) -> Result<(), Error> {
        let was_exception = self.is_exception;
        self.set_caching(is_yes)?;
        self.is_exception = is_yes || was_exception;
        Ok(())
    }

    /// A request has been read. CLIENT CACHING holds for one command or transaction, and ends unless it `goes_on`.
    #[inline]
    pub(super) fn on_request(&mut self, goes_on: impl FnOnce() -> bool) {
        self.is_exception = self.is_exception && goes_on();
    }

    /// Whether a unit must be observed. `is_first`: no other unit precedes it in its batch.
    pub(super) fn must_observe(&self, commands: &[RedisCommand], is_first: bool) -> bool {
        let must_report_changes = self.options.is_no_loop || self.has_observed && !is_first;
        let hides_keys = |command: &RedisCommand| {
            if command.spec.is_call() {
                !self.options.is_broadcast || must_report_changes
            } else {
                must_report_changes && command.spec.keys(&command.words).iter().any(|named| named.is_written)
            }
        };
        commands.iter().any(hides_keys)
    }

    /// The transaction that runs the commands of an observed unit, and its place among the replies.
    pub(super) fn observe(&mut self, commands: Queued, slots: Option<Vec<Slot>>) -> (Queued, Pending) {
        self.has_observed = true;
        let names = [[OBSERVE.name.as_bytes()], [REPORT.name.as_bytes()]];
        let mut observed = Queued::default();
        observed.push(&CommandRef::new(&OBSERVE, Route::Plain, &names[0]));
        observed.append(commands);
        observed.push(&CommandRef::new(&REPORT, Route::Plain, &names[1]));
        (observed, Pending::Observed { slots, is_cached: self.caches_next() })
    }

    /// Tracks the keys of a read that is about to be sent.
    ///
    /// The keys of a write are invalidated now. So the client hears of its own change right after the reply, even if
    /// this node applies it later.
    pub(super) fn on_command(&mut self, command: &RedisCommand, db: u8, context: &mut ProcessorContext<'_>) {
        let is_cached = self.caches_next();
        let is_no_loop = self.options.is_no_loop;
        for named in command.spec.keys(&command.words) {
            // This is a copy, which does not keep the input in memory.
            let key = Bytes::from([database::prefix(db), &named.key[..named.key.len().min(KEY_BYTES_MAX)]].concat());
            if !command.spec.is_write() && is_cached {
                self.add(Interest::Key(key), context);
            } else if named.is_written && !is_no_loop && self.interests.contains(&Interest::Key(key.clone())) {
                context.shared.trackers.invalidate(self.connection, &key);
            }
        }
    }

    /// The same for the commands of a unit that is not observed.
    pub(super) fn on_unit(&mut self, commands: &[RedisCommand], mut db: u8, context: &mut ProcessorContext<'_>) {
        for command in commands {
            match command.spec.name {
                "select" => db = database::parse(&command.words[1]).unwrap_or(db),
                _ => self.on_command(command, db, context),
            }
        }
    }

    /// Handles the report of the keys that a unit has used: invalidates those that the unit itself has changed, and
    /// tracks those that it has read, from the revision of its reply on. `is_cached` says whether the client caches
    /// this reply.
    pub(super) fn on_report(&mut self, report: &[u8], is_cached: bool, context: &mut ProcessorContext<'_>) {
        if !self.is_on {
            return;
        }

        let accesses = Access::all_of(report); // `None`: the unit used too many keys to report them
        let connection = self.connection;
        let revision = self.revision_seen;
        let is_no_loop = self.options.is_no_loop;
        if accesses.is_none() && is_cached {
            context.shared.trackers.invalidate_all(connection);
        }

        for access in accesses.into_iter().flatten() {
            let key = Bytes::copy_from_slice(access.key);
            let interest = Interest::Key(key.clone());
            let was_tracked = self.interests.contains(&interest);
            let is_tracked = is_cached && access.was_read;
            let trackers = &mut context.shared.trackers;

            // With NOLOOP, a client wants no invalidations for its own changes.
            let is_stale = was_tracked && access.was_changed || is_tracked && access.was_changed_after_read;
            if !is_no_loop && is_stale {
                trackers.invalidate(connection, &key);
            } else if is_no_loop && access.was_changed && (was_tracked || self.options.is_broadcast) {
                trackers.skip_own_change(connection, &key, revision);
            }

            if is_tracked && !was_tracked {
                // This node may already have handled changes after the read's revision, so it must search those for the
                // key.
                trackers.look_back(connection, key, revision);
                self.add(interest, context);
            }
        }
    }

    fn add(&mut self, interest: Interest, context: &mut ProcessorContext<'_>) {
        if self.interests.contains(&interest) {
            return;
        }
        let is_key = matches!(interest, Interest::Key(_));
        if is_key && (self.bytes > BYTES_MAX || context.is_memory_full) {
            return context.shared.trackers.invalidate_all(self.connection);
        }
        let applied = context.node.position().revision;
        context.shared.trackers.add(self.connection, &interest, applied.max(self.revision_seen), applied);
        self.bytes += bytes_of(&interest);
        self.interests.insert(interest);
    }

    /// Returns the invalidation messages that are due. Each is an array of keys, or null for all keys. These keys are
    /// no longer tracked afterwards, so this must not be called while the reply to a read is outstanding.
    pub(super) fn take_stale(&mut self, context: &mut ProcessorContext<'_>) -> Vec<Reply> {
        self.has_observed = false;
        let (forgotten, messages): (Vec<Interest>, _) = match context.shared.trackers.take(self.connection) {
            None => return Vec::new(),
            // With BCAST the interests are prefixes, which stay tracked after an invalidation.
            Some(Stale::Everything) if self.options.is_broadcast => (Vec::new(), vec![Reply::Null]),
            Some(Stale::Everything) => (self.interests.iter().cloned().collect(), vec![Reply::Null]),
            Some(Stale::Keys(keys, _)) => {
                // A prefix may match keys that the user must not know of. Without BCAST, the client has read each key
                // itself.
                let is_shown = |key: &&Bytes| !self.options.is_broadcast || context.judge(Right::Read(key)).is_ok();
                let name = |key: &Bytes| Reply::Bulk(key.slice_ref(database::split(key).1));
                let names: Vec<Reply> = keys.keys().filter(is_shown).map(name).collect();
                // Without BCAST, clients read only the first key of a message.
                let messages = names.chunks(if self.options.is_broadcast { usize::MAX } else { 1 });
                let messages = messages.map(|names| Reply::Array(names.to_vec())).collect();
                (keys.into_keys().map(Interest::Key).collect(), messages)
            }
        };

        for interest in forgotten {
            if self.interests.remove(&interest) {
                context.shared.trackers.remove(self.connection, &interest);
                self.bytes -= bytes_of(&interest);
            }
        }
        messages
    }

    /// The reply to CLIENT TRACKINGINFO.
    pub(super) fn describe(&self, shared: &Shared) -> Reply {
        let flags = [
            (if self.is_on { "on" } else { "off" }, true),
            ("bcast", self.options.is_broadcast),
            ("optin", self.options.is_opt_in),
            ("caching-yes", self.options.is_opt_in && self.is_exception),
            ("optout", self.options.is_opt_out),
            ("caching-no", self.options.is_opt_out && self.is_exception),
            ("noloop", self.options.is_no_loop),
            ("broken_redirect", self.target.is_some_and(|id| !shared.trackers.targets.contains(&id))),
        ];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| Reply::text(flag));
        let prefixes = self.prefixes().into_iter().map(Reply::Bulk);

        Reply::fields(vec![
            ("flags", Reply::Set(flags.collect())),
            ("redirect", Reply::Number(self.redirect_id())),
            ("prefixes", Reply::Array(prefixes.collect())),
        ])
    }

    fn prefixes(&self) -> Vec<Bytes> {
        self.interests.range(Interest::Prefix(Bytes::new())..).map(|interest| name(interest).clone()).collect()
    }
}

fn name(interest: &Interest) -> &Bytes {
    let (Interest::Key(name) | Interest::Prefix(name)) = interest;
    name
}

fn bytes_of(interest: &Interest) -> usize {
    INTEREST_BYTES + name(interest).len()
}

fn check_modes(new: &TrackingOptions, old: Option<&TrackingOptions>) -> Result<(), Error> {
    let switch = |what: &str| {
        format!(
            "ERR You can't switch {what} before disabling tracking for this client, and then re-enabling it with a different mode."
        )
    };

    if !new.is_broadcast && !new.prefixes.is_empty() {
        return Err(Error::new("ERR PREFIX option requires BCAST mode to be enabled"));
    }
    if old.is_some_and(|old| old.is_broadcast != new.is_broadcast) {
        return Err(Error::new(switch("BCAST mode on/off")));
    }
    if new.is_broadcast && (new.is_opt_in || new.is_opt_out) {
        return Err(Error::new("ERR OPTIN and OPTOUT are not compatible with BCAST"));
    }
    if new.is_opt_in && new.is_opt_out {
        return Err(Error::new("ERR You can't specify both OPTIN mode and OPTOUT mode"));
    }
    if old.is_some_and(|old| new.is_opt_in && old.is_opt_out || new.is_opt_out && old.is_opt_in) {
        return Err(Error::new(switch("OPTIN/OPTOUT mode")));
    }
    Ok(())
}

fn check_prefixes(new: &[Bytes], old: &[Bytes]) -> Result<(), Error> {
    if new.len() + old.len() > PREFIXES_MAX || new.iter().any(|prefix| prefix.len() > KEY_BYTES_MAX) {
        return Err(Error::new(format!(
            "ERR a connection tracks at most {PREFIXES_MAX} prefixes of {KEY_BYTES_MAX} bytes: use shorter ones"
        )));
    }

    for (index, prefix) in new.iter().enumerate() {
        for (others, kind) in [(old, "an existing"), (&new[index + 1..], "another provided")] {
            if let Some(other) = others.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other)) {
                let [prefix, other] = [prefix, other].map(|text| text.escape_ascii());
                return Err(Error::new(format!(
                    "ERR Prefix '{prefix}' overlaps with {kind} prefix '{other}'. Prefixes for a single client must not overlap."
                )));
            }
        }
    }
    Ok(())
}
