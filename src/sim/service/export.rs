//! The requests of `synod export` and `synod import`, sent by the client library.
//!
//! Not here: the JSON between the two commands.

use super::connections::REPLY_TIMEOUT;
use super::drain::RULE;
use super::phase::Service;
use crate::checks::Contents;
use crate::report::Violation;
use crate::report::narrate;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use synod_client::End;
use synod_client::tasks::Task;
use synod_client::tasks::sorted::SortedScan;
use synod_engine::kv::Tree;
use synod_proto::kv::elements::elements_bytes;
use synod_proto::kv::{Action, Answer, Done, Load, Op, Range, RangeContent, Ttl, Txn, TypedValue};
use synod_proto::wire::{RequestOp, Served};
use synod_redis::dump::{Builder, Content, Element, in_write_order};
use synod_redis::layout::Kind;

/// An import ends a write after this many bytes. At the smallest scale, they stand for the real 256 KiB.
const BATCH_BYTES: usize = 1 << 10;

/// Keys with their values.
pub(super) type Export = BTreeMap<Bytes, Content>;

fn violation(text: String) -> Violation {
    Violation { rule: RULE, text }
}

impl Service<'_> {
    /// Reads all keys. Each must match the checker's model either before or after the export, because it may expire
    /// meanwhile.
    pub(super) fn export(&mut self) -> Result<Export, Violation> {
        let before = self.world.cluster.shared.checks.borrow().contents();
        let export = self.read_keys()?;
        let after = self.world.cluster.shared.checks.borrow().contents();
        let is_as_in = |stored: &Contents, key: &Bytes| match (export.get(key), stored.get(key)) {
            (Some(content), Some((kind, elements))) => is_same(content, *kind, elements),
            (content, stored) => content.is_none() && stored.is_none(),
        };
        match export.keys().chain(after.keys()).find(|key| !is_as_in(&before, key) && !is_as_in(&after, key)) {
            Some(key) => Err(violation(format!("the export and the store differ in {}", key.escape_ascii()))),
            None => Ok(export),
        }
    }

    fn read_keys(&mut self) -> Result<Export, Violation> {
        let mut scan = SortedScan::new(Range { content: RangeContent::Tagged, ..Range::default() });
        self.run_task(&mut scan)?;
        let mut export = Export::new();
        for entry in scan.into_snapshot().expect("the scan is complete").entries {
            let content = match entry.typed_value() {
                TypedValue::String(value) => Some(Content::String(value)),
                TypedValue::Collection(_) => self.read_collection(&entry.key)?,
            };
            export.extend(content.map(|content| (entry.key, content)));
        }
        Ok(export)
    }

    /// Reads a collection page by page, and builds its tree. Returns `None` if the key is gone.
    fn read_collection(&mut self, key: &Bytes) -> Result<Option<Content>, Violation> {
        let invalid = |why: String| violation(format!("the export of {} is invalid: {why}", key.escape_ascii()));
        let mut version = 0;
        let mut elements = Vec::new();
        let tag = loop {
            let op = RequestOp::Elements { key: key.clone(), version, rank: elements.len() as u64 };
            let page = match self.run_op(op)?.answer {
                Answer::Elements(page) if !page.elements.is_empty() => page,
                Answer::NotFound => return Ok(None),
                answer => return Err(invalid(format!("a page is {answer:?}"))),
            };
            version = page.version;
            elements.extend(page.elements);
            if elements.len() as u64 >= page.total {
                break page.kind;
            }
        };

        let kind = Kind::from_tag(tag).ok_or_else(|| invalid(format!("its type is {tag}")))?;
        let mut builder = Builder::new(kind);
        for element in elements.iter().filter_map(|(subkey, value)| Element::read(kind, subkey, value)) {
            builder.add(&element).map_err(|why| invalid(format!("{why:?}")))?;
        }
        let tree = builder.finish().map_err(|why| invalid(format!("{why:?}")))?;
        Ok(Some(Content::Collection(kind, tree)))
    }

    /// Writes strings in transactions, and each collection in parts.
    pub(super) fn import(&mut self, export: &Export) -> Result<(), Violation> {
        let mut strings = Vec::new();
        for (key, content) in export {
            match content {
                Content::String(value) => strings.push((key.clone(), value.clone())),
                Content::Collection(kind, tree) => self.load(key, *kind, tree)?,
                Content::ExpiringHash(_) => unreachable!("this export keeps no TTLs"),
            }
        }

        for batch in batches(strings.into_iter().map(|string| vec![string])) {
            let puts = batch.into_iter().map(|(key, value)| Action::put_with_ttl(key, value, Ttl::Never));
            self.run_op(RequestOp::Write(Op::Txn(Box::new(Txn::when([]).then(puts)))))?;
        }
        Ok(())
    }

    fn load(&mut self, key: &Bytes, kind: Kind, tree: &Tree) -> Result<(), Violation> {
        let indexed = in_write_order(kind, tree, 0).map(|(subkey, value, index)| {
            let element = (Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value));
            Vec::from_iter([element].into_iter().chain(index.map(|index| (index.into(), Bytes::new()))))
        });
        let mut continues = None;
        for elements in batches(indexed) {
            let ttl = if continues.is_none() { Ttl::Never } else { Ttl::Keep };
            let load = Load { key: key.clone(), kind: kind as u8, continues, if_absent: false, ttl, elements };
            continues = NonZeroU64::new(self.run_op(RequestOp::Write(Op::Load(Box::new(load))))?.revision);
        }
        Ok(())
    }

    pub(super) fn run_task(&mut self, task: &mut impl Task) -> Result<(), Violation> {
        while let Some(op) = task.next_op() {
            let done = self.run_op(op)?;
            task.receive(Served::Done(done)).map_err(|failure| violation(format!("a task fails: {failure:?}")))?;
        }
        Ok(())
    }

    fn run_op(&mut self, op: RequestOp) -> Result<Done, Violation> {
        match self.world.call(self.host + 2, op.clone(), REPLY_TIMEOUT)? {
            End::Done(Served::Done(done)) => Ok(done),
            end => Err(violation(format!("{} is told \"{end}\"", narrate::operation(&op)))),
        }
    }
}

/// Whether an export has this stored value. It does not keep the positions of a list.
fn is_same(content: &Content, stored_kind: Option<u8>, stored: &[(Bytes, Bytes)]) -> bool {
    match content {
        Content::String(value) => stored_kind.is_none() && stored[0].1 == value,
        Content::ExpiringHash(_) => false,
        Content::Collection(kind, tree) => {
            let mut pairs = tree.iter().zip(stored);
            (stored_kind, stored.len()) == (Some(*kind as u8), tree.len())
                && pairs.all(|((subkey, value), old)| old.1 == value && (*kind == Kind::List || old.0 == subkey))
        }
    }
}

/// Joins groups of keys with their values into writes of about [`BATCH_BYTES`].
fn batches(groups: impl Iterator<Item = Vec<(Bytes, Bytes)>>) -> Vec<Vec<(Bytes, Bytes)>> {
    let mut batches: Vec<Vec<(Bytes, Bytes)>> = Vec::new();
    for group in groups {
        match batches.last_mut() {
            Some(last) if elements_bytes(last) + elements_bytes(&group) <= BATCH_BYTES => last.extend(group),
            _ => batches.push(group),
        }
    }
    batches
}
