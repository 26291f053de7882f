//! `synod import` of libraries of Redis functions, into a cluster that has some.

use crate::support::far_link::Link;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Ran, Run};
use crate::support::{TestCluster, start_cluster};
use std::thread;
use std::time::Duration;

struct Store {
    cluster: TestCluster,
    redis: Redis,
    /// The length of a comment in each library.
    padding: usize,
}

impl Store {
    fn start() -> Store {
        let cluster = start_cluster(1, &REDIS_FLAGS);
        let redis = Redis::connect(cluster.redis_address(1));
        Store { cluster, redis, padding: 0 }
    }

    /// Replaces all libraries, and returns their export. In `shop 2 buy, …`, the function `buy` of `shop` returns 2.
    fn fill(&mut self, libraries: &str) -> String {
        assert_eq!(self.redis.ask("FUNCTION FLUSH"), "+OK");
        for library in libraries.split(", ") {
            let words = Vec::from_iter(library.split(' '));
            let mut code = format!("#!lua name={}\n--{}\n", words[0], "-".repeat(self.padding));
            for function in &words[2..] {
                code += &format!("redis.register_function('{function}', function() return {} end)\n", words[1]);
            }
            assert!(self.redis.call(&["FUNCTION", "LOAD", &code]).starts_with('$'), "{library}");
        }
        self.export()
    }

    fn export(&self) -> String {
        self.cluster.synod(["export"]).run().ok().parts().1
    }

    /// Imports `saved` over `live`, and checks that exactly the `expected` libraries result.
    #[track_caller]
    fn import(&mut self, flags: &[&str], [saved, live, expected]: [&str; 3]) -> Ran {
        let saved = self.fill(saved);
        let expected = self.fill(expected);
        self.fill(live);

        let ran = self.cluster.synod([&["import", "-"], flags].concat()).run_with(&saved);
        assert!(self.export() == expected, "{flags:?}: {}", ran.stderr);
        ran
    }
}

#[test]
fn other_libraries_stay() {
    let mut store = Store::start();
    for flags in [&[][..], &["--if-absent"], &["--merge"]] {
        let ran = store
            .import(flags, ["shop 1 buy, same 1 s", "billing 1 pay, same 1 s", "billing 1 pay, same 1 s, shop 1 buy"]);
        assert_eq!(ran.ok().stderr, "");
    }
}

#[test]
fn replaced_library_is_named() {
    let mut store = Store::start();
    // The last library needs several writes.
    for (padding, new) in [(0, "shop 2 buy sell"), (0, "shop 2 buy"), (300_000, "shop 2 buy rent")] {
        store.padding = padding;
        let ran = store.import(&[], [new, "billing 1 pay, shop 1 buy sell", &format!("billing 1 pay, {new}")]);
        ran.reports(0, r#"replaced the library "shop""#);
    }
}

#[test]
fn library_that_is_loaded_during_an_import_stays() {
    let mut store = Store::start();
    let mut link = Link::new(Duration::from_millis(200), 100_000_000);
    let far = link.lead_to(&store.cluster.addresses()[0]);

    // Each import removes a function, and the second needs several writes.
    for padding in [0, 300_000] {
        store.padding = padding;
        let saved = store.fill("shop 2 buy");
        store.padding = 0;
        store.fill("shop 1 buy sell");

        let mut import = store.cluster.synod(["import", "-", "--endpoints", &far]);
        let import = thread::spawn(move || import.run_with(saved));
        let mut loaded = 0;
        while !import.is_finished() {
            let code = format!("#!lua name=l{loaded}\nredis.register_function('f{loaded}', function() return 1 end)");
            assert!(store.redis.call(&["FUNCTION", "LOAD", &code]).starts_with('$'));
            loaded += 1;
            thread::sleep(Duration::from_millis(20));
        }

        for number in 0..loaded {
            assert_eq!(store.redis.ask(&format!("FCALL f{number} 0")), ":1");
        }
        import.join().unwrap().reports(3, "another client has changed the libraries");
    }
}

#[test]
fn versions_are_never_mixed() {
    let mut store = Store::start();
    for flag in ["--if-absent", "--merge"] {
        let ran = store.import(&[flag], ["mail 1 send, shop 2 buy rent", "shop 1 buy", "mail 1 send, shop 1 buy"]);
        ran.reports(0, r#"left out the library "shop", because another version exists"#);
    }
}

#[test]
fn function_can_move_between_imported_libraries() {
    let saved = "cart 2 buy, shop 2 sell";
    Store::start().import(&[], [saved, "shop 1 buy sell", saved]).ok();
}

#[test]
fn library_with_a_taken_function_is_left_out() {
    // `shop` cannot be replaced, so it keeps the function that `cart` needs.
    let live = "billing 1 pay, shop 1 buy";
    let libraries = ["cart 2 buy, mail 2 send, shop 2 PAY", live, &format!("{live}, mail 2 send")];
    let ran = Store::start().import(&["--output", "json"], libraries);
    let ran = ran.reports(1, r#"left out the library "shop", because "billing" already has the function "pay""#);
    assert!(ran.stderr.contains(r#""cart", because "shop""#), "{}", ran.stderr);
    assert_eq!(ran.json()["libraries_left_out"], 2);
}

#[test]
fn edited_library_is_left_out() {
    let mut store = Store::start();
    let edited = store.fill("mail 1 send, shop 2 buy").replace("return 2", "return 3");
    let expected = store.fill("mail 1 send, shop 1 buy");
    let note = r#"left out the library "shop", because its code was edited"#;

    store.fill("shop 1 buy");
    let ran = store.cluster.synod(["import", "-", "--output", "json"]).run_with(&edited).reports(1, note);
    assert_eq!(ran.json()["libraries_left_out"], 1);
    assert_eq!(store.export(), expected);

    // The file replaces other data as a whole, but not with a damaged library.
    let expected = store.fill("mail 1 send");
    store.cluster.synod(["put", "__db__:functions", "mine"]).run().ok();
    store.cluster.synod(["import", "-"]).run_with(&edited).reports(1, note);
    assert_eq!(store.export(), expected);

    store.cluster.synod(["import", "-"]).run_with(edited.replace("mail", "post")).reports(1, r#""post", because its"#);
    assert_eq!(store.export(), expected);
}

#[test]
fn other_data_does_not_replace_libraries() {
    let mut store = Store::start();
    let line = r#"{"key":"__db__:functions","value":"mine"}"#;
    let live = store.fill("billing 1 pay");
    store.cluster.synod(["import", "-"]).run_with(line).reports(1, "to import it under another key");
    assert_eq!(store.export(), live);

    store.redis.ask("FUNCTION FLUSH");
    store.cluster.synod(["import", "-"]).run_with(line).ok();
    assert_eq!(store.export().trim(), line);
    store.cluster.synod(["import", "-"]).run_with(&live).ok();
    assert_eq!(store.export(), live);
}
