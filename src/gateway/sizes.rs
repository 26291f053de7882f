//! Where the memory is: the sizes of folders and keys in this node's own state, one page at a time. The debug command `du`
//! and `GET /v1/sizes` return such a page. Folders are not counted ahead, so writes pay nothing for it.
//!
//! The keys of a folder are adjacent, so only the first and the last folder of a page can have keys on other pages. A page
//! names these two and the largest of the others. From that, a client finds the exact largest folders in constant memory.
//! The same holds for *groups*: keys in no folder whose names begin alike, such as `celery-task-meta-ID`.

use crate::access::Right;
use crate::context::Context;
use crate::views::sizes::{
    ChangeSum, CollectionSum, KeySize, LimitSize, PrefixSize, SizesView, Sum, group_prefix_bytes,
};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use std::cmp::Reverse;
use synod_engine::kv::field_ttls::FieldTtls;
use synod_engine::kv::{Lifetime, State, Stored, ended_usage};
use synod_engine::machine::Machine;
use synod_proto::kv::Range;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::elements::is_staging_key;
use synod_proto::kv::query::{PAGE_BYTES, PAGE_KEYS_MAX};
use synod_proto::wire::{Code, Outcome};
use synod_redis::database::LIBRARIES;
use synod_redis::layout::{Kind, type_name};

/// A page names this many of its largest folders, and of its largest keys. The clients and the manual rely on the number.
const LARGEST: usize = 100;
/// A page with this many groups names one key as an example.
const EXAMPLE_GROUPS_MIN: usize = 10;

/// A request for one page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SizesQuery {
    pub(crate) prefix: Bytes,
    /// The first key: the `next` of the previous page.
    pub(crate) start: Bytes,
    /// The number of keys to measure. `None`: as many as a page of a list has.
    pub(crate) limit: Option<u64>,
}

/// One measured key.
struct Key<'a> {
    name: &'a [u8],
    stored: &'a Stored,
    bytes: u64,
}

impl SizesQuery {
    /// The page as a JSON object, or the code and the message of its refusal.
    pub(crate) fn answer(&self, context: &mut Context<'_>, machine: &Machine) -> Result<Json, (Code, String)> {
        if self.prefix.len().max(self.start.len()) > KEY_BYTES_MAX {
            return Err((Code::TooLarge, format!("a prefix or key has at most {KEY_BYTES_MAX} bytes")));
        }
        if self.limit.is_some_and(|limit| !(1..=PAGE_KEYS_MAX as u64).contains(&limit)) {
            return Err((Code::BadRequest, format!("the limit must be 1 to {PAGE_KEYS_MAX}")));
        }

        if let Err(denied) = context.authorize(Right::ReadRange(&Range::of_prefix(self.prefix.clone()))) {
            context.log_denial(&format!("du: {denied}"));
            return Err((denied.code, denied.reason));
        }
        if let Err(Outcome::NotDone { code, detail, .. }) = machine.check_own_state() {
            return Err((code, detail));
        }

        // A page does not wait in the machine's queues, so a pipeline of them would otherwise block the event loop.
        context.client.limits.requests_per_turn = 1;
        let mut page = self.page(machine.state());
        let quota = machine.limits().quota();
        let (limit, node) = quota.lowest;
        let bytes = limit.bytes;

        // The quota of a read replica limits no write, so it is not shown. The usage covers all keys, so only a user
        // who may read them all sees it.
        let is_of_voter = machine.replica().membership().voters().contains(&node);
        if is_of_voter && context.authorize(Right::ReadRange(&Range::default())).is_ok() {
            page.quota_used_bytes = Some(quota.usage);
            page.quota_bytes = Some(bytes);
            page.quota_node = Some(node.0);
        }
        Ok(json!(page))
    }

    /// Measures the next keys under the prefix, and sums them up by folder. Keys that are in no folder are `direct`.
    fn page(&self, state: &State) -> SizesView {
        let (keys, next) = self.measure(state);
        let mut total = Sum::default();
        let mut direct = Vec::new();
        let mut folders: Vec<(&[u8], Sum)> = Vec::new();
        for key in &keys {
            total = total.with(key);
            // The keys are in order, so those of one folder follow each other.
            match folders.last_mut() {
                Some((name, sum)) if key.name.starts_with(name) => *sum = sum.with(key),
                _ => match folder_of(key.name, self.prefix.len()) {
                    Some(name) => folders.push((name, Sum::default().with(key))),
                    None => direct.push(key),
                },
            }
        }

        let (groups, example) = self.groups(&direct);
        SizesView {
            total,
            direct: direct.into_iter().fold(Sum::default(), Sum::with),
            folders: page_rows(&folders, 1),
            keys: largest(&keys, |key| key.bytes).into_iter().map(Key::row).collect(),
            next: next.map(Vec::from),
            groups,
            example,
            limits: self.limits(state),
            collections: Some(collections(&keys, state)),
            changes: Some(ChangeSum {
                history_bytes: keys.iter().map(|key| state.history_cost_bytes(key.stored) as u64).sum(),
                history_limit_bytes: state.history_capacity_bytes() as u64,
            }),
            ..SizesView::default()
        }
    }

    /// The limits that a write below the prefix can meet. Its refusal would show their usage too.
    fn limits(&self, state: &State) -> Vec<LimitSize> {
        if !self.start.is_empty() {
            return Vec::new();
        }
        let rows = state.limits().iter().filter(|limited| limited.overlaps(&self.prefix)).map(|limited| LimitSize {
            scope: limited.limit.scope.to_string(),
            used_bytes: limited.used_bytes,
            limit_bytes: limited.limit.bytes,
        });
        rows.collect()
    }

    /// The groups of the keys in no folder. If there are many, as with random names, also a key from the middle one.
    fn groups(&self, direct: &[&Key<'_>]) -> (Vec<PrefixSize>, Option<Vec<u8>>) {
        let common = |one: &Key<'_>, other: &Key<'_>| group_prefix_bytes(one.name, other.name, self.prefix.len());
        let runs = Vec::from_iter(direct.chunk_by(|one, other| common(one, other).is_some()));
        let groups = runs.iter().map(|run| {
            let name = run[0].name;
            let end = common(run[0], run[run.len() - 1]).unwrap_or(name.len());
            (&name[..end], run.iter().copied().fold(Sum::default(), Sum::with))
        });
        let example = (runs.len() >= EXAMPLE_GROUPS_MIN).then(|| runs[runs.len() / 2][0].name.into());
        (page_rows(&Vec::from_iter(groups), 2), example)
    }

    /// The keys of the page, within the bounds of a list's page, and the first key of the next one.
    fn measure<'a>(&'a self, state: &'a State) -> (Vec<Key<'a>>, Option<&'a [u8]>) {
        let limit = self.limit.map_or(PAGE_KEYS_MAX, |limit| limit as usize);
        let start = std::cmp::max(&self.start, &self.prefix);

        let mut keys = Vec::new();
        let mut name_bytes = 0;
        for (name, stored) in state.stored_from(start).take_while(|(name, _)| name.starts_with(&self.prefix)) {
            if keys.len() == limit || name_bytes >= PAGE_BYTES {
                return (keys, Some(name));
            }
            name_bytes += name.len();
            keys.push(Key { name, stored, bytes: stored.usage(state.overheads()) });
        }
        (keys, None)
    }
}

/// What the history would keep of the collections among `keys`.
fn collections(keys: &[Key<'_>], state: &State) -> CollectionSum {
    let history_limit_bytes = state.ended_collections().budget_bytes();
    let mut sum = CollectionSum { history_limit_bytes, ..CollectionSum::default() };
    for key in keys.iter().filter(|key| key.stored.collection().is_some() && !is_staging_key(key.name)) {
        let has_lease = matches!(key.stored.lifetime(), Some(Lifetime::Leased(_)));
        sum.history_bytes += ended_usage(key.stored);
        sum.unrestorable += u64::from(has_lease || key.name == LIBRARIES);
    }
    sum
}

/// The folder of a key below a prefix of this length. A separator right after the prefix ends no folder, so that Django's
/// `:1:key` is in `:1:`, and the prefix `app` has the folders of `app/`.
fn folder_of(key: &[u8], prefix_bytes: usize) -> Option<&[u8]> {
    let end = (prefix_bytes + 1..key.len()).find(|at| matches!(key[*at], b'/' | b':'))?;
    Some(&key[..=end])
}

/// The [`LARGEST`] rows, in descending order of their bytes. Equal rows keep their order.
fn largest<T>(rows: &[T], bytes: impl Fn(&T) -> u64) -> Vec<&T> {
    let mut ranks = Vec::from_iter(rows.iter().enumerate().map(|(place, row)| (Reverse(bytes(row)), place)));
    if ranks.len() > LARGEST {
        ranks.select_nth_unstable(LARGEST);
        ranks.truncate(LARGEST);
    }
    ranks.sort_unstable();
    ranks.into_iter().map(|(_, place)| &rows[place]).collect()
}

/// The first row, the largest of those in between that have at least `keys_min` keys, and the last row.
fn page_rows(rows: &[(&[u8], Sum)], keys_min: u64) -> Vec<PrefixSize> {
    let row = |&(prefix, sum): &(&[u8], Sum)| PrefixSize { prefix: prefix.into(), sum };
    let [first, inner @ .., last] = rows else { return rows.iter().map(row).collect() };
    let inner = Vec::from_iter(inner.iter().copied().filter(|(_, sum)| sum.keys >= keys_min));
    [first].into_iter().chain(largest(&inner, |(_, sum)| sum.bytes)).chain([last]).map(row).collect()
}

impl Key<'_> {
    fn row(&self) -> KeySize {
        let collection = self.stored.collection();
        KeySize {
            key: self.name.into(),
            kind: type_name(self.stored.content()).into(),
            bytes: self.bytes,
            has_ttl: self.stored.lifetime().is_some(),
            length: collection.and_then(|found| match found.field_ttls() {
                Some(ttls) => Some(ttls.field_count() as u64),
                None => Some(Kind::from_tag(found.kind())?.length(found.elements()) as u64),
            }),
            expiring_fields: self.field_ttls().map(|ttls| ttls.expiring_count() as u64),
        }
    }

    fn field_ttls(&self) -> Option<FieldTtls<'_>> {
        self.stored.collection()?.field_ttls()
    }

    /// The bytes that never expire. The fields of a hash count as equally large, so that none has to be read.
    fn bytes_without_ttl(&self) -> u64 {
        if self.stored.lifetime().is_some() {
            return 0;
        }
        let Some(ttls) = self.field_ttls() else { return self.bytes };

        let fields = ttls.field_count();
        let lasting = fields.saturating_sub(ttls.expiring_count());
        (u128::from(self.bytes) * lasting as u128 / fields.max(1) as u128) as u64
    }
}

impl Sum {
    fn with(self, key: &Key<'_>) -> Sum {
        Sum {
            keys: self.keys + 1,
            bytes: self.bytes + key.bytes,
            bytes_without_ttl: self.bytes_without_ttl + key.bytes_without_ttl(),
        }
    }
}
