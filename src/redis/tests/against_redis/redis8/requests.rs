//! Random requests for the commands of Redis 8, mixed with the older commands on the same keys.

use super::super::requests::sometimes_damaged;
use crate::testing::Grammar;
use fastrand::Rng;

/// Each `^` becomes a random digit, so that distances and TTLs differ. A `,` separates two words.
const GRAMMAR: Grammar = Grammar(&[
    ("%H", "h1|h1|h1|h2"),
    ("%f", "a|a|b|b|c|d|1|''|é"),
    ("%v", "a|1|-7|2.5|''"),
    ("%if", "NX|XX|GT|LT"),
    ("%s", "1^^0|1^^0|3^^0|3^^0|0"),
    ("%ms", "2^^0000|2^^0000|2^^0000|0"),
    ("%date", "4102444800|4102444800|4102444900|1000"),
    ("%date_ms", "4102444800000|4102444800001|4102444899999|70368744177663|70368744177664|1000"),
    ("%G", "g1|g1|g1|g2"),
    ("%m", "a|a|b|b|c|d|e|f|g|h|i|''"),
    ("%place", "2.3^^^^,48.8^^^^|2.3^^^^,48.8^^^^|%edge|%edge|%far"),
    ("%edge", "179.9^^^^,0.0^^^^|-179.9^^^^,-0.0^^^^|0.00^^^^,-0.00^^^^|^^.^^^,84.^^^|-17^.^^^,85.04^^|^.^^^,-84.^^^"),
    ("%far", "^^.^^^,^^.^^^|-1^^.^^^,-^.^^^"),
    ("%size", "0|^.^|^^|^^^|^^^^|^^^^|^^^^^"),
    ("%unit", "km|km|KM|m|mi|ft"),
    ("%order", "ASC|DESC|COUNT,2|COUNT,3,DESC|COUNT,100,ANY|ANY,ASC,COUNT,100"),
    ("%with", "WITHDIST|WITHCOORD|WITHHASH"),
    ("%X", "x1|x1|x2"),
]);

const JUNK: &str = "''|x|-1|0|1|2|1.5|nan|9223372036854775807|FIELDS|NX|FNX|PERSIST|COUNT|ANY|WITHDIST|h1|g1|x1";

const FAMILIES: [&str; 5] = [HASHES, PLACES, HASHES, STREAMS, PLACES];

const HASHES: &str = "HSET|HSET|HMSET %H { %f %v }
     HSETEX %H [ FNX|FXX ] [ KEEPTTL ] FIELDS %count { %f %v }
     HSETEX %H [ FNX|FXX ] EX %s FIELDS %count { %f %v }
     HSETEX %H PX %ms [ FNX|FXX ] FIELDS %count { %f %v }
     HSETEX %H EXAT %date FIELDS %count { %f %v }
     HSETEX %H PXAT %date_ms FIELDS %count { %f %v }
     HEXPIRE %H %s [ %if ] FIELDS %count { %f }
     HPEXPIRE %H %ms [ %if ] FIELDS %count { %f }
     HEXPIREAT %H %date [ %if ] FIELDS %count { %f }
     HPEXPIREAT %H %date_ms [ %if ] FIELDS %count { %f }
     HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME %H FIELDS %count { %f }
     HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME %H FIELDS 4 a b c d
     HPERSIST|HGETDEL %H FIELDS %count { %f }
     HGETEX %H [ PERSIST ] FIELDS %count { %f }
     HGETEX %H EX,1^^0|PX,2^^0000|EXAT,4102444800|PXAT,4102444800001|EX,0|PXAT,1000 FIELDS %count { %f }
     HSETNX|HINCRBY|HINCRBYFLOAT %H %f 3
     HGET|HEXISTS|HSTRLEN %H %f
     HMGET|HDEL %H { %f }
     HLEN|HKEYS|HVALS|HGETALL %H
     HRANDFIELD %H [ 1|2|100|-3 [ WITHVALUES ] ]
     HSCAN %H 0 [ MATCH a*|? ] [ NOVALUES ] COUNT 100
     TYPE|EXISTS|PERSIST|TTL|GET|SCARD|DEL|UNLINK %H
     RENAME|RENAMENX|COPY %H %H
     COPY,h1,h2,REPLACE|EXPIRE,h1,100000|SCAN,0,TYPE,hash,COUNT,100|RPUSH,l1,1,2
     SORT l1 BY nosort { GET h*->a|h*->b }";

const PLACES: &str = "GEOADD %G { %place %m } { %place %m }
     GEOADD %G { %place %m } { %place %m }
     GEOADD %G [ NX|XX ] [ CH ] { %place %m }
     GEOPOS|GEOHASH|ZMSCORE %G [ { %m } ]
     GEODIST %G %m %m [ %unit ]
     GEORADIUS|GEORADIUS_RO %G %place %size %unit [ { %with } ] [ %order ]
     GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO %G %m %size %unit [ %order ] [ { %with } ]
     GEORADIUS|GEORADIUS|GEORADIUS_RO %G %place %size %unit [ %order ] STORE,g2|STOREDIST,distances
     GEORADIUSBYMEMBER %G %m %size %unit { STORE,g2|STOREDIST,distances } [ %order ]
     GEOSEARCH %G FROMLONLAT %place BYRADIUS %size %unit [ %order ] [ { %with } ]
     GEOSEARCH %G BYBOX %size %size %unit FROMLONLAT %place [ %order ] [ { %with } ]
     GEOSEARCH %G { FROMMEMBER,a|FROMLONLAT,2.3,48.8 } { BYRADIUS,^^,km|BYBOX,^^,^^,km }
     GEOSEARCHSTORE %G %G FROMMEMBER %m BYBOX %size %size %unit [ %order ]
     GEOSEARCHSTORE distances %G FROMLONLAT %place BYRADIUS %size %unit [ %order ] STOREDIST
     EXPIRE g2 100000";

const STREAMS: &str = "XADD %X ^-* %f %v
     XADD %X 9-* %f %v
     XDEL %X { ^|9-^ }
     DEL %X
     XREAD [ COUNT 0|1|5 ] [ BLOCK 1 ] STREAMS %X +
     XREAD [ COUNT 2 ] STREAMS %X %X +|0|$ +|0";

/// The next request of the sequence with this seed, as a line. Most of a sequence is from one family.
pub(super) fn of_sequence(rng: &mut Rng, seed: u64) -> String {
    // The last digit of the seed chooses the protocol.
    let family = if rng.u8(..10) == 0 { rng.usize(..) } else { seed as usize / 10 };
    let line = GRAMMAR.request(rng, FAMILIES[family % FAMILIES.len()]).join(",");
    let line = String::from_iter(line.chars().map(|sign| if sign == '^' { rng.digit(10) } else { sign }));
    sometimes_damaged(rng, line.split(',').map(String::from).collect(), JUNK)
}
