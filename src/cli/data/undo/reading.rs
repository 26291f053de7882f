//! Reads what an undo must know: from files as far as they reach, and then from the nodes' history up to now.
//!
//! `undo-reports-no-half-source`: If any undone change is in neither, the undo fails before its first write. Only named
//! revisions can be taken back in part, and only with `--partial`. If just later changes are missing, the keys are read as they
//! are now, and the plan notes the gap.

use super::error::{UndoError, is_forbidden};
use super::files::{Files, Playback, Replayed, Witness};
use super::plan::{Plan, describe_change};
use super::present::{each_present, rehearse};
use super::room::Memory;
use super::selection::{Mistake, Selection};
use super::state::State;
use super::versions::Versions;
use crate::cli::collection_writes::clock::Clock;
use crate::cli::data::changed_keys::{Span, each_change_of, each_outline, each_recent_outline};
use crate::cli::data::history::{OTHER_SOURCES, each_change, is_compacted, last_revision, next_start, revision_of};
use crate::cli::{CliError, Global, salvage};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_client::blocking::{Client, Error};
use synod_engine::salvage::Target;
use synod_proto::kv::{Action, Details, Expires, Point, Range, RangeContent};
use synod_redis::database;

pub(super) struct Reader<'a> {
    pub(super) global: &'a Global,
    pub(super) client: &'a mut Client,
    /// `None`: only the nodes' memory is read.
    pub(super) files: Option<Files>,
    pub(super) memory: &'a Memory,
    /// Whether named revisions may be read only as far as the history has them.
    pub(super) is_partial: bool,
}

/// A plan with all changes up to `end`.
pub(super) struct Read {
    pub(super) plan: Plan,
    pub(super) end: u64,
    /// The history has lost the named revisions up to this one.
    pub(super) lost_up_to: Option<u64>,
    /// `None`: no files were read.
    replayed: Option<Replayed>,
}

impl Reader<'_> {
    /// The revision that `--to` stands for.
    pub(super) fn revision_of(&mut self, point: Point) -> Result<u64, UndoError> {
        let error = match revision_of(self.client, point, false) {
            Ok(revision) => return Ok(revision),
            Err(error) => error,
        };

        let now_ms = Clock::read(self.client)?.unix_ms();
        match (self.playback(), salvage::target_of(point)) {
            (Some(mut playback), Target::Date(unix_ms)) if is_compacted(&error) => {
                Ok(playback.revision_at(unix_ms, now_ms)?)
            }
            _ => Err(error.into()),
        }
    }

    /// Fills an empty plan.
    pub(super) fn read(&mut self, plan: Plan) -> Result<Read, UndoError> {
        let end = last_revision(self.client, &plan.selection.range)?;
        let Selection { mistake, .. } = &plan.selection;
        let last = mistake.last().unwrap_or(0).max(mistake.after());
        if last > end {
            let words = format!("revision {last} is in the future: the revision of the store is {end}");
            return Err(CliError::usage(words).into());
        }

        if self.files.is_some() {
            self.read_files(plan)
        } else {
            self.read_memory(plan, end)
        }
    }

    fn playback(&self) -> Option<Playback<'_>> {
        let files = self.files.as_ref()?;
        Some(Playback {
            files,
            cluster: self.client.cluster_id(),
            memory: self.memory,
            progress: self.global.progress(),
        })
    }

    fn read_memory(&mut self, mut plan: Plan, end: u64) -> Result<Read, UndoError> {
        let mistake = plan.selection.mistake.clone();
        let mut after = mistake.after();
        let mut attempt = 0;
        loop {
            let error = match self.add_history(&mut plan, Span { after, end }) {
                Ok(()) => {
                    let lost_up_to = (after > mistake.after()).then_some(after);
                    return Ok(Read { plan, end, lost_up_to, replayed: None });
                }
                Err(error) => error,
            };
            if is_compacted(&error) && matches!(mistake, Mistake::Flush(_)) {
                let why = format!("the nodes' memory no longer has all of this flush. {OTHER_SOURCES}");
                return Err(UndoError::incomplete(why));
            }

            // With `--to`, a later start would return the keys to another point than the one asked for.
            let start = mistake.last().and_then(|last| next_start(&error, attempt, last).filter(|start| *start < last));
            after = start.ok_or(error)?;
            if !self.is_partial {
                return Err(UndoError::incomplete(format!(
                    "the history no longer has the changes up to revision {after}. {OTHER_SOURCES}. --partial takes back \
                     only the later ones"
                )));
            }
            plan = Plan::new(plan.selection, plan.flushes, plan.target);
            attempt += 1;
        }
    }

    fn read_files(&mut self, mut plan: Plan) -> Result<Read, UndoError> {
        // A node notes what is chosen only together with its next vote. The second entry gives a follower time for that.
        let key = Some(plan.selection.range.start.clone()).filter(|key| !key.is_empty()).unwrap_or("undo".into());
        for _ in 0..2 {
            let _ = rehearse(self.client, vec![Action::del(key.clone())]);
        }

        let replayed = self.playback().expect("there are files").feed(&mut plan)?;
        let end = last_revision(self.client, &plan.selection.range)?;
        if replayed.end > end || !self.is_known_to_cluster(replayed.witness.as_ref())? {
            let words =
                "the files have writes that this cluster does not have: its nodes have restarted from old copies";
            return Err(CliError::not_done(words).into());
        }

        let after = replayed.end.max(plan.selection.mistake.after());
        match self.add_history(&mut plan, Span { after, end }) {
            Err(error) if is_compacted(&error) => {
                self.check_has_mistake(&plan.selection.mistake, &replayed)?;
                self.add_present(&mut plan)?;
            }
            added => added?,
        }

        let mut ended = BTreeSet::new();
        for id in plan.leases() {
            // A lease that the user may not read counts as alive, so that the write reports the missing right.
            match self.client.lease(id.clone()) {
                Ok(None) => _ = ended.insert(id),
                Err(error) if !is_forbidden(&error) => return Err(error.into()),
                Ok(Some(_)) | Err(_) => {}
            }
        }
        plan.end_leases(&ended);
        Ok(Read { plan, end, lost_up_to: None, replayed: Some(replayed) })
    }

    /// Whether the cluster has made this change, as far as it can tell. Nodes that restart from old copies of their
    /// directories keep the cluster's id, and use the same revisions again.
    fn is_known_to_cluster(&mut self, witness: Option<&Witness>) -> Result<bool, Error> {
        let Some(Witness { key, point }) = witness else { return Ok(true) };
        let is_same = |details: &Details| details.provenance.as_ref().is_none_or(|it| it.unix_ms == point.unix_ms);

        let mut is_found = false;
        let range = Range::of_key(key.clone());
        let read = each_change(self.global, self.client, &range, point.revision - 1, point.revision, &mut |change| {
            is_found = is_same(&change.details);
            Ok(())
        });
        match read {
            Ok(()) => Ok(is_found),
            Err(error) if is_compacted(&error) => {
                Ok(self.client.details(key.clone())?.is_none_or(|(details, entry)| {
                    entry.value.version > point.revision || (entry.value.version == point.revision && is_same(&details))
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails unless the files alone have all undone changes.
    fn check_has_mistake(&self, mistake: &Mistake, replayed: &Replayed) -> Result<(), UndoError> {
        let is_whole = match mistake {
            Mistake::Revisions(_) => mistake.last().is_some_and(|last| last <= replayed.end),
            Mistake::Flush(flush) => replayed.end > *flush && !replayed.ends_within_flush,
            Mistake::After(_) => false,
        };
        if is_whole {
            return Ok(());
        }

        let files = self.files.as_ref().expect("there are files");
        let next_step = replayed.damage.as_deref().unwrap_or(match files {
            Files::Directory(_) => "Name the directory of a node that is up to date",
            Files::Archive(_) => "A write reaches the archive after about ten seconds, so try again",
        });
        let end = replayed.end;
        Err(UndoError::incomplete(format!(
            "{files} ends at revision {end}, and the nodes' history begins later. {next_step}"
        )))
    }

    /// Adds the changes in the nodes' history.
    fn add_history(&mut self, plan: &mut Plan, Span { after, end }: Span) -> Result<(), Error> {
        let last = plan.selection.mistake.last().map_or(end, |last| last.clamp(after, end));
        self.add_span(plan, Span { after, end: last }, true)?;
        self.add_span(plan, Span { after: last, end }, false)?;

        if let Some(db) = plan.target
            && after < end
        {
            let range = Range::of_prefix(database::prefix(db));
            each_outline(self.global, self.client, &range, Span { after, end }, &mut |change| {
                plan.note(change);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Adds the changes of a span that the plan wants. `has_mistake`: the span may have undone ones.
    fn add_span(&mut self, plan: &mut Plan, span: Span, has_mistake: bool) -> Result<(), Error> {
        if span.after >= span.end {
            return Ok(());
        }

        let spans = match self.find_wanted(plan, span) {
            Ok(spans) => Some(spans),
            Err(error) if !is_compacted(&error) => return Err(error),
            Err(_) if has_mistake => None,
            Err(_) => Some(plan.tracks.keys().map(|key| (key.clone(), span)).collect()),
        };

        let range = plan.selection.range.clone();
        let mut progress = self.global.progress();
        let add = &mut |change| {
            plan.add(change);
            progress.show(|| format!("reading the history: {} keys", plan.tracks.len()));
            self.memory.check()
        };
        let read = match spans {
            Some(spans) => each_change_of(self.global, self.client, spans, add),
            None => each_change(self.global, self.client, &range, span.after, span.end, add),
        };
        progress.end();
        read
    }

    /// For each key, the revisions with the changes that the plan wants.
    fn find_wanted(&mut self, plan: &Plan, span: Span) -> Result<BTreeMap<Bytes, Span>, Error> {
        let mut spans = BTreeMap::<Bytes, Span>::new();
        // The delete of a flushed key is its first change after the flush, so a key that begins otherwise is a new one.
        let is_flush = matches!(plan.selection.mistake, Mistake::Flush(_));
        let mut new_keys = BTreeSet::new();

        each_recent_outline(self.global, self.client, &plan.selection.range, span, &mut |change| {
            let key = Bytes::copy_from_slice(change.key);
            if let Some(span) = spans.get_mut(&key) {
                span.end = change.revision;
            } else if plan.wants(change) && !new_keys.contains(&key) {
                spans.insert(key, Span { after: change.revision - 1, end: change.revision });
            } else if is_flush {
                new_keys.insert(key);
            }
            self.memory.check()
        })?;
        Ok(spans)
    }

    /// Takes the keys as they are now, without the changes that have led there.
    fn add_present(&mut self, plan: &mut Plan) -> Result<(), Error> {
        plan.has_gap = true;
        let now_ms = Clock::read(self.client)?.unix_ms();
        let keys = Vec::from_iter(plan.tracks.keys().cloned());

        each_present(self.client, keys.into_iter().map(|key| (key, RangeContent::Details)), &mut |key, entry| {
            let track = plan.tracks.get_mut(key).expect("only its keys are read");
            let present = entry.and_then(|entry| entry.split_details());
            let known = track.current.as_deref();
            if present.as_ref().map(|(_, entry)| entry.value.version) == known.map(|known| known.version) {
                return Ok(());
            }

            let write = match (&present, known.and_then(|known| known.expires.as_ref())) {
                (Some((details, entry)), _) => Some(describe_change(entry.value.version, details)),
                (None, Some(Expires::At(unix_ms))) if *unix_ms <= now_ms => None,
                (None, _) => Some("it was deleted after the end of the files".into()),
            };
            track.on_later(key, present.map(|(details, entry)| State::of(&details, &entry)), write);
            self.memory.check()
        })
    }

    /// Finds the undone revisions that have also changed keys outside the selection. Returns false if the user may not know.
    pub(super) fn find_split_revisions(&mut self, read: &mut Read, may_read_all_keys: bool) -> Result<bool, Error> {
        let Read { plan, replayed, .. } = read;
        let is_narrowed = plan.selection.has_bounds() || plan.selection.db.is_some();
        let may_overwrite = plan.target.is_none() && plan.tracks.values().any(|track| track.current.is_some());

        // The replay has seen all keys.
        let replayed_upto = replayed.as_ref().map_or(0, |replayed| replayed.end);
        let mut unchecked = plan.is_split.range(replayed_upto + 1..).map(|(revision, _)| *revision);
        let Some(first) = unchecked.next() else { return Ok(true) };
        let span = Span { after: first - 1, end: unchecked.next_back().unwrap_or(first) };
        if !is_narrowed || !may_overwrite {
            return Ok(true);
        }
        // The node would log the refusal, as if the undo had failed.
        if !may_read_all_keys {
            return Ok(false);
        }

        each_outline(self.global, self.client, &Range::default(), span, &mut |change| {
            plan.note(change);
            Ok(())
        })?;
        Ok(true)
    }

    /// The elements of the collections that the plan may restore, and of those that it must compare with them.
    pub(super) fn read_versions(&mut self, read: &mut Read, clock: Clock) -> Result<Versions, Error> {
        let mut versions = Versions::default();
        let mut replayed = read.replayed.take().unwrap_or_default().collections;
        let mut in_memory = Vec::new();
        for wanted in read.plan.past_versions() {
            match replayed.remove(&(wanted.key.clone(), wanted.version)) {
                Some(collection) => {
                    versions.add_replayed(wanted, &collection, clock.unix_ms(), self.memory).map_err(Error::Io)?
                }
                None => in_memory.push(wanted),
            }
        }
        drop(replayed);

        versions.read_anywhere(self.global, self.client, in_memory, clock, self.memory)?;
        if read.plan.target.is_none() {
            versions.read(self.client, read.plan.present_versions(&versions), clock, self.memory)?;
        }
        Ok(versions)
    }
}
