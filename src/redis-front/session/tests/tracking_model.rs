//! `cached-read-is-invalidated` for several connections, whose requests, replies and notices happen in any order.

use super::*;
use fastrand::Rng;
use std::collections::BTreeMap;

const KEYS: [&str; 3] = ["a", "b", "c"];
const MODES: [&str; 7] = ["", "", "NOLOOP", "OPTIN", "OPTOUT", "BCAST", "BCAST NOLOOP"];

/// What a command does with a key.
#[derive(Clone, Copy)]
enum Use {
    Read(&'static str),
    Write(&'static str),
    WriteThenRead(&'static str),
    Nothing,
}

/// A client with a cache.
struct Cacher {
    client: Client,
    mode: &'static str,
    /// For each key, the values that were read since its last invalidation.
    cache: BTreeMap<String, Vec<String>>,
    sent: VecDeque<Use>,
    asked: Option<Ask>,
    outcome: Option<Outcome>,
    invalidated: usize,
}

impl Cacher {
    fn send(&mut self, value: usize, rng: &mut Rng) {
        let key = KEYS[rng.usize(..KEYS.len())];
        let set = format!("redis.call('set', '{key}', {value})");
        let get = format!("redis.call('get', '{key}')");
        let (line, used) = match rng.u8(..10) {
            0..4 => (format!("GET {key}"), Use::Read(key)),
            4 => (format!("EVAL \"return {get}\" 0"), Use::Read(key)),
            5 => (format!("EVAL_RO \"return {get}\" 0"), Use::Read(key)),
            6 => (format!("EVAL \"{set} return {get}\" 0"), Use::WriteThenRead(key)),
            7 => (format!("SET {key} {value}"), Use::Write(key)),
            8 => (format!("DEL {key}"), Use::Write(key)),
            _ => (format!("SETNX {key} {value}"), Use::Write(key)),
        };
        if self.mode == "OPTIN" {
            self.client.input.extend_from_slice(b"CLIENT CACHING YES\n");
            self.sent.push_back(Use::Nothing);
        }
        self.client.input.extend_from_slice(format!("{line}\n").as_bytes());
        self.sent.push_back(used);
    }

    /// Takes the next request one stage further.
    fn go_on(&mut self, store: &mut Store) {
        if let Some(Ask::Cluster { op, .. }) = self.asked.take() {
            self.outcome = Some(store.serve(op));
        } else if let Some(outcome) = self.outcome.take() {
            self.asked = self.client.step(store, |session, _, context| session.on_outcome(outcome, context));
        } else {
            self.asked = self.client.step(store, |session, input, context| session.receive(input, context));
        }
        self.read();
    }

    fn read(&mut self) {
        let output = String::from_utf8(std::mem::take(&mut self.client.out)).unwrap();
        let mut words = output.split_whitespace().filter(|word| !word.starts_with('$'));
        while let Some(word) = words.next() {
            if word == ">2" {
                let before = self.cache.len();
                match words.nth(1).unwrap().strip_prefix('*').map(|count| count.parse().unwrap()) {
                    None => self.cache.clear(),
                    Some(count) => {
                        assert!(count == 1 || self.mode.contains("BCAST"), "{output}");
                        for key in words.by_ref().take(count) {
                            self.cache.remove(key);
                        }
                    }
                }
                self.invalidated += before - self.cache.len();
                continue;
            }
            assert!(!word.starts_with('-'), "{output}");
            let used = self.sent.pop_front().expect("a reply answers a command");
            if let Use::Write(key) | Use::WriteThenRead(key) = used
                && self.mode.contains("NOLOOP")
                && word != ":0"
            {
                self.cache.remove(key);
            }
            if let Use::Read(key) | Use::WriteThenRead(key) = used {
                self.cache.entry(key.into()).or_default().push(word.into());
            }
        }
    }
}

/// One turn of the node. Only the connections that it names get a notice.
fn turn(store: &mut Store, cachers: &mut [Cacher]) {
    for connection in store.shared.advance(&store.log.state, || store.log.view()) {
        let cacher = &mut cachers[connection as usize];
        cacher.client.step(store, |session, _, context| session.on_notice(context));
        store.shared.after_notice(connection);
        cacher.read();
    }
}

/// Runs a command of a client without a cache. The node takes no turn meanwhile.
fn run_other(store: &mut Store, line: &str) -> String {
    let mut other = Client::numbered(99);
    let ask = other.step(store, |session, _, context| session.receive(&mut format!("{line}\n")[..].into(), context));
    other.serve(store, ask);
    String::from_utf8(other.out).unwrap().split_whitespace().last().unwrap().replace("$-1", "_")
}

#[test]
fn every_cached_value_is_current_or_has_been_invalidated() {
    let mut checked = 0;
    let mut invalidated = 0;
    for seed in 0..20 {
        let mut store = Store::new();
        let mut rng = Rng::with_seed(seed);
        run_other(&mut store, "SET other 1");
        let cacher = |number| {
            let mut client = Client::numbered(number);
            let mode = MODES[rng.usize(..MODES.len())];
            client.talk(&mut store, &format!("HELLO 3 | CLIENT TRACKING ON {mode}"));
            let (cache, sent) = Default::default();
            Cacher { client, mode, cache, sent, asked: None, outcome: None, invalidated: 0 }
        };
        let mut cachers: Vec<Cacher> = (0..1 + seed % 4).map(cacher).collect();
        for value in 1..=600 {
            let cacher = rng.usize(..cachers.len());
            let key = KEYS[rng.usize(..KEYS.len())];
            match rng.u8(..100) {
                0..20 => cachers[cacher].send(value, &mut rng),
                20..75 => cachers[cacher].go_on(&mut store),
                75..85 => turn(&mut store, &mut cachers),
                85..94 => _ = run_other(&mut store, &format!("SET {key} {value}")),
                94..97 => _ = run_other(&mut store, &format!("PEXPIRE {key} 5")),
                97..99 => store.sleep(10),
                _ => _ = run_other(&mut store, "FLUSHALL"),
            }
            if value % 20 > 0 {
                continue;
            }
            while let Some(cacher) = cachers.iter_mut().find(|cacher| !cacher.sent.is_empty()) {
                cacher.go_on(&mut store);
            }
            while store.shared.is_due(&store.log.state) {
                turn(&mut store, &mut cachers);
            }
            for Cacher { cache, mode, .. } in &cachers {
                for (key, values) in cache {
                    let current = run_other(&mut store, &format!("GET {key}"));
                    let is_current = values.iter().all(|cached| *cached == current);
                    assert!(is_current, "seed {seed}, step {value}, mode {mode:?}: {key} is {current}, not {values:?}");
                    checked += 1;
                }
            }
        }
        invalidated += cachers.iter().map(|cacher| cacher.invalidated).sum::<usize>();
    }
    assert!(checked > 300 && invalidated > 300, "{checked} values checked, {invalidated} invalidated");
}
