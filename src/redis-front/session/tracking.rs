//! CLIENT TRACKING for one connection: which reads its client caches, and the messages that invalidate them.
//!
//! `cached-read-is-invalidated`: If a key changes after a tracked read, the client gets an invalidation after the read's
//! reply, or the connection ends. A read may run at the leader, so this node can apply a later change before the reply
//! arrives. Therefore a key is tracked before its read is sent, and invalidations wait while replies are due. A
//! needless invalidation only costs the client a read. The keys of a script are known only from its reply, so the node
//! then looks for changes after that reply's revision.
//!
//! Not here: finding the keys that have changed (`crate::trackers`).

use super::context::ProcessorContext;
use crate::command::TrackingOptions;
use crate::error::Error;
use crate::resp::Reply;
use crate::run::RedisCommand;
use crate::shared::Shared;
use crate::trackers::{Interest, Stale};
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_gateway::access::Right;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::database;
use synod_redis::tracking::Access;

/// Maximum memory of the keys of a connection. Beyond it, the client is told to drop its cache.
const BYTES_MAX: usize = 16 << 20;
/// Memory of a key or prefix in addition to its name.
const INTEREST_BYTES: usize = 320;
/// Maximum number of prefixes of a connection. They are compared in pairs.
const PREFIXES_MAX: usize = 256;

/// The state of a connection while its tracking is on.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    connection: u64,
    /// The connection that REDIRECT names.
    target: Option<u64>,
    /// The options of CLIENT TRACKING ON. Their list of prefixes is empty, because the prefixes are stored in
    /// `interests`.
    options: TrackingOptions,
    interests: BTreeSet<Interest>,
    bytes: usize,
    /// CLIENT CACHING has made the next command or transaction an exception from OPTIN or OPTOUT.
    pub(super) is_exception: bool,
    /// The highest revision that a reply to this connection has shown. Later reads see at least that revision, even if
    /// this node has not applied it yet.
    pub(super) revision_seen: u64,
    /// Whether the batch may contain a unit that reports its keys in its reply (see `observed`).
    pub(super) has_observed: bool,
}

impl Tracking {
    /// CLIENT TRACKING ON. `target`: the open connection that its REDIRECT names.
    pub(super) fn turn_on(
        tracking: &mut Option<Box<Tracking>>,
        (connection, target): (u64, Option<u64>),
        mut options: TrackingOptions,
        context: &mut ProcessorContext<'_>,
    ) -> Result<(), Error> {
        check_modes(&options, tracking.as_ref().map(|tracking| &tracking.options))?;
        check_prefixes(&options.prefixes, &tracking.as_ref().map_or(Vec::new(), |tracking| tracking.prefixes()))?;
        let mut prefixes = std::mem::take(&mut options.prefixes);
        if options.is_broadcast && prefixes.is_empty() {
            prefixes.push(Bytes::new());
        }
        context.shared.trackers.targets.extend(target);
        if context.shared.tracking.is_empty() {
            context.shared.trackers.flushes_after = context.node.position().slot;
        }
        context.shared.tracking.insert(connection);
        let tracking = tracking.get_or_insert_default();
        (tracking.connection, tracking.target, tracking.options) = (connection, target, options);
        prefixes.into_iter().for_each(|prefix| tracking.add(Interest::Prefix(prefix), context));
        Ok(())
    }

    /// Ends it, and forgets all keys.
    pub(super) fn turn_off(self, shared: &mut Shared) {
        self.interests.iter().for_each(|interest| shared.trackers.remove(self.connection, interest));
        shared.trackers.take(self.connection);
        shared.tracking.remove(&self.connection);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The connection that gets the invalidations; `None`: this one.
    pub(super) fn redirect(&self) -> Option<u64> {
        self.target
    }

    /// The id of that connection, or 0.
    pub(super) fn redirect_id(&self) -> u64 {
        self.options.redirect.unwrap_or(0)
    }

    pub(super) fn is_broadcast(&self) -> bool {
        self.options.is_broadcast
    }

    pub(super) fn is_no_loop(&self) -> bool {
        self.options.is_no_loop
    }

    /// Whether the client caches what the next command or transaction reads.
    pub(super) fn caches_next(&self) -> bool {
        let TrackingOptions { is_broadcast, is_opt_in, is_opt_out, .. } = self.options;
        !is_broadcast && if self.is_exception { !is_opt_out } else { !is_opt_in }
    }

    /// Checks CLIENT CACHING.
    pub(super) fn check_caching(tracking: Option<&Tracking>, is_yes: bool) -> Result<(), Error> {
        Err(Error::new(match tracking.map(|tracking| &tracking.options) {
            None => {
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
            }
            Some(options) if is_yes && !options.is_opt_in => {
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
            }
            Some(options) if !is_yes && !options.is_opt_out => {
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
            }
            Some(_) => return Ok(()),
        }))
    }

    /// Tracks the keys of a read that is about to be sent.
    ///
    /// The keys of a write are invalidated now. So the client hears of its own change right after the reply, even if
    /// this node applies it later.
    pub(super) fn on_command(&mut self, command: &RedisCommand, db: u8, context: &mut ProcessorContext<'_>) {
        let (is_cached, is_no_loop) = (self.caches_next(), self.options.is_no_loop);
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

    /// The same for the commands of a transaction.
    pub(super) fn on_transaction(&mut self, commands: &[RedisCommand], mut db: u8, context: &mut ProcessorContext<'_>) {
        for command in commands {
            match command.spec.name {
                "select" => db = database::parse(&command.words[1]).unwrap_or(db),
                _ => self.on_command(command, db, context),
            }
        }
    }

    /// Tracks the keys that a unit has reported in its reply (see `observed`), from that reply's revision on.
    /// `accesses` is `None` if the unit used too many keys to report them.
    pub(super) fn on_report(
        &mut self,
        accesses: Option<Vec<Access<'_>>>,
        is_cached: bool,
        context: &mut ProcessorContext<'_>,
    ) {
        let (connection, revision, is_no_loop) = (self.connection, self.revision_seen, self.options.is_no_loop);
        if accesses.is_none() && is_cached {
            context.shared.trackers.invalidate_all(connection);
        }
        for access in accesses.into_iter().flatten() {
            let key = Bytes::copy_from_slice(access.key);
            let interest = Interest::Key(key.clone());
            let (was_tracked, is_tracked) = (self.interests.contains(&interest), is_cached && access.was_read);
            let trackers = &mut context.shared.trackers;
            if !is_no_loop && (was_tracked && access.was_changed || is_tracked && access.was_changed_after_read) {
                trackers.invalidate(connection, &key);
            } else if is_no_loop && access.was_changed && (was_tracked || self.options.is_broadcast) {
                trackers.skip_own_change(connection, &key, revision);
            }
            if is_tracked && !was_tracked {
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
        let (forgotten, messages): (Vec<Interest>, _) = match context.shared.trackers.take(self.connection) {
            None => return Vec::new(),
            Some(Stale::Everything) if self.options.is_broadcast => (Vec::new(), vec![Reply::Null]),
            Some(Stale::Everything) => (self.interests.iter().cloned().collect(), vec![Reply::Null]),
            Some(Stale::Keys(keys, _)) => {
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

    /// The reply to CLIENT GETREDIR.
    pub(super) fn redirect_number(tracking: Option<&Tracking>) -> Reply {
        Reply::Number(tracking.map_or(-1, |tracking| tracking.redirect_id() as i64))
    }

    /// The reply to CLIENT TRACKINGINFO.
    pub(super) fn describe(tracking: Option<&Tracking>, shared: &Shared) -> Reply {
        let flags = tracking.map_or(vec![("off", true)], |Tracking { options, is_exception, target, .. }| {
            vec![
                ("on", true),
                ("bcast", options.is_broadcast),
                ("optin", options.is_opt_in),
                ("caching-yes", options.is_opt_in && *is_exception),
                ("optout", options.is_opt_out),
                ("caching-no", options.is_opt_out && *is_exception),
                ("noloop", options.is_no_loop),
                ("broken_redirect", target.is_some_and(|id| !shared.trackers.targets.contains(&id))),
            ]
        });
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| Reply::text(flag));
        let prefixes = tracking.map_or(Vec::new(), Tracking::prefixes).into_iter().map(Reply::Bulk);
        Reply::fields(vec![
            ("flags", Reply::Set(flags.collect())),
            ("redirect", Tracking::redirect_number(tracking)),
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
    Err(if !new.is_broadcast && !new.prefixes.is_empty() {
        Error::new("ERR PREFIX option requires BCAST mode to be enabled")
    } else if old.is_some_and(|old| old.is_broadcast != new.is_broadcast) {
        Error::new(switch("BCAST mode on/off"))
    } else if new.is_broadcast && (new.is_opt_in || new.is_opt_out) {
        Error::new("ERR OPTIN and OPTOUT are not compatible with BCAST")
    } else if new.is_opt_in && new.is_opt_out {
        Error::new("ERR You can't specify both OPTIN mode and OPTOUT mode")
    } else if old.is_some_and(|old| new.is_opt_in && old.is_opt_out || new.is_opt_out && old.is_opt_in) {
        Error::new(switch("OPTIN/OPTOUT mode"))
    } else {
        return Ok(());
    })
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
