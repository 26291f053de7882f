//! The time, user and cause of each change in the plain store, and the checks of what nodes say about them.

use super::{Expected, Item};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::{
    Author, ChangeCause, Command, Details, EntryContent, Expires, KeyChange, Op, Page, Provenance, RangeContent,
};
use synod_proto::versions::Capability;
use synod_proto::wire::Request;

#[derive(Debug, Default)]
pub(in crate::checks) struct Provenances {
    version: u16,
    /// The version in force when the current entry began.
    entry_version: u16,
    /// In the order of their first writes.
    names: Vec<String>,
    /// The authors of the current entry's commands.
    authors: Vec<Option<String>>,
    /// That of the running write.
    pub(in crate::checks) author: Option<String>,
    /// Whether the cluster has no users in the current slot.
    pub(in crate::checks) may_lack_author: bool,
    /// The cause of the changes while expired keys and leases are being removed; `None` at other times.
    pub(super) timeout: Option<ChangeCause>,
    last_ms: u64,
    changes: BTreeMap<(u64, Bytes), Details>,
    /// By client id and number. A write can have several senders: anyone may repeat or settle it.
    senders: BTreeMap<(u128, u64), BTreeSet<Sender>>,
    /// Writes whose author was a user, and was compared with their senders.
    pub(in crate::checks) authors_checked: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    user: String,
    /// It has not sent the write itself, but asked to settle it.
    only_settles: bool,
}

impl Provenances {
    pub(super) fn begin<B>(&mut self, content: &EntryContent<B>) {
        self.entry_version = self.version;
        if let EntryContent::Version(version, _) = content {
            self.version = self.version.max(*version);
        }

        self.authors.clear();
        for author in content.authors() {
            let name = match author {
                Author::Number(number) => usize::from(number.0).checked_sub(1).map(|at| self.names[at].clone()),
                Author::Name(name) => Some(name.to_string()),
            };
            self.names.extend(name.clone().filter(|name| !self.names.contains(name)));
            self.authors.push(name);
        }
    }

    /// A node has admitted a request from this user.
    pub(in crate::checks) fn on_sent(&mut self, request: &Request, user: String) {
        if let Some(op) = request.op.write() {
            let sender = Sender { user, only_settles: matches!(op, Op::Settle | Op::Release) };
            self.senders.entry((request.writer.id(), request.number)).or_default().insert(sender);
        }
    }

    /// The command at `index` runs. Returns why its author is wrong, if it is.
    pub(in crate::checks) fn begin_write(&mut self, index: usize, command: &Command) -> Option<String> {
        self.author = self.authors.get(index).cloned().flatten();
        if !Capability::Details.is_in(self.entry_version) {
            return None;
        }
        self.authors_checked += u64::from(self.author.is_some());
        let senders = self.senders.get(&(command.writer.id(), command.number));
        let fits = |sender: &Sender| {
            let is_author = self.author.as_ref().map_or(self.may_lack_author, |author| *author == sender.user);
            is_author && (!sender.only_settles || matches!(command.op, Op::Settle | Op::Release))
        };
        let is_right = senders.into_iter().flatten().any(fits);
        (!is_right).then(|| format!("its author is {:?}, its senders are {senders:?}", self.author))
    }
}

impl Expected {
    /// Notes a change, before it is made.
    pub(super) fn note_provenance(&mut self, key: &Bytes, new: Option<&Item>) {
        let lease = self.present.get(key).and_then(|old| old.lease.as_ref());
        let is_revoked = new.is_none() && lease.is_some_and(|id| self.revoked.contains(id));

        let flusher = self.flushes.keys.contains_key(key).then(|| self.flushes.user_of(key));

        let provenances = &mut self.provenances;
        if Capability::Details.is_in(provenances.entry_version) {
            provenances.last_ms = provenances.last_ms.max(self.unix_ms);
        }

        let (user, cause) = match (&flusher, provenances.timeout) {
            (Some(flusher), _) => (flusher.as_deref(), ChangeCause::Write),
            (None, Some(cause)) => (None, cause),
            (None, None) if is_revoked => (provenances.author.as_deref(), ChangeCause::LeaseEnd),
            (None, None) => (provenances.author.as_deref(), ChangeCause::Write),
        };
        let expires = new.map(|item| match (&item.lease, item.expiry) {
            (Some(id), _) => Expires::WithLease(id.clone()),
            (None, Some(_)) => Expires::At(0),
            (None, None) => Expires::Never,
        });
        let provenance = (provenances.last_ms > 0).then(|| Provenance::new(provenances.last_ms, user, cause));
        provenances.changes.insert((self.revision, key.clone()), Details::new(provenance, expires));
    }

    /// Compares `found` with the expected details of a change. It ignores the date of expiry and whether a lease has
    /// ended, because both depend on when the node answered.
    fn check_details(&self, found: &Details, revision: u64, key: &Bytes) -> Result<(), String> {
        let expected = self.provenances.changes.get(&(revision, key.clone()));
        let expires = found.expires.clone().map(|expires| match expires {
            Expires::At(_) => Expires::At(0),
            Expires::WithEndedLease(id) => Expires::WithLease(id),
            other => other,
        });

        let is_right = expected.is_some_and(|expected| {
            expected.provenance == found.provenance && (expires.is_none() || expires == expected.expires)
        });
        if !is_right {
            return Err(format!("{key:?} at revision {revision} has {found:?}, it should be {expected:?}"));
        }
        Ok(())
    }

    /// Checks the details of a change in a watch, and returns the change without them.
    pub(in crate::checks) fn without_details(
        &self,
        change: &KeyChange,
        content: RangeContent,
    ) -> Result<KeyChange, String> {
        let split = |change: &KeyChange| change.split_details().ok_or("a change has no details");
        let (details, rest) = split(change)?;
        self.check_details(&details, change.revision, &change.key)?;
        if content == RangeContent::Details {
            return Ok(rest);
        }

        let (details, rest) = split(&rest)?;
        if let Some(previous) = rest.transition().and_then(|transition| transition.previous) {
            self.check_details(&details, previous.value.version, &previous.key)?;
        }
        Ok(rest)
    }

    /// Checks the details in a page, and returns the page without them. If `is_old`, the page is from an old revision,
    /// and its TTLs are removed too.
    pub(super) fn page_without_details(&self, page: &Page, is_old: bool) -> Result<Page, String> {
        let mut page = page.clone();
        for entry in &mut page.entries {
            let (details, rest) = entry.split_details().ok_or("an entry has no details")?;
            self.check_details(&details, rest.value.version, &rest.key)?;
            entry.value = rest.value;
            entry.ttl_ms = if is_old { None } else { rest.ttl_ms };
        }
        Ok(page)
    }

    /// The revision at a time, as a store at `revision` knows it.
    pub(super) fn revision_at(&self, unix_ms: u64, revision: u64) -> u64 {
        let is_later = |details: &Details| details.provenance.as_ref().is_some_and(|it| it.unix_ms > unix_ms);
        let later = self.provenances.changes.iter().find(|(_, details)| is_later(details));
        later.map_or(revision, |((at, _), _)| revision.min(at - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::LogTime;
    use synod_proto::kv::Writer;

    fn request(number: u64, op: &Op) -> Request {
        Request::write(Writer::Client { id: 7, valid_until: LogTime(1) }, number, op.clone())
    }

    #[test]
    fn the_author_of_a_write_is_a_user_who_has_sent_this_very_write() {
        let del = Op::Del { key: "k".into(), want_previous: false };
        let settle = Op::Settle;
        let mut provenances = Provenances { entry_version: Capability::Details.version(), ..Provenances::default() };
        for (user, number, op) in [("ann", 1, &del), ("operator", 1, &del), ("bob", 1, &settle), ("ann", 2, &del)] {
            provenances.on_sent(&request(number, op), user.into());
        }
        for (author, number, op, is_right) in [
            (Some("ann"), 1, &del, true),
            (Some("operator"), 1, &del, true),
            (Some("bob"), 1, &settle, true),
            (Some("bob"), 1, &del, false),
            (None, 1, &del, false),
            (Some("ann"), 2, &del, true),
            (Some("operator"), 2, &del, false),
            (Some("ann"), 3, &del, false),
        ] {
            provenances.authors = vec![author.map(String::from)];
            let writer = request(number, op).writer;
            let mistake = provenances.begin_write(0, &Command { writer, number, low: 1, op: op.clone() });
            assert_eq!(mistake.is_none(), is_right, "{author:?}, {number}, {op:?}: {mistake:?}");
        }
    }
}
