//! Ties keys to their leases: all keys of a lease end with it, and at once.
//!
//! Before an operation runs, the replay looks for ends that it reveals: it finds no lease, or it misses a key that only
//! the end of its lease can have removed. Then all keys of that lease are removed, and no answer may show one again.
//!
//! Not here: when a lease may end (`leases`).

use super::leases;
use super::order::{Contradiction, Ordered, place_text};
use super::steps::{Event, Step, by_key};
use super::worlds::Limits;
use super::{Replay, pages, watches};
use crate::history::Function;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_command::render::quote;
use synod_proto::kv::{LeaseInfo, LeaseQuery, Page, Query};

/// The ends of leases, with the keys that they certainly removed.
#[derive(Debug, Default)]
pub(super) struct Endings {
    all: Vec<Ending>,
    /// For each key that has not been written since: the index of its ending.
    of_key: BTreeMap<Bytes, usize>,
}

#[derive(Debug)]
struct Ending {
    lease: Bytes,
    keys: Vec<Bytes>,
    /// `None`: it has expired, and no watch has reported that yet.
    revision: Option<u64>,
    /// The watches that were compared with it.
    watches: BTreeSet<usize>,
}

impl Endings {
    /// The lease whose end has removed this key, unless the key was written since.
    pub(super) fn lease_of(&self, key: &Bytes) -> Option<&Bytes> {
        self.of_key.get(key).map(|at| &self.all[*at].lease)
    }

    /// An operation writes this key.
    pub(super) fn forget(&mut self, key: &Bytes) {
        self.of_key.remove(key);
    }
}

impl Replay<'_> {
    /// Runs the steps of an operation, with its lease events in between.
    pub(super) fn advance_with_leases(&mut self, ordered: &Ordered, bound: u64) -> Result<(), Contradiction> {
        let is_revoke = |event| matches!(event, Event::Revoked { .. });
        let steps = &ordered.deed.steps;
        let mut begin = 0;

        // Only a revoke removes keys in the middle of a transaction.
        for part in ordered.deed.sightings.split_inclusive(|sighting| is_revoke(sighting.event)) {
            let revoke = part.last().filter(|sighting| is_revoke(sighting.event));
            let end = revoke.map_or(steps.len(), |revoke| revoke.after_steps);
            self.reveal_ends(ordered, &steps[begin..end], bound)?;
            for sighting in part.iter().filter(|sighting| !is_revoke(sighting.event)) {
                self.see(ordered, &sighting.lease, sighting.event, bound)?;
            }
            self.advance(ordered, &steps[begin..end], bound)?;
            if let Some(revoke) = revoke {
                self.see(ordered, &revoke.lease, revoke.event, bound)?;
            }
            begin = end;
        }

        self.reveal_ends(ordered, &steps[begin..], bound)?;
        self.advance(ordered, &steps[begin..], bound)?;
        self.compare_watch(ordered)
    }

    /// Runs operations on leases that share a slot and a revision.
    pub(super) fn advance_tie(&mut self, tie: &[Ordered], bound: u64) -> Result<(), Contradiction> {
        let mut events = Vec::new();
        for ordered in tie {
            self.reveal_ends(ordered, &ordered.deed.steps, bound)?;
            events.extend(ordered.deed.sightings.iter().map(|sighting| (ordered, sighting)));
        }
        leases::sort_tie(&self.leases, &mut events);
        for (ordered, sighting) in events {
            self.see(ordered, &sighting.lease, sighting.event, bound)?;
        }
        tie.iter().try_for_each(|ordered| self.advance(ordered, &ordered.deed.steps, bound))
    }

    /// Ends each lease that must have ended for these steps to be possible.
    pub(super) fn reveal_ends(&mut self, ordered: &Ordered, steps: &[Step], bound: u64) -> Result<(), Contradiction> {
        if self.leases.is_empty() {
            return Ok(());
        }

        let mut ended = BTreeSet::new();
        let limits = Limits::new(bound, &self.claimed, &self.leases);
        let moment = limits.moment(self.history, ordered);
        for (key, steps) in by_key(steps) {
            let Some(state) = self.keys.get(key) else { continue };
            // A lease has certainly ended if the steps are impossible while it lives, and possible once it may end.
            let fits = |lease, may_end| state.fits(&steps, &moment, &limits.assuming(lease, may_end));
            let needed = state.leases().filter(|lease| !fits(lease, false) && fits(lease, true));
            ended.extend(needed.cloned());
        }

        for lease in &ended {
            self.see(ordered, lease, Event::Absent, bound)?;
        }
        Ok(())
    }

    /// Applies what an answer shows of a lease, or returns the contradiction if that is impossible now.
    fn see(&mut self, ordered: &Ordered, id: &Bytes, event: Event, bound: u64) -> Result<(), Contradiction> {
        let lease = self.leases.entry(id.clone()).or_default();
        if lease.is_unchecked {
            return Ok(());
        }

        // A successful grant also shows that no lease had this id before it, so it is first treated like an absence.
        match event {
            Event::Absent | Event::Granted { .. } if lease.is_gone() => {}
            Event::Absent | Event::Granted { .. } if lease.may_end(bound) => self.end(ordered, id, None, bound),
            Event::Absent | Event::Granted { .. } => {
                return Err(self.about_lease(ordered, id, "has ended early, or has lost a key"));
            }
            // All other events show that the lease exists.
            _ if !lease.confirm(bound) => {
                return Err(self.about_lease(ordered, id, "exists after its end, or without a grant"));
            }
            Event::Alive | Event::Renewed { .. } => {}
            Event::Revoked { keys } => {
                self.compare_count(ordered, id, keys, bound)?;
                self.end(ordered, id, Some(ordered.place.revision), bound);
            }
        }

        if let Event::Granted { ttl_ms } | Event::Renewed { ttl_ms } = event {
            self.leases.entry(id.clone()).or_default().start(ordered, ttl_ms);
        }
        Ok(())
    }

    /// Removes a lease with its keys. `revision`: that of the operation, if it is a revoke.
    fn end(&mut self, ordered: &Ordered, id: &Bytes, revision: Option<u64>, bound: u64) {
        let limits = Limits::new(bound, &self.claimed, &self.leases).assuming(id, false);
        // A key that a transaction creates and revokes need not appear in a watch.
        let steps: &[Step] = if revision.is_some() { &ordered.deed.steps } else { &[] };
        let written: BTreeSet<&Bytes> = steps.iter().filter(|step| step.writes()).map(Step::key).collect();

        let mut keys = Vec::new();
        for key in &self.leases[id].keys {
            let Some(state) = self.keys.get_mut(key) else { continue };
            let (may_be_attached, must_be_attached) = state.is_attached(id, &limits);
            if may_be_attached {
                state.remove_attached(id, ordered.origin, &limits);
            }
            if must_be_attached && !state.has_attempts() && !written.contains(key) {
                self.endings.of_key.insert(key.clone(), self.endings.all.len());
                keys.push(key.clone());
            }
        }

        self.endings.all.push(Ending { lease: id.clone(), keys, revision, watches: BTreeSet::new() });
        self.leases.entry(id.clone()).or_default().end(ordered);
    }

    /// The keys that a living lease may have, and whether it must have each.
    fn keys_of(&self, id: &Bytes, bound: u64) -> BTreeMap<&Bytes, bool> {
        let limits = Limits::new(bound, &self.claimed, &self.leases).assuming(id, false);
        let keys = self.leases.get(id).into_iter().flat_map(|lease| &lease.keys);
        keys.filter_map(|key| {
            let (may, must) = self.keys.get(key)?.is_attached(id, &limits);
            may.then_some((key, must))
        })
        .collect()
    }

    fn compare_count(&self, ordered: &Ordered, id: &Bytes, count: u64, bound: u64) -> Result<(), Contradiction> {
        let keys = self.keys_of(id, bound);
        let least = keys.values().filter(|must| **must).count() as u64;
        if self.leases[id].is_unchecked || (least..=keys.len() as u64).contains(&count) {
            return Ok(());
        }
        Err(self.about_lease(ordered, id, &format!("has {count} keys instead of {least}")))
    }

    /// Compares a page of leases, or of the keys of one.
    pub(super) fn read_leases(
        &mut self,
        ordered: &Ordered,
        query: &LeaseQuery,
        page: &Page,
        bound: u64,
    ) -> Result<(), Contradiction> {
        match query {
            LeaseQuery::Range(range) => {
                let coverage = pages::coverage(&Query::Range(range.clone()), page, &self.leases);
                if coverage.is_absurd {
                    return Err(self.absurd(ordered));
                }
                let shown: Option<Vec<_>> = page.entries.iter().map(LeaseInfo::of_entry).collect();
                let Some(shown) = shown else {
                    return Err(self.absurd(ordered));
                };

                for step in &coverage.steps {
                    if let Step::Saw { key: id, shown: None } = step {
                        self.see(ordered, id, Event::Absent, bound)?;
                    }
                }
                for lease in &shown {
                    self.see(ordered, &lease.id, Event::Alive, bound)?;
                    self.compare_count(ordered, &lease.id, lease.keys, bound)?;
                }
                Ok(())
            }
            LeaseQuery::Keys { lease, start } => self.read_keys(ordered, lease, start, page, bound),
            // Reading a history rejects this query, so it cannot occur here.
            LeaseQuery::OfKeys(_) => Err(self.absurd(ordered)),
        }
    }

    /// Compares a page of a lease's keys with the keys that may or must be attached to it.
    fn read_keys(
        &mut self,
        ordered: &Ordered,
        id: &Bytes,
        start: &Bytes,
        page: &Page,
        bound: u64,
    ) -> Result<(), Contradiction> {
        let listed: BTreeSet<&Bytes> = page.entries.iter().map(|entry| &entry.key).collect();
        let mut keys = self.keys_of(id, bound);
        keys.retain(|key, _| *key >= start && page.next.as_ref().is_none_or(|next| *key < next));
        let lacks_one = keys.iter().any(|(key, must)| *must && !listed.contains(key));
        let has_other = listed.iter().any(|key| !keys.contains_key(key));

        // An empty page that should have shown a key means that the lease has ended.
        if listed.is_empty() {
            return if lacks_one { self.see(ordered, id, Event::Absent, bound) } else { Ok(()) };
        }

        self.see(ordered, id, Event::Alive, bound)?;
        if has_other || (lacks_one && !self.leases[id].is_unchecked) {
            return Err(self.about_lease(ordered, id, "has other keys than were attached to it"));
        }
        Ok(())
    }

    /// Checks a removal that a watch reports, if the end of a lease caused it. The watch must report all keys of that
    /// lease, and at the same revision as every other watch.
    fn compare_watch(&mut self, ordered: &Ordered) -> Result<(), Contradiction> {
        let operation = &self.history.operations[ordered.origin];
        let (Function::Watch, [Step::Saw { key, .. }]) = (operation.function, &ordered.deed.steps[..]) else {
            return Ok(());
        };
        let Some(ending) = self.endings.of_key.get(key).map(|at| &mut self.endings.all[*at]) else {
            return Ok(());
        };

        let revision = *ending.revision.get_or_insert(ordered.place.revision);
        let was_compared_before = !ending.watches.insert(ordered.origin);
        if revision == ordered.place.revision
            && (was_compared_before || watches::has_all(operation, &ending.keys, revision))
        {
            return Ok(());
        }

        let id = ending.lease.clone();
        Err(self.about_lease(ordered, &id, "does not lose all of its keys in one revision"))
    }

    fn about_lease(&self, ordered: &Ordered, id: &Bytes, what: &str) -> Contradiction {
        let why = format!("{} shows that the lease {} {what}", place_text(ordered), quote(id));
        let witness = self.leases[id].witness.filter(|origin| *origin != ordered.origin);
        self.about_history(why, witness.into_iter().chain([ordered.origin]).collect())
    }
}
