//! Random commands from a [`Grammar`], with options and edge numbers, and random bytes.

use fastrand::Rng;
use synod_redis::testing::Grammar;

const GRAMMAR: Grammar = Grammar(&[
    ("%k", "a|b|c|d"),
    (
        "%v",
        "''|v|hello|0|1|-5|10|007|+1|1.|.5|3.25|-0|1e2|ohmytext|mynewtext|9223372036854775807|\
         -9223372036854775808",
    ),
    ("%n", "0|1|-1|2|-3|5|100|x|''|+5|9223372036854775807|-9223372036854775808|99999999999999999999"),
    ("%ms", "0|-1|x|100000|9223372036854775807"),
    ("%set", "NX|xx|GET|KEEPTTL|PERSIST|EX 100|EX 2|px 100000|PX 2000|EXAT 9999999999|PXAT 1|EX 0|PX x|EX|junk"),
    ("%expire", "NX|XX|gt|LT|junk"),
    ("%scan", "MATCH *|MATCH [ab]|COUNT 100|count 1000|COUNT 0|COUNT x|TYPE string|TYPE list|MATCH"),
    ("%lcs", "LEN|IDX|WITHMATCHLEN|MINMATCHLEN 2|MINMATCHLEN x|junk"),
    ("%bit", "0|1|7|8|9|23|-1|x|4095|134217728|99999999999"),
    ("%unit", "BYTE|bit|BIT|junk"),
    (
        "%field",
        "GET u8 0|GET i5 3|GET u64 0|GET i64 1|SET u8 0 255|SET i8 #1 -100|SET u4 2 -1|SET i64 0 x|\
         INCRBY u2 100 1|INCRBY i8 0 100|INCRBY u8 #2 -7|INCRBY u63 1 9223372036854775807|OVERFLOW SAT|\
         overflow fail|OVERFLOW WRAP|OVERFLOW junk|GET|junk",
    ),
    ("%op", "AND|or|XOR|NOT|junk"),
    ("%z", "0|1|2|x"),
    ("%glob", "*|a|?|[a-c]|[^a]|\\a|x*"),
    ("%hello", "SETNAME a|junk"),
    (
        "%fixed",
        "DBSIZE|FLUSHALL|FLUSHDB SYNC|FLUSHALL junk|SCAN x|CLIENT GETNAME|CLIENT NONSENSE|CLIENT|AUTH default v|RESET|\
         TYPE|GET|SET a|MSET a 1 b|NONSENSE|HGETALL a|CLUSTER INFO|READONLY|SCRIPT NONSENSE|OBJECT|UNSUBSCRIBE|\
         CONFIG GET databases|CONFIG GET save databases|WAIT 0 0|WAIT x 0|WAIT 0 -1",
    ),
]);

/// No form is a wrong user and password: within a pipeline, Redis 7.2 sends no reply to that.
const FORMS: &str = "GET|GET|GETDEL|STRLEN|INCR|DECR|TYPE %k
    SET|SETNX|GETSET|APPEND|INCRBYFLOAT %k %v
    SET %k %v [ GET ] [ %set ]
    SET %k %v { %set }
    SETEX %k %n|100 %v
    PSETEX %k %ms %v
    GETEX %k [ { %set } ]
    MGET|DEL|UNLINK|EXISTS|TOUCH { %k }
    MSET|MSETNX { %k %v }
    GETRANGE|SUBSTR %k %n %n
    SETRANGE %k %n|16777216 %v
    INCRBY|DECRBY|INCRBYFLOAT %k %n
    RENAME|RENAMENX %k %k
    COPY %k %k [ REPLACE ] [ DB %z ]
    EXPIRE %k %n|%n|2 [ { %expire } ]
    PEXPIRE %k 50000 %expire
    EXPIREAT %k 9999999999 %expire
    PEXPIREAT %k 1|%n
    TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST %k
    OBJECT ENCODING %k
    SETBIT %k %bit %z|1
    GETBIT %k %bit
    BITCOUNT %k [ %n %n [ %unit ] ]
    BITPOS %k %z [ %n [ %n [ %unit ] ] ]
    BITOP %op %k { %k }
    BITFIELD|BITFIELD|BITFIELD_RO %k { %field }
    LCS %k %k [ { %lcs } ]
    SCAN 0 [ COUNT 100 [ { %scan } ] ]
    KEYS %glob
    MULTI
    EXEC|EXEC|EXEC|EXEC|DISCARD|UNWATCH
    WATCH { %k }
    PING|ECHO [ { %v } ]
    AUTH [ %v [ %v %v ] ]
    PUNSUBSCRIBE %v
    SELECT %z
    CLIENT SETNAME %v
    HELLO [ 2|3|3|4|x [ %hello ] ]
    SCRIPT EXISTS %v
    EVALSHA %v 0|%n [ %k ]
    LPUSH|NONSENSE %k %v
    %fixed
    %fixed
    %fixed";

pub(super) fn command(rng: &mut Rng) -> String {
    GRAMMAR.request(rng, FORMS).join(" ")
}

/// Parts of requests, most of them wrong.
const PIECES: &str = "PING\r\n|ping\n|GET a\r\n|SET a 'x y'\r\n|SET a \"\\x41\\n\"\r\n|\r\n|\n|  \r\n|\"a\r\n\
    |'a'b\r\n|*1\r\n$4\r\nPING\r\n|*2\r\n$3\r\nGET\r\n$1\r\na\r\n|*0\r\n|*-1\r\n|*-5\r\n|*x\r\n\
    |*\r\n|*1 \r\n|*01\r\n|*99999999999\r\n|*1\r\n|*2\r\n|$4\r\n|$-1\r\n|$x\r\n|$\r\n\
    |$536870913\r\n|$0\r\n\r\n|:1\r\n|+OK\r\n|PING|é\r\n|*1\r\n+PING\r\n";

/// Some bytes that may be no requests, and the last ones of their connection.
pub(super) fn garbage(rng: &mut Rng) -> Vec<u8> {
    let count = rng.usize(1..5);
    let pieces = (0..count).map(|_| GRAMMAR.choose(rng, PIECES));
    let mut bytes = pieces.collect::<String>().into_bytes();
    if rng.u8(0..4) == 0 {
        let place = rng.usize(0..bytes.len());
        bytes[place] = rng.u8(b' '..=b'~');
    }
    bytes
}
