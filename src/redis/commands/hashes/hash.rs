//! A hash as a command reads it: without its due fields (`due-fields-are-hidden`).
//!
//! A read of named fields waits only for the expiry of those (`reads-wait-for-expiry`). A read of the whole hash waits
//! for that of any field.

use crate::commands::common::{element, lookup, sample, spend_lookup};
use crate::context::{CommandContext, Key, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::layout::Kind;
use bytes::Bytes;
use std::ops::Range;
use synod_engine::kv::Tree;
use synod_engine::kv::field_ttls::{self, FieldTtls};
use synod_engine::program::{BYTES_PER_STEP, Value};
use synod_paxos::LogTime;
use synod_proto::kv::typed::EXPIRING_HASH;

/// Steps for passing one field together with its deadline.
const WALK_STEPS: u64 = 3;
/// The draws for each random field, before all due fields are listed instead.
const DRAWS_PER_FIELD: i64 = 64;

/// A clone of a hash, with or without TTLs. That of an absent key is empty.
#[derive(Clone)]
pub(in crate::commands) struct Hash {
    pub(in crate::commands) elements: Tree,
    has_ttls: bool,
}

impl Hash {
    #[inline]
    pub(in crate::commands) fn at(cx: &mut CommandContext<'_>, key: &Key) -> Result<Hash, Error> {
        match cx.get(key)? {
            Some(found) => Hash::of(found.value).ok_or(error::WRONG_TYPE),
            None => Ok(Hash { elements: Tree::default(), has_ttls: false }),
        }
    }

    #[inline]
    pub(in crate::commands) fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<Hash, Error> {
        Hash::at(cx, &cx.key(name)?)
    }

    /// `None`: the value has another type.
    #[inline]
    pub(in crate::commands) fn of(value: Value<'_>) -> Option<Hash> {
        let Value::Collection { kind, elements } = value else { return None };
        let has_ttls = kind == EXPIRING_HASH;
        (has_ttls || kind == Kind::Hash as u8).then(|| Hash { elements: elements.clone(), has_ttls })
    }

    pub(in crate::commands) fn ttls(&self) -> Option<FieldTtls<'_>> {
        self.has_ttls.then_some(FieldTtls(&self.elements))
    }

    /// The value of a field, unless it is absent or due.
    #[inline]
    pub(in crate::commands) fn get(&self, cx: &mut CommandContext<'_>, field: &[u8]) -> Result<Option<&[u8]>, Error> {
        if self.has_ttls && (field_ttls::is_reserved(field) || self.is_due(cx, field)?) {
            return Ok(None);
        }
        lookup(cx, &self.elements, field)
    }

    pub(in crate::commands) fn is_due(&self, cx: &mut CommandContext<'_>, field: &[u8]) -> Result<bool, Error> {
        self.deadline(cx, field)?.map_or(Ok(false), |deadline| cx.is_due(deadline))
    }

    /// The stored deadline of a field, even if it has passed.
    pub(super) fn deadline(&self, cx: &mut CommandContext<'_>, field: &[u8]) -> Result<Option<LogTime>, Error> {
        let Some(ttls) = self.ttls() else { return Ok(None) };
        spend_lookup(cx, field)?;
        Ok(ttls.deadline(field))
    }

    /// The number of fields, including due ones.
    pub(in crate::commands) fn stored_len(&self) -> usize {
        self.ttls().map_or(self.elements.len(), FieldTtls::field_count)
    }

    /// The number of fields that are not due.
    pub(in crate::commands) fn len(&self, cx: &mut CommandContext<'_>) -> Result<usize, Error> {
        Ok(self.stored_len().saturating_sub(self.due(cx)?.len()))
    }

    /// The ranks of the due fields in the index of deadlines.
    pub(super) fn due(&self, cx: &mut CommandContext<'_>) -> Result<Range<usize>, Error> {
        let Some(ttls) = self.ttls() else { return Ok(0..0) };
        cx.spend(3 * LOOKUP_STEPS)?;
        let due = ttls.due_ranks(cx.absent_by());
        if let Some((next, _)) = ttls.listed_at(due.end) {
            cx.is_due(next)?;
        }
        Ok(due)
    }

    /// The ranks of the fields that are not due, in runs.
    pub(super) fn live_runs(
        &self,
        cx: &mut CommandContext<'_>,
    ) -> Result<impl Iterator<Item = Range<usize>> + use<>, Error> {
        let mut start = 0;
        let ends = self.hidden_ranks(cx)?.into_iter().chain([self.stored_len()]);
        Ok(ends.map(move |end| std::mem::replace(&mut start, end + 1)..end).filter(|run| !run.is_empty()))
    }

    /// Draws random ranks of fields whose TTLs have not run out. `count` has the same meaning as for [`sample`].
    pub(super) fn sample(&self, cx: &mut CommandContext<'_>, count: i64) -> Result<Vec<usize>, Error> {
        let stored_len = self.stored_len();

        // If many fields are due, finding them all is expensive. So first draw more ranks than needed, in the hope that
        // enough of them are live.
        let draws = count.saturating_mul(DRAWS_PER_FIELD);
        if draws.unsigned_abs() < self.due(cx)?.len() as u64 {
            let mut live = Vec::new();
            for rank in sample(cx, stored_len, draws)? {
                if !self.is_due(cx, element(&self.elements, rank).0)? {
                    live.push(rank);
                }
                if live.len() as u64 == count.unsigned_abs() {
                    return Ok(live);
                }
            }
        }

        // Draw among the live fields only, and then shift each result past the due fields before it. `gaps` has, for
        // each due field, the number of live ones before it.
        let gaps = Vec::from_iter(self.hidden_ranks(cx)?.into_iter().enumerate().map(|(hidden, rank)| rank - hidden));
        let drawn = sample(cx, stored_len - gaps.len(), count)?;
        Ok(drawn.into_iter().map(|live| live + gaps.partition_point(|gap| *gap <= live)).collect())
    }

    /// The ranks of the due fields, in order. A few are searched, and many are found in one pass.
    fn hidden_ranks(&self, cx: &mut CommandContext<'_>) -> Result<Vec<usize>, Error> {
        let Some(ttls) = self.ttls() else { return Ok(Vec::new()) };
        let due = self.due(cx)?;
        let stored_len = self.stored_len();

        let walk_steps = WALK_STEPS * stored_len as u64 + self.elements.bytes() / (8 * BYTES_PER_STEP as u64);
        if walk_steps < 2 * LOOKUP_STEPS * due.len() as u64 {
            cx.spend(walk_steps)?;
            let now = cx.absent_by();
            let fields = ttls.fields_from(0).enumerate();
            return Ok(fields.filter_map(|(rank, (_, deadline))| (deadline? <= now).then_some(rank)).collect());
        }

        let mut ranks = Vec::new();
        for (_, field) in due.filter_map(|rank| ttls.listed_at(rank)) {
            spend_lookup(cx, field)?;
            ranks.extend(self.elements.find(field).ok().filter(|rank| *rank < stored_len));
        }
        ranks.sort_unstable();
        ranks.dedup();
        Ok(ranks)
    }
}
