//! The events of keyspace notifications. The log holds their codes, so a code never changes its meaning.

/// What a command did to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the events of Redis have these names")]
#[repr(u8)]
pub enum Event {
    Del = 1,
    Expire = 2,
    Persist = 3,
    RenameFrom = 4,
    RenameTo = 5,
    MoveFrom = 6,
    MoveTo = 7,
    CopyTo = 8,
    Set = 9,
    Setrange = 10,
    Incrby = 11,
    Incrbyfloat = 12,
    Append = 13,
    Setbit = 14,
    Lpush = 15,
    Rpush = 16,
    Lpop = 17,
    Rpop = 18,
    Linsert = 19,
    Lset = 20,
    Lrem = 21,
    Ltrim = 22,
    Sortstore = 23,
    Sadd = 24,
    Srem = 25,
    Spop = 26,
    Sinterstore = 27,
    Sunionstore = 28,
    Sdiffstore = 29,
    Hset = 30,
    Hdel = 31,
    Hincrby = 32,
    Hincrbyfloat = 33,
    Zadd = 34,
    Zincr = 35,
    Zrem = 36,
    Zremrangebyscore = 37,
    Zremrangebyrank = 38,
    Zremrangebylex = 39,
    Zpopmin = 40,
    Zpopmax = 41,
    Zinterstore = 42,
    Zunionstore = 43,
    Zdiffstore = 44,
    Zrangestore = 45,
    Xadd = 46,
    Xtrim = 47,
    Xdel = 48,
    Xsetid = 49,
    XgroupCreate = 50,
    XgroupSetid = 51,
    XgroupDestroy = 52,
    XgroupCreateconsumer = 53,
    XgroupDelconsumer = 54,
    New = 55,
    Restore = 56,
    Pfadd = 57,
    /// FLUSHDB or FLUSHALL, for tracking clients. It names no real key, and no setting reports it to subscribers.
    Flush = 58,
    Hexpire = 59,
    Hpersist = 60,
    Hexpired = 61,
    Georadiusstore = 62,
    Geosearchstore = 63,
}

/// Each event with its name and its class in `notify-keyspace-events`, in the order of the codes.
const EVENTS: &[(Event, &str, u8)] = &[
    (Event::Del, "del", b'g'),
    (Event::Expire, "expire", b'g'),
    (Event::Persist, "persist", b'g'),
    (Event::RenameFrom, "rename_from", b'g'),
    (Event::RenameTo, "rename_to", b'g'),
    (Event::MoveFrom, "move_from", b'g'),
    (Event::MoveTo, "move_to", b'g'),
    (Event::CopyTo, "copy_to", b'g'),
    (Event::Set, "set", b'$'),
    (Event::Setrange, "setrange", b'$'),
    (Event::Incrby, "incrby", b'$'),
    (Event::Incrbyfloat, "incrbyfloat", b'$'),
    (Event::Append, "append", b'$'),
    (Event::Setbit, "setbit", b'$'),
    (Event::Lpush, "lpush", b'l'),
    (Event::Rpush, "rpush", b'l'),
    (Event::Lpop, "lpop", b'l'),
    (Event::Rpop, "rpop", b'l'),
    (Event::Linsert, "linsert", b'l'),
    (Event::Lset, "lset", b'l'),
    (Event::Lrem, "lrem", b'l'),
    (Event::Ltrim, "ltrim", b'l'),
    (Event::Sortstore, "sortstore", b'l'),
    (Event::Sadd, "sadd", b's'),
    (Event::Srem, "srem", b's'),
    (Event::Spop, "spop", b's'),
    (Event::Sinterstore, "sinterstore", b's'),
    (Event::Sunionstore, "sunionstore", b's'),
    (Event::Sdiffstore, "sdiffstore", b's'),
    (Event::Hset, "hset", b'h'),
    (Event::Hdel, "hdel", b'h'),
    (Event::Hincrby, "hincrby", b'h'),
    (Event::Hincrbyfloat, "hincrbyfloat", b'h'),
    (Event::Zadd, "zadd", b'z'),
    (Event::Zincr, "zincr", b'z'),
    (Event::Zrem, "zrem", b'z'),
    (Event::Zremrangebyscore, "zremrangebyscore", b'z'),
    (Event::Zremrangebyrank, "zremrangebyrank", b'z'),
    (Event::Zremrangebylex, "zremrangebylex", b'z'),
    (Event::Zpopmin, "zpopmin", b'z'),
    (Event::Zpopmax, "zpopmax", b'z'),
    (Event::Zinterstore, "zinterstore", b'z'),
    (Event::Zunionstore, "zunionstore", b'z'),
    (Event::Zdiffstore, "zdiffstore", b'z'),
    (Event::Zrangestore, "zrangestore", b'z'),
    (Event::Xadd, "xadd", b't'),
    (Event::Xtrim, "xtrim", b't'),
    (Event::Xdel, "xdel", b't'),
    (Event::Xsetid, "xsetid", b't'),
    (Event::XgroupCreate, "xgroup-create", b't'),
    (Event::XgroupSetid, "xgroup-setid", b't'),
    (Event::XgroupDestroy, "xgroup-destroy", b't'),
    (Event::XgroupCreateconsumer, "xgroup-createconsumer", b't'),
    (Event::XgroupDelconsumer, "xgroup-delconsumer", b't'),
    (Event::New, "new", b'n'),
    (Event::Restore, "restore", b'g'),
    (Event::Pfadd, "pfadd", b'$'),
    (Event::Flush, "flush", 0),
    (Event::Hexpire, "hexpire", b'h'),
    (Event::Hpersist, "hpersist", b'h'),
    (Event::Hexpired, "hexpired", b'h'),
    (Event::Georadiusstore, "georadiusstore", b'z'),
    (Event::Geosearchstore, "geosearchstore", b'z'),
];

impl Event {
    /// The event with this code; `None`: a newer build wrote it.
    pub fn from_code(code: u8) -> Option<Event> {
        EVENTS.get(usize::from(code).checked_sub(1)?).map(|row| row.0)
    }

    /// The name that subscribers see.
    pub fn name(self) -> &'static str {
        EVENTS[self as usize - 1].1
    }

    /// The letter that enables it in `notify-keyspace-events`.
    pub fn class(self) -> u8 {
        EVENTS[self as usize - 1].2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_the_order_of_the_codes() {
        for (event, name, _) in EVENTS {
            assert_eq!(Event::from_code(*event as u8).map(Event::name), Some(*name));
        }
        assert_eq!(Event::from_code(0), None);
    }
}
