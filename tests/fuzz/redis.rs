//! Arbitrary bytes on a connection that speaks the protocol of Redis, with a store behind it.

use super::driver::{Target, fuzz};
use super::store::Store;
use bytes::BytesMut;
use synod::time::Time;
use synod_engine::kv::testing::UNIX_MS;
use synod_gateway::access::{Access, Identity};
use synod_redis_front::session::{Ask, CommandProcessor, Facts, Node, ProcessorContext, Shared};
use synod_redis_front::subscribers::Position;

impl Node for Store {
    fn unix_us(&self) -> u64 {
        UNIX_MS * 1000
    }

    fn access(&self) -> &Access {
        &Access::Open
    }

    fn position(&self) -> Position {
        Position::of(&self.log.state)
    }

    fn version(&self) -> u16 {
        self.log.state.version()
    }

    fn facts(&self) -> Facts {
        Facts { has_had_leader: true, ..Facts::default() }
    }
}

/// All replies to input that arrives in pieces of this length.
pub(super) fn replies(input: &[u8], piece: usize) -> Vec<u8> {
    let mut store = Store::of_version(synod_proto::wire::hello::PROTOCOL_VERSION_MAX);
    let mut shared = Shared::default();
    let mut session = CommandProcessor::new(1, "client".into(), Time::ZERO);
    let mut unread = BytesMut::new();
    let mut out = Vec::new();
    for piece in input.chunks(piece.max(1)) {
        unread.extend_from_slice(piece);
        let mut ask = None;
        loop {
            let asked = ask.take().map(|ask| match ask {
                Ask::Cluster { op, .. } => Some(store.serve(op)),
                Ask::Peers(_) => None,
            });
            let is_noticed = !shared.advance(&store.log.state, || store.log.view()).is_empty();
            let mut context = ProcessorContext {
                now: Time::ZERO,
                node: &store,
                identity: &mut Identity::Nobody,
                shared: &mut shared,
                unsent_bytes: 0,
                is_memory_full: false,
                out: &mut out,
            };
            if is_noticed {
                ask = session.on_notice(&mut context);
            }
            match asked {
                Some(Some(outcome)) => ask = session.on_outcome(outcome, &mut context),
                Some(None) => session.on_answers(Some(&[]), &mut context),
                None => {}
            }
            ask = ask.or_else(|| session.receive(&mut unread, &mut context));
            // No other client ends a wait.
            ask = ask.or_else(|| session.on_timeout(&mut context));
            if ask.is_none() && !shared.is_due(&store.log.state) {
                break;
            }
        }
        assert!(!session.is_waiting(), "nothing is in flight, and the session waits");
    }
    store.check_snapshot();
    out
}

#[test]
fn fuzzed_redis_requests_have_the_same_replies_however_their_bytes_arrive() {
    const WORDS: [&str; 82] = [
        "SELECT 1\n",
        "MOVE k 1\n",
        "LPUSH ",
        "BLPOP ",
        "HSET ",
        "SADD ",
        "ZADD ",
        "XADD k * ",
        "BZPOPMIN ",
        "PUBLISH ",
        "GET k\n",
        "SET k v\n",
        "SET ",
        "GET ",
        "MGET ",
        "MSET ",
        "MSETNX ",
        "APPEND ",
        "INCR n\n",
        "DECRBY n ",
        "INCRBYFLOAT n ",
        "DEL ",
        "GETDEL ",
        "GETEX ",
        "EXPIRE k ",
        "PEXPIREAT k ",
        "TTL k\n",
        "PERSIST k\n",
        "RENAME k l\n",
        "RENAMENX l k\n",
        "COPY k l\n",
        "SETRANGE k ",
        "GETRANGE k ",
        "STRLEN k\n",
        "DELIFEQ k v\n",
        "SCAN ",
        "KEYS *\n",
        "DBSIZE\n",
        "FLUSHALL\n",
        "MULTI\n",
        "EXEC\n",
        "DISCARD\n",
        "WATCH k\n",
        "UNWATCH\n",
        "HELLO 3\n",
        "RESET\n",
        "PING\n",
        "ECHO ",
        "CLIENT REPLY ",
        "CLIENT LIST\n",
        "COMMAND DOCS ",
        "INFO\n",
        "CONFIG GET *\n",
        " NX",
        " XX",
        " GET",
        " EX 10",
        " PX ",
        " KEEPTTL",
        " IFEQ v",
        " EXAT 1700000100",
        " GT",
        " LT",
        " MATCH k*",
        " COUNT 1",
        " REPLACE",
        " 0",
        " 1",
        " -1",
        " 9223372036854775807",
        " k",
        " l",
        " n",
        "\n",
        "\r\n",
        "*3\r\n",
        "*1\r\n",
        "$3\r\nSET\r\n",
        "$1\r\nk\r\n",
        "$0\r\n\r\n",
        "\"",
        "'",
    ];
    let seeds = [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        "SET k v\nPEXPIREAT k 9223372036854775807\nPTTL k\n",
        "SET k v EX 10\nINCR n\nAPPEND k w\nGET k\nTTL k\nRENAME k l\nMGET k l n\n",
        "WATCH k\nMULTI\nSET k 1\nINCR k\nGET k\nEXEC\nDEL k n\n",
        "HELLO 3 SETNAME me\nMSET a 1 b 2 c 3\nSCAN 0 COUNT 2\nKEYS [ab]\nDBSIZE\nFLUSHALL\n",
        "XADD k * f vv\nGET k\nMGET k n\nGET n\nGET k\nSET k v\nGET k\n",
        "LPUSH k aa\nGET k\nAPPEND k w\nSADD n m\nGETSET n v\nSET n v\nLPOP k\n",
    ];
    let target =
        Target { words: &WORDS, ..Target::new("redis", seeds.map(|seed| seed.as_bytes().to_vec()).into(), 5_000) };
    fuzz(&target, |input| {
        let whole = replies(input, input.len());
        for piece in [1, 7] {
            let pieces = replies(input, piece);
            let whole = String::from_utf8_lossy(&whole);
            let pieces = String::from_utf8_lossy(&pieces);
            assert_eq!(pieces, whole, "in pieces of {piece} bytes");
        }
        // The kinds of the replies, and the first words of errors.
        let whole = String::from_utf8_lossy(&whole);
        let kinds = whole.lines().map(|line| match line.strip_prefix('-') {
            Some(error) => error.split(' ').take(4).collect::<Vec<_>>().join(" "),
            None => line.chars().take(1).collect(),
        });
        kinds.collect::<Vec<_>>().join(" ")
    });
}
