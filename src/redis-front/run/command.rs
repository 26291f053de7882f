//! Data commands: with their words still in the input, or with words of their own if they have to wait.

use bytes::Bytes;
use synod_redis::spec::Spec;

/// A request that is in the table of data commands.
#[derive(Clone, Debug)]
pub struct RedisCommand {
    /// Its row.
    pub spec: &'static Spec,
    /// Its words, with the name.
    pub words: Vec<Bytes>,
    /// The text of the script whose hash is the second word.
    pub script: Option<Bytes>,
}

/// A [`RedisCommand`] that borrows its words.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandRef<'a> {
    pub(crate) spec: &'static Spec,
    pub(crate) route: Route,
    pub(crate) words: &'a [&'a [u8]],
    pub(crate) script: Option<&'a Bytes>,
    /// See [`RedisCommand::bytes`].
    pub(crate) bytes: usize,
    /// The same words, if they can be kept without a copy.
    shared: Option<&'a [Bytes]>,
}

/// What a connection must know of a command, beyond passing it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Nothing.
    Plain,
    /// GET and SET can be native requests.
    Get,
    Set,
    /// It calls a script, whose text the connection must find.
    Script,
    /// It concerns all keys, and reads them page by page.
    Paged,
    /// It may wait for a change of its keys.
    Blocking,
}

impl Route {
    pub(crate) fn of(spec: &Spec) -> Route {
        match spec.name {
            "get" => Route::Get,
            "set" => Route::Set,
            "eval" | "eval_ro" | "evalsha" | "evalsha_ro" => Route::Script,
            "dbsize" | "flushall" | "flushdb" | "keys" | "randomkey" | "scan" => Route::Paged,
            _ if spec.is_blocking() => Route::Blocking,
            _ => Route::Plain,
        }
    }
}

/// The approximate memory of a request, which is also an upper bound on the bytes that it adds to a program.
#[inline]
pub(crate) fn request_bytes(words: &[impl AsRef<[u8]>]) -> usize {
    words.iter().map(|word| size_of::<Bytes>() + word.as_ref().len()).sum()
}

impl RedisCommand {
    /// Its approximate memory, which is also an upper bound on the bytes that it adds to a program.
    pub fn bytes(&self) -> usize {
        request_bytes(&self.words)
    }

    /// Lends the command to `borrower`.
    pub(crate) fn lend<T>(&self, borrower: impl FnOnce(CommandRef<'_>) -> T) -> T {
        let words: Vec<&[u8]> = self.words.iter().map(|word| &word[..]).collect();
        let command = CommandRef::new(self.spec, Route::of(self.spec), &words);
        borrower(CommandRef { script: self.script.as_ref(), shared: Some(&self.words), ..command })
    }
}

impl<'a> CommandRef<'a> {
    #[inline]
    pub(crate) fn new(spec: &'static Spec, route: Route, words: &'a [&'a [u8]]) -> CommandRef<'a> {
        CommandRef { spec, route, words, script: None, bytes: request_bytes(words), shared: None }
    }

    /// The command with words of its own.
    pub(crate) fn keep(&self) -> RedisCommand {
        let copies = || self.words.iter().copied().map(Bytes::copy_from_slice).collect();
        let words = self.shared.map_or_else(copies, <[Bytes]>::to_vec);
        RedisCommand { spec: self.spec, words, script: self.script.cloned() }
    }
}
