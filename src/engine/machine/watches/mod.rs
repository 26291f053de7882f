//! Watches of clients: each change of a range, at any node, as the node applies it.
//!
//! A watch is a position in the recent changes of the map and not a queue. A turn goes through its changes once and looks
//! each key up among the ranges of the watches that know everything before ([`ranges`]). So a watch of a quiet key costs
//! a write nothing. A watch that cannot take its changes at once, because its client reads slowly or begins in the past,
//! falls *behind*: it keeps its position, and reads on from there when there is space. Such watches share one pass over
//! the changes ([`window`]). If its client knows later changes than this node, a watch is *ahead* until the node has caught
//! up. Invariants:
//! * `watch-without-gaps`: A watch reports each change of its range after its first revision once, in the order of the
//!   revisions, and all changes of one revision together. If the node has forgotten one of them, the watch ends.
//!   It also ends if it is ahead of the whole cluster, as after a restart of all nodes from old copies.
//! * `writes-show-whole`: A write may take several lists, and each of them names its last revision. The list that reaches
//!   that revision is sent even if it is empty.
//! * `emptied-once`: A watch that asks for emptied ranges gets no deletes for the keys of a range that it was told of. One
//!   that begins later gets the remaining deletes, because its client may come from a node that has not told it.
//! * `watches-are-bounded`: Watches take at most their [`Share`]. A turn reports at most about [`TURN_BYTES_MAX`]
//!   to all of them, and the next turn begins with the watches that had to wait.
//! * `watch-leaves-lost-node`: A node that is cut off ([`contact`]) or shuts down tells each watch its position and ends
//!   it, so that its client resumes there at another node.
//!
//! Not here: the changes themselves (`kv::history::changes`), and the client that goes on at another node (`client`).

mod contact;
mod listing;
mod progress;
mod ranges;
#[cfg(test)]
mod tests;
mod window;

use super::admission::places::check_watches;
use super::io::{Directive, RequestId};
use super::refusals::not_done;
use crate::kv::{Emptied, KeyChange, KeyChanges, Range, RangeContent, Recorded, State};
use crate::memory_shares::Share;
use contact::Contact;
use listing::{Listed, Source, known_after};
use progress::ReportSchedule;
use ranges::Ranges;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome, Reply, Served};
use window::Window;

pub use progress::PROGRESS_EVERY;

/// About the memory of a watch without the bounds of its range.
const WATCH_BYTES: usize = 512;
/// Maximum size in bytes of the changes of one revision. A watch cannot report more at once.
const REVISION_BYTES_MAX: usize = crate::kv::txn::TXN_BYTES_MAX + (1 << 19);
/// A list ends with the revision that brings it to this many emptied ranges.
const LIST_EMPTIED_MAX: usize = 256;
/// A turn reports no further changes after this many bytes.
const TURN_BYTES_MAX: usize = 8 << 20;
/// The maximum number of changes that one turn examines for watches that are behind, and the same again in their shared
/// pass. If a turn has more new changes than this for watches, they fall behind.
const TURN_CHANGES_MAX: usize = 30_000;
/// The maximum number of watches that are behind and go on in one turn.
const TURN_WATCHES_MAX: usize = 10_000;
/// Fewer watches than this do not share a pass. Each then stops reading as soon as it has a page.
const SHARING_WATCHES_MIN: usize = 4;
/// Records of the history that one turn links for watches with previous values.
const TURN_LINKS_MAX: usize = 10_000;
/// Limit for the progress reports in one turn.
const TURN_PROGRESS_MAX: usize = 2_000;
/// The shortest time between two passes over the watches that are ahead. A node that catches up may have many.
const CHECK_AHEAD_EVERY: Duration = Duration::from_millis(20);

/// All watches of a node.
#[derive(Debug)]
pub(super) struct Watches {
    /// The memory of the node, bytes; `None`: it is not known.
    memory_bytes: Option<u64>,
    watches: BTreeMap<RequestId, Watch>,
    /// The ranges of the watches that know all changes up to `reported`.
    ranges: Ranges,
    reported: u64,
    behind: BTreeSet<RequestId>,
    /// Watches that know more than this node, by the revision that they know.
    ahead: BTreeSet<(u64, RequestId)>,
    check_ahead_at: Time,
    progress: ReportSchedule,
    contact: Contact,
    /// Memory of all watches.
    bytes: usize,
    /// Changes for one watch end after this many bytes.
    page_bytes: usize,
    /// Whether watches that are behind could continue at once.
    has_more: bool,
    /// The next turn begins with this watch, if it is behind.
    next_behind: RequestId,
    /// Where the last shared pass has ended, in the recent changes and in the history; 0: at the newest change.
    passed: [u64; 2],
    /// A watch waits for a part of the history to be linked.
    needs_links: bool,
}

#[derive(Debug)]
struct Watch {
    range: Range,
    /// All changes up to this revision were reported. `None`: up to `reported`.
    position: Option<u64>,
    /// The revision that its request named.
    begun_after: u64,
    begun_at: Time,
    /// Nothing was reported yet.
    is_new: bool,
    /// It shows what this node applies, so it stays when the node is cut off.
    is_pinned: bool,
    /// When the next report of progress is due.
    progress_at: Time,
}

/// One turn of reports: the state that they show, and how much may still be sent.
struct Reports<'a> {
    state: &'a State,
    age_ms: u32,
    directives: &'a mut Vec<Directive>,
    has_room: &'a mut dyn FnMut(u64) -> bool,
    /// The last connection that was asked for space, and whether it has some.
    connection: Option<u64>,
    is_open: bool,
    connection_bytes: usize,
    page_bytes: usize,
    bytes: usize,
    changes_left: usize,
    needs_links: bool,
}

/// What a watch that is behind does next.
enum Next {
    /// It has the changes up to this revision.
    Report(Vec<KeyChange>, u64),
    /// Some of its changes are forgotten, or too large for one report. It can begin again after this revision.
    Compacted { after: u64 },
}

impl Watches {
    /// Creates an empty set of watches. `page_bytes`: one report to a watch ends after about this many bytes.
    pub(super) fn new(page_bytes: usize, election_timeout: Duration) -> Watches {
        Watches {
            memory_bytes: None,
            watches: BTreeMap::new(),
            ranges: Ranges::default(),
            reported: 0,
            behind: BTreeSet::new(),
            ahead: BTreeSet::new(),
            check_ahead_at: Time::ZERO,
            progress: ReportSchedule::default(),
            contact: Contact::new(election_timeout),
            bytes: 0,
            page_bytes,
            has_more: false,
            next_behind: FIRST,
            passed: [0; 2],
            needs_links: false,
        }
    }

    /// Adjusts the memory limit for all watches to the memory of the node.
    pub(super) fn fit_memory(&mut self, memory_bytes: Option<u64>) {
        self.memory_bytes = memory_bytes;
    }

    /// Number of watches.
    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    /// Whether watches could go on at once. The next turn should not wait.
    pub(super) fn has_more(&self) -> bool {
        self.has_more && !self.behind.is_empty()
    }

    /// When progress is due, or the watches must leave this node.
    pub(super) fn deadline(&self) -> Option<Time> {
        let progress = self.progress.deadline()?;
        Some(self.contact.deadline().map_or(progress, |lost| lost.min(progress)))
    }

    /// Begins a watch of the changes after a revision.
    ///
    /// # Errors
    /// There are too many.
    pub(super) fn begin(
        &mut self,
        now: Time,
        id: RequestId,
        range: Range,
        after: u64,
        state: &State,
    ) -> Result<(), Outcome> {
        let bytes = watch_bytes(&range);
        check_watches(self.bytes + bytes, self.memory_bytes)?;

        self.end(id);
        if self.watches.is_empty() {
            self.reported = state.revision();
            self.progress = ReportSchedule::begin(now, self.reported);
        }

        self.bytes += bytes;
        let watch = Watch {
            range,
            position: Some(after),
            begun_after: after,
            begun_at: now,
            is_new: true,
            is_pinned: false,
            progress_at: self.progress.schedule(now, id),
        };
        self.watches.insert(id, watch);
        assert!(self.bytes <= Share::Watches.bytes(None), "watches-are-bounded: they take {} bytes", self.bytes);
        self.behind.insert(id);
        Ok(())
    }

    /// Keeps a watch at this node even if the node is cut off.
    pub(super) fn pin(&mut self, id: RequestId) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.is_pinned = true;
        }
    }

    /// Ends a watch without a reply.
    pub(super) fn end(&mut self, id: RequestId) {
        let Some(watch) = self.watches.remove(&id) else {
            return;
        };

        match watch.position {
            // A watch without a position is up to date, and is listed by its range.
            None => self.ranges.remove(&watch.range, id),
            Some(position) => {
                self.behind.remove(&id);
                self.ahead.remove(&(position, id));
            }
        }
        self.progress.cancel(watch.progress_at, id);
        self.bytes -= watch_bytes(&watch.range);
        assert!(
            !self.watches.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a watch",
            self.bytes
        );
    }

    /// A connection is closed.
    pub(super) fn end_connection(&mut self, connection: u64) {
        let first = RequestId { connection, request: 0 };
        let last = last_of(connection);
        let ended: Vec<RequestId> = self.watches.range(first..=last).map(|(id, _)| *id).collect();
        for id in ended {
            self.end(id);
        }
    }

    /// Ends all watches because the node shuts down.
    pub(super) fn shut_down(&mut self, directives: &mut Vec<Directive>) {
        let all = self.watches.keys().copied().collect();
        self.send_away(all, &not_done(Code::ShuttingDown), directives);
    }

    /// Ends watches after a last progress report (`watch-leaves-lost-node`). Without it a quiet watch would resume at an
    /// older revision, which the next node may have forgotten.
    fn send_away(&mut self, watches: Vec<RequestId>, refusal: &Outcome, directives: &mut Vec<Directive>) {
        for id in watches {
            let watch = &self.watches[&id];
            let revision = watch.position.unwrap_or(self.reported);
            if revision > watch.begun_after {
                let last = KeyChanges { age_ms: AGE_UNKNOWN, ..progress(revision) };
                directives.push(answer(id, Outcome::Done(Served::Changes(last))));
            }
            self.end(id);
            directives.push(answer(id, refusal.clone()));
        }
    }

    /// Ends all watches with this refusal.
    pub(super) fn refuse_all(&mut self, refusal: &Outcome, directives: &mut Vec<Directive>) {
        let all = self.watches.keys().copied().collect();
        self.refuse(all, refusal, directives);
    }

    /// Ends these watches with this refusal.
    fn refuse(&mut self, watches: Vec<RequestId>, refusal: &Outcome, directives: &mut Vec<Directive>) {
        for id in watches {
            self.end(id);
            directives.push(answer(id, refusal.clone()));
        }
    }

    /// All watches with their ranges.
    pub(super) fn iter(&self) -> impl Iterator<Item = (RequestId, &Range)> {
        self.watches.iter().map(|(id, watch)| (*id, &watch.range))
    }

    /// Ends the watches that are ahead of a state which is newer than they are. As in a linearizable read, such a state has
    /// every revision that their clients can have seen. So the cluster has lost these revisions, and will use their numbers
    /// for other changes.
    pub(super) fn end_those_ahead(&mut self, now: Time, state: &State, age: Duration, directives: &mut Vec<Directive>) {
        if self.ahead.is_empty() || now < self.check_ahead_at {
            return;
        }
        self.check_ahead_at = now + CHECK_AHEAD_EVERY;

        let is_lost = |(position, id): &&(u64, RequestId)| {
            *position > state.revision() && now.since(self.watches[id].begun_at) > age
        };
        let lost: Vec<RequestId> = self.ahead.iter().filter(is_lost).map(|(_, id)| *id).collect();

        for id in lost {
            let after = known_after(&self.watches[&id].range, state);
            self.end(id);
            directives.push(answer(id, compacted(after, state)));
        }
    }

    /// Does the work on the history that the last [`Watches::report`] had to wait for, and lends the unused share of
    /// the watches to its searches.
    pub(super) fn prepare(&mut self, state: &mut State) {
        state.set_search_room(Share::Watches.bytes(self.memory_bytes).saturating_sub(self.bytes));
        if std::mem::take(&mut self.needs_links) {
            state.link_history(TURN_LINKS_MAX);
        }
    }

    /// Reports the changes that were applied since the last call. `age`: how old the applied state may be, if that is
    /// known. `has_room`: whether a connection takes further output.
    pub(super) fn report(
        &mut self,
        now: Time,
        state: &State,
        age: Option<Duration>,
        has_room: &mut dyn FnMut(u64) -> bool,
        directives: &mut Vec<Directive>,
    ) {
        self.contact.on_age(now, age);
        if self.watches.is_empty() {
            return;
        }

        let mut reports = Reports {
            state,
            age_ms: age.map_or(AGE_UNKNOWN, |age| u32::try_from(age.as_millis() + 1).unwrap_or(AGE_UNKNOWN)),
            directives,
            has_room,
            connection: None,
            is_open: false,
            connection_bytes: 0,
            page_bytes: self.page_bytes,
            bytes: 0,
            changes_left: TURN_CHANGES_MAX,
            needs_links: false,
        };

        // Watches that were ahead of this node continue once it has caught up with them.
        while let Some((_, id)) = self.ahead.first().filter(|(known, _)| *known <= state.revision()) {
            self.behind.insert(*id);
            self.ahead.pop_first();
        }
        if state.revision() != self.reported {
            self.report_news(&mut reports);
        }

        self.has_more = false;
        if !self.behind.is_empty() {
            self.catch_up(&mut reports);
            self.needs_links = reports.needs_links;
        }

        if self.contact.is_lost() {
            let unpinned = self.watches.iter().filter(|(_, watch)| !watch.is_pinned);
            let unpinned = unpinned.map(|(id, _)| *id).collect();
            let refusal = Outcome::NotDone {
                code: Code::NoLeader,
                retry_after_ms: 0,
                detail: "this node is cut off from the majority, or far behind it".into(),
                cause: None,
            };
            self.send_away(unpinned, &refusal, reports.directives);
        }

        self.report_progress(now, &mut reports);
    }

    /// Reports the changes of this turn to the watches that know everything before.
    fn report_news(&mut self, reports: &mut Reports<'_>) {
        let before = std::mem::replace(&mut self.reported, reports.state.revision());
        let Some(changes) = reports.state.changes_after(before) else {
            // The state has jumped, and does not follow from the last one by entries. All watches fall behind, and will
            // find there that their changes are forgotten.
            let ids: Vec<RequestId> = self.watches.keys().copied().collect();
            for id in ids {
                self.fall_behind(id, before);
            }
            return;
        };

        // Emptied ranges are rare, so only watches that are behind look for them.
        if reports.state.emptied_after(before).next().is_some() {
            let asking = self.watches.iter().filter(|(_, watch)| watch.range.reports_emptied);
            for id in Vec::from_iter(asking.map(|(id, _)| *id)) {
                self.fall_behind(id, before);
            }
        }

        let mut news = BTreeMap::<RequestId, Vec<&Recorded>>::new();
        let mut count = 0;
        for change in changes {
            for id in self.ranges.candidates(change.key()) {
                if self.watches[&id].reports(Source::Recent(change)) {
                    news.entry(id).or_default().push(change);
                    count += 1;
                }
            }
            // A turn cannot report that many changes at once. The watches that have news so far catch up later.
            if count > TURN_CHANGES_MAX {
                let busy = std::mem::take(&mut news).into_keys();
                for id in busy {
                    self.fall_behind(id, before);
                }
                count = 0;
            }
        }

        // Half of the turn is for the watches that had to wait before.
        let bytes_max = TURN_BYTES_MAX / if self.behind.is_empty() { 1 } else { 2 };
        for (id, changes) in news {
            let range = &self.watches[&id].range;
            let state = reports.state;
            let listed: Option<Vec<Listed<'_>>> =
                changes.into_iter().map(|change| Source::Recent(change).list(range.content, state)).collect();
            if let Some(listed) = listed
                && listed.iter().map(Listed::bytes).sum::<usize>() <= reports.page_bytes
                && before >= known_after(range, state)
                && reports.bytes < bytes_max
                && reports.has_room(id.connection)
            {
                let news = listed.into_iter().map(|change| change.into_change(state)).collect();
                reports.send(id, list_of(before..=self.reported, news, Vec::new(), state));
            } else {
                self.fall_behind(id, before);
            }
        }
    }

    /// A watch that knew everything keeps its position from now on.
    fn fall_behind(&mut self, id: RequestId, position: u64) {
        if let Some(watch) = self.watches.get_mut(&id)
            && watch.position.is_none()
        {
            watch.position = Some(position);
            self.ranges.remove(&watch.range, id);
            self.behind.insert(id);
        }
    }

    /// Lets the watches that are behind go on, as far as their connections and this turn have space.
    fn catch_up(&mut self, reports: &mut Reports<'_>) {
        let ready = self.with_room(reports);
        let windows = [false, true].map(|has_previous| self.share_pass(&ready, has_previous, reports.state));

        for id in ready {
            if reports.is_over() {
                self.has_more = true;
                self.next_behind = id;
                return;
            }
            if reports.has_room(id.connection) {
                self.advance(id, &windows, reports);
            } else {
                self.has_more |= reports.is_open;
            }
        }
    }

    /// The watches that are behind and whose connections have space, from `next_behind` on.
    fn with_room(&mut self, reports: &mut Reports<'_>) -> Vec<RequestId> {
        let mut ready = Vec::new();
        // Go from `next_behind` to the end, and then wrap around, so that the watches that had to wait come first.
        for (first, end) in [(self.next_behind, None), (FIRST, Some(self.next_behind))] {
            let mut next = Bound::Included(first);
            while let Some(id) = self.behind.range((next, Bound::Unbounded)).next().copied()
                && end.is_none_or(|end| id < end)
            {
                if ready.len() == TURN_WATCHES_MAX {
                    self.has_more = true;
                    return ready;
                } else if reports.has_room(id.connection) {
                    ready.push(id);
                    next = Bound::Excluded(id);
                } else {
                    self.has_more |= reports.is_open;
                    next = Bound::Excluded(last_of(id.connection));
                }
            }
        }
        ready
    }

    /// Reads the next changes for the `ready` watches with or without previous values. `None`: each reads its own.
    ///
    /// A pass goes on to the newest change before the next one begins at the oldest position. Otherwise new or slow
    /// watches would keep the others waiting.
    fn share_pass<'a>(&mut self, ready: &[RequestId], has_previous: bool, state: &'a State) -> Option<Window<'a>> {
        let watches = ready.iter().map(|id| &self.watches[id]);
        let (positions, ranges): (Vec<u64>, Vec<&Range>) = watches
            .filter(|watch| watch.range.content.has_previous() == has_previous && watch.lacks_changes(state))
            .filter_map(|watch| Some((watch.position?, &watch.range)))
            .unzip();

        let passed = &mut self.passed[usize::from(has_previous)];
        if ranges.len() < SHARING_WATCHES_MIN {
            return None;
        }
        let after = *positions.iter().min_by_key(|position| (**position < *passed, **position))?;
        let window = Window::read(after, &ranges, TURN_CHANGES_MAX, state)?;
        *passed = if window.until < state.revision() { window.until } else { 0 };
        Some(window)
    }

    /// Reports the next changes to a watch that is behind.
    fn advance<'a>(&mut self, id: RequestId, windows: &[Option<Window<'a>>; 2], reports: &mut Reports<'a>) {
        let watch = self.watches.get_mut(&id).expect("it is behind");
        let now_at = reports.state.revision();
        let position = watch.position.expect("it is behind");
        // There are two shared passes: one over the recent changes, and one over the history, for watches that need
        // previous values.
        let window = windows[usize::from(watch.range.content.has_previous())].as_ref();
        let mut shared = None;
        if let Some(window) = window
            && watch.lacks_changes(reports.state)
        {
            let Some(changes) = window.changes_after(position, &watch.range) else {
                self.has_more = true;
                return;
            };
            shared = Some((changes, window.until));
        }

        // A node that is about to send the watch away does not confirm it, because that would reset the client's
        // backoff.
        let is_new = std::mem::take(&mut watch.is_new) && !self.contact.is_lost();
        if position > now_at {
            self.behind.remove(&id);
            self.ahead.insert((position, id));
            if is_new {
                reports.send(id, progress(now_at)); // the client learns that the watch is set
            }
            return;
        }

        let next = match shared {
            Some((changes, until)) => watch.next(position..=until, changes.iter().copied(), reports),
            None => match listing::changes_after(position, &watch.range, reports.state) {
                Some(changes) => watch.next(position..=now_at, changes, reports),
                None => Next::Compacted { after: known_after(&watch.range, reports.state) },
            },
        };

        match next {
            Next::Compacted { after } => {
                self.end(id);
                reports.directives.push(answer(id, compacted(after, reports.state)));
            }
            Next::Report(news, revision) => {
                let list = watch.list(position..=revision, news, reports.state);
                let revision = list.revision;
                assert!(
                    (position..=now_at).contains(&revision),
                    "watch-without-gaps: a watch moves from revision {position} to {revision} of {now_at}"
                );
                // The watch has caught up. From now on, it gets its changes by the look-up of its range.
                if revision == now_at {
                    watch.position = None;
                    self.ranges.insert(&watch.range, id);
                    self.behind.remove(&id);
                } else {
                    watch.position = Some(revision);
                    self.has_more = true;
                }

                // A reader of the history, or of its keys, must learn that it has all of it.
                let content = watch.range.content;
                let ends_history = revision == now_at && (content.has_previous() || content == RangeContent::Keys);
                let has_news = !list.changes.is_empty() || !list.writes.is_empty() || !list.emptied.is_empty();
                if is_new || ends_history || has_news {
                    reports.send(id, list);
                }
            }
        }
    }

    /// Sends a progress report, with the revision that it has reached, to each watch for which one is due.
    fn report_progress(&mut self, now: Time, reports: &mut Reports<'_>) {
        let known_after = reports.state.changes_known_after();
        self.progress.on_history(now, known_after, self.reported);
        for _ in 0..TURN_PROGRESS_MAX {
            let Some(id) = self.progress.take_due(now) else { return };
            let watch = self.watches.get_mut(&id).expect("its progress is due");
            watch.progress_at = if !self.behind.contains(&id) && reports.has_room(id.connection) {
                reports.send(id, progress(self.reported));
                self.progress.schedule(now, id)
            } else {
                self.progress.postpone(now, id)
            };
        }
    }
}

impl Watch {
    /// Whether the change is in its range, and is not implied by an emptied range that it reports (`emptied-once`).
    fn reports(&self, change: Source<'_>) -> bool {
        let is_implied = self.range.reports_emptied
            && matches!(change, Source::Recent(change) if change.flushed_after() >= Some(self.begun_after));
        !is_implied && self.range.contains(change.position().1)
    }

    /// The list with `changes`, and the ranges that were emptied meanwhile. It ends earlier if those are too many.
    /// `revisions` begins at the watch's position.
    fn list(&self, revisions: RangeInclusive<u64>, mut changes: Vec<KeyChange>, state: &State) -> KeyChanges {
        let (position, mut until) = revisions.into_inner();
        let mut parts = Vec::new();
        if self.range.reports_emptied {
            for emptied in state.emptied_after(position) {
                if emptied.revision > until {
                    break;
                }
                parts.extend(emptied.within(&self.range));
                if parts.len() >= LIST_EMPTIED_MAX {
                    until = emptied.revision;
                }
            }
            changes.retain(|change| change.revision <= until);
        }
        list_of(position..=until, changes, parts, state)
    }

    /// Whether it is behind, and the node still has the changes after its position.
    fn lacks_changes(&self, state: &State) -> bool {
        self.position.is_some_and(|position| (known_after(&self.range, state)..state.revision()).contains(&position))
    }

    /// The next changes for this watch: whole revisions, up to about the size of a page. `revisions` begins at the
    /// watch's position. `changes` must include every change in the watched range after that position, up to the last
    /// revision.
    fn next<'a>(
        &self,
        revisions: RangeInclusive<u64>,
        changes: impl Iterator<Item = Source<'a>>,
        reports: &mut Reports<'a>,
    ) -> Next {
        let state = reports.state;
        let (position, until) = revisions.into_inner();
        reports.changes_left = reports.changes_left.saturating_sub(1);
        let mut found = Vec::new();
        let mut bytes = 0;

        // The revision that is being read, the number of changes found in earlier revisions, and the bytes of this one.
        let mut revision = position;
        let mut earlier_changes = 0;
        let mut revision_bytes = 0;
        for change in changes {
            let (changed_at, _) = change.position();
            if changed_at != revision {
                if bytes >= reports.page_bytes || reports.changes_left == 0 {
                    return Next::Report(found, revision);
                }
                revision = changed_at;
                earlier_changes = found.len();
                revision_bytes = 0;
            }

            reports.changes_left = reports.changes_left.saturating_sub(1);
            if !self.reports(change) {
                continue;
            }
            // The history cannot show this change yet. The report ends before its revision, because all changes of one
            // revision are reported together.
            let Some(change) = change.list(self.range.content, state) else {
                reports.needs_links = true;
                found.truncate(earlier_changes);
                return Next::Report(found, revision - 1);
            };

            let change_bytes = change.bytes();
            bytes += change_bytes;
            revision_bytes += change_bytes;
            // This revision is too large for one report. Earlier revisions are reported first. If there are none, the
            // watch ends, and its client can begin again after this revision.
            if revision_bytes > REVISION_BYTES_MAX {
                if earlier_changes == 0 {
                    return Next::Compacted { after: revision };
                }
                found.truncate(earlier_changes);
                return Next::Report(found, revision - 1);
            }
            found.push(change.into_change(state));
        }
        Next::Report(found, until)
    }
}

impl Reports<'_> {
    /// Whether the rest is left to the next turn.
    fn is_over(&self) -> bool {
        self.changes_left == 0 || self.bytes >= TURN_BYTES_MAX
    }

    /// Whether a connection takes another list.
    fn has_room(&mut self, connection: u64) -> bool {
        if self.connection != Some(connection) {
            self.connection = Some(connection);
            self.connection_bytes = 0;
            self.is_open = (self.has_room)(connection);
        }
        self.is_open && self.connection_bytes < self.page_bytes
    }

    /// Sends a list to a watch of the last connection that was asked for space.
    fn send(&mut self, id: RequestId, list: KeyChanges) {
        let bytes = list.memory_bytes();
        self.connection_bytes += bytes;
        self.bytes += bytes;
        let outcome = Outcome::Done(Served::Changes(KeyChanges { age_ms: self.age_ms, ..list }));
        let leader = None;
        let reply = Reply { outcome, leader };
        self.directives.push(Directive::WatchReply { id, reply });
    }
}

/// In a list, in place of the age of the state.
const AGE_UNKNOWN: u32 = u32::MAX;

/// Before the id of any watch.
const FIRST: RequestId = RequestId { connection: 0, request: 0 };

/// After the ids of all watches of a connection.
fn last_of(connection: u64) -> RequestId {
    let request = u64::MAX;
    RequestId { connection, request }
}

/// A list without changes.
fn progress(revision: u64) -> KeyChanges {
    KeyChanges { revision, ..KeyChanges::default() }
}

/// A list with the writes that its receiver must know (`writes-show-whole`). `revisions` begins at the watch's position.
fn list_of(
    revisions: RangeInclusive<u64>,
    changes: Vec<KeyChange>,
    emptied: Vec<Emptied>,
    state: &State,
) -> KeyChanges {
    let (position, revision) = revisions.into_inner();
    let mut list = KeyChanges { changes, emptied: emptied.into(), ..progress(revision) };
    let writes = state.writes_after(position).take_while(|write| write.first <= revision);
    list.writes = writes.filter(|write| write.is_cut_by(position) || list.has_news_of(*write)).collect();
    list
}

/// The end of a watch that can begin again after this revision, or after the rest of its write.
fn compacted(after: u64, state: &State) -> Outcome {
    Outcome::Done(Served::Compacted { after: state.write_of(after).last })
}

fn watch_bytes(range: &Range) -> usize {
    WATCH_BYTES + 2 * (range.start.len() + range.end.len())
}

fn answer(id: RequestId, outcome: Outcome) -> Directive {
    let leader = None;
    Directive::WatchReply { id, reply: Reply { outcome, leader } }
}
