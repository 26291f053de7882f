//! Random commands, with options and edge numbers, and random bytes.

use fastrand::Rng;
use std::fmt;

/// The words of a command.
pub(super) struct Request(Vec<String>);

impl From<&str> for Request {
    fn from(line: &str) -> Request {
        Request(line.split(' ').map(String::from).collect())
    }
}

impl Request {
    pub(super) fn encode(&self) -> Vec<u8> {
        let words = self.0.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", self.0.len(), words.collect::<String>()).into_bytes()
    }
}

impl fmt::Display for Request {
    /// The words with blanks between them, and quotes around those that need them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.0.iter().map(|word| match word.is_empty() || word.contains(' ') {
            true => format!("'{word}'"),
            false => word.clone(),
        });
        f.write_str(&words.collect::<Vec<_>>().join(" "))
    }
}

/// The words for each letter in [`COMMANDS`]. Blanks separate several words, and `''` is an empty one.
const WORDS: [(char, &[&str]); 14] = [
    ('k', &["a", "b", "c", "d"]),
    (
        'v',
        &[
            "''",
            "v",
            "hello",
            "0",
            "1",
            "-5",
            "10",
            "007",
            "+1",
            "1.",
            ".5",
            "3.25",
            "-0",
            "1e2",
            "ohmytext",
            "mynewtext",
            "9223372036854775807",
            "-9223372036854775808",
        ],
    ),
    (
        'n',
        &[
            "0",
            "1",
            "-1",
            "2",
            "-3",
            "5",
            "100",
            "x",
            "''",
            "+5",
            "9223372036854775807",
            "-9223372036854775808",
            "99999999999999999999",
        ],
    ),
    // Milliseconds: a long time, or none that Redis accepts.
    ('t', &["0", "-1", "x", "100000", "9223372036854775807"]),
    // Options of SET and GETEX, of EXPIRE, of SCAN, and of LCS.
    (
        's',
        &[
            "NX",
            "xx",
            "GET",
            "KEEPTTL",
            "PERSIST",
            "EX 100",
            "EX 2",
            "px 100000",
            "PX 2000",
            "EXAT 9999999999",
            "PXAT 1",
            "EX 0",
            "PX x",
            "EX",
            "junk",
        ],
    ),
    ('e', &["NX", "XX", "gt", "LT", "junk"]),
    (
        'm',
        &[
            "MATCH *",
            "MATCH [ab]",
            "COUNT 100",
            "count 1000",
            "COUNT 0",
            "COUNT x",
            "TYPE string",
            "TYPE list",
            "MATCH",
        ],
    ),
    ('l', &["LEN", "IDX", "WITHMATCHLEN", "MINMATCHLEN 2", "MINMATCHLEN x", "junk"]),
    // Positions of bits, units of ranges, and steps of BITFIELD.
    ('o', &["0", "1", "7", "8", "9", "23", "-1", "x", "4095", "134217728", "99999999999"]),
    ('u', &["BYTE", "bit", "BIT", "junk"]),
    (
        'f',
        &[
            "GET u8 0",
            "GET i5 3",
            "GET u64 0",
            "GET i64 1",
            "SET u8 0 255",
            "SET i8 #1 -100",
            "SET u4 2 -1",
            "SET i64 0 x",
            "INCRBY u2 100 1",
            "INCRBY i8 0 100",
            "INCRBY u8 #2 -7",
            "INCRBY u63 1 9223372036854775807",
            "OVERFLOW SAT",
            "overflow fail",
            "OVERFLOW WRAP",
            "OVERFLOW junk",
            "GET",
            "junk",
        ],
    ),
    ('b', &["AND", "or", "XOR", "NOT", "junk"]),
    ('z', &["0", "1", "2", "x"]),
    ('p', &["*", "a", "?", "[a-c]", "[^a]", "\\a", "x*"]),
];

/// Each word of one letter is replaced, and `*` by up to two more of the kind before it.
const COMMANDS: &str = "\
GET k|GET k|SET k v|SET k v|SET k v s|SET k v s *|SET k v GET s|SETNX k v|SETEX k n v|SETEX k 100 v|PSETEX k t v|GETSET k v|GETDEL k|\
GETEX k|GETEX k s|GETEX k s *|MGET k *|MSET k v|MSET k v k v|MSET k v k|MSETNX k v k v|APPEND k v|STRLEN k|GETRANGE k n n|\
SUBSTR k n n|SETRANGE k n v|SETRANGE k 16777216 v|INCR k|DECR k|INCRBY k n|DECRBY k n|INCRBYFLOAT k v|INCRBYFLOAT k n|\
DEL k *|UNLINK k *|EXISTS k *|TOUCH k k|TYPE k|RENAME k k|RENAMENX k k|COPY k k|COPY k k REPLACE|COPY k k DB z|\
EXPIRE k n|EXPIRE k n e|EXPIRE k n e *|EXPIRE k 2|PEXPIRE k 50000 e|EXPIREAT k 9999999999 e|PEXPIREAT k 1|PEXPIREAT k n|\
TTL k|PTTL k|EXPIRETIME k|PEXPIRETIME k|PERSIST k|OBJECT ENCODING k|\
SETBIT k o z|SETBIT k o 1|GETBIT k o|BITCOUNT k|BITCOUNT k n n|BITCOUNT k n n u|BITPOS k z|BITPOS k z n|BITPOS k z n n|BITPOS k z n n u|\
BITOP b k k|BITOP b k k k|BITFIELD k f|BITFIELD k f *|BITFIELD_RO k f *|LCS k k|LCS k k l|LCS k k l *|\
SCAN 0|SCAN 0 COUNT 100|SCAN 0 COUNT 100 m|SCAN 0 COUNT 100 m *|SCAN x|KEYS p|DBSIZE|FLUSHALL|FLUSHDB SYNC|FLUSHALL junk|\
MULTI|MULTI|MULTI|EXEC|EXEC|EXEC|EXEC|DISCARD|WATCH k *|WATCH k|UNWATCH|\
PING|PING v|PING v v|ECHO v|SELECT z|CLIENT GETNAME|CLIENT SETNAME v|CLIENT NONSENSE|CLIENT|HELLO|HELLO 2|HELLO 3|HELLO 4|\
HELLO x|HELLO 3 SETNAME a|HELLO 3 junk|AUTH v|AUTH default v|AUTH a b c|RESET|TYPE|GET|SET k|NONSENSE k v|NONSENSE|LPUSH k v|HGETALL k|\
CLUSTER INFO|READONLY|SCRIPT EXISTS v|SCRIPT NONSENSE|EVALSHA v 0|EVALSHA v n k|OBJECT|CONFIG GET databases|\
CONFIG GET save databases|WAIT 0 0|WAIT x 0|WAIT 0 -1|UNSUBSCRIBE|PUNSUBSCRIBE v";

pub(super) fn command(rng: &mut Rng) -> Request {
    let commands: Vec<&str> = COMMANDS.split('|').collect();
    let (mut words, mut last) = (Vec::new(), ' ');
    for word in commands[rng.usize(0..commands.len())].split(' ') {
        let mut letters = word.chars();
        let kind = match (letters.next(), letters.next()) {
            (Some(letter), None) if letter == '*' || WORDS.iter().any(|(kind, _)| *kind == letter) => letter,
            _ => {
                words.push(word.to_string());
                continue;
            }
        };
        let count = if kind == '*' { rng.usize(0..3) } else { 1 };
        last = if kind == '*' { last } else { kind };
        for _ in 0..count {
            words.extend(one_of(last, rng));
        }
    }
    Request(words)
}

fn one_of(kind: char, rng: &mut Rng) -> Vec<String> {
    let (_, choices) = WORDS.iter().find(|(letter, _)| *letter == kind).expect("the letter has words");
    let words = choices[rng.usize(0..choices.len())].split(' ');
    words.map(|word| if word == "''" { String::new() } else { word.to_string() }).collect()
}

/// Parts of requests, most of them wrong.
const PIECES: [&str; 33] = [
    "PING\r\n",
    "ping\n",
    "GET a\r\n",
    "SET a 'x y'\r\n",
    "SET a \"\\x41\\n\"\r\n",
    "\r\n",
    "\n",
    "  \r\n",
    "\"a\r\n",
    "'a'b\r\n",
    "*1\r\n$4\r\nPING\r\n",
    "*2\r\n$3\r\nGET\r\n$1\r\na\r\n",
    "*0\r\n",
    "*-1\r\n",
    "*-5\r\n",
    "*x\r\n",
    "*\r\n",
    "*1 \r\n",
    "*01\r\n",
    "*99999999999\r\n",
    "*1\r\n",
    "*2\r\n",
    "$4\r\n",
    "$-1\r\n",
    "$x\r\n",
    "$\r\n",
    "$536870913\r\n",
    "$0\r\n\r\n",
    ":1\r\n",
    "+OK\r\n",
    "PING",
    "é\r\n",
    "*1\r\n+PING\r\n",
];

/// Some bytes that may be no requests, and the last ones of their connection.
pub(super) fn garbage(rng: &mut Rng) -> Vec<u8> {
    let count = rng.usize(1..5);
    let pieces = (0..count).map(|_| PIECES[rng.usize(0..PIECES.len())]);
    let mut bytes = pieces.collect::<String>().into_bytes();
    if rng.u8(0..4) == 0 {
        let place = rng.usize(0..bytes.len());
        bytes[place] = rng.u8(b' '..=b'~');
    }
    bytes
}
