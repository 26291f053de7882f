//! The two parsers behind the port for clients of Redis: bytes to requests, and requests to commands.

use super::driver::{Target, fuzz};
use bytes::{Bytes, BytesMut};
use synod_redis_front::command::table;
use synod_redis_front::resp::reader::REQUEST_BYTES_MAX;
use synod_redis_front::resp::{Reader, RespRequest, inline};

/// All requests in the input, which arrives in pieces of this length, and the error that ends them.
fn requests(input: &[u8], piece: usize, is_stranger: bool) -> String {
    let mut reader = Reader::default();
    let mut unread = BytesMut::new();
    let mut described = String::new();
    reader.is_stranger = is_stranger;
    for piece in input.chunks(piece.max(1)) {
        unread.extend_from_slice(piece);
        loop {
            match reader.next(&mut unread) {
                Ok(None) => break,
                Ok(Some(request)) => {
                    if let RespRequest::Words(words) = &request {
                        let bytes: usize = words.iter().map(|word| size_of::<Bytes>() + word.len()).sum();
                        assert!(!words.is_empty() && bytes <= REQUEST_BYTES_MAX);
                    }
                    described.push_str(&format!("{request:?} "));
                }
                Err(error) => return described + &error.to_string(),
            }
        }
    }
    described
}

#[test]
fn fuzzed_bytes_are_the_same_requests_however_they_arrive() {
    const WORDS: [&str; 16] = [
        "*1\r\n",
        "*2\r\n",
        "*0\r\n",
        "*-1\r\n",
        "*2147483647\r\n",
        "$0\r\n\r\n",
        "$1\r\na\r\n",
        "$536870912\r\n",
        "$-1\r\n",
        "\r\n",
        "\n",
        "\"",
        "'",
        "\\x41",
        "GET a\r\n",
        "HTTP/1.1\r\n",
    ];
    let seeds: [&[u8]; 4] = [
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n",
        b"SET k 'a b'\r\nSET k \"c\\n\\x00\"\nPING\r\n\r\n",
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n",
        b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
    ];
    let target = Target { words: &WORDS, ..Target::new("resp", seeds.map(<[u8]>::to_vec).into(), 5_000) };
    fuzz(&target, |input| {
        let whole = requests(input, input.len(), false);
        for piece in [1, 3, 16] {
            assert_eq!(requests(input, piece, false), whole, "in pieces of {piece} bytes");
        }
        requests(input, 7, true);
        // What the words are makes no difference here.
        let kinds = whole.split_inclusive(['(', ')']).filter(|part| !part.starts_with("[b"));
        kinds.collect::<String>()
    });
}

/// What the words of a line are as a command.
fn command(line: &[u8]) -> String {
    let Ok(words) = inline::split(line) else {
        return "unbalanced".into();
    };
    if words.is_empty() {
        return "nothing".into();
    }
    match table::parse(words.clone()) {
        Err(error) => {
            let kind: Vec<&str> = error.0.split(' ').take(5).collect();
            format!("refused {}", kind.join(" "))
        }
        Ok(table::ParsedCommand::Own(spec, command)) => {
            let command = format!("{command:?}");
            let kind: Vec<&str> = command.split([' ', '{', '(']).take(3).collect();
            format!("{} {}", spec.name, kind.join(" "))
        }
        Ok(table::ParsedCommand::Data(command)) => {
            let keys = command.spec.keys(&words);
            assert!(keys.iter().all(|named| words[1..].contains(named.key)), "a key is one of the arguments");
            format!("{} {} keys {:?}", command.spec.name, keys.len().min(2), command.spec.timeout(&words).is_some())
        }
    }
}

#[test]
fn fuzzed_lines_are_commands_or_errors() {
    let words: Vec<&str> = table::descriptions().iter().flat_map(|command| command.name.split('|')).collect();
    let options = [
        " ",
        " a",
        " b",
        " 0",
        " 1",
        " -1",
        " 9223372036854775807",
        " ''",
        " NX",
        " XX",
        " GET",
        " EX",
        " PX",
        " EXAT",
        " KEEPTTL",
        " IFEQ",
        " GT",
        " LT",
        " MATCH",
        " COUNT",
        " TYPE",
        " REPLACE",
        " DB",
        " AND",
        " NOT",
        " BIT",
        " u8",
        " i64",
        " #1",
        " INCRBY",
        " OVERFLOW",
        " FAIL",
        " IDX",
        " LEN",
        " MINMATCHLEN",
        " AUTH",
        " SETNAME",
        " HELP",
    ];
    let words: Vec<&'static str> = words.into_iter().chain(options).collect();
    let seeds = table::TABLE.iter().map(|spec| {
        let arguments = " a".repeat(usize::from(spec.arity.unsigned_abs()) - 1);
        format!("{}{arguments}", spec.name).into_bytes()
    });
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    let seeds = seeds.chain([release.into(), format!("eval \"{release}\" 1 a b").into_bytes()]);
    let target = Target { words: words.leak(), ..Target::new("redis-command", seeds.collect(), 10_000) };
    fuzz(&target, command);
}
