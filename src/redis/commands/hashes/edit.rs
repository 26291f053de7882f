//! Changes of a hash that has TTLs or gets some. A command says what becomes of each field, and [`Edit::commit`] keeps the
//! two indexes and the kind in step with that.

use super::hash::Hash;
use crate::commands::common::{cut_each, element, find};
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::Kind;
use bytes::Bytes;
use std::collections::btree_map::{BTreeMap, Entry};
use synod_engine::kv::field_ttls::{by_field, by_time, is_reserved};
use synod_engine::program::Allowance;
use synod_paxos::LogTime;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Deadline, Effect};

const RESERVED_FIELD: Error =
    error::fixed("ERR a hash with TTLs cannot have a field of over 16 bytes that begins with sixteen bytes 0xFF");

/// The changes of one command.
pub(in crate::commands) struct Edit<'a> {
    key: Key,
    before: Hash,
    fields: BTreeMap<&'a [u8], Field<'a>>,
    /// Whether the command has named a due field, which it therefore removes or replaces.
    has_purged: bool,
}

/// A field that the command has named, after the changes so far.
pub(in crate::commands) struct Field<'a> {
    pub(super) is_present: bool,
    pub(super) deadline: Option<LogTime>,
    new_value: Option<&'a [u8]>,
    /// A field with a TTL is known to be stored, so its rank is searched only when it is needed.
    stored_rank: Option<usize>,
    /// The rank of its [`by_field`] element.
    deadline_rank: Option<usize>,
    stored_deadline: Option<LogTime>,
}

impl<'a> Field<'a> {
    /// Sets the value, and keeps the TTL.
    pub(in crate::commands) fn set(&mut self, value: &'a [u8]) {
        self.is_present = true;
        self.new_value = Some(value);
    }

    /// Changes the TTL of a present field, or removes the field if the deadline is not after `now`. Returns the event.
    pub(in crate::commands) fn expire(&mut self, deadline: Deadline, now: LogTime) -> Option<Event> {
        match deadline {
            _ if !self.is_present => None,
            Deadline::Keep => None,
            Deadline::Never => self.deadline.take().map(|_| Event::Hpersist),
            Deadline::At(time) if time > now => {
                self.deadline = Some(time);
                Some(Event::Hexpire)
            }
            Deadline::At(_) => self.remove().then_some(Event::Hdel),
        }
    }

    /// Returns whether the field was present.
    pub(super) fn remove(&mut self) -> bool {
        self.deadline = None;
        std::mem::take(&mut self.is_present)
    }

    /// Its rank before the command, if it was stored.
    fn rank(&self, cx: &mut CommandContext<'_>, before: &Hash, name: &[u8]) -> Result<Option<usize>, Error> {
        match self.stored_rank {
            None if self.stored_deadline.is_some() => find(cx, &before.elements, name),
            known => Ok(known),
        }
    }
}

impl<'a> Edit<'a> {
    pub(in crate::commands) fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<Edit<'a>, Error> {
        let key = cx.key(name)?;
        Ok(Edit { before: Hash::at(cx, &key)?, key, fields: BTreeMap::new(), has_purged: false })
    }

    /// Returns a field with the command's changes so far, for the command to change further. The first call for a name
    /// looks the field up. If its TTL has run out, it is removed then.
    pub(in crate::commands) fn field(
        &mut self,
        cx: &mut CommandContext<'_>,
        name: &'a [u8],
    ) -> Result<&mut Field<'a>, Error> {
        let vacant = match self.fields.entry(name) {
            Entry::Occupied(named) => return Ok(named.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };

        let ttls = self.before.ttls();
        let deadline_rank = if ttls.is_some() {
            find(cx, &self.before.elements, &by_field(name))?
        } else {
            None
        };
        let deadline = deadline_rank.and_then(|rank| ttls?.deadline_at(rank));

        // A field that has a deadline is known to be present, so it needs no second search. A reserved name would find
        // an element of the TTL indexes, which is no field.
        let is_index = ttls.is_some() && is_reserved(name);
        let stored_rank = if is_index || deadline.is_some() {
            None
        } else {
            find(cx, &self.before.elements, name)?
        };
        let is_present = deadline.is_some() || stored_rank.is_some();

        let field = vacant.insert(Field {
            is_present,
            deadline,
            new_value: None,
            stored_rank,
            deadline_rank,
            stored_deadline: deadline,
        });

        // `due-fields-are-hidden`: the command must find a due field absent.
        if deadline.is_some_and(|deadline| deadline <= cx.absent_by()) {
            self.has_purged |= field.remove();
        }
        Ok(field)
    }

    /// The stored value of a field, if it is still present.
    pub(super) fn stored_value(&mut self, cx: &mut CommandContext<'_>, name: &'a [u8]) -> Result<Option<&[u8]>, Error> {
        self.field(cx, name)?;
        let Some(field) = self.fields.get_mut(name).filter(|field| field.is_present) else { return Ok(None) };
        field.stored_rank = field.rank(cx, &self.before, name)?;
        Ok(field.stored_rank.map(|rank| element(&self.before.elements, rank).1))
    }

    /// Emits the changes to the fields and to both TTL indexes, and then the keyspace `events`. The hash changes its
    /// kind if it gets its first TTL or loses its last, and is deleted if no field is left.
    pub(in crate::commands) fn commit(
        self,
        cx: &mut CommandContext<'_>,
        events: &[Option<Event>],
    ) -> Result<(), Error> {
        let had_ttls = self.before.ttls().is_some();
        let adds_ttls = self.fields.values().any(|field| field.deadline.is_some() && field.stored_deadline.is_none());
        if (had_ttls || adds_ttls) && self.has_reserved_field() {
            return Err(RESERVED_FIELD);
        }

        let outdated = self.outdated_ranks(cx)?;
        let Edit { key, before, fields, has_purged } = self;
        if before.elements.is_empty() && fields.values().any(|field| field.new_value.is_some()) {
            cx.create(&key, Kind::Hash)?;
        }
        drop(before);

        if adds_ttls {
            // A TTL takes memory now and frees it later. So it may use the reserve above the quota, but only half of
            // it: the rest is for the writes that remove data.
            cx.allowance = cx.allowance.min(Allowance::HalfReserve);
            if !had_ttls {
                cx.emit(Effect::SetKind { key: &key, kind: EXPIRING_HASH })?;
            }
        }

        cut_each(cx, &key, outdated)?;
        let present = fields.iter().filter(|(_, field)| field.is_present);
        cx.insert_all(&key, present.filter_map(|(name, field)| Some((name, field.new_value?))))?;

        let changed = fields.iter().filter(|(_, field)| field.deadline != field.stored_deadline);
        let deadlines = changed.filter_map(|(name, field)| Some((name, field.deadline?)));
        cx.insert_all(&key, deadlines.clone().map(|(name, time)| (by_field(name), time.0.to_be_bytes())))?;
        cx.insert_all(&key, deadlines.map(|(name, time)| (by_time(time, name), b"")))?;

        for event in [has_purged.then_some(Event::Hexpired)].iter().chain(events).flatten() {
            cx.notify(&key, *event)?;
        }

        let has_lost_ttl = |field: &Field<'_>| field.stored_deadline.is_some() && field.deadline.is_none();
        if events.contains(&Some(Event::Hdel)) || fields.values().any(has_lost_ttl) {
            finish_removal(cx, &key)?;
        }
        Ok(())
    }

    /// Such a field sorts after all others.
    fn has_reserved_field(&self) -> bool {
        let is_stored = || self.before.elements.last().is_some_and(|(field, _)| is_reserved(field));
        self.fields.iter().any(|(name, field)| field.is_present && is_reserved(name))
            || self.before.ttls().is_none() && is_stored()
    }

    /// The ranks of the fields and the index elements that must be removed.
    fn outdated_ranks(&self, cx: &mut CommandContext<'_>) -> Result<Vec<usize>, Error> {
        let mut ranks = Vec::new();
        for (name, field) in &self.fields {
            if !field.is_present {
                ranks.extend(field.rank(cx, &self.before, name)?);
            }
            if let Some(stored) = field.stored_deadline.filter(|stored| field.deadline != Some(*stored)) {
                ranks.extend(find(cx, &self.before.elements, &by_time(stored, name))?);
                if field.deadline.is_none() {
                    ranks.extend(field.deadline_rank);
                }
            }
        }
        Ok(ranks)
    }
}

/// Deletes a hash that has only due fields left, or none. One that has lost its last TTL becomes a plain hash again.
pub(super) fn finish_removal(cx: &mut CommandContext<'_>, key: &Key) -> Result<(), Error> {
    let hash = Hash::at(cx, key)?;
    if hash.len(cx)? == 0 {
        if !hash.elements.is_empty() {
            cx.notify(key, Event::Hexpired)?;
        }
        cx.delete(key)
    } else if hash.ttls().is_some() && hash.stored_len() == hash.elements.len() {
        cx.emit(Effect::SetKind { key, kind: Kind::Hash as u8 })
    } else {
        Ok(())
    }
}
