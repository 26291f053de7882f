//! The TTLs in a backup. It has deadlines in log time, and from protocol version 3 on also the date of its log time.

use super::collection_writes::entry::unix_ms;
use std::collections::BTreeMap;
use std::fs::File;
use synod_engine::kv::field_ttls::FieldTtls;
use synod_engine::kv::item::{ItemRef, LeaseHead, Summary};
use synod_engine::kv::{Expiry, FlushedVersions, LeaseNumber, Lifetime, Tree};
use synod_engine::storage::snapshot::SnapshotReader;
use synod_engine::storage::{OpenError, backup};
use synod_paxos::LogTime;
use synod_proto::kv::typed::EXPIRING_HASH;

/// Finds the deadlines of a backup's keys. The flushes and the leases come before the keys.
pub(super) struct SavedTtls {
    /// The log time of the backup.
    log_time: LogTime,
    /// The date of `log_time`. `None`: the backup has none.
    pub(super) unix_ms: Option<u64>,
    leases: BTreeMap<LeaseNumber, LogTime>,
    pub(super) flushed: FlushedVersions,
}

impl SavedTtls {
    pub(super) fn new(summary: &Summary) -> SavedTtls {
        let unix_ms = Some(summary.timeline.unix_ms).filter(|unix_ms| *unix_ms > 0);
        SavedTtls { log_time: summary.log_time, unix_ms, leases: BTreeMap::new(), flushed: FlushedVersions::default() }
    }

    pub(super) fn add_lease(&mut self, head: LeaseHead) {
        self.leases.insert(head.number, head.deadline);
    }

    /// The time that a key had left in the backup, which is none if it was flushed. `None`: it never expires.
    pub(super) fn ttl_ms(&self, key: &[u8], version: u64, expiry: Option<Expiry>) -> Option<u64> {
        if self.flushed.has(key, version) {
            return Some(0);
        }

        let deadline = match expiry?.lifetime() {
            Lifetime::Until(time) => time,
            Lifetime::Leased(number) => *self.leases.get(&number)?,
        };
        Some(deadline.0.saturating_sub(self.log_time.0))
    }

    /// The time that the last field of a hash had left. `None`: a field never expires.
    fn fields_ttl_ms(&self, elements: &Tree) -> Option<u64> {
        let mut longest = 0;
        for (_, deadline) in FieldTtls(elements).fields_from(0) {
            longest = longest.max(deadline?.0.saturating_sub(self.log_time.0));
        }
        Some(longest)
    }
}

/// What has become of the keys of a backup that have a TTL or a lease, or whose fields all have TTLs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Expiries {
    /// The keys whose date has passed, by this machine's clock, and those that were flushed.
    pub(super) expired: u64,
    /// The keys whose date is unknown, because the backup has none.
    pub(super) undated: u64,
}

impl Expiries {
    /// Reads a whole backup.
    pub(super) fn count(file: File, name: &str) -> Result<Expiries, OpenError> {
        let mut reader = SnapshotReader::over(file, name)?;
        let mut ttls = SavedTtls::new(&reader.header().summary);
        let age_ms = ttls.unix_ms.map(|date| unix_ms().saturating_sub(date));

        let mut expiries = Expiries::default();
        // The TTL and the elements so far of a hash whose fields have TTLs. Any other item ends it.
        let mut hash = None::<(Option<u64>, Tree)>;
        let hash_ttl_ms = |ttls: &SavedTtls, (own, elements): (Option<u64>, Tree)| {
            own.into_iter().chain(ttls.fields_ttl_ms(&elements)).min()
        };

        while let Some(block) = reader.next_block()? {
            let read = block.for_each(|item| {
                if let Some(ended) = hash.take_if(|_| !matches!(item, ItemRef::Element { .. })) {
                    expiries.add(hash_ttl_ms(&ttls, ended), age_ms);
                }

                match (item, &mut hash) {
                    (ItemRef::Element { subkey, value }, Some((_, elements))) => _ = elements.insert(subkey, value),
                    (ItemRef::Lease { head, .. }, _) => ttls.add_lease(head),
                    (ItemRef::Flush(_) | ItemRef::PrefixDelete(_), _) => ttls.flushed.add(item),
                    (ItemRef::Key { key, value, expiry }, _) => {
                        expiries.add(ttls.ttl_ms(key, value.version, expiry), age_ms)
                    }
                    (ItemRef::Collection { key, head }, _) if head.kind == EXPIRING_HASH => {
                        hash = Some((ttls.ttl_ms(key, head.version, head.expiry), Tree::default()));
                    }
                    (ItemRef::Collection { key, head }, _) => {
                        expiries.add(ttls.ttl_ms(key, head.version, head.expiry), age_ms)
                    }
                    _ => {}
                }
                Ok(())
            });
            read.map_err(|what| backup::not_what_it_says(name, what))?;
        }

        if let Some(last) = hash {
            expiries.add(hash_ttl_ms(&ttls, last), age_ms);
        }
        Ok(expiries)
    }

    fn add(&mut self, ttl_ms: Option<u64>, age_ms: Option<u64>) {
        let Some(ttl_ms) = ttl_ms else { return };
        if ttl_ms <= age_ms.unwrap_or(0) {
            self.expired += 1;
        } else if age_ms.is_none() {
            self.undated += 1;
        }
    }
}
