//! What transactions do.

use super::{Expected, Item};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::LogTime;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Condition, Test, Ttl, Txn, TxnAnswer};
use synod_proto::versions::Capability;

/// Hundredths: the simulated clients add nothing finer.
const SCALE: i64 = 100;

/// The keys that a transaction has changed so far.
type Changed = BTreeMap<Bytes, Option<Item>>;

impl Expected {
    pub(super) fn txn(&mut self, txn: &Txn) -> TxnAnswer {
        let held = txn.conditions.iter().all(|condition| self.holds(condition));
        let actions = if held { &txn.then } else { &txn.otherwise };

        let leases_before = self.leases.clone();
        let mut changed = Changed::new();
        let run = |(index, action)| self.action(index, action, &mut changed);
        let mut answers: Vec<ActionAnswer> = actions.iter().enumerate().map(run).collect();

        // `transactions-are-whole`
        let is_strict = Capability::StrictTransactions.is_in(self.version) && !is_lenient(actions);
        let is_fatal = |(action, answer): (&Action, &ActionAnswer)| {
            matches!(answer, ActionAnswer::Failed(_)) && (is_strict || writes_key(action))
        };
        let failed = actions.iter().zip(&answers).position(is_fatal);
        if let Some(failed) = failed
            && Capability::WholeTransactions.is_in(self.version)
        {
            changed.clear();
            self.restore_leases(leases_before);
            let cause = answers[failed].clone();
            answers.fill(ActionAnswer::Failed(ActionError::RolledBack));
            answers[failed] = cause;
        }

        // All changes of a transaction share one revision.
        self.revision += u64::from(!changed.is_empty());
        for (key, item) in changed {
            if item.is_some() || self.present.contains_key(&key) {
                self.set(&key, item);
            }
        }
        TxnAnswer { held, answers }
    }

    fn holds(&self, Condition { key, test }: &Condition) -> bool {
        match (self.present.get(key), test) {
            (item, Test::Number { comparison, value }) => {
                item.map_or(Some(0), |item| whole(&item.value)).is_some_and(|number| comparison.holds(number, *value))
            }
            (_, Test::Lease) => self.lease(key).is_some(),
            (None, test) => *test == Test::Absent,
            (Some(_), Test::Absent) => false,
            (Some(_), Test::Exists) => true,
            (Some(item), Test::Value(value)) => item.value == *value,
            (Some(item), Test::Version(version)) => item.version == *version,
        }
    }

    /// Runs the action at `index` of a transaction. `changed` holds the changes of the earlier actions, and receives
    /// those of this one.
    fn action(&mut self, index: usize, action: &Action, changed: &mut Changed) -> ActionAnswer {
        let key = action.key();
        let current = match changed.get(key) {
            Some(item) => item.clone(),
            None => self.present.get(key).cloned(),
        };
        let text = |otherwise: &'static str| match &current {
            Some(item) => item.value.clone(),
            None => Bytes::from_static(otherwise.as_bytes()),
        };

        let (value, ttl, answer) = match action {
            Action::Get { .. } => {
                return current.map_or(ActionAnswer::Absent, |item| ActionAnswer::Found {
                    ttl_ms: item.ttl_ms(self.log_time),
                    value: item.versioned(),
                });
            }
            Action::Grant { lease, ttl_ms } => return self.grant(lease, *ttl_ms),
            Action::KeepAlive { lease } => return self.keep_alive(lease, changed),
            Action::Revoke { lease } => return self.revoke(lease, changed),
            Action::PutWithLease { value, lease, .. } => {
                let item = self.item(index, current, value.clone(), Ttl::Never);
                return self.attach(key, item, lease, changed);
            }
            Action::Attach { lease, .. } => return self.attach(key, current, lease, changed),
            Action::Put { value, ttl, .. } => (Some(value.clone()), *ttl, ActionAnswer::Done),
            Action::Del { .. } | Action::Expire { .. } if current.is_none() => return ActionAnswer::Absent,
            Action::Del { .. } => (None, Ttl::Never, ActionAnswer::Done),
            Action::Expire { ttl, .. } => (Some(text("")), *ttl, ActionAnswer::Done),
            Action::Add { by, .. } => match whole(&text("0")) {
                Some(number) => (Some((number + by).to_string().into()), Ttl::Keep, ActionAnswer::Number(number + by)),
                None => return ActionAnswer::Failed(ActionError::NotANumber),
            },
            Action::AddDecimal { by, .. } => match (hundredths(&text("0")), hundredths(by)) {
                (Some(number), Some(by)) => {
                    let sum = Bytes::from(decimal(number + by));
                    (Some(sum.clone()), Ttl::Keep, ActionAnswer::Decimal(sum))
                }
                _ => return ActionAnswer::Failed(ActionError::NotADecimal),
            },
            Action::Append { suffix, .. } => {
                let value = [&text("")[..], suffix].concat();
                let length = ActionAnswer::Length(value.len() as u64);
                (Some(value.into()), Ttl::Keep, length)
            }
            Action::SetRange { offset, part, .. } => {
                let mut value = text("").to_vec();
                let first = *offset as usize;
                value.resize(value.len().max(first + part.len()), 0);
                value.splice(first..first + part.len(), part.iter().copied());
                let length = ActionAnswer::Length(value.len() as u64);
                (Some(value.into()), Ttl::Keep, length)
            }
        };

        // `Expire` changes only the TTL. Every other action that gets here leaves a string or no key.
        let collection = match action {
            Action::Expire { .. } => current.as_ref().and_then(|item| item.collection.clone()),
            _ => None,
        };
        let item = value.and_then(|value| self.item(index, current, value, ttl));
        let item = item.map(|item| Item { collection, ..item });
        changed.insert(key.clone(), item);
        answer
    }

    /// A key with its new value; `None` if it expires in the past.
    pub(super) fn item(&self, index: usize, before: Option<Item>, value: Bytes, ttl: Ttl) -> Option<Item> {
        let after = |ms| Some((LogTime(self.log_time.0 + ms), index));
        let expiry = match ttl {
            Ttl::Never => None,
            Ttl::Keep => before.as_ref().and_then(|before| Some((before.expiry?.0, index))),
            Ttl::After(ms) => after(ms),
            Ttl::At(unix_ms) => after(unix_ms.checked_sub(self.unix_ms).filter(|ms| *ms > 0)?),
        };
        let lease = match ttl {
            Ttl::Keep => before.as_ref().and_then(|before| before.lease.clone()),
            _ => None,
        };

        let version = self.revision + 1;
        Some(Item {
            value,
            collection: None,
            lease,
            created: before.map_or(version, |before| before.created),
            version,
            expiry,
        })
    }
}

fn writes_key(action: &Action) -> bool {
    !matches!(action, Action::Get { .. } | Action::Grant { .. } | Action::KeepAlive { .. } | Action::Revoke { .. })
}

/// Whether only a failed write of a key rolls this branch back.
fn is_lenient(actions: &[Action]) -> bool {
    let is_of_lock = |action: &Action| action.key().starts_with(b"lock/") || action.key().starts_with(b"lock-queue/");
    let is_all = |name| actions.iter().all(|action| action.name() == name);
    is_all("keep_alive")
        || is_all("revoke")
        || is_all("get")
        || (actions.iter().all(is_of_lock) && has_form_of_lock(actions))
}

fn has_form_of_lock(actions: &[Action]) -> bool {
    let is_followed_by = |index: usize, name| {
        actions.get(index + 1).is_some_and(|next| next.name() == name && next.lease() == actions[index].lease())
    };
    let changes_lock = |index: usize| match &actions[index] {
        Action::Grant { .. } => is_followed_by(index, "keep_alive"),
        Action::KeepAlive { .. } => is_followed_by(index, "put_with_lease"),
        Action::Put { ttl: Ttl::After(_), .. } => true,
        other => ["get", "del", "revoke", "put_with_lease"].contains(&other.name()),
    };
    actions.iter().all(|action| ["get", "keep_alive"].contains(&action.name())) || (0..actions.len()).all(changes_lock)
}

fn whole(text: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

/// Reads a number with at most two digits after the point.
fn hundredths(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }

    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let number: u32 = format!("{whole}{fraction:0<2}").parse().ok()?;
    Some(sign * i64::from(number))
}

/// The shortest text of a number of hundredths.
fn decimal(number: i64) -> String {
    let sign = if number < 0 { "-" } else { "" };
    let whole = number.abs() / SCALE;
    let rest = number.abs() % SCALE;
    match (rest, rest % 10) {
        (0, _) => format!("{sign}{whole}"),
        (_, 0) => format!("{sign}{whole}.{}", rest / 10),
        _ => format!("{sign}{whole}.{rest:02}"),
    }
}
