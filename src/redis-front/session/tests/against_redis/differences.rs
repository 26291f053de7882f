//! Where Synod's replies differ from those of Redis 7.2, and why.

use synod_redis::testing::Difference::{self, Read, Write};

pub(super) const DIFFERENCES: &[Difference] = &[
    // Errors are text, so bytes in them that are not UTF-8 are replaced.
    Write("*", "*", "*\\\\xef\\\\xbf\\\\xbd*"),
    Write("*", "*got \\\\'\\\\x*", "*got \\\\'\\\\x*"),
    // Commands on all keys take several requests.
    Write("*", "+QUEUED", "-ERR Command not allowed inside a transaction"),
    // Redis rounds to 17 digits. Synod is exact, with 20 digits before the point and 17 after it.
    Write("INCRBYFLOAT *", "$\"????????????????*", "$\"????????????????*"),
    Write("INCRBYFLOAT *", "$*", "-ERR value is not a valid float"),
    Write("INCRBYFLOAT *", "$*", "-ERR increment would produce*"),
    // The same TTL ends some milliseconds later the second time.
    Write("*EXPIRE* [GLgl][Tt]*", ":?", ":?"),
    // Redis 7.2 does not check the arguments if the key is absent; later versions do.
    Read("BITCOUNT *", ":0", "-ERR *"),
    Read("BITPOS *", ":*", "-ERR *"),
    // Synod limits LCS to values of about 500 bytes each.
    Read("LCS *", "*", "-ERR the values are too long for LCS*"),
    // Redis keeps the form that a value had when it was changed.
    Read("OBJECT ENCODING *", "$*", "$*"),
    // The other nodes of a majority have every write.
    Read("WAIT 0 0", ":0", ":1"),
    // Redis counts a key that was set with a time in the past.
    Read("DBSIZE", ":*", ":*"),
    // Synod has no times after some 285,000 years.
    Read("*EXPIRETIME *", ":9*", ":9*"),
];
