//! The units of a batch, in the form in which a program carries them. Each word is copied here once, from the input.

use super::command::{CommandRef, RedisCommand, Route};
use super::native::Native;
use bytes::{Buf, Bytes, BytesMut};
use synod_redis::encoded::{self, Commands};
use synod_redis::spec::Spec;

/// An idle connection keeps the memory for this many bytes and units, so that a short batch needs no allocation.
const KEPT_BYTES: usize = 1024;
const KEPT_UNITS: usize = 16;
/// A batch begins with memory for as many bytes as the last one had, up to this.
const EXPECTED_BYTES_MAX: usize = 64 << 10;

/// A key whose change prevents a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watched {
    /// The stored key.
    pub key: Bytes,
    /// The revision of the store when the watch began.
    pub revision: u64,
}

/// The units that have not ended.
#[derive(Debug, Default)]
pub(super) struct Units {
    pub(super) list: Vec<Unit>,
    /// The encoded units. They are in `open` while units are added, and in `sealed` once a request uses them. One of
    /// the two is always empty.
    open: BytesMut,
    pub(super) sealed: Bytes,
    expected_bytes: usize,
    /// The scripts that they call.
    pub(super) scripts: Scripts,
    /// The approximate memory of all units since the batch was cleared, including those that have ended.
    pub(super) bytes: usize,
}

/// What is known of a unit without reading it again.
#[derive(Debug)]
pub(super) struct Unit {
    /// The number of its bytes.
    length: usize,
    form: Form,
    pub(super) db: u8,
    pub(super) may_write: bool,
    pub(super) native: Option<Native>,
}

impl Unit {
    pub(super) fn is_transaction(&self) -> bool {
        matches!(self.form, Form::Transaction { .. })
    }
}

#[derive(Debug)]
enum Form {
    Command(&'static Spec),
    Transaction { commands: usize },
}

/// The data commands since MULTI.
#[derive(Debug, Default)]
pub(crate) struct Queued {
    commands: Commands,
    scripts: Scripts,
    may_write: bool,
    bytes: usize,
}

/// Scripts with their hashes, each of them once.
#[derive(Debug, Default)]
pub(super) struct Scripts(pub(super) Vec<(Bytes, Bytes)>);

impl Scripts {
    /// Returns the bytes that this has added.
    fn add(&mut self, hash: &[u8], text: &Bytes) -> usize {
        if self.0.iter().any(|(known, _)| known == hash) {
            return 0;
        }
        self.0.push((Bytes::copy_from_slice(hash), text.clone()));
        text.len()
    }
}

impl Queued {
    pub(crate) fn push(&mut self, command: &CommandRef<'_>) {
        self.commands.push(command.words);
        self.may_write |= command.spec.is_write();
        self.bytes += command.bytes;
        if let Some(text) = command.script {
            self.scripts.add(command.words[1], text);
        }
    }

    pub(crate) fn append(&mut self, later: Queued) {
        self.commands.append(&later.commands);
        self.may_write |= later.may_write;
        self.bytes += later.bytes;
        for (hash, text) in &later.scripts.0 {
            self.scripts.add(hash, text);
        }
    }

    /// Copies of the commands, without their scripts.
    pub(crate) fn to_commands(&self) -> Vec<RedisCommand> {
        let command = |words: Vec<Bytes>| {
            let spec = synod_redis::table::find(&words).expect("it was found when it was queued");
            RedisCommand { spec, words, script: None }
        };
        self.commands.to_words().map(command).collect()
    }
}

impl Units {
    #[inline]
    pub(super) fn push(&mut self, db: u8, command: &CommandRef<'_>) {
        let start = self.reserve(command.bytes);
        encoded::put_command(db, command.words, &mut self.open);
        if let Some(text) = command.script {
            self.bytes += self.scripts.add(command.words[1], text);
        }
        let length = self.open.len() - start;
        let form = Form::Command(command.spec);
        self.list.push(Unit { length, form, db, may_write: command.spec.is_write(), native: Native::of(db, command) });
    }

    pub(super) fn push_transaction(&mut self, db: u8, queued: Queued, watched: &[Watched]) {
        let start = self.reserve(queued.bytes);
        let watched = watched.iter().map(|watched| (&watched.key[..], watched.revision));
        encoded::put_transaction(db, watched, &queued.commands, &mut self.open);
        for (hash, text) in &queued.scripts.0 {
            self.bytes += self.scripts.add(hash, text);
        }
        let length = self.open.len() - start;
        let form = Form::Transaction { commands: queued.commands.count() };
        self.list.push(Unit { length, form, db, may_write: queued.may_write, native: None });
    }

    /// Makes space for a unit, and returns where it begins.
    #[inline]
    fn reserve(&mut self, bytes: usize) -> usize {
        self.bytes += bytes;
        if self.open.is_empty() {
            self.reopen(bytes.max(self.expected_bytes));
        }
        self.open.len()
    }

    fn reopen(&mut self, bytes: usize) {
        if self.open.capacity() < bytes {
            self.open.reserve(bytes.max(KEPT_BYTES));
        }
        if !self.sealed.is_empty() {
            self.open.extend_from_slice(&std::mem::take(&mut self.sealed));
        }
    }

    /// Freezes the encoded units, so that a request can refer to a slice of them without a copy.
    pub(super) fn seal(&mut self) {
        if !self.open.is_empty() {
            self.expected_bytes = self.open.len().min(EXPECTED_BYTES_MAX);
            let is_kept = self.open.capacity() <= KEPT_BYTES;
            self.sealed = if is_kept { self.open.split() } else { std::mem::take(&mut self.open) }.freeze();
        }
    }

    /// The bytes of the first `count` units, which are sealed.
    pub(super) fn first(&self, count: usize) -> &[u8] {
        if count == self.list.len() {
            &self.sealed
        } else {
            &self.sealed[..self.list[..count].iter().map(|unit| unit.length).sum()]
        }
    }

    /// The first `count` units, each with its sealed bytes.
    #[inline]
    pub(super) fn iter(&self, count: usize) -> impl Iterator<Item = (&Unit, &[u8])> {
        let mut rest = &self.sealed[..];
        self.list[..count].iter().map(move |unit| {
            let bytes;
            (bytes, rest) = rest.split_at(unit.length);
            (unit, bytes)
        })
    }

    /// Whether one of the first `count` units may write.
    pub(super) fn may_write(&self, count: usize) -> bool {
        self.list[..count].iter().any(|unit| unit.may_write)
    }

    /// Drops the first `count` units.
    pub(super) fn remove(&mut self, count: usize) {
        if count == self.list.len() {
            self.sealed = Bytes::new();
            self.list.clear();
        } else {
            self.sealed.advance(self.first(count).len());
            self.list.drain(..count);
        }
    }

    pub(super) fn clear(&mut self) {
        if !self.list.is_empty() {
            self.seal();
            self.remove(self.list.len());
        }
        if self.list.capacity() > KEPT_UNITS {
            self.list = Vec::new();
        }
        if !self.scripts.0.is_empty() {
            self.scripts = Scripts::default();
        }
        self.bytes = 0;
    }

    /// The name of the unit at this index, for messages to operators. It omits the arguments, which may be secret.
    pub(super) fn name(&self, place: usize) -> String {
        let (unit, bytes) = self.iter(place + 1).last().expect("the unit exists");
        let spec = match unit.form {
            Form::Command(spec) => spec,
            Form::Transaction { commands } => return format!("a transaction of {commands} commands"),
        };

        match encoded::words_of(bytes).nth(1) {
            Some(hash) if Route::of(spec) == Route::Script => {
                format!("script {}", hash[..hash.len().min(40)].escape_ascii())
            }
            _ => spec.name.to_uppercase(),
        }
    }
}
