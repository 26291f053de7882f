//! Scripts against the recorded replies of Redis, and scripts that try to exceed their bounds.

use super::{Clocks, sha1_hex};
use crate::Executor;
use crate::program::{Body, Outcome, Program, RedisUnit};
use crate::reply::Protocol;
use crate::rights::User;
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_engine::kv::testing::Programs;
use synod_engine::kv::{Overlay, Run, Terms};

#[derive(Default)]
struct Store {
    programs: Programs,
    executor: Executor,
    user: Option<User>,
    scripts: Vec<(Bytes, Bytes)>,
    /// Whether scripts have all the steps that they want. Their effects are then dropped.
    is_patient: bool,
}

impl Store {
    fn timed(clocks: Clocks) -> Store {
        let executor = Executor::new(crate::options::Options { clocks: Some(clocks), ..Default::default() });
        Store { executor, ..Store::default() }
    }

    fn outcome(&mut self, words: &[&str]) -> Outcome {
        let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let program = Program {
            reply_bytes_max: None,
            client: None,
            protocol: Protocol::Resp2,
            user: self.user.clone(),
            scripts: self.scripts.clone(),
            units: vec![RedisUnit { db: 0, body: Body::Command(words) }],
        };
        if self.is_patient {
            let log = &self.programs;
            let terms = Terms { unit_steps: 1 << 40, ..Terms::after(&log.state, log.now, 0) };
            return self.executor.run_program(&program, &mut Run::new(&log.state, Overlay::default(), terms)).remove(0);
        }
        self.programs.run(|view| self.executor.run_program(&program, view)).remove(0)
    }

    /// The reply, as `replies.txt` writes it.
    fn call(&mut self, words: &[&str]) -> String {
        let Outcome::Reply(reply) = self.outcome(words) else { panic!("no reply to {words:?}") };
        let shown = reply.iter().filter(|byte| **byte != b'\r').map(|byte| match byte {
            b'\n' => " ".into(),
            32..127 => char::from(*byte).to_string(),
            _ => format!("\\x{byte:02x}"),
        });
        shown.collect::<String>().trim_end().into()
    }

    fn eval(&mut self, script: &str) -> String {
        self.call(&["EVAL", script, "1", "key", "text"]).replace(&sha1_hex(script.as_bytes()), "SHA")
    }

    /// The script must end with this limit and without effect, also inside `pcall`.
    fn assert_ends(&mut self, script: &str, limit: &str) {
        let script = format!("redis.call('set', 'undone', 1) pcall(function() {script} end) return 1");
        let reply = self.eval(&script);
        assert!(reply.starts_with("-ERR nothing was done") && reply.contains(limit), "{script:.200}: {reply}");
        assert_eq!(self.eval("return redis.call('exists', 'undone')"), ":0");
    }
}

/// A coarse clock that changes at every reading.
fn tick() -> Duration {
    static TICKS: AtomicU64 = AtomicU64::new(1);
    Duration::from_nanos(TICKS.fetch_add(1, Ordering::Relaxed))
}

#[test]
fn replies_are_those_of_redis() {
    let mut store = Store::default();
    let mut lines = include_str!("replies.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("# "));
    let mut differences = String::new();
    while let Some((script, expected)) = lines.next().zip(lines.next()) {
        let reply = store.eval(&script.replace('¶', "\n"));
        if reply != expected.trim_start() {
            differences += &format!("{script}\n{expected}\n    {reply}\n");
        }
    }
    assert!(differences.is_empty(), "Redis, then Synod:\n{differences}");
}

/// A node runs on the main thread, which has twice this stack.
#[test]
fn memory_and_recursion_are_bounded() {
    let thread = std::thread::Builder::new().stack_size(4 << 20);
    thread.spawn(exceed_memory_and_recursion).unwrap().join().unwrap();
}

fn exceed_memory_and_recursion() {
    let mut store = Store::default();
    for (script, limit) in [
        ("return ('x'):rep(2^30)", "memory limit of 256 MiB"),
        ("local s = ('x'):rep(2^20):rep(160) return s .. s", "memory"),
        ("xpcall(function() return ('x'):rep(2^29) end, tostring)", "memory"),
        ("local s = ('x'):rep(2^20):rep(160) return cmsgpack.pack(s, s)", "memory"),
        ("local s, t = ('x'):rep(2^20), {} for i = 1, 257 do t[i] = s end redis.call('del', unpack(t))", "memory"),
        ("local function f() return 1 + f() end f()", "nested calls"),
        ("local function f() pcall(f) end f()", "nested calls"),
        ("local function f() ('x'):gsub('.', f) end f()", "nested calls"),
        ("cmsgpack.unpack(('\\145'):rep(10000))", "nested calls"),
    ] {
        store.assert_ends(script, limit);
    }
    // Collecting a full heap takes more steps than a script has by default.
    let unpacks = "local s, t = ('x'):rep(2^20):rep(252), {} local packed = '\\220\\48\\0' .. ('\\128'):rep(48 * 256) \
        for i = 1, 20 do t[i] = cmsgpack.unpack(packed) end return #s";
    Store { is_patient: true, ..Store::default() }.assert_ends(unpacks, "memory");
    assert!(store.eval("local t = {} t[1] = t return t").contains("nested calls or tables"));
    assert!(store.eval("local s = ('x'):rep(2^20):rep(40) return {s, s}").contains("64 MiB"));
    // The deepest native stack: a recursive library function below nearly all nested calls that are allowed.
    let deep = "local t = {} t.t = t local function f(n) if n == 0 then return cjson.encode(t) end \
        return (('x'):gsub('.', function() return f(n - 1) end)) end return f(190)";
    assert!(store.eval(deep).contains("excessive nesting"));
    for script in
        ["(".repeat(10_000), "{".repeat(10_000), "1+".repeat(10_000) + "1", "a".to_owned() + &".a".repeat(10_000)]
    {
        assert!(store.eval(&format!("return {script}")).starts_with("-ERR Error compiling script"));
    }
    let chains = |levels: usize, links: usize| {
        let chain = " and a".repeat(links) + ")";
        format!("local a return {}a{}", "(".repeat(levels), chain.repeat(levels))
    };
    assert!(store.eval(&chains(100, 800)).contains("too many syntax levels"));
    assert_eq!(store.eval(&chains(9, 100)), "$-1");
    let functions = "function() end,".repeat(2001);
    assert!(store.eval(&format!("return {{{functions}}}")).contains("2000 functions"));
    assert!(store.eval(&"a=1 ".repeat(70_000)).contains("limit of 200000 tokens"));
}

#[test]
fn garbage_does_not_count_however_many_scripts_are_loaded() {
    let mut store = Store::default();
    for script in 0..300 {
        let items: String = (0..200).map(|item| format!("'{script}:{item}',")).collect();
        assert_eq!(store.eval(&format!("return #{{{items}}}")), ":200");
    }
    let append = "local text, line = '', ('x'):rep(4000) for i = 1, 500 do text = text .. line end return #text";
    assert_eq!(store.eval(append), ":2000000");
}

#[test]
fn counted_steps_end_a_script() {
    let mut store = Store::default();
    store.assert_ends("while true do pcall(redis.log, redis.LOG_NOTICE, 'costly') end", "--redis-steps");
    store.assert_ends("return ('a'):rep(2^20):find('[' .. ('b'):rep(2^20) .. 'a]*c')", "steps");
    store.assert_ends("local s, t = ('1'):rep(2^20), {} for i = 1, 7000 do t[i] = s end math.max(unpack(t))", "steps");
    assert_eq!(store.eval("return ('a'):rep(2^18):find(('a'):rep(2^17) .. 'b', 1, true)"), "$-1");
    assert!(store.eval("return table.concat({1, 0.5, [2e9] = 1}, '', 2, 2e9)").contains("at index 3"));
}

/// Each reading of this clock takes 0.1 ms, so a script ends at about its 2,500th look at the budget.
#[test]
fn every_long_computation_looks_at_the_clock() {
    static READINGS: AtomicU64 = AtomicU64::new(0);
    let now = || Duration::from_micros(100 * READINGS.fetch_add(1, Ordering::Relaxed));
    let mut store = Store::timed(Clocks { wall: now, coarse: tick, cpu: now });
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(error, function() while true do end end)",
        "('a'):rep(300):find('.-.-.-.-b')",
        "('a'):rep(10000):gsub('.', string.upper)",
        "local t = {('ab'):rep(2000):byte(1, -1)} table.sort(t)",
        "local t = {('a'):rep(7000):byte(1, -1)} table.sort(t, rawequal)",
        "table.foreach({('a'):rep(7000):byte(1, -1)}, math.randomseed)",
        "local t = {} for i = 1, 40 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 16 do t = {t, t, t, t} end cmsgpack.pack(t)",
        "struct.size(('x'):rep(10000))",
        &format!("local s, x = ARGV[1] {}", "x=s<s ".repeat(12_000)),
    ] {
        store.assert_ends(&format!("do end; {script}"), "--redis-steps");
    }
    assert!(store.eval("local t = {} for i = 1, 40 do t = {t, t} end return t").contains("--redis-steps"));
}

#[test]
fn on_a_busy_machine_long_scripts_end_early_and_short_ones_finish() {
    static WALL: AtomicU64 = AtomicU64::new(0);
    static CPU: AtomicU64 = AtomicU64::new(0);
    let wall = || Duration::from_secs(WALL.fetch_add(1, Ordering::Relaxed));
    let cpu = || Duration::from_micros(10 * CPU.fetch_add(1, Ordering::Relaxed));
    let mut store = Store::timed(Clocks { wall, coarse: tick, cpu });
    assert_eq!(store.eval("for i = 1, 100 do end return 1"), ":1");
    store.assert_ends("for i = 1, 5000 do end", "--redis-steps");
}

#[test]
fn a_script_that_logs_in_a_loop_writes_a_hundred_lines_a_minute() {
    struct Lines(AtomicU64);
    impl log::Log for Lines {
        fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
            metadata.level() <= log::Level::Warn
        }
        fn log(&self, record: &log::Record<'_>) {
            let is_counted = record.args().to_string() == "script: again";
            self.0.fetch_add(is_counted.into(), Ordering::Relaxed);
        }
        fn flush(&self) {}
    }
    static LINES: Lines = Lines(AtomicU64::new(0));
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let mut store = Store::default();
    for (later_ms, lines) in [(0, 100), (30_000, 100), (30_000, 200)] {
        store.programs.unix_ms += later_ms;
        store.eval("for i = 1, 300 do redis.log(redis.LOG_DEBUG, 'hidden') redis.log(redis.LOG_WARNING, 'again') end");
        assert_eq!(LINES.0.load(Ordering::Relaxed), lines);
    }
}

#[test]
fn a_call_does_not_read_the_clock_for_each_word() {
    thread_local!(static READINGS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
    let clock = || {
        READINGS.set(READINGS.get() + 1);
        Duration::ZERO
    };
    let mut store = Store::timed(Clocks { wall: clock, coarse: clock, cpu: clock });
    let mut readings = |words: usize| {
        let call = [vec!["EVAL", "return redis.call('exists', unpack(ARGV))", "0"], vec!["k"; words]].concat();
        assert_eq!(store.call(&call), ":0");
        READINGS.take()
    };
    let few = readings(1).min(readings(1));
    let many = readings(2_000);
    assert!((few + 20..few + 100).contains(&many), "{few} readings for one word, {many} for 2,000");
}

#[test]
fn words_of_any_length_and_any_bytes_pass_through_a_script() {
    let mut store = crate::testing::Store::default();
    let lengths = (0..300).step_by(17).chain([256, 257, 5_000]);
    let words = lengths.flat_map(|length| [b'a' + length as u8 % 26, 0xff].map(|byte| Bytes::from(vec![byte; length])));
    let words: Vec<Bytes> = words.collect();
    let script = "for _, word in ipairs(ARGV) do redis.call('rpush', KEYS[1], word) end \
        redis.call('rpush', KEYS[1], unpack(ARGV)) redis.call('rpush', KEYS[1], -0.0, -7, 2^40, 1e15, 0.5, 5e18)";
    store.call([vec!["EVAL".into(), script.into(), "1".into(), "scripted".into()], words.clone()].concat());
    let numbers = crate::testing::words("0 -7 1099511627776 1000000000000000 0.5 5e+18");
    store.call([vec!["RPUSH".into(), "plain".into()], words.clone(), words, numbers].concat());
    assert_eq!(store.ask("LRANGE scripted 0 -1"), store.ask("LRANGE plain 0 -1"));
}

#[test]
fn work_that_ends_in_an_error_or_a_large_reply_is_counted() {
    let mut store = Store::default();
    let mut steps = |script: &str| {
        let body = Body::Command(vec!["eval".into(), script.to_owned().into(), "0".into()]);
        let units = vec![RedisUnit { db: 0, body }];
        let program = Program { units, ..Program::default() };
        let log = &store.programs;
        let terms = Terms { unit_steps: 200_000, ..Terms::after(&log.state, log.now, 0) };
        let mut run = Run::new(&log.state, Overlay::default(), terms);
        store.executor.run_program(&program, &mut run);
        run.finish().steps
    };
    assert!(steps("while true do end") >= 200_000);
    assert!(steps(&"x=1 ".repeat(10_000)) >= 750_000);
    assert!(steps(&"(".repeat(40_000)) >= 320_000);
    assert!(steps("return ('x'):rep(1e6)") >= steps("local s = ('x'):rep(1e6)") + 120_000);
}

#[test]
fn a_short_attempt_leaves_a_large_allocation_or_compilation_to_a_longer_one() {
    let mut store = Store::default();
    let mut finishes = |script: &str, steps| {
        let body = Body::Command(vec!["eval".into(), script.to_owned().into(), "0".into()]);
        let units = vec![RedisUnit { db: 0, body }];
        let program = Program { units, ..Program::default() };
        let log = &store.programs;
        let mut run = Run::new(&log.state, Overlay::default(), Terms::after(&log.state, log.now, 0));
        run.limit_attempt(steps);
        let outcomes = store.executor.run_program(&program, &mut run);
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Reply(":1\r\n".into())));
        !outcomes.is_empty()
    };
    assert!(finishes("return redis.call('incr', 'k')", 5_000));
    for script in [
        "local s = ('x'):rep(1e7) return 1",
        "pcall(string.rep, 'x', 1e7) return 1",
        &format!("return 1{}", " ".repeat(1_000)),
    ] {
        assert!(!finishes(script, 5_000) && finishes(script, 1_000_000), "{script}");
    }
}

#[test]
fn no_state_survives_a_script() {
    let mut store = Store::default();
    let changes = "cjson.encode_number_precision(2) redis.setresp(3) KEYS[1] = 'changed' error('x')";
    assert!(store.eval(changes).starts_with("-ERR user_script:1: x"));
    assert_eq!(store.eval("return {cjson.encode(0.125), false, KEYS[1]}"), "*3 $5 0.125 $-1 $3 key");
    let writable = "local seen, found = {}, {} local function visit(t, name) \
        if type(t) ~= 'table' or seen[t] then return end seen[t] = true \
        if pcall(rawset, t, 'x', 1) then found[#found + 1] = name end \
        visit(getmetatable(t), name) for k, v in pairs(t) do visit(v, k) end end \
        visit(_G, '_G') visit(getmetatable(''), 'strings') return found";
    assert_eq!(store.eval(writable), "*0");
}

#[test]
fn an_unknown_hash_asks_for_the_text_once() {
    let mut store = Store::default();
    let hash = sha1_hex(b"return 7");
    let call = ["EVALSHA", &hash.to_uppercase(), "0"];
    assert_eq!(store.outcome(&call), Outcome::NeedsScript(hash.clone().into()));
    store.scripts = vec![(hash.into(), "return 7".into())];
    assert_eq!(store.call(&call), ":7");
    store.scripts.clear();
    assert_eq!(store.call(&call), ":7");
    assert!(store.call(&["EVALSHA", "abc", "0"]).starts_with("-NOSCRIPT"));
    assert_eq!(store.call(&["EVAL", "", "-1"]), "-ERR Number of keys can't be negative");
    assert_eq!(store.call(&["EVAL", "", "1"]), "-ERR Number of keys can't be greater than number of args");
    let reply = store.call(&["EVAL_RO", "return redis.call('del', 'a')", "0"]);
    assert!(reply.starts_with("-ERR Write commands are not allowed from read-only scripts."), "{reply}");
}

#[test]
fn a_script_has_the_rights_of_its_user_also_for_undeclared_keys() {
    let user = User { name: "ann".into(), readable: vec!["k".into(), "r".into()], writable: vec!["k".into()] };
    let mut store = Store { user: Some(user), ..Store::default() };
    for script in ["redis.call('get', 'secret')", "redis.call('set', 'r', 1)", "redis.call('keys', '*')"] {
        assert!(store.eval(script).starts_with("-NOPERM"), "{script}");
    }
    let checks = "return {redis.acl_check_cmd('get', 'r'), redis.acl_check_cmd('del', 'r'), redis.call('incr', 'k')}";
    assert_eq!(store.eval(checks), "*3 :1 $-1 :1");
}

#[test]
fn a_nul_byte_in_a_string_is_kept() {
    assert_eq!(Store::default().eval("return 'a\x001\\\x00'"), "$4 a\\x001\\x00");
}
