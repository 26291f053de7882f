//! What the comparison with `redis-server` cannot show of geospatial commands: rights, charges, and unspecified replies.

use crate::rights::User;
use crate::testing::{Store, words};

/// The key `map` has 50 by 50 members, a hundredth of a degree apart.
fn map() -> Store {
    let mut store = Store::default();
    let places = (0..2500).map(|n| format!(" 2.{:02} 48.{:02} m{n}", n / 50, n % 50));
    assert_eq!(store.ask(&format!("GEOADD map{}", String::from_iter(places))), ":2500");
    store
}

#[test]
fn only_the_target_needs_the_right_to_write() {
    let mut store = Store::default();
    store.ask("GEOADD map 2 48 store");
    store.program.user = Some(User { name: "app".into(), readable: words("map"), writable: words("own") });
    for (request, expected) in [
        ("GEORADIUSBYMEMBER map store 1 km", "*[$\"store\" ]"),
        ("GEORADIUS map 2 48 1 km STORE own", ":1"),
        ("GEOSEARCHSTORE own map FROMMEMBER store BYRADIUS 1 m", ":1"),
        // These find nothing, so they would change nothing.
        ("GEORADIUS map 0 0 1 km STORE map2", "-NOPERM app may not write \"map2\""),
        ("GEORADIUSBYMEMBER map3 a 1 km STORE own COUNT 1 STOREDIST map2", "-NOPERM app may not write \"map2\""),
        ("GEOSEARCHSTORE map2 map FROMLONLAT 0 0 BYRADIUS 1 m", "-NOPERM app may not write \"map2\""),
        ("GEORADIUS secret 0 0 1 km STORE own", "-NOPERM app may not read \"secret\""),
    ] {
        assert_eq!(store.ask(request), expected, "{request}");
    }
}

#[test]
fn search_is_charged_for_the_members_that_it_reads() {
    let mut store = map();
    let mut steps = |rest: &str| store.steps_of(vec![words(&format!("GEOSEARCH map FROMLONLAT 2.2 48.2 {rest}"))]);
    assert!(steps("BYRADIUS 100 km COUNT 1") > 25_000);
    assert!(steps("BYRADIUS 100 km COUNT 1 ANY") < 1000);
    assert!(steps("BYRADIUS 1 km") < 1000);
}

#[test]
fn any_returns_a_sorted_subset() {
    let mut store = map();
    let mut search = |rest: &str| store.call(words(&format!("GEORADIUS map 2.2 48.2 5 km {rest}"))).strings();
    let some = search("COUNT 7 ANY DESC");
    assert_eq!(some.len(), 7);
    assert_eq!(Vec::from_iter(search("DESC").into_iter().filter(|member| some.contains(member))), some);
}

#[test]
fn count_cuts_ties_in_the_order_of_the_set() {
    let mut store = Store::default();
    store.ask(&format!("GEOADD map{}", String::from_iter((10..99).map(|n| format!(" {} 0 {n}", n % 2)))));
    assert_eq!(store.call(words("GEORADIUS map 1 0 500 km COUNT 3")).strings(), words("11 13 15"));
}

#[test]
fn members_on_the_edges_of_the_map_are_found() {
    let mut store = Store::default();
    store.ask("GEOADD map 180 85.05112878 corner -180 85.05 west");
    store.ask("ZADD map -1 negative inf infinite 1e19 huge");
    assert_eq!(store.call(words("GEORADIUS map 179.9 85.05 inf km ASC")).strings(), words("west corner"));
    assert_eq!(store.call(words("GEOPOS map negative infinite huge")).strings().len(), 6);
}
