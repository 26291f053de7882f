//! Random requests from a [`Grammar`] of each command, some of them damaged.

use crate::testing::Grammar;
use fastrand::Rng;

const GRAMMAR: Grammar = Grammar(&[
    // The keys of each type. `zl` has only equal scores.
    ("%K", "p1|p2|h1|h2|s1|s2|s3|l1|l2|z1|z2|zl|x1|x2|w_a|w_1|o_b|o_2"),
    ("%H", "h1|h1|h2"),
    ("%S", "s1|s1|s2|s3"),
    ("%L", "l1|l1|l2"),
    ("%Z", "z1|z1|z2"),
    ("%ZS", "z1|z2|zl|s1|s2"),
    ("%C", "l1|l2|l2|s1|s3|z1"),
    ("%P", "p1|p1|p2|w_a"),
    ("%X", "x1|x1|x1|x2"),
    ("%m", "a|a|b|b|c|d|e|ab|1|2|10|-3|''|é"),
    ("%v", "a|b|1|-7|2.5|1e3|''|9223372036854775807"),
    ("%int", "0|1|2|3|10|-3|5"),
    ("%i", "0|0|1|2|3|5|-1|-1|-2|-4|100|-100"),
    ("%n", "0|1|1|2|3|5|100"),
    ("%f", "0.5|-1.25|3|1e2|0.1|inf"),
    ("%score", "0|1|1|2|3|-1|1.5|0.1|-2.75|1e20|1e-7|0.00012345678|inf|-inf|+inf|0x10"),
    ("%bound", "-inf|-inf|+inf|+inf|0|1|(1|2|(2|3|(0|1.5|-1|(-inf|(inf|(|''"),
    ("%lex", "-|-|+|+|[a|(a|[b|(b|[c|(d|[|(|[ab|[2"),
    ("%end", "LEFT|RIGHT|left"),
    ("%wait", "0|1|0.5"),
    ("%glob", "*|a*|?|[a-c]|*b"),
    ("%id", "0|1|1-1|2|2-1|3|4|5|6|7-1|8|9"),
    ("%new", "1-*|2-*|3-*|4-*|5-*|6|7-*|8-*|9-*|9-*|9-*|2-1|0-*|0-0"),
    ("%from", "-|-|-|0|2|(2|3-0|(1-1|5|+"),
    ("%to", "+|+|+|3|(4|7-1|(9-1|9|-"),
    ("%g", "g|g|g|g|gg"),
    ("%c", "ann|bob|an"),
    ("%idle", "0|0|50000|500000"),
]);

/// Words that damage a request.
const JUNK: &str = "''|x|-1|0|1|2|+1|01|1.0|nan|1e999|9223372036854775807|-9223372036854775808|9223372036854775808|(|-|+|$|>|~|\
                    18446744073709551615-18446744073709551615|COUNT|LIMIT|WITHSCORES|NX|REV|NOACK|h1|s1|l1|z1|x1|w_a";

/// The forms by type. Those that add data are listed several times.
pub(super) const FAMILIES: [&str; 7] = [
    "HSET %H { %m %v }
     HSET %H { %m %int }
     HMSET %H { %m %v }
     HSETNX %H %m %v
     HGET|HEXISTS|HSTRLEN %H %m
     HMGET|HDEL %H { %m }
     HLEN|HKEYS|HVALS|HGETALL %H
     HINCRBY %H %m %i
     HINCRBYFLOAT %H %m %f
     HRANDFIELD %H [ %i [ WITHVALUES ] ]
     HSCAN %H 0 [ MATCH %glob ] [ COUNT %n ]",
    "SADD %S { %m }
     SADD %S { %m } { %m }
     SADD s3 { %int }
     SREM|SMISMEMBER %S { %m }
     SISMEMBER %S %m
     SCARD|SMEMBERS %S
     SMOVE %S %S %m
     SPOP %S [ %n ]
     SRANDMEMBER %S [ %i ]
     SINTER|SUNION|SDIFF { %S }
     SINTERSTORE|SUNIONSTORE|SDIFFSTORE %S { %S }
     SINTERCARD %count { %S } [ LIMIT %n ]
     SSCAN %S 0 [ MATCH %glob ] COUNT 100",
    "LPUSH|RPUSH %L { %m }
     LPUSH|RPUSH %L { %m } { %m }
     LPUSH|RPUSH|LPUSHX|RPUSHX %L { %m }
     LPOP|RPOP %L [ %n ]
     LLEN %L
     LINDEX %L %i
     LSET|LREM %L %i %m
     LRANGE|LRANGE|LTRIM %L %i %i
     LINSERT %L BEFORE|AFTER %m %m
     LINSERT %L BEFORE|AFTER a|b %m
     LPOS %L %m [ RANK %i ] [ COUNT %n ] [ MAXLEN %n ]
     LMOVE %L %L %end %end
     RPOPLPUSH %L %L
     LMPOP %count { %L } %end [ COUNT %n ]
     BLPOP|BRPOP { %L } %wait
     BLMOVE %L %L %end %end %wait
     BRPOPLPUSH %L %L %wait
     BLMPOP %wait %count { %L } %end [ COUNT %n ]",
    "ZADD %Z { %score %m } { %score %m }
     ZADD %Z { %score %m } { %score %m }
     ZADD %Z [ NX|XX ] [ GT|LT ] [ CH ] { %score %m }
     ZADD %Z [ NX|XX|GT|LT ] INCR %score %m
     ZADD zl { 0 %m } { 0 %m }
     SADD %S { %m }
     ZINCRBY %Z %score %m
     ZREM|ZMSCORE %Z { %m }
     ZSCORE|ZRANK|ZREVRANK %Z %m
     ZRANK|ZREVRANK %Z %m WITHSCORE
     ZCARD %Z
     ZCOUNT|ZREMRANGEBYSCORE %Z %bound %bound
     ZLEXCOUNT|ZREMRANGEBYLEX zl %lex %lex
     ZREMRANGEBYRANK %Z %i %i
     ZRANGE|ZREVRANGE %Z %i %i [ WITHSCORES ]
     ZRANGE %Z %i %i REV [ LIMIT %i %i ]
     ZRANGE %Z %bound %bound BYSCORE [ REV ] [ LIMIT %i %i ] [ WITHSCORES ]
     ZRANGE zl %lex %lex BYLEX [ REV ] [ LIMIT %i %i ]
     ZRANGEBYSCORE|ZREVRANGEBYSCORE %Z %bound %bound [ WITHSCORES ] [ LIMIT %i %i ]
     ZRANGEBYLEX|ZREVRANGEBYLEX zl %lex %lex [ LIMIT %i %i ]
     ZRANGESTORE %Z %Z %i %i [ REV ]
     ZRANGESTORE %Z %Z %bound %bound BYSCORE [ REV ] [ LIMIT %i %i ]
     ZPOPMIN|ZPOPMAX %Z [ %n ]
     BZPOPMIN|BZPOPMAX { %Z } %wait
     ZMPOP %count { %Z } MIN|MAX [ COUNT %n ]
     BZMPOP %wait %count { %Z } MIN|MAX [ COUNT %n ]
     ZRANDMEMBER %Z [ %i [ WITHSCORES ] ]
     ZUNION|ZINTER|ZDIFF %count { %ZS } [ WITHSCORES ]
     ZUNION|ZINTER 2 %ZS %ZS [ WEIGHTS %score %score ] [ AGGREGATE SUM|MIN|MAX ] WITHSCORES
     ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE %Z %count { %ZS }
     ZUNIONSTORE|ZINTERSTORE %Z 2 %ZS %ZS [ WEIGHTS %score %score ] [ AGGREGATE SUM|MIN|MAX ]
     ZINTERCARD %count { %ZS } [ LIMIT %n ]
     ZSCAN %Z 0 [ MATCH %glob ] COUNT 100",
    "XADD %X %new { %m %v }
     XADD %X %new { %m %v }
     XADD %X %new %m %v
     XADD %X [ NOMKSTREAM ] [ MAXLEN [ =|~ ] %n ] %new %m %v
     XADD %X MINID [ = ] %id %new %m %v
     XTRIM %X MAXLEN [ =|~ ] %n [ LIMIT %n ]
     XTRIM %X MINID [ = ] %id
     XDEL %X { %id }
     XLEN %X
     XRANGE %X %from %to [ COUNT %n ]
     XREVRANGE %X %to %from [ COUNT %n ]
     XSETID %X %id [ ENTRIESADDED %n ] [ MAXDELETEDID %id ]
     XREAD [ COUNT %n ] [ BLOCK %n ] STREAMS %X %id|$
     XREAD [ COUNT %n ] STREAMS %X %X %id %id|$
     XGROUP CREATE %X %g 0|0|$|%id [ MKSTREAM ] [ ENTRIESREAD %i ]
     XGROUP CREATE %X %g 0 MKSTREAM
     XGROUP SETID %X %g 0|$|%id [ ENTRIESREAD %i ]
     XGROUP CREATECONSUMER|DELCONSUMER %X %g %c
     XGROUP DESTROY %X g|gg|gg|gg
     XREADGROUP GROUP %g %c [ COUNT %n ] STREAMS %X >
     XREADGROUP GROUP %g %c [ COUNT %n ] [ BLOCK %n ] [ NOACK ] STREAMS %X >|>|0|%id
     XREADGROUP GROUP %g %c [ COUNT %n ] STREAMS %X %X >|0 >|0
     XACK %X %g { %id }
     XPENDING %X %g [ [ IDLE %idle ] %from %to %n [ %c ] ]
     XCLAIM %X %g %c %idle { %id } [ IDLE 100000 ] [ RETRYCOUNT %n ] [ FORCE ] [ JUSTID ] [ LASTID %id ]
     XCLAIM %X %g %c %idle { %id } [ TIME 1000|99999999999999 ]
     XAUTOCLAIM %X %g %c %idle %from [ COUNT %n ] [ JUSTID ]
     XINFO STREAM %X [ FULL [ COUNT %i ] ]
     XINFO GROUPS %X
     XINFO CONSUMERS %X %g",
    "RPUSH l1 { %m }
     RPUSH l2 { %int }
     SADD s1 { %m }
     SADD s3 { %int }
     ZADD z1 { %score %m }
     SET w_a|w_1 %int|%f
     HSET o_b|o_2 f %int
     SORT|SORT_RO %C [ LIMIT %i %i ] [ ASC|DESC ] [ ALPHA ]
     SORT|SORT_RO %C BY w_*|o_*->f|nosort [ LIMIT %i %i ] [ DESC ] [ ALPHA ] [ { GET #|w_*|o_*->f|o_*->|x } ]
     SORT %C [ BY w_*|nosort ] [ GET #|w_* ] [ DESC ] [ ALPHA ] STORE %L",
    "PFADD %P [ { %m } { %score } ]
     PFADD %P { %id } { %bound }
     PFCOUNT { %P }
     PFMERGE %P [ { %P } ]
     GET|DEL %P",
];

/// Commands on keys of any type.
const GENERIC: &str = "TYPE|DEL|EXISTS|PERSIST|GET|STRLEN|INCR %K
     EXPIRE %K 100000
     EXPIRE %K 100000
     RENAME|RENAMENX|COPY %K %K
     SET %K 1 [ NX|GET ]
     RESTORE %K %i %v [ REPLACE ] [ ABSTTL ] [ IDLETIME|FREQ %i ] [ FREQ %i ]
     MGET %K %K";

/// The next request of the sequence with this seed, as a line. Most of a sequence is from one family.
pub(super) fn of_sequence(rng: &mut Rng, seed: u64) -> String {
    let own = seed as usize % FAMILIES.len();
    let other = rng.usize(..FAMILIES.len());
    let family = FAMILIES[if rng.u8(..10) == 0 { other } else { own }];
    let forms = if rng.u8(..25) == 0 { GENERIC } else { family };
    let words = GRAMMAR.request(rng, forms);
    sometimes_damaged(rng, words, JUNK)
}

/// The words as a line. One line in eight lacks some of them, or has one of the choices in `junk`.
pub(super) fn sometimes_damaged(rng: &mut Rng, mut words: Vec<String>, junk: &str) -> String {
    if rng.u8(..8) == 0 {
        let at = rng.usize(1..words.len());
        let junk = GRAMMAR.choose(rng, junk);
        match rng.u8(..5) {
            0 => drop(words.remove(at)),
            1 => words.truncate(at),
            2 => words.insert(at + 1, junk),
            _ => words[at] = junk,
        }
    }
    words.join(" ")
}
