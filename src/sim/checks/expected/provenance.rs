//! The time, user and cause of each change in the plain store, and the checks of what nodes say about them.

use super::{Expected, Item};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::kv::{Author, ChangeCause, Details, EntryContent, Expires, KeyChange, Page, Provenance, RangeContent};
use synod_proto::versions::Capability;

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
    author: Option<String>,
    /// The cause of the changes while expired keys and leases are being removed; `None` at other times.
    pub(super) timeout: Option<ChangeCause>,
    last_ms: u64,
    changes: BTreeMap<(u64, Bytes), Details>,
    /// The user who has sent the writes of each client id, as far as the simulator knows it.
    senders: BTreeMap<u128, String>,
    /// Writes whose author was compared with their sender.
    pub(in crate::checks) authors_checked: u64,
}

impl Provenances {
    pub(super) fn begin<B>(&mut self, content: &EntryContent<B>) {
        self.entry_version = self.version;
        if let EntryContent::Version(version) = content {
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

    /// A node has admitted a write of this client id from this user.
    pub(in crate::checks) fn on_sent(&mut self, id: u128, user: String) {
        self.senders.insert(id, user);
    }

    /// The command at `index` runs. Returns why its author is wrong, if it is.
    pub(in crate::checks) fn begin_write(&mut self, index: usize, id: u128) -> Option<String> {
        self.author = self.authors.get(index).cloned().flatten();
        let sender = self.senders.get(&id).filter(|_| Capability::Details.is_in(self.entry_version))?;
        self.authors_checked += 1;
        (self.author.as_ref() != Some(sender)).then(|| format!("{sender} has sent it, its author is {:?}", self.author))
    }
}

impl Expected {
    /// Notes a change, before it is made.
    pub(super) fn note_provenance(&mut self, key: &Bytes, new: Option<&Item>) {
        let lease = self.present.get(key).and_then(|old| old.lease.as_ref());
        let is_revoked = new.is_none() && lease.is_some_and(|id| self.revoked.contains(id));
        let all = &mut self.provenances;
        if Capability::Details.is_in(all.entry_version) {
            all.last_ms = all.last_ms.max(self.unix_ms);
        }
        let (user, cause) = match all.timeout {
            Some(cause) => (None, cause),
            None => (all.author.as_deref(), if is_revoked { ChangeCause::LeaseEnd } else { ChangeCause::Write }),
        };
        let expires = new.map(|item| match (&item.lease, item.expiry) {
            (Some(id), _) => Expires::WithLease(id.clone()),
            (None, Some(_)) => Expires::At(0),
            (None, None) => Expires::Never,
        });
        let provenance = (all.last_ms > 0).then(|| Provenance::new(all.last_ms, user, cause));
        all.changes.insert((self.revision, key.clone()), Details::new(provenance, expires));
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
        match expected
            .is_some_and(|it| it.provenance == found.provenance && (expires.is_none() || expires == it.expires))
        {
            true => Ok(()),
            false => Err(format!("{key:?} at revision {revision} has {found:?}, it should be {expected:?}")),
        }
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
        let previous = rest.transition().and_then(|transition| transition.previous);
        previous.map_or(Ok(()), |entry| self.check_details(&details, entry.value.version, &entry.key)).map(|()| rest)
    }

    /// Checks the details in a page, and returns the page without them. If `is_old`, the page is from an old revision,
    /// and its TTLs are removed too.
    pub(super) fn page_without_details(&self, page: &Page, is_old: bool) -> Result<Page, String> {
        let mut page = page.clone();
        for entry in &mut page.entries {
            let (details, rest) = entry.split_details().ok_or("an entry has no details")?;
            self.check_details(&details, rest.value.version, &rest.key)?;
            (entry.value, entry.ttl_ms) = (rest.value, rest.ttl_ms.filter(|_| !is_old));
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
