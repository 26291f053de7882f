//! Feeds a tracker from the nodes' history, or with the keys as they are now.

use super::tracker::{Tracker, describe_write, on_later};
use super::{Clock, Context, State, Tracks, each_present};
use crate::data::changed_keys::{Span, each_change_of, each_outline, each_recent_outline};
use crate::data::history::{each_change, is_compacted, write_at};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_client::blocking::Error;
use synod_proto::kv::{Expires, Range, RangeContent};
use synod_redis::database;

/// At most this many keys are listed in memory at once. For more, the changes of the whole range are read.
const LISTED_KEYS_MAX: usize = 20_000;

type Spans = BTreeMap<Bytes, Span>;

/// Adds the changes of a span, and those of the named writes that begin before it.
pub(super) fn add_history(context: &mut Context<'_>, tracker: &mut Tracker, span: Span) -> Result<(), Error> {
    let selection = tracker.changes.selection.clone();

    // The part of the span that may have undone changes, widened to whole writes.
    let mut mistake = span;
    match selection.mistake.last() {
        Some(last) if last > span.after => {
            mistake.after = write_at(&mut context.client, span.after + 1)?.first - 1;
            mistake.end = write_at(&mut context.client, last)?.last;
        }
        Some(_) => mistake.end = span.after,
        None => {}
    }

    // Only users who may read all keys get their number. For others, the node would log a refusal, as if the undo had failed.
    tracker.hides_other_keys = selection.may_split_writes() && context.status.keys.is_none();
    if selection.may_split_writes() && !tracker.hides_other_keys {
        note_range(context, tracker, &Range::default(), mistake)?;
    }

    add_span(context, tracker, mistake)?;
    add_span(context, tracker, Span { after: mistake.end, end: span.end })?;
    match selection.target {
        Some(db) => note_range(context, tracker, &Range::of_prefix(database::prefix(db)), span),
        None => Ok(()),
    }
}

fn note_range(context: &mut Context<'_>, tracker: &mut Tracker, range: &Range, span: Span) -> Result<(), Error> {
    if span.after >= span.end {
        return Ok(());
    }
    each_outline(context.global, &mut context.client, range, span, &mut |change| {
        tracker.note(change);
        Ok(())
    })
}

fn add_span(context: &mut Context<'_>, tracker: &mut Tracker, span: Span) -> Result<(), Error> {
    if span.after >= span.end {
        return Ok(());
    }
    let wanted = find_wanted(context, tracker, span)?;

    let Context { global, client, memory, .. } = context;
    let range = tracker.changes.selection.range.clone();
    let mut progress = global.progress();
    let add = &mut |change| {
        tracker.add(change)?;
        progress.show(|| format!("reading the history: {} keys", tracker.changes.tracks.len()));
        memory.check()
    };
    let read = match wanted {
        Some(wanted) => each_change_of(global, client, wanted, add),
        None => each_change(global, client, &range, span.after, span.end, add),
    };
    progress.end();
    read
}

/// For each key, the revisions with the changes that the tracker wants. `None`: the whole range must be read.
fn find_wanted(context: &mut Context<'_>, tracker: &Tracker, span: Span) -> Result<Option<Spans>, Error> {
    let Context { global, client, .. } = context;
    let changes = &tracker.changes;
    let mut wanted = Spans::new();
    let listed = each_recent_outline(global, client, &changes.selection.range, span, &mut |change| {
        if let Some(span) = wanted.get_mut(change.key) {
            span.end = change.revision;
        } else if wanted.len() <= LISTED_KEYS_MAX && tracker.wants(change) {
            let span = Span { after: change.revision - 1, end: change.revision };
            wanted.insert(Bytes::copy_from_slice(change.key), span);
        }
        Ok(())
    });

    // The history may reach further than that watch. After the mistake, only the tracked keys matter.
    let is_after_mistake = changes.selection.mistake.last().is_some_and(|last| last <= span.after);
    match listed {
        Ok(()) => {}
        Err(error) if !is_compacted(&error) => return Err(error),
        Err(_) if !is_after_mistake || changes.named_prefix_deletes().next().is_some() => return Ok(None),
        Err(_) => wanted = changes.tracks.iter().take(LISTED_KEYS_MAX + 1).map(|(key, _)| (key, span)).collect(),
    }
    Ok((wanted.len() <= LISTED_KEYS_MAX).then_some(wanted))
}

/// Takes the keys as they are now, without the changes that have led there.
pub(super) fn add_present(context: &mut Context<'_>, tracks: &mut Tracks) -> Result<(), Error> {
    let now_ms = Clock::read(&mut context.client)?.unix_ms();
    for first in (0..tracks.len()).step_by(LISTED_KEYS_MAX) {
        let keys = tracks.iter_from(first).take(LISTED_KEYS_MAX).map(|(key, _)| (key, RangeContent::Details));
        each_present(&mut context.client, Vec::from_iter(keys).into_iter(), &mut |key, entry| {
            let mut track = tracks.get(key).expect("only its keys are read");
            let present = entry.and_then(|entry| entry.split_details());
            let known = track.current.as_ref();
            if present.as_ref().map(|(_, entry)| entry.value.version) == known.map(|known| known.version) {
                return Ok(());
            }

            let write = match (&present, known.map(|known| &known.expires)) {
                (Some((details, entry)), _) => Some(describe_write(entry.value.version, details)),
                (None, Some(Expires::At(unix_ms))) if *unix_ms <= now_ms => None,
                (None, _) => Some("it was deleted after the end of the files".into()),
            };
            on_later(&mut track, present.map(|(details, entry)| State::of(&details, &entry)).transpose()?, write);
            tracks.insert(key, track);
            context.memory.check()
        })?;
    }
    Ok(())
}
