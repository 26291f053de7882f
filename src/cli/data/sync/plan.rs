//! What a sync does with each key.

use super::folder::{Folder, is_ignored};
use bytes::Bytes;
use synod_command::console::counted;
use synod_engine::kv::string_usage;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{TypedValue, lock};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Add,
    Change,
    Delete,
    /// The key has no file, and stays.
    Keep,
    /// The name is ignored, both in the folder and in the store. Or git ignores the file, and it has no key.
    Ignore,
    /// The key has a file, but must not be overwritten.
    Conflict,
}

/// A key that does not simply equal its file.
pub(super) struct Step {
    pub(super) key: Bytes,
    pub(super) verdict: Verdict,
    pub(super) details: String,
    /// The version that a write requires; 0: the key is absent.
    pub(super) version: u64,
    /// The values before and after a write. Both are empty if nothing is written.
    pub(super) old: Bytes,
    pub(super) new: Bytes,
}

impl Verdict {
    pub(super) fn name(self) -> &'static str {
        match self {
            Verdict::Add => "add",
            Verdict::Change => "change",
            Verdict::Delete => "delete",
            Verdict::Keep => "keep",
            Verdict::Ignore => "ignore",
            Verdict::Conflict => "conflict",
        }
    }
}

/// Compares a folder with the entries of `prefix`, which were read with their details. The steps are in key order.
pub(super) fn steps(mut folder: Folder, entries: &[Entry], prefix: &[u8], may_delete: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    for entry in entries {
        if entry.key.strip_prefix(prefix).is_some_and(is_ignored) {
            folder.ignored.push(entry.key.clone());
        } else if folder.has_private_file(&entry.key) {
            // The key is a secret that has leaked, or a generated value that would go stale.
            let why = "git ignores its file; --include-ignored syncs such files";
            steps.push(Step::new(entry.key.clone(), Verdict::Conflict, why.into()));
        } else {
            steps.extend(compare(entry, folder.files.remove(&entry.key), may_delete));
        }
    }

    for (key, new) in folder.files {
        let step = Step::new(key, Verdict::Add, size(&new));
        steps.push(Step { new, ..step });
    }
    for key in folder.ignored {
        steps.push(Step::new(key, Verdict::Ignore, "version control or an editor uses this name".into()));
    }

    for key in folder.private.into_keys() {
        steps.push(Step::new(key, Verdict::Ignore, "git ignores it".into()));
    }

    steps.sort_by(|one, other| one.key.cmp(&other.key));
    // An ignored name appears twice if it is both a file and a stored key. The step of the key comes first, and stays.
    steps.dedup_by(|one, other| one.key == other.key);
    steps
}

/// Decides what happens to a stored key, given the content of its file, if it has one. `None`: they are equal.
fn compare(entry: &Entry, file: Option<Bytes>, may_delete: bool) -> Option<Step> {
    let step = |verdict, details| Step::new(entry.key.clone(), verdict, details);
    let old = match plain_value(entry) {
        Ok(old) => old,
        Err(why) if file.is_some() => return Some(step(Verdict::Conflict, why)),
        Err(why) => return Some(step(Verdict::Keep, why)),
    };

    let write = match &file {
        Some(new) if *new == old && entry.ttl_ms.is_none() => return None,
        Some(new) => {
            let ttl = if entry.ttl_ms.is_some() { ", and its TTL is removed" } else { "" };
            step(Verdict::Change, format!("{} -> {}{ttl}", old.len(), size(new)))
        }
        // A sync sets no TTL, so a program has written this key. A Redis lock looks like any other such key.
        None if entry.ttl_ms.is_some() => return Some(step(Verdict::Keep, "it has a TTL, and may be a lock".into())),
        None if may_delete => step(Verdict::Delete, size(&old)),
        None => return Some(step(Verdict::Keep, "it has no file; --delete deletes it".into())),
    };
    Some(Step { version: entry.value.version, old, new: file.unwrap_or_default(), ..write })
}

/// The value of a key that a sync may write, or the reason why it may not.
fn plain_value(entry: &Entry) -> Result<Bytes, String> {
    let (details, entry) = entry.split_details().ok_or("the node's description of it is malformed")?;
    let expires = entry.ttl_ms.is_some();
    let is_lock = [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| entry.key.starts_with(prefix.as_bytes()));

    let value = match entry.typed_value() {
        TypedValue::String(value) => value,
        TypedValue::Collection(name) => return Err(format!("it is a {name}")),
    };
    if details.lease().is_some() {
        return Err("it belongs to a lease".into());
    }
    if expires && is_lock {
        return Err("it belongs to a lock".into());
    }
    Ok(value)
}

fn size(value: &[u8]) -> String {
    counted(value.len() as u64, "byte")
}

impl Step {
    fn new(key: Bytes, verdict: Verdict, details: String) -> Step {
        Step { key, verdict, details, version: 0, old: Bytes::new(), new: Bytes::new() }
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self.verdict, Verdict::Add | Verdict::Change | Verdict::Delete)
    }

    /// What the step adds to the data, as the quota counts it. Negative if it frees space.
    pub(super) fn growth_bytes(&self) -> i64 {
        let usage = |value: &Bytes| string_usage(&self.key, value.len()).cast_signed();
        match self.verdict {
            Verdict::Add => usage(&self.new),
            Verdict::Change => usage(&self.new) - usage(&self.old),
            Verdict::Delete => -usage(&self.old),
            Verdict::Keep | Verdict::Ignore | Verdict::Conflict => 0,
        }
    }

    /// The lines of the old and of the new value, from the first one that differs to the last.
    pub(super) fn differing_lines(&self) -> [Vec<&[u8]>; 2] {
        let [mut old, mut new] =
            [&self.old, &self.new].map(|value| Vec::from_iter(value.split_inclusive(|byte| *byte == b'\n')));
        while !old.is_empty() && old.last() == new.last() {
            old.pop();
            new.pop();
        }
        let same = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
        [old.split_off(same), new.split_off(same)]
    }
}
