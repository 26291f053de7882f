//! The scripts of common lock libraries.
//!
//! There is no interpreter. A script is recognised by the hash of its text without comments, layout and the kind of its
//! quotes, and what it means is carried out by the store (`run/scripts`).

use Act::{Look, Release, Renew, Show, Take, TakeFree};
use Answer::{Count, Failure, Left, LeftPositive, LeftSeconds, Nothing, Number, Ok as Done};
use Renewal::{Always, AlwaysSeconds, Positive, Prolong, ProlongPositive};
use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::collections::VecDeque;
use std::fmt::Write;

/// What a script does. A lock is "mine" if its value is the token, which is one of the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script {
    /// What it does with its keys.
    pub act: Act,
    /// Which of its keys it looks at.
    pub scope: Scope,
    /// The place of the token among the arguments. Times and options follow it.
    pub token: usize,
    /// The answer if it has done that.
    pub done: Answer,
    /// The answer if it has not, because a key is absent.
    pub absent: Answer,
    /// The same, because a key is not mine.
    pub other: Answer,
}

/// What a script does with its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Removes what is mine.
    Release,
    /// Sets the time to live of what is mine.
    Renew(Renewal),
    /// Takes the keys with a time to live in milliseconds if all are free, or renews them if all are mine.
    Take(Leave),
    /// Takes the keys if all are free.
    TakeFree {
        /// The time to live is in seconds, or else in milliseconds.
        is_seconds: bool,
    },
    /// Only answers, if the keys are mine.
    Look,
    /// Returns the value and the time to live of any lock.
    Show,
}

/// How a time to live is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// To this number of milliseconds. Without a positive number, the lock is gone.
    Always,
    /// The same with seconds.
    AlwaysSeconds,
    /// The same with milliseconds, but a number that is not positive changes nothing.
    Positive,
    /// The same as `Always`, but the time is added to what is left if the next argument is 0.
    Prolong,
    /// The same, but a number that is not positive changes nothing.
    ProlongPositive,
}

/// When [`Act::Take`] may take free keys, and which ones are mine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// Always.
    Given,
    /// If the argument after the time is `yes`.
    IfAsked,
    /// Always. The argument after the token is a length, and a key is mine if so many of its first bytes are those of the
    /// token.
    ByPrefix,
}

/// Which of its keys a script looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The first one.
    First,
    /// All, and it does something with all or with none.
    All,
    /// All, each for itself.
    Each,
}

/// What a script returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// This number.
    Number(i64),
    /// The number of keys.
    Count,
    /// OK.
    Ok,
    /// No value.
    Nothing,
    /// An error.
    Failure,
    /// The time to live in milliseconds, as PTTL returns it.
    Left,
    /// The shortest time to live in milliseconds, or 0 if no key expires.
    LeftPositive,
    /// The time to live in seconds, as TTL returns it.
    LeftSeconds,
}

const fn first(act: Act, [done, absent, other]: [Answer; 3]) -> Script {
    Script {
        act,
        scope: Scope::First,
        token: 0,
        done,
        absent,
        other,
    }
}

const fn many(scope: Scope, act: Act, done: Answer, not_done: Answer) -> Script {
    Script {
        scope,
        ..first(act, [done, not_done, not_done])
    }
}

const fn second_token(script: Script) -> Script {
    Script { token: 1, ..script }
}

/// The usual answers: 1 or 0, and true or false.
const NUMBER: [Answer; 3] = [Number(1), Number(0), Number(0)];
const TRUTH: [Answer; 3] = [Number(1), Nothing, Nothing];

/// Releases a lock, which is the same as DELIFEQ.
pub const RELEASE: Script = first(Release, NUMBER);
const RENEW: Script = first(Renew(Always), NUMBER);
const RENEW_POSITIVE: Script = first(Renew(Positive), NUMBER);
const PROLONG: Script = first(Renew(Prolong), NUMBER);
const PROLONG_POSITIVE: Script = first(Renew(ProlongPositive), NUMBER);
const LOOK_POSITIVE: Script = first(Look, [LeftPositive, Number(0), Number(0)]);
const TAKE_ALL: Script = many(Scope::All, TakeFree { is_seconds: false }, Count, Number(0));
const RENEW_ALL: Script = many(Scope::All, Renew(Always), Count, Number(0));
const RELEASE_EACH: Script = many(Scope::Each, Release, Count, Number(0));

/// The scripts, each with the SHA-1 of its texts in their normal form.
const SCRIPTS: &[(Script, &[&str])] = &[
    (
        RELEASE,
        &[
            "3fa87f440ba8bcfedd49fc08afc2dd693b5dc3d6",
            "62e9f2ae7322145dbf830055bcb175f38e6c5032",
            "8e70260bd12c5dab86e1cf83fd5955b048718fce",
            "926dafeb7a927d158191025db767473e8c8f309b",
            "ccfaa2106fdcf998df5cf31df79ab22b3e652ac4",
        ],
    ),
    (
        first(Release, TRUTH),
        &[
            "0ebfeb6dae7b9163a74ebaf611b948244db73144", // it also publishes the release, see `session::pubsub`
            "424a54b485375b1df84159d43e482dac72ac7027",
            "5f93d708e76999083f14253a6b6eada97e7765a3",
            "ce63d597de1e3c4b1cdaad5ffbaab955ea8559a6",
            "d51aea16e97608fff9429c830fa1d028a0963bfb",
        ],
    ),
    (
        first(Release, [Number(1), Number(-1), Number(0)]),
        &["ad0cf94c4bbdd40f9acf8974c3e32bd9072804bc"],
    ),
    (
        first(Release, [Number(1), Done, Failure]),
        &["f64c78870c73244dcce3ffb85f3eadccae6d1cc0"],
    ),
    (
        RENEW,
        &[
            "b6a7f39231070c58204ed334faf17d0771a644b5",
            "f278027ae1d0b7be9acd85eeddcb9d61d0fb5f81",
            "f6488fedb2f2d0720ee14150d5d59753b5d10e8d",
            "f88ad90783bd4ff576c1b77f5fea290f862a775f",
        ],
    ),
    (
        first(Renew(Always), TRUTH),
        &["3c861b07bd1412e069f930b51888a052077d8616"],
    ),
    (
        first(Renew(AlwaysSeconds), NUMBER),
        &["a0a207fec07cf14a50df6b18720155c1c9b6bf9a"],
    ),
    (RENEW_POSITIVE, &["cf90ca44d5124516de239874a56c1f3ddf8142a3"]),
    (PROLONG, &["b50b372bb9cb71ec7eb8f1eb83665fe1cd454833"]),
    (PROLONG_POSITIVE, &["e6d969b40dbe340d1965ebbd5399e444ab10c539"]),
    (
        first(Look, [Left, Number(0), Number(0)]),
        &["bc004d804f6b44367c6651ac647cc5f3bfb23921"],
    ),
    (LOOK_POSITIVE, &["db8be0bce163fc8e866508abf6c3ecfafb858243"]),
    (
        first(Look, [Left, Number(-3), Number(-3)]),
        &["1d9cda43b28c063b0ad6e7225531717f7337aff4"],
    ),
    (
        first(Look, [LeftSeconds, Failure, Failure]),
        &["016e6c0b3b0690125f0cab70ab17fb5f055b20b8"],
    ),
    (first(Show, NUMBER), &["a84eb130bcdb4da7dd8db2de5141438a2645dc57"]),
    (
        first(Take(Leave::Given), TRUTH),
        &["73e3c8f0890cef1e92e64372b230892c90f99eb0"],
    ),
    (
        first(Take(Leave::Given), NUMBER),
        &["1b03dddb28496e41efe99d894f03ed89ef380cb3"],
    ),
    (
        first(Take(Leave::Given), [Number(1), Number(1), Number(-1)]),
        &["ec9e9f4e34328da27c8f8b80f8fa0fa1269fe4be"],
    ),
    (
        first(Take(Leave::Given), [Done, Done, Failure]),
        &["43d1822c6ef5d6758a2677f9571419c3b58e43d2"],
    ),
    (
        first(Take(Leave::IfAsked), [Done, Nothing, Nothing]),
        &["5a59fbb73509328be2bb89030e81daec984f3cef"],
    ),
    (
        first(TakeFree { is_seconds: true }, [Done, Nothing, Nothing]),
        &["a08c9c69b7c07ae2485190873b90d128a23e502d"],
    ),
    // Several keys.
    (TAKE_ALL, &["07bcb2da63b99c17e7477dbc46b4c6b5133400d8"]),
    (RENEW_ALL, &["d92005445d6fae641c4d399d7de53e67fca226dc"]),
    (RELEASE_EACH, &["ff83afc160ee97e8d0fa92580a23ef5bec5a6f7a"]),
    // The same after an argument with the number of a database.
    (second_token(TAKE_ALL), &["0ae92d0251539cd0a86419f895a7e8bef178a987"]),
    (second_token(RENEW_ALL), &["40f88194cda639ad540bd771c3b96023afb3a98f"]),
    (
        second_token(RELEASE_EACH),
        &["5c547399f51d9cd910da01d8183cb69ab54a09a6"],
    ),
    (
        many(Scope::All, Take(Leave::ByPrefix), Done, Nothing),
        &["8046ae5aac2f00df91f2a723de31d0488256d71b"],
    ),
    (
        many(Scope::All, Renew(Always), Done, Nothing),
        &["cd64bd654df5dba131867612de65147092d2d7c5"],
    ),
    (
        many(Scope::All, Release, Done, Nothing),
        &["c3958811ead049cabd2cb755e9b3f7f04d1f38dc"],
    ),
    (
        many(Scope::All, Look, LeftPositive, Nothing),
        &["cc3eda9b5f8921bd0f65567cfc952633998e8033"],
    ),
];

/// The SHA-1 of the scripts of redis-py and pottery as they are sent. These clients give up if they load a script at one
/// node and another node, behind the same address, does not know it.
const SENT: [(&str, Script); 8] = [
    ("1cac51482acf5858da00f6d685d68f886cd6b6b2", RENEW),
    ("86adac77e1e4eac7090cbbe12386ad98a2b4124c", RENEW_POSITIVE),
    ("a4aada0b36710970eedaaaeec4a6b7d8c78c4f80", RELEASE),
    ("a4e8783852e6b949f9ef3a97212805108459a890", PROLONG),
    ("ba015a80261b616e7a62d35df0b8e3edbe6c9414", RENEW),
    ("c3f8721cbb97f72bc19e972846bd7aaf91901658", RELEASE),
    ("f335028e570b0f7f958d558097d9857b8dd9b09b", PROLONG_POSITIVE),
    ("f5f7bd3a3aa4a63c507c1155c5ea1219b350d992", LOOK_POSITIVE),
];

/// Most scripts that a node remembers. A client may send the same script in any number of layouts.
const LOADED_MAX: usize = 1024;

/// The scripts that clients of a node have sent, by their names. The latest comes first.
#[derive(Debug, Default)]
pub struct Loaded(VecDeque<(String, Script)>);

impl Loaded {
    /// Remembers a script, if its text is known. Returns its name.
    pub fn load(&mut self, text: &[u8]) -> Option<(String, Script)> {
        let name = name(text);
        if let Some(script) = self.get(name.as_bytes()) {
            return Some((name, script));
        }
        let script = recognise(text)?;
        self.0.truncate(LOADED_MAX - 1);
        self.0.push_front((name.clone(), script));
        Some((name, script))
    }

    /// The script with this name, in capitals or not.
    pub fn get(&self, name: &[u8]) -> Option<Script> {
        let is_it = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
        let loaded = self.0.iter().find(|(known, _)| is_it(known));
        let sent = || SENT.iter().find(|(known, _)| is_it(known));
        loaded
            .map(|(_, script)| *script)
            .or_else(|| sent().map(|(_, script)| *script))
    }

    /// Forgets all of them.
    pub fn flush(&mut self) {
        self.0.clear();
    }
}

/// The script with this text.
fn recognise(text: &[u8]) -> Option<Script> {
    let name = name(&normalise(text));
    let found = SCRIPTS.iter().find(|(_, names)| names.contains(&&*name));
    found.map(|(script, _)| *script)
}

/// The name of a script for EVALSHA: the SHA-1 of its text.
pub fn name(text: &[u8]) -> String {
    let digest: Digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, text);
    digest.as_ref().iter().fold(String::new(), |mut name, byte| {
        write!(name, "{byte:02x}").expect("a string takes all text");
        name
    })
}

/// The text without comments, layout and semicolons, with single quotes, and with the names of commands in lower case.
fn normalise(mut text: &[u8]) -> Vec<u8> {
    let mut normal = Vec::with_capacity(text.len());
    let mut is_after_word = false;
    while let Some(first) = text.first() {
        let length = match first {
            b'-' if text.starts_with(b"--[[") => end_of(text, b"]]"),
            b'-' if text.starts_with(b"--") => end_of(text, b"\n"),
            b';' => 1,
            byte if byte.is_ascii_whitespace() => 1,
            b'"' | b'\'' => {
                let length = 1 + end_of(&text[1..], &[*first]);
                let is_command = normal.ends_with(b"redis.call(") || normal.ends_with(b"redis.pcall(");
                let content = &text[1..(length - 1).max(1)];
                normal.push(b'\'');
                match is_command {
                    true => normal.extend(content.to_ascii_lowercase()),
                    false => normal.extend(content),
                }
                normal.push(b'\'');
                is_after_word = false;
                length
            }
            byte if is_of_word(*byte) => {
                let length = text.iter().take_while(|byte| is_of_word(**byte)).count();
                if is_after_word {
                    normal.push(b' ');
                }
                normal.extend(&text[..length]);
                is_after_word = true;
                length
            }
            byte => {
                normal.push(*byte);
                is_after_word = false;
                1
            }
        };
        text = &text[length..];
    }
    normal
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The length up to the first `end`, with it, or that of the whole text.
fn end_of(text: &[u8], end: &[u8]) -> usize {
    let found = text.windows(end.len()).position(|part| part == end);
    found.map_or(text.len(), |at| at + end.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_and_quotes_do_not_matter_and_everything_else_does() {
        let release =
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
        let other = "-- mine?\nif redis.call(\"GET\",KEYS[1])==ARGV[1]\nthen\n  return redis.call(\"DEL\",KEYS[1]);\nelse return 0 end --[[ a\nb ]]";
        assert_eq!(recognise(release.as_bytes()), Some(RELEASE));
        assert_eq!(recognise(other.as_bytes()), Some(RELEASE));
        for wrong in [
            &release.replace("return 0", "return 1"),
            &release.replace("[1]", "[2]"),
            "",
            "'",
            "\"a",
            "--",
        ] {
            assert_eq!(recognise(wrong.as_bytes()), None, "{wrong}");
        }
        assert_eq!(name(b"return 1"), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        let mut names: Vec<&str> = SCRIPTS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        names.sort_unstable();
        assert!(names.is_sorted_by(|one, next| one < next), "each text has one meaning");
    }

    #[test]
    fn a_node_remembers_a_bounded_number_of_scripts() {
        let mut loaded = Loaded::default();
        let text = |number| format!("return {{ redis.call('get', KEYS[1]), redis.call('pttl', KEYS[1]) }} -- {number}");
        for number in 0..=LOADED_MAX {
            assert!(loaded.load(text(number).as_bytes()).is_some());
        }
        assert_eq!(loaded.0.len(), LOADED_MAX);
        assert_eq!(loaded.get(name(text(0).as_bytes()).as_bytes()), None);
        assert!(loaded.get(name(text(1).as_bytes()).to_uppercase().as_bytes()).is_some());
        assert_eq!(loaded.get(SENT[2].0.as_bytes()), Some(RELEASE));
    }
}
