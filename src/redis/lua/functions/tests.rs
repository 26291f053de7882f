//! What functions do differently from those of Redis. `against_redis` has what they share.

use crate::Executor;
use crate::lua::sha1_hex;
use crate::options::Options;
use crate::program::{Body, Outcome, Program, RedisUnit};
use crate::rights::User;
use crate::testing::{Store, words};
use synod_engine::program::Executor as _;

const RUN: &str = "server.register_function('run', function(_, args) return server.call(unpack(args)) end)";
const LOADED: &str = "$\"lib\"";

fn text(code: &str) -> String {
    format!("#!lua name=lib\n{code}")
}

fn load(store: &mut Store, code: &str) -> String {
    store.call([words("FUNCTION LOAD REPLACE"), vec![text(code).into()]].concat()).to_string()
}

fn store_with(code: &str) -> Store {
    let mut store = Store::default();
    assert_eq!(load(&mut store, code), LOADED);
    store
}

#[test]
fn library_variables_are_reset_for_each_call() {
    for code in [
        "local n = 0 local function f() n = n + 1 return n end",
        "local t = {} local function f() t[#t + 1] = 1 return #t end",
        "local t = {} local function g() t[#t + 1] = 1 return #t end local function f() return g() end",
        "local function g() return 1 end local function f() local old = g g = nil return old() end",
        "local g = ('12'):gmatch('.') local function f() return tonumber(g()) end",
        "cjson.encode_max_depth(1) redis.setresp(3) local function f() return cjson.encode({{}}) == '[{}]' end",
    ] {
        let mut store = store_with(&format!("{code} redis.register_function('f', f)"));
        for _ in 0..5 {
            assert_eq!(store.ask("FCALL f 0"), ":1", "{code}");
        }
    }
}

#[test]
fn stateless_function_skips_the_top_level() {
    let mut store = store_with(
        "local PREFIX = 'a:' local function key(name) return PREFIX .. name end for _ = 1, 2000 do end \
         redis.register_function{FUNCTION_NAME='f', Callback=function() return redis.call('incr', key('n')) end}",
    );
    let [first, _, third] = std::array::from_fn(|_| store.steps_of(vec![words("FCALL f 0")]));
    assert!(third < first / 5, "{first} and {third} steps");
    assert_eq!(store.ask("GET a:n"), "$\"3\"");
}

#[test]
fn failed_load_keeps_the_old_library() {
    let mut store = store_with(RUN);
    for (code, error) in [
        ("redis.call('set', 'k', 1)", "only from its functions"),
        ("redis.pcall('set', 'k', 1)", "only from its functions"),
        ("redis.call = nil", "readonly table"),
        ("redis.register_function('RUN', pcall)", "already exists in the library"),
        ("while true do end", "nothing was done"),
        ("local text = ('x'):rep(2 ^ 28)", "nothing was done"),
        (&" ".repeat(1 << 20), "exceeds the limit"),
    ] {
        let reply = load(&mut store, &format!("{RUN} {code}"));
        assert!(reply.contains(error), "{code:.40}: {reply}");
        assert_eq!(store.ask("FCALL run 0 EXISTS k"), ":0");
    }
}

#[test]
fn only_a_change_needs_the_right_to_the_libraries() {
    let mut store = store_with(RUN);
    let mut user = User { name: "app".into(), readable: Vec::new(), writable: vec!["app/".into()] };
    store.program.user = Some(user.clone());
    assert_eq!(load(&mut store, RUN), LOADED);
    let changed = format!("{RUN} -- changed");
    assert_eq!(load(&mut store, &changed), "-NOPERM app may not write \"__db__:functions\"");
    for line in ["DELETE lib", "FLUSH", "RESTORE x", "DUMP", "LIST WITHCODE"] {
        assert!(store.ask(&format!("FUNCTION {line}")).starts_with("-NOPERM"), "{line}");
    }
    assert!(store.ask("FUNCTION LIST").contains("run"));
    assert_eq!(store.ask("FCALL run 0 INCR app/n"), ":1");
    for line in ["INCR other", "HLEN __db__:functions"] {
        assert!(store.ask(&format!("FCALL run 0 {line}")).starts_with("-NOPERM"), "{line}");
    }
    user.writable.push("__db__:functions".into());
    store.program.user = Some(user);
    store.db = 3;
    assert_eq!(load(&mut store, &changed), LOADED);
}

#[test]
fn evalsha_cannot_run_a_library() {
    let call = words(&format!("EVALSHA {} 0", sha1_hex(text(RUN).as_bytes())));
    assert!(matches!(store_with(RUN).run(vec![Body::Command(call)])[..], [Outcome::NeedsScript(_)]));
}

#[test]
fn damaged_libraries_can_be_replaced() {
    for (damage, error, cure) in [
        ("HSET __db__:functions library:lib other", "is damaged", "DELETE lib"),
        ("HDEL __db__:functions library:lib", "is damaged", "DELETE lib"),
        ("HSET __db__:functions function:run x", "not found", "DELETE lib"),
        ("SET __db__:functions x", "holds other data", "FLUSH"),
    ] {
        let mut store = store_with(RUN);
        store.ask(damage);
        store.executor = Executor::default();
        assert!(store.ask("FCALL run 0 PING").contains(error), "{damage}");
        assert_eq!(store.ask(&format!("FUNCTION {cure}")), "+OK");
        assert_eq!(load(&mut store, RUN), LOADED);
        assert_eq!(store.ask("FCALL run 0 PING"), "+PONG");
    }
}

#[test]
fn other_data_in_the_key_can_be_moved_away() {
    let mut store = store_with(RUN);
    store.ask("SET __db__:functions mine");
    assert!(load(&mut store, RUN).ends_with("holds other data: save it with COPY, then run FUNCTION FLUSH"));
    store.program.client = Some("127.0.0.1:9".into());
    assert_eq!([store.ask("COPY __db__:functions saved"), store.ask("FUNCTION FLUSH")], [":1", "+OK"]);
    assert_eq!(load(&mut store, RUN), LOADED);
}

#[test]
fn byte_order_mark_is_named() {
    let mut store = store_with(RUN);
    for (start, is_named) in [(&b"\xef\xbb\xbf"[..], true), (b"\xff\xfe", true), (b" ", false)] {
        let code = [start, text(RUN).as_bytes()].concat();
        let reply = store.call([words("FUNCTION LOAD"), vec![code.into()]].concat()).to_string();
        assert!(reply.starts_with("-ERR Missing library metadata"), "{reply}");
        assert_eq!(reply.contains("byte order mark"), is_named, "{reply}");
    }
}

#[test]
fn leader_without_scripts_runs_no_library() {
    let mut store = store_with(RUN);
    store.executor = Executor::new(Options { refuses_scripts: true, ..Options::default() });
    for line in ["FCALL run 0 PING", "FCALL_RO run 0", "FUNCTION LOAD x", "FUNCTION RESTORE x"] {
        assert!(store.ask(line).contains("--redis-scripts off"), "{line}");
    }
    assert_eq!(store.ask("FUNCTION DELETE lib"), "+OK");
    assert_eq!(store.log.state.keys(), 0);
}

#[test]
fn slow_queue_tells_libraries_and_functions_apart() {
    let origin = |line: &str| {
        let units = vec![RedisUnit { db: 0, body: Body::Command(words(line)) }];
        Executor::default().origin(&Program { units, ..Program::default() }.encode())
    };
    assert_ne!(origin("FUNCTION LOAD REPLACE a"), origin("FUNCTION LOAD REPLACE b"));
    assert_ne!(origin("FCALL f 0"), origin("FCALL g 0"));
    assert_eq!(origin("FCALL f 0 a"), origin("FCALL f 0 b"));
}
