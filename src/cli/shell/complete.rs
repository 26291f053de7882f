//! Completion of commands, flags, their values, keys and files.
//!
//! The definition of the command line says what a word can be: an argument that is called `KEY` or `PREFIX` takes the
//! keys of the cluster, one that is called `FILE` or `DIR` takes files.

use super::NOT_HERE;
use crate::{Global, args};
use bytes::Bytes;
use clap::{Arg, ArgAction, Command};
use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use std::cell::RefCell;
use std::ffi::OsString;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};
use synod_client::Security;
use synod_client::blocking::Client;
use synod_command::arguments;
use synod_command::lexer::{Lexer, Origin};
use synod_paxos::Slot;
use synod_proto::kv::{Answer, Query, Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Longest wait for keys without `--timeout`, apart from the time that the distance takes: a person waits for the prompt.
const TIMEOUT: Duration = Duration::from_millis(300);
/// Most keys that are offered.
const KEYS_MAX: u32 = 100;

/// The completion of the prompt.
pub(super) struct Completion {
    definition: Command,
    global: Global,
    /// The client of the last completion, and its timeout.
    client: RefCell<Option<(Client, Duration)>>,
    /// How long the first connection to a node took.
    handshake: Arc<OnceLock<Duration>>,
}

/// What the word at the cursor can be.
#[derive(Debug, PartialEq, Eq)]
enum Candidates {
    Words(Vec<String>),
    Keys,
    Files,
}

/// The word at the cursor, without its quotes.
#[derive(Debug, PartialEq, Eq)]
struct Partial {
    /// Where it begins in the line.
    start: usize,
    text: String,
    /// The words before it.
    before: Vec<OsString>,
}

impl Completion {
    pub(super) fn new(global: &Global) -> Completion {
        let handshake = Arc::default();
        // The security settings are loaded before `global` is cloned, so that the copy shares the shell's cluster.
        if let Ok(security) = global.security()
            && !global.has_timeout_flag
        {
            measure_handshake(global, security, &handshake);
        }
        Completion { definition: definition(), global: global.clone(), client: RefCell::default(), handshake }
    }

    /// The longest wait for keys. A read may need a new connection first.
    fn timeout(&self) -> Duration {
        if self.global.has_timeout_flag {
            return self.global.timeout;
        }
        let handshake = self.handshake.get().copied().unwrap_or_default();
        self.global.timeout.min(TIMEOUT + 2 * handshake)
    }

    /// Keys that begin with `prefix`; none if no node answers. Any node will do, however old its data.
    fn keys(&self, prefix: &str) -> Vec<String> {
        let timeout = self.timeout();
        let mut kept = self.client.borrow_mut();
        if kept.as_ref().is_none_or(|(_, its_timeout)| *its_timeout != timeout) {
            let mut global = self.global.clone();
            global.timeout = timeout;
            global.has_timeout_flag = true;
            *kept = global.client().ok().map(|client| (client, timeout));
        }
        let Some((client, _)) = kept.as_mut() else { return Vec::new() };

        let range = Range {
            limit: KEYS_MAX,
            content: RangeContent::Keys,
            ..Range::of_prefix(Bytes::copy_from_slice(prefix.as_bytes()))
        };
        let mut keys = read(client, range.clone());
        if keys.len() == KEYS_MAX as usize {
            // More keys may match than were read. Add the last one, so that the common prefix of the candidates is that
            // of all matching keys, and the completion does not go too far.
            let last = Range { limit: 1, reverse: true, ..range };
            keys.extend(read(client, last));
            keys.dedup();
        }

        let keys = keys.into_iter().filter_map(|key| String::from_utf8(key.into()).ok());
        keys.filter(|key| !key.contains(char::is_control)).collect()
    }
}

/// The definition of the command line, with the words that only the shell has.
fn definition() -> Command {
    let mut definition = args::definition().subcommand(Command::new("exit"));
    definition.build();
    definition
}

/// Connects to all endpoints in the background, and stores how long the fastest took.
fn measure_handshake(global: &Global, security: &Security, handshake: &Arc<OnceLock<Duration>>) {
    for endpoint in global.endpoints.clone() {
        let security = security.clone();
        let handshake = Arc::clone(handshake);
        let timeout = global.timeout;
        let measure = move || {
            #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
            let began = Instant::now();
            if security.hello(&endpoint, timeout).is_ok() {
                handshake.get_or_init(|| began.elapsed());
            }
        };
        let _ = thread::Builder::new().name("probe".into()).spawn(measure); // without it, the nodes count as near
    }
}

fn read(client: &mut Client, range: Range) -> Vec<Bytes> {
    let op = RequestOp::QueryStale { query: Query::Range(range), at_least: Slot(0) };
    match client.call(op) {
        Ok(Served::StaleDone { done, .. }) => match done.answer {
            Answer::Page(page) => page.entries.into_iter().map(|entry| entry.key).collect(),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// Finds the word that ends at the end of `text`, whose last line is the command. `None`: it is part of a comment.
fn partial(text: &str) -> Option<Partial> {
    let line = text.rsplit('\n').next().unwrap_or(text);
    let (before, word) = Lexer::new(Origin::Person).split_partial(line.as_bytes())?;
    let start = word.as_ref().and_then(|word| line.char_indices().nth(word.column as usize - 1));
    Some(Partial {
        start: text.len() - line.len() + start.map_or(line.len(), |(start, _)| start),
        text: String::from_utf8(word.map(|word| word.bytes).unwrap_or_default()).ok()?,
        before: arguments(&before),
    })
}

/// What the next word can be, after `words`.
fn candidates(definition: &Command, words: &[OsString], partial: &str) -> Candidates {
    let words = match words {
        [program, rest @ ..] if program == "synod" => rest,
        words => words,
    };
    let Some((first, rest)) = words.split_first().filter(|(first, _)| *first != "help") else {
        let commands = definition.get_subcommands().filter(|command| !command.is_hide_set());
        let names = commands.map(|command| command.get_name().to_owned());
        return Candidates::Words(names.filter(|name| !NOT_HERE.contains(&name.as_str())).collect());
    };
    let Some(command) = definition.find_subcommand(first) else {
        return Candidates::Words(Vec::new());
    };

    // Count the positional arguments so far, and find out whether the last word is a flag that still needs its value.
    let mut place = 0;
    let mut awaited = None;
    for word in rest {
        if awaited.take().is_none() {
            match flag(command, &word.to_string_lossy()) {
                Some(flag) => awaited = takes_value(flag).then_some(flag),
                None => place += 1,
            }
        }
    }

    match awaited {
        Some(flag) => values(flag, partial),
        None if partial.starts_with('-') => {
            let flags = command.get_arguments().filter(|arg| !arg.is_hide_set());
            let names = flags.filter_map(|flag| Some(format!("--{}", flag.get_long()?)));
            Candidates::Words(names.collect())
        }
        None => {
            let last = command.get_positionals().last().filter(|arg| is_repeated(arg));
            let positional = command.get_positionals().nth(place).or(last);
            positional.map_or(Candidates::Words(Vec::new()), |arg| values(arg, partial))
        }
    }
}

fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let name = word.strip_prefix("--")?;
    command.get_arguments().find(|arg| arg.get_long() == Some(name))
}

fn takes_value(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Set | ArgAction::Append)
}

fn is_repeated(arg: &Arg) -> bool {
    arg.get_num_args().is_some_and(|range| range.max_values() > 1)
}

/// What the value of an argument can be, by its name.
fn values(arg: &Arg, partial: &str) -> Candidates {
    let possible = arg.get_possible_values();
    if !possible.is_empty() {
        return Candidates::Words(possible.iter().map(|value| value.get_name().to_owned()).collect());
    }
    let name = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
    match name {
        "KEY" | "PREFIX" => Candidates::Keys,
        _ if name.contains("FILE") || name.contains("DIR") => Candidates::Files,
        "VALUE" | "NEW" if partial.starts_with('@') => Candidates::Files,
        _ => Candidates::Words(Vec::new()),
    }
}

/// The candidates as they are inserted. One that needs quotes gives quotes to all: the line editor inserts what they have
/// in common.
fn pairs(words: Vec<String>) -> Vec<Pair> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:@%+,=".contains(c);
    let are_plain = words.iter().all(|word| !word.is_empty() && word.chars().all(is_plain));
    let end = if words.len() == 1 { " " } else { "" };

    let pair = |word: String| {
        let text = if are_plain {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        };
        Pair { display: word, replacement: text + end }
    };
    words.into_iter().map(pair).collect()
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(&self, line: &str, position: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let line = &line[..position];
        let Some(partial) = partial(line) else {
            return Ok((position, Vec::new()));
        };
        let mut words = match candidates(&self.definition, &partial.before, &partial.text) {
            Candidates::Words(words) => words,
            Candidates::Keys => self.keys(&partial.text),
            Candidates::Files => return FilenameCompleter::new().complete_path(line, position),
        };
        words.retain(|word| word.starts_with(&partial.text));
        Ok((partial.start, pairs(words)))
    }
}

impl Helper for Completion {}
impl Highlighter for Completion {}
impl Hinter for Completion {
    type Hint = String;
}
impl Validator for Completion {}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_command::split_line;

    fn found(line: &str) -> Candidates {
        let partial = partial(line).unwrap();
        match candidates(&definition(), &partial.before, &partial.text) {
            Candidates::Words(mut words) => {
                words.retain(|word| word.starts_with(&partial.text));
                Candidates::Words(words)
            }
            other => other,
        }
    }

    fn words(words: &[&str]) -> Candidates {
        Candidates::Words(words.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_word_is_completed_by_its_place() {
        for (line, expected) in [
            ("sta", words(&["stat", "status"])),
            ("  ex", words(&["expire", "explain", "export", "exit"])),
            ("clu", words(&[])),
            ("help tt", words(&["ttl"])),
            ("synod tt", words(&["ttl"])),
            ("nonsense x", words(&[])),
            ("get ", Candidates::Keys),
            ("get a b c", Candidates::Keys),
            ("ls us", Candidates::Keys),
            ("del --prefix us", Candidates::Keys),
            ("put k", Candidates::Keys),
            ("put k v", words(&[])),
            ("put k @v", Candidates::Files),
            ("put --ttl 3s k", Candidates::Keys),
            ("put --if-absent k", Candidates::Keys),
            ("put k v --if", words(&["--if-absent"])),
            ("get k --out", words(&["--output"])),
            ("get k --output j", words(&["json"])),
            ("txn fi", Candidates::Files),
            ("restore f --data-dir d", Candidates::Files),
        ] {
            match (found(line), expected) {
                (Candidates::Words(found), Candidates::Words(expected)) if !expected.is_empty() => {
                    assert!(!found.is_empty() && found.iter().all(|word| expected.contains(word)), "{line}: {found:?}");
                }
                (found, expected) => assert_eq!(found, expected, "{line}"),
            }
        }
    }

    #[test]
    fn a_word_may_have_an_open_quote() {
        for (line, start, text) in [
            ("", 0, ""),
            ("get ", 4, ""),
            ("get us", 4, "us"),
            ("get 'my k", 4, "my k"),
            ("get \"a \\\"b\\c", 4, "a \"b\\c"),
            (r"get a\ b", 4, "a b"),
            ("get a#b", 4, "a#b"),
            ("get 'a b' c", 10, "c"),
            ("get grün", 4, "grün"),
            ("del ü\nget ü a", 14, "a"),
        ] {
            let found = partial(line).expect(line);
            assert_eq!((found.start, found.text.as_str()), (start, text), "{line}");
        }
        assert_eq!(partial("get a # b"), None);
    }

    #[test]
    fn inserted_words_are_read_as_the_keys() {
        for keys in [&["a b"][..], &["it's", "its"], &["plain", "grün"], &["a#b", "$c", "\\"]] {
            let pairs = pairs(keys.iter().map(ToString::to_string).collect());
            for (pair, key) in pairs.iter().zip(keys) {
                assert_eq!(split_line(pair.replacement.as_bytes()).unwrap(), [*key], "{}", pair.replacement);
            }
        }
    }
}
