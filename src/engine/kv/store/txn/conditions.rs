//! Whether the conditions of a transaction hold.

use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::store::Store;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::Refusal;
use synod_proto::kv::txn::{Condition, Test};

impl Store {
    /// Whether one condition of a transaction holds. With `absent_by`, keys and leases that are due by then are absent.
    pub(in crate::kv) fn holds<B: AsRef<[u8]>>(
        &self,
        condition: &Condition<B>,
        absent_by: Option<LogTime>,
    ) -> Result<bool, Refusal> {
        let key = condition.key.as_ref();
        let current = || self.get(key).filter(|stored| absent_by.is_none_or(|now| !self.is_due(stored, now)));
        let string = || match current() {
            Some(stored) if stored.collection().is_some() => Err(Refusal::WrongType),
            stored => Ok(stored.map(Stored::string)),
        };

        Ok(match &condition.test {
            Test::Absent => current().is_none(),
            Test::Exists => current().is_some(),
            Test::Value(value) => string()?.is_some_and(|string| string.equals(value.as_ref())),
            Test::Version(version) => current().is_some_and(|current| current.version() == *version),
            Test::Number { comparison, value } => {
                let text = string()?.map_or(&b"0"[..], StringRef::number_text);
                whole_number(text).is_some_and(|number| comparison.holds(number, *value))
            }
            Test::Lease => {
                let lease = self.leases().find(key);
                lease.is_some_and(|lease| absent_by.is_none_or(|now| lease.head.deadline > now))
            }
        })
    }
}

/// A number as this store writes it: without a plus, spaces or leading zeros.
pub(super) fn whole_number(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let number: i64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}
