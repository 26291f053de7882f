//! Writes a collection that needs several loads, so that its key has either its old content or all of the new one.
//!
//! The loads go to a *staging key*, which the leader then moves to the real one. The staging key expires if the import dies.
//! It can also be evicted or deleted, so each load and the move require the version that the last load has given it.
//! It never waits for space in the quota, because the writes of other clients would be refused meanwhile. It waits
//! for the disks only if they seem to hold it, because a snapshot takes their space for a while.
//!
//! Where that is impossible, the loads go to the key itself, but over old content only if the user allows it. Other clients then see a valid collection
//! after each load. If one of them changes it, the next load fails: it could contradict that change, and leave a sorted set
//! with two scores for one member. An undo never does that ([`Replacer::write_whole`]).
//!
//! `docs/reference/cli.md` has the rules that users see.

use super::entry::{Entry, unix_ms};
use super::loads::{Loads, has_large_element};
use super::requests::{LeaderAnswer, Requests, Stop, number, over_quota, refusal, write};
use super::space::{Fit, disk_capacity, is_cached};
use super::usage::{load_usage, overheads_of, usage_max};
use crate::Global;
use crate::diagnosis::STATUS_TIMEOUT;
use bytes::Bytes;
use std::io;
use std::num::NonZeroU64;
use std::sync::LazyLock;
use synod_client::probe::Survey;
use synod_client::{Cause, End, Failure, Reason};
use synod_command::console::ProgressLine;
use synod_command::render::quote;
use synod_engine::kv::Overheads;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALID_MS_MAX};
use synod_proto::kv::elements::STAGING_MARK;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::{Answer, Done, LeaderLoad, Load, LoadStep, Op, Ttl};
use synod_proto::units::round_size;
use synod_proto::wire::{Code, RefusalCause, RequestOp};
use synod_redis::dump::Content;

/// A staging key outlives the upload of a load, its timeout and that of its settling by this much.
const SPARE_TTL_MS: u64 = 10_000;
/// The cluster's clock may be this far ahead.
const CLOCK_MARGIN_MS: u64 = 1_000;
const STAGING_LOST: &str = "its temporary key was evicted or deleted";
const NO_SPACE: &str = "the quota has no space for both the old and the new content";
const NO_DISK_SPACE: &str = "the disks have no space for both the old and the new content";

/// A random name for this run of the import.
static RUN: LazyLock<String> = LazyLock::new(|| format!("-{:08x}", fastrand::u32(..)));

/// How the write of a collection has ended.
pub(crate) enum Outcome {
    /// The key has got all its content in this revision.
    Moved(u64),
    /// It was written in place, or has expired or been evicted on the way.
    Written,
    /// The key exists, and must not be overwritten, or does not have the required version.
    Exists,
    /// Another client has changed the key between two loads in place.
    Interrupted,
    Failed {
        end: End,
        /// Whether the key may have only some of the loads.
        is_incomplete: bool,
    },
}

/// Which keys may be written in place, if they cannot have a staging key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InPlace {
    /// Those that lose nothing if the write stops halfway: absent keys, and those in a cache.
    WithoutLoss,
    Any,
}

/// How the attempt with a staging key has ended.
enum Staged {
    Ended(Outcome),
    /// The key is unchanged, and must be written in place for this reason.
    Impossible(String),
    /// The new content fits the quota only in the place of the old one.
    NoSpaceForBoth,
}

/// Writes large collections, one at a time.
pub(crate) struct Replacer {
    global: Global,
    /// The usage that the disks can hold; `None`: the nodes were not asked yet. A silent node makes asking slow.
    disk_capacity: Option<u64>,
    requests: Requests,
    progress: ProgressLine,
    /// Whether the key of the current collection must be absent.
    is_if_absent: bool,
    /// For [`Replacer::write_whole`]: the version that the key must have; 0: only `is_if_absent` counts.
    required_version: Option<u64>,
    /// Whether the current staging key has vanished. To a user who may not see `--evict`, only that shows a cache.
    suspects_cache: bool,
    /// Whether the key of the current collection existed when its write began.
    has_old_content: bool,
    /// When the write of the current collection began, as a Unix time.
    began_ms: u64,
}

impl Replacer {
    pub(crate) fn new(global: &Global) -> io::Result<Replacer> {
        Ok(Replacer {
            global: global.clone(),
            disk_capacity: None,
            requests: Requests::new(global)?,
            progress: global.progress(),
            is_if_absent: false,
            required_version: None,
            suspects_cache: false,
            has_old_content: false,
            began_ms: 0,
        })
    }

    /// Writes a collection. `is_if_absent`: a key that exists is kept.
    pub(crate) fn write(&mut self, entry: &Entry, is_if_absent: bool, in_place: InPlace) -> io::Result<Outcome> {
        let mut is_incomplete = false;
        self.begin(is_if_absent, None);

        let ended = self.stage_and_move(entry).and_then(|staged| {
            let (why, fits_alone) = match staged {
                Staged::Ended(outcome) => return Ok(outcome),
                Staged::Impossible(why) => (why, false),
                Staged::NoSpaceForBoth => (NO_SPACE.into(), true),
            };
            if in_place == InPlace::WithoutLoss && self.has_old_content && !self.suspects_cache {
                let key = quote(&entry.key);
                let words = format!(
                    "{why}, so {key} is unchanged. With --allow-incomplete it is overwritten in place, and has neither its \
                     old nor its new content meanwhile"
                );
                return Err(Stop::Request(refusal(Code::Refused, words)));
            }
            self.write_in_place(entry, &why, fits_alone, &mut is_incomplete)
        });
        match ended {
            Ok(outcome) => Ok(outcome),
            Err(Stop::Request(end)) => Ok(Outcome::Failed { end, is_incomplete }),
            Err(Stop::Io(error)) => Err(error),
        }
    }

    /// Writes a collection in one revision or not at all, on condition that its key has `version`; 0: it is absent.
    /// `None`: it replaces whatever the key holds.
    pub(crate) fn write_whole(&mut self, entry: &Entry, version: Option<u64>) -> io::Result<Outcome> {
        self.begin(version == Some(0), Some(version.unwrap_or(0)));
        let end = match self.stage_and_move(entry) {
            Ok(Staged::Ended(outcome)) => return Ok(outcome),
            Ok(Staged::Impossible(why)) => refusal(Code::Refused, why),
            Ok(Staged::NoSpaceForBoth) => refusal(Code::NoSpace, NO_SPACE),
            Err(Stop::Request(end)) => end,
            Err(Stop::Io(error)) => return Err(error),
        };
        Ok(Outcome::Failed { end, is_incomplete: false })
    }

    fn begin(&mut self, is_if_absent: bool, required_version: Option<u64>) {
        self.is_if_absent = is_if_absent;
        self.required_version = required_version;
        self.suspects_cache = false;
        self.began_ms = unix_ms();
    }

    /// Writes the collection through its staging key, if the user's rights, the quota and the disks allow that.
    fn stage_and_move(&mut self, entry: &Entry) -> Result<Staged, Stop> {
        let old_bytes = match self.requests.ask_leader(leader_load_of(entry, LoadStep::Measure))? {
            LeaderAnswer::Replies(replies) => replies.first().and_then(number),
            LeaderAnswer::Refused(error) => return Err(Stop::Request(refusal(Code::Refused, error))),
            LeaderAnswer::Changed => return Err(lost(entry)),
        };
        if self.is_if_absent && old_bytes.is_some() {
            return Ok(Staged::Ended(Outcome::Exists));
        }

        self.has_old_content = old_bytes.is_some();
        let old_bytes = old_bytes.unwrap_or(0);
        let staging_key = staging_key(entry);

        // A staging key that a killed import has left behind must not count as used space.
        if entry.has_field_ttls() {
            self.requests.discard(staging_key.slice(..staging_key.len() - RUN.len()));
        }
        match self.remove(staging_key.clone()) {
            Err(Stop::Request(End::NotDone(failure))) if failure.cause == Cause::Code(Code::Forbidden) => {
                return Ok(Staged::Impossible(format!("you may not write {}", quote(&staging_key))));
            }
            removed => removed?,
        }

        let status = self.requests.status();
        let overheads = overheads_of(&status);
        let new_bytes = usage_max(entry, overheads);
        // With `--evict`, evictions may make space, so a tight quota is usually no reason to give up staging.
        match Fit::of(&status, old_bytes, new_bytes) {
            Fit::InsteadOfOld if status.evict.is_empty() => Ok(Staged::NoSpaceForBoth),
            Fit::Exceeds(quota) if status.evict.is_empty() => Err(too_large(entry, new_bytes, quota)),
            // Staging would evict the whole cache, and then fail.
            Fit::Exceeds(quota) if new_bytes > quota && is_cached(&status, &entry.key) == Some(false) => {
                Err(too_large(entry, new_bytes, quota))
            }
            _ if old_bytes > 0
                && status.evict.is_empty()
                && self.disk_fit(old_bytes, new_bytes)? == Fit::InsteadOfOld =>
            {
                Ok(Staged::Impossible(NO_DISK_SPACE.into()))
            }
            _ => self.stage(entry, staging_key, old_bytes, overheads),
        }
    }

    /// Whether the disks hold `new_bytes` more. A cached capacity is trusted only if it shows no shortage. Otherwise
    /// the nodes are asked again, because the capacity changes with the data.
    fn disk_fit(&mut self, old_bytes: u64, new_bytes: u64) -> Result<Fit, Stop> {
        let mut status = self.requests.status();
        // A cache yields its space, so only the other data counts, whose size is unknown.
        if !status.evict.is_empty() {
            status.data_bytes = Some(0);
            status.cached_reply_bytes = None;
        }

        let fit = |capacity| Fit::within(capacity, &status, old_bytes, new_bytes);
        if let Some(known @ (Fit::BesideOld | Fit::Unknown)) = self.disk_capacity.map(fit) {
            return Ok(known);
        }

        let nodes = self.global.survey(STATUS_TIMEOUT).and_then(Survey::statuses).map_err(Stop::Io)?;
        let statuses = nodes.iter().filter(|node| node.stray.is_none()).flat_map(|node| &node.answer);
        let capacity = disk_capacity(statuses).unwrap_or(u64::MAX);
        self.disk_capacity = Some(capacity);
        Ok(fit(capacity))
    }

    /// Writes all loads to the staging key, and then has it moved. `old_bytes`: the size of the old content.
    fn stage(
        &mut self,
        entry: &Entry,
        staging_key: Bytes,
        old_bytes: u64,
        overheads: Overheads,
    ) -> Result<Staged, Stop> {
        let mut loads = Loads::of(entry);
        loads.bytes_max = self.requests.load_bytes();
        let mut version = None;
        let mut unstaged_bytes = usage_max(entry, overheads);
        let ttl = self.staging_ttl(entry);
        while let Some(load) = loads.next() {
            let load = Load { key: staging_key.clone(), continues: version, ttl, ..load };
            let load_bytes = load_usage(entry, &load, overheads);
            let op = write(load);

            let mut ended = self.requests.run_if_within_quota(op.clone());
            // A snapshot may take the space of the disks for a while. So wait for space only if they seem to hold the
            // rest.
            if matches!(&ended, Err(Stop::Request(end)) if is_disk_full(end)) {
                match self.disk_fit(old_bytes, unstaged_bytes)? {
                    Fit::BesideOld | Fit::Unknown => ended = self.requests.run(op),
                    Fit::InsteadOfOld => {
                        self.remove(staging_key)?;
                        return Ok(Staged::Impossible(NO_DISK_SPACE.into()));
                    }
                    Fit::Exceeds(_) => {}
                }
            }
            unstaged_bytes = unstaged_bytes.saturating_sub(load_bytes);
            loads.bytes_max = self.requests.load_bytes();

            let end = match ended {
                Ok(done) if matches!(done.answer, Answer::Written { .. }) => {
                    version = NonZeroU64::new(done.revision);
                    continue;
                }
                Ok(done) if done.answer == Answer::NotFound || self.has_expired(entry) => return self.on_lost(entry),
                Ok(_) => return Err(lost(entry)),
                Err(Stop::Request(End::NotDone(failure))) if failure.cause == Cause::Code(Code::NoSpace) => {
                    End::NotDone(failure)
                }
                Err(stop) => return Err(stop),
            };

            self.remove(staging_key)?;
            // The load has found no space. Writing in place is tried only if the new content is known to fit once the
            // old one is gone. Otherwise it could destroy the old content, and then fail too. That is known if the
            // unstaged rest is no larger than the old content, but only if some load was staged: without one, the data
            // may even be above the quota.
            let missing_bytes = load_bytes + loads.map(|load| load_usage(entry, &load, overheads)).sum::<u64>();
            let fits_alone = (version.is_some() && missing_bytes <= old_bytes)
                || Fit::of(&self.requests.status(), old_bytes, usage_max(entry, overheads)) == Fit::InsteadOfOld;
            if is_over_quota(&end) && fits_alone {
                return Ok(Staged::NoSpaceForBoth);
            }
            return Err(Stop::Request(end));
        }

        // Each field that expires changes the version, so the move of such a hash passes 0, which accepts any.
        let version = if entry.has_field_ttls() { 0 } else { version.map_or(0, NonZeroU64::get) };
        self.move_staged(entry, staging_key, version)
    }

    /// The TTL that each load gives to the staging key. It must last until the next load has arrived.
    fn staging_ttl(&self, entry: &Entry) -> Ttl {
        // Loads shrink to suit the link, but an element cannot be split. It may take as long as any write may.
        let upload_ms = if has_large_element(entry) { VALID_MS_MAX } else { 0 };
        let ttl_ms = 2 * self.global.timeout.as_millis() + u128::from(upload_ms + SPARE_TTL_MS);
        Ttl::After(ttl_ms.min(TTL_MS_MAX.into()) as u64)
    }

    /// Whether the entry is a hash whose last field has expired since its write began.
    fn has_expired(&self, entry: &Entry) -> bool {
        let Content::ExpiringHash(hash) = &entry.content else { return false };
        match hash.longest.1 {
            Ttl::After(ms) => self.began_ms.saturating_add(ms) <= unix_ms() + CLOCK_MARGIN_MS,
            Ttl::At(date_ms) => date_ms <= unix_ms() + CLOCK_MARGIN_MS,
            Ttl::Never | Ttl::Keep => false,
        }
    }

    /// Decides what follows when the staging key is gone. If it was evicted, failing would not help, because a repeated
    /// import would stop here again.
    fn on_lost(&mut self, entry: &Entry) -> Result<Staged, Stop> {
        // The steps below can delete the key, whatever its version.
        if self.required_version.is_some() {
            return Ok(Staged::Impossible(STAGING_LOST.into()));
        }

        // All fields have expired meanwhile, so the correct result is an absent key.
        if self.has_expired(entry) {
            if !self.is_if_absent {
                self.remove(entry.key.clone())?;
            }
            return Ok(Staged::Ended(Outcome::Written));
        }

        let status = self.requests.status();
        if is_cached(&status, &staging_key(entry)) == Some(false) {
            return Err(lost(entry));
        }

        self.suspects_cache = true;
        // The key itself may fare better: a cache evicts keys without a TTL last.
        if entry.ttl == Ttl::Never || is_cached(&status, &entry.key) != Some(true) {
            return Ok(Staged::Impossible(STAGING_LOST.into()));
        }

        if !self.is_if_absent {
            self.remove(entry.key.clone())?; // the old content must not pass for the new one
        }
        Ok(Staged::Ended(self.evicted(entry)))
    }

    fn evicted(&mut self, entry: &Entry) -> Outcome {
        self.progress.print_error(&format!("warning: {} was evicted or deleted during its import", quote(&entry.key)));
        Outcome::Written
    }

    /// Has the leader rename the staging key to the real one, if it still has `version`.
    fn move_staged(&mut self, entry: &Entry, staging_key: Bytes, version: u64) -> Result<Staged, Stop> {
        let target_version = self.required_version.and_then(NonZeroU64::new);
        let step = LoadStep::Move { source: staging_key.clone(), version, target_version };
        let load = LeaderLoad { if_absent: self.is_if_absent, ..leader_load_of(entry, step) };

        let why = match self.requests.ask_leader(load)? {
            LeaderAnswer::Replies(replies) => {
                // The first reply is that of setting the TTL, and the second that of `RENAME` or `RENAMENX`.
                match replies.get(1).map(|renamed| &renamed[..]) {
                    Some(b"+OK\r\n" | b":1\r\n") => return Ok(Staged::Ended(Outcome::Moved(self.requests.revision()))),
                    Some(b":0\r\n") => return Ok(Staged::Ended(Outcome::Exists)),
                    _ => {}
                }
                if replies.first().and_then(number) == Some(0) {
                    return self.on_lost(entry); // the staging key could get no TTL
                }
                if matches!(entry.ttl, Ttl::At(_)) {
                    return Ok(Staged::Ended(Outcome::Written)); // the key has expired
                }
                return Err(lost(entry));
            }
            LeaderAnswer::Changed if target_version.is_some() => {
                self.remove(staging_key)?;
                return Ok(Staged::Ended(Outcome::Exists));
            }
            LeaderAnswer::Changed => return self.on_lost(entry),
            LeaderAnswer::Refused(error) => format!("the leader refuses to rename a key ({error})"),
        };

        self.remove(staging_key)?;
        Ok(Staged::Impossible(why))
    }

    fn remove(&mut self, key: Bytes) -> Result<(), Stop> {
        self.requests.run(RequestOp::Write(Op::Del { key, want_previous: false })).map(drop)
    }

    /// Writes the loads to the key itself, with a warning that gives `why`. `fits_alone`: the new content is known to
    /// fit the quota once the old one is gone. Sets `is_incomplete` if the key may have only some of the loads.
    fn write_in_place(
        &mut self,
        entry: &Entry,
        why: &str,
        fits_alone: bool,
        is_incomplete: &mut bool,
    ) -> Result<Outcome, Stop> {
        let mut version = None;
        for load in Loads::of(entry) {
            let op = write(Load { continues: version, if_absent: self.is_if_absent, ..load });
            let ended = if fits_alone && version.is_none() {
                self.replace_at_quota(entry, op, is_incomplete)
            } else {
                self.requests.run(op)
            };
            *is_incomplete |= !matches!(ended, Err(Stop::Request(End::NotDone(_))));

            let done = ended?;
            match done.answer {
                Answer::Exists { .. } if version.is_none() => return Ok(Outcome::Exists),
                Answer::Exists { .. } | Answer::NotFound if self.has_expired(entry) => break,
                Answer::NotFound if entry.ttl != Ttl::Never => break, // it has expired, or was deleted
                Answer::NotFound if is_cached(&self.requests.status(), &entry.key).unwrap_or(self.suspects_cache) => {
                    return Ok(self.evicted(entry));
                }
                Answer::Exists { .. } | Answer::NotFound => return Ok(Outcome::Interrupted),
                _ => {}
            }

            // Only now is it certain that the key changes.
            if version.is_none() {
                let key = quote(&entry.key);
                let words =
                    format!("warning: {why}, so {key} is written in place, and is incomplete if the import stops");
                self.progress.print_error(&words);
            }
            version = NonZeroU64::new(done.revision);
        }
        Ok(Outcome::Written)
    }

    /// The quota does not credit a first load with the content that it replaces, so that may have to go before.
    fn replace_at_quota(&mut self, entry: &Entry, first: RequestOp, is_incomplete: &mut bool) -> Result<Done, Stop> {
        match self.requests.run_if_within_quota(first.clone()) {
            Err(Stop::Request(end)) if is_over_quota(&end) => {
                *is_incomplete = true;
                let key = quote(&entry.key);
                self.progress.print_error(&format!("warning: the quota is full, so the old {key} is deleted first"));
                self.remove(entry.key.clone())?;
                self.requests.run(first)
            }
            Err(Stop::Request(end)) if is_disk_full(&end) => self.requests.run(first),
            ended => ended,
        }
    }
}

fn leader_load_of(entry: &Entry, step: LoadStep) -> LeaderLoad {
    LeaderLoad { key: entry.key.clone(), step, if_absent: false, ttl: entry.ttl, elements: Vec::new() }
}

/// It begins with the key, so that the same rights cover it. It is the same in each run, so that a repeated import replaces
/// what a killed one has left. The checksum tells long keys apart, which lose their end.
///
/// For a hash with TTLs it ends with [`RUN`], because no version keeps two concurrent imports apart.
fn staging_key(entry: &Entry) -> Bytes {
    let key = &entry.key;
    let run = if entry.has_field_ttls() { RUN.as_str() } else { "" };
    let suffix = format!("{STAGING_MARK}{:08x}{run}", crc32fast::hash(key));
    [&key[..key.len().min(KEY_BYTES_MAX - suffix.len())], suffix.as_bytes()].concat().into()
}

fn is_over_quota(end: &End) -> bool {
    matches!(end, End::NotDone(Failure { reason: Some(Reason::Refused(RefusalCause::OverQuota)), .. }))
}

fn is_disk_full(end: &End) -> bool {
    matches!(end, End::NotDone(failure) if failure.cause == Cause::Code(Code::NoSpace)) && !is_over_quota(end)
}

fn too_large(entry: &Entry, bytes: u64, quota: u64) -> Stop {
    let [bytes, quota] = [bytes, quota].map(round_size);
    let key = quote(&entry.key);
    let detail =
        format!("memory quota of {quota}: {key} needs {bytes}, which are not free; delete keys, or raise --quota");
    Stop::Request(over_quota(detail))
}

fn lost(entry: &Entry) -> Stop {
    let key = quote(&entry.key);
    let staging_key = quote(&staging_key(entry));
    let why =
        format!("{key} is unchanged, because its new content in {staging_key} was deleted or changed, or has expired");
    Stop::Request(refusal(Code::Refused, why))
}
