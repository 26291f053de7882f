//! What a Redis script, transaction or command that handles a whole backlog costs another client.

use crate::background::beside;
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::{Figures, millis};
use crate::now;
use crate::redis::{Servers, ask, fill, read_replies, try_ask};
use crate::redis_server::connect;
use crate::settings::Settings;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

const WAIT: &str = "longest wait, ms";
/// Time after a unit in which its followers apply it, and in which a snapshot may begin.
const AFTERMATH: Duration = Duration::from_secs(2);

/// As Laravel's queue does with the jobs that are due.
const MOVE_JOBS: &str = "local due = redis.call('zrangebyscore', KEYS[1], '-inf', 1) \
    redis.call('zremrangebyrank', KEYS[1], 0, #due - 1) \
    for i = 1, #due, 100 do redis.call('rpush', KEYS[2], unpack(due, i, math.min(i + 99, #due))) end";
/// As BullMQ does with `removeOnComplete`.
const TRIM_JOBS: &str = "for _, id in ipairs(redis.call('zrevrange', KEYS[1], 0, -1)) do local job = 'job:' .. id \
    redis.call('hget', job, 'parentKey') \
    redis.call('del', job, job .. ':logs', job .. ':dependencies', job .. ':processed', job .. ':failed') end \
    redis.call('zremrangebyrank', KEYS[1], 0, -1)";

/// Writes the data for a unit of this many items. Returns the unit, and a command with its reply once the unit is done.
type Prepare = fn(SocketAddr, usize) -> (String, &'static str, usize);

/// A name, the number of items at full size, and the unit.
const UNITS: [(&str, usize, Prepare); 4] = [
    ("a script moves N jobs of 1 KB", 50_000, |address, jobs| {
        fill(address, ("ZADD delayed", "1 ELEMENT", 10), jobs, 1000);
        (format!("EVAL \"{MOVE_JOBS}\" 2 delayed queue"), "LLEN queue", jobs)
    }),
    ("a transaction sets N keys of 100 bytes", 200_000, |_, keys| {
        let sets: String = (0..keys).map(|key| format!("SET user:{key} {key:0100}\n")).collect();
        (format!("MULTI\n{sets}EXEC"), "EXISTS user:0", 1)
    }),
    ("ZUNIONSTORE stores N short members", 500_000, |address, members| {
        fill(address, ("ZADD monday", "NUMBER early:NUMBER", 100), members / 2, 0);
        fill(address, ("ZADD tuesday", "NUMBER late:NUMBER", 100), members - members / 2, 0);
        ("ZUNIONSTORE week 2 monday tuesday".into(), "ZCARD week", members)
    }),
    ("a script trims N job hashes", 50_000, |address, jobs| {
        let fields =
            "job:NUMBER name send data ELEMENT opts {} timestamp 1 processedOn 2 finishedOn 3 returnvalue null";
        fill(address, ("HSET", fields, 1), jobs, 100);
        fill(address, ("ZADD completed", "NUMBER NUMBER", 100), jobs, 0);
        (format!("EVAL \"{TRIM_JOBS}\" 1 completed"), "EXISTS completed job:0", 0)
    }),
];

pub(crate) fn large_units(settings: &Settings, driver: &mut Driver) {
    for (name, items, prepare) in UNITS {
        let items = (items as f64 * settings.scale).ceil() as usize;
        let name = name.replace(" N ", &format!(" {items} "));
        let (subjects, row) = (&mut [("Synod", 0), ("Redis", 1)], (name.as_str(), &[("Redis", AtMost(3.0))][..]));
        let measured = driver.row(settings.rounds_or(3), subjects, row, |subject| {
            // New servers, so that no round inherits the data of another.
            let mut servers = Servers::start(settings);
            let (address, ballot) = (servers.subjects[*subject].1, servers.cluster.ballot());
            let figures = measure(address, prepare(address, items));
            figures.and("elections", f64::from(*subject == 0 && servers.cluster.ballot() != ballot))
        });
        for (figure, most) in [(WAIT, 2000.0), ("errors", 0.0), ("elections", 0.0), ("unit failed", 0.0)] {
            driver.check(format!("{name}, worst round: {figure}"), measured.spread(figure).max(), AtMost(most));
        }
    }
}

/// Runs the unit while a bystander writes and reads a key of its own in turn.
fn measure(address: SocketAddr, (unit, check, expected): (String, &str, usize)) -> Figures {
    let (socket, bystander, mut errors) = (connect(address), connect(address), 0);
    let mut commands = ["SET bystander 1", "GET bystander"].into_iter().cycle();
    let request = || errors += u32::from(try_ask(&bystander, commands.next().expect("it cycles")).is_err());
    let run_unit = || {
        let begun = now();
        // A transaction's QUEUED replies must be read while its commands are sent.
        let (_, replies) =
            beside(|_| (&socket).write_all(format!("{unit}\nECHO end\n").as_bytes()), || read_replies(&socket));
        let took = begun.elapsed();
        std::thread::sleep(AFTERMATH);
        (replies.err(), took)
    };
    let (waits, (refusal, took)) = beside(|work| work.probe(Duration::from_millis(1), request), run_unit);
    match &refusal {
        Some(error) => eprintln!("the unit has failed: {error}"),
        None => assert!(ask(&socket, check).starts_with(&format!(":{expected}\r\n")), "{check} is not {expected}"),
    }
    let figures = Figures::of(WAIT, waits.at(1.0)).and("errors", errors.into());
    figures.and("unit, ms", millis(took)).and("unit failed", refusal.is_some().into())
}
