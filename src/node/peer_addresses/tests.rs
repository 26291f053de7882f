use super::*;
use crate::limits::{LOOK_UP_WAIT, RESOLVE_EVERY};

const NAME: &str = "db3:7001";
const OLD: &str = "10.0.0.3:7001";
const NEW: &str = "10.0.0.9:7001";

fn listing(texts: &[&str]) -> PeerAddresses {
    let mut addresses = PeerAddresses::default();
    addresses.set(&Vec::from_iter(texts.iter().map(|text| Arc::from(*text))));
    addresses
}

fn resolve(addresses: &mut PeerAddresses, to: &[&str]) -> bool {
    addresses.found(Time::ZERO, NAME, &Ok(to.iter().map(|text| text.parse().unwrap()).collect()))
}

/// A peer whose name stands for `OLD`.
fn stale() -> PeerAddresses {
    let mut addresses = listing(&[NAME]);
    resolve(&mut addresses, &[OLD]);
    addresses
}

fn from(source: &str) -> Option<Incoming> {
    Some(Incoming { source: source.parse().unwrap(), local: "10.0.0.1:7001".parse().unwrap() })
}

fn dial(addresses: &mut PeerAddresses, incoming: Option<Incoming>) -> String {
    addresses.dial(Time::ZERO, incoming, |_| Ok(())).unwrap().to_string()
}

/// Where the next dials go if all fail.
fn failing<const N: usize>(addresses: &mut PeerAddresses, incoming: Option<Incoming>) -> [String; N] {
    std::array::from_fn(|_| {
        let dialled = dial(addresses, incoming);
        addresses.failed();
        dialled
    })
}

/// A peer with a link at `NEW`, while its name stands for `OLD`.
fn moved() -> PeerAddresses {
    let mut addresses = stale();
    failing::<1>(&mut addresses, from("10.0.0.9:50000"));
    dial(&mut addresses, from("10.0.0.9:50000"));
    assert_eq!(addresses.reached().as_deref(), Some(NEW));
    addresses
}

/// Where the next dials go if all fail, and whether a refusal there would show that the peer has ended.
fn ends<const N: usize>(addresses: &mut PeerAddresses) -> [(String, bool); N] {
    std::array::from_fn(|_| (dial(addresses, None), addresses.failed().is_some_and(|at| addresses.is_home(at))))
}

#[test]
fn a_round_tries_each_socket_address_once_and_only_a_refusal_where_the_peer_was_shows_its_end() {
    let mut addresses = listing(&[NAME, OLD, NEW]);
    resolve(&mut addresses, &["[::1]:7001", OLD]);
    assert_eq!(failing(&mut addresses, None), ["[::1]:7001", OLD, NEW, "[::1]:7001"]);
    dial(&mut addresses, None);
    assert_eq!(addresses.reached().as_deref(), Some(NAME));
    assert_eq!(ends(&mut addresses), [(OLD.into(), true), ("[::1]:7001".into(), false), (NEW.into(), false)]);

    assert_eq!(ends(&mut stale()), [(OLD.into(), true)], "it can be nowhere else");
    assert!(listing(&[]).dial(Time::ZERO, from("10.0.0.9:50000"), |_| Ok(())).is_err());
}

#[test]
fn a_handshake_proves_only_the_address_that_was_dialled() {
    let mut addresses = listing(&[OLD]);
    dial(&mut addresses, None);
    addresses.set(&[NEW.into()]);
    assert_eq!(addresses.reached().as_deref(), Some(OLD));
}

#[test]
fn the_source_is_dialled_after_the_listed_addresses_have_failed_since_the_peer_connected() {
    let mut addresses = stale();
    let incoming = from("10.0.0.9:50000");
    assert_eq!(failing(&mut addresses, None), [OLD, OLD]);
    dial(&mut addresses, None);
    addresses.begin_round();
    addresses.failed();
    assert_eq!(failing(&mut addresses, incoming), [OLD, NEW, OLD], "the dial under way does not count");
    assert_eq!(failing(&mut addresses, None), [OLD, OLD], "the connection has closed");
}

#[test]
fn the_source_gets_a_listed_port_and_is_never_this_node() {
    for (source, second) in [
        ("[::ffff:10.0.0.9]:50000", NEW),
        ("[2001:db8::9]:50000", "[2001:db8::9]:7001"),
        ("[fe80::9%2]:50000", "[fe80::9%2]:7001"),
        ("127.0.0.6:50000", OLD),
        ("[::ffff:10.0.0.1]:50000", OLD),
    ] {
        assert_eq!(failing(&mut stale(), from(source)), [OLD, second], "{source}");
    }
    let dials = failing(&mut listing(&[OLD, "10.0.0.3:7003"]), from("10.0.0.1:50000"));
    assert_eq!(dials, [OLD, "10.0.0.3:7003", "10.0.0.1:7003"]);
}

#[test]
fn a_slow_look_up_holds_back_the_other_addresses_only_briefly() {
    let mut addresses = listing(&[NAME]);
    let incoming = from("10.0.0.9:50000");
    assert!(addresses.dial(Time::ZERO, incoming, |_| Ok(())).is_err());
    assert_eq!(addresses.failed(), None);
    let later = addresses.dial(Time::ZERO + LOOK_UP_WAIT, incoming, |_| panic!("it is pending"));
    assert_eq!(later.unwrap().to_string(), NEW);

    let mut addresses = listing(&[NAME, NEW]);
    assert!(addresses.dial(Time::ZERO, incoming, |_| Ok(())).is_err());
    resolve(&mut addresses, &[NEW]);
    dial(&mut addresses, incoming);
    assert_eq!(addresses.reached().as_deref(), Some(NAME), "a name that works wins against a numeric address");
}

#[test]
fn a_name_is_looked_up_again_after_a_dial_has_failed() {
    let mut addresses = stale();
    let mut asked = 0;
    dial(&mut addresses, None);
    addresses.reached();
    for expected in [0, 1, 1] {
        let ask = |_: &str| {
            asked += 1;
            Ok(())
        };
        addresses.dial(Time::ZERO + RESOLVE_EVERY, None, ask).unwrap();
        addresses.failed();
        assert_eq!(asked, expected);
    }
    assert!(resolve(&mut addresses, &[NEW]));
    assert_eq!(dial(&mut addresses, None), NEW);
}

#[test]
fn a_source_is_given_up_with_its_first_failure_and_the_stale_name_shows_no_end() {
    let mut addresses = moved();
    assert!(addresses.is_at([10, 0, 0, 9].into()));
    assert_eq!(ends(&mut addresses), [(NEW.into(), true), (OLD.into(), false), (OLD.into(), false)]);
    assert!(!addresses.is_at([10, 0, 0, 9].into()));
}

#[test]
fn a_name_is_watched_until_it_has_followed() {
    // A probe may have reported the address of the link.
    for listed in [&[NAME][..], &[NAME, NEW]] {
        let mut addresses = moved();
        addresses.set(&Vec::from_iter(listed.iter().map(|text| Arc::from(*text))));
        for (answer, shown) in [(OLD, NEW), (NEW, NAME)] {
            let mut asked = String::new();
            addresses.watch_names(Time::ZERO + RESOLVE_EVERY, |name| {
                asked.push_str(name);
                Ok(())
            });
            resolve(&mut addresses, &[answer]);
            assert_eq!((asked.as_str(), addresses.dialled().as_deref()), (NAME, Some(shown)));
        }
        addresses.watch_names(Time::ZERO + RESOLVE_EVERY, |_| panic!("it has followed"));
    }
}

#[test]
fn an_excused_dial_is_repeated_at_the_same_address() {
    let mut addresses = listing(&[OLD, NEW]);
    dial(&mut addresses, None);
    addresses.excuse();
    assert_eq!(addresses.failed(), None);
    assert_eq!(failing(&mut addresses, None), [OLD, NEW]);
}

#[test]
fn guess_is_given_up_only_for_a_promotion() {
    let mut addresses = moved();
    let after = |lifetimes| Time::ZERO + GUESS_LIFETIME * lifetimes;
    assert!(!addresses.give_up_guess(after(0), false));
    assert!(!addresses.give_up_guess(after(1), true));
    assert!(addresses.give_up_guess(after(2), false));
    assert_eq!(ends(&mut addresses), [(OLD.into(), false)]);
    assert_eq!(dial(&mut addresses, from("10.0.0.9:50000")), NEW);
    addresses.reached();
    assert!(!addresses.give_up_guess(after(9), false));
}
