//! An address of a peer, and the socket addresses that it resolves to.
//!
//! A numeric address is never looked up. A host name is looked up before the first dial, and again after a dial has
//! failed; meanwhile the node dials the addresses that it knows. After a failure it tries the next one, whatever its
//! family; it keeps the one that worked.
//!
//! Not here: the look-up itself ([`resolver`](super::resolver)), when a peer is dialled
//! ([`connections`](synod_engine::connections)).

use super::limits::{RESOLVE_BACKOFF_BASE, RESOLVE_BACKOFF_MAX, RESOLVE_EVERY};
use std::io;
use std::net::{IpAddr, SocketAddr};
use synod_paxos::time::Time;

/// One `host:port`.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// As the operator wrote it.
    pub(crate) text: String,
    known: Vec<SocketAddr>,
    /// Index in `known` of the one to dial.
    current: usize,
    /// Where the peer last completed a handshake.
    reached_at: Option<SocketAddr>,
    /// `None`: the address is numeric.
    look_up: Option<LookUp>,
}

/// The state of looking up a host name.
#[derive(Clone, Debug, Default)]
struct LookUp {
    is_pending: bool,
    not_before: Time,
    /// Consecutive failures.
    failures: u32,
    /// When a look-up last succeeded.
    found_at: Time,
    /// Of the last look-up.
    error: Option<String>,
}

impl Address {
    /// The address `host:port`.
    pub(crate) fn new(text: &str) -> Address {
        let known: Vec<SocketAddr> = text.parse().ok().into_iter().collect();
        Address {
            text: text.to_string(),
            look_up: known.is_empty().then(LookUp::default),
            known,
            current: 0,
            reached_at: None,
        }
    }

    /// Whether it resolves to this IP address, as far as this node knows.
    pub(crate) fn is_at(&self, remote: IpAddr) -> bool {
        self.known.iter().any(|known| known.ip().to_canonical() == remote.to_canonical())
    }

    /// The address to dial next.
    ///
    /// # Errors
    /// None is known yet.
    pub(crate) fn next(&self) -> io::Result<SocketAddr> {
        self.all().map(|known| known[self.current])
    }

    /// All that it resolves to.
    ///
    /// # Errors
    /// None is known yet.
    pub(crate) fn all(&self) -> io::Result<&[SocketAddr]> {
        if !self.known.is_empty() {
            return Ok(&self.known);
        }
        let error = self.look_up.as_ref().and_then(|look_up| look_up.error.clone());
        let error = error.unwrap_or_else(|| "its name is being looked up".to_owned());
        Err(io::Error::new(io::ErrorKind::NotFound, error))
    }

    /// Whether its first look-up is under way.
    pub(crate) fn is_unresolved_yet(&self) -> bool {
        let is_first = |look_up: &LookUp| look_up.is_pending && look_up.failures == 0;
        self.known.is_empty() && self.look_up.as_ref().is_some_and(is_first)
    }

    /// A handshake succeeded at the current address.
    pub(crate) fn reached(&mut self) {
        self.reached_at = self.known.get(self.current).copied();
    }

    /// A dial of the current address failed; the next dial takes the next address. Returns whether a refusal there
    /// shows that the peer's process has ended: another address of the same name may never have been the peer's.
    pub(crate) fn failed(&mut self) -> bool {
        let dialled = self.known.get(self.current).copied();
        let is_where_it_was = self.known.len() <= 1 || self.reached_at.is_some() && self.reached_at == dialled;
        self.current = (self.current + 1) % self.known.len().max(1);
        is_where_it_was
    }

    /// Whether no address is known yet, and a look-up is under way.
    pub(crate) fn is_being_looked_up(&self) -> bool {
        self.known.is_empty() && self.look_up.as_ref().is_some_and(|look_up| look_up.is_pending)
    }

    /// Drops the result of a look-up that ended before `since`, so that the next one begins at once.
    pub(crate) fn forget_before(&mut self, since: Time) {
        if let Some(look_up) = self.look_up.as_mut().filter(|look_up| look_up.found_at < since) {
            (look_up.not_before, self.current) = (since, 0);
            self.known.clear();
        }
    }

    /// Begins a look-up if one is due. `ask` returns whether [`Address::found`] will get a result.
    pub(crate) fn look_up(&mut self, now: Time, has_failed: bool, ask: impl FnOnce(&str) -> bool) {
        if self.must_look_up(now, has_failed) && !ask(&self.text) {
            self.found(now, Err(io::Error::other("host names cannot be looked up")));
        }
    }

    /// Whether a look-up must begin now, before the next dial. If so, [`Address::found`] takes its result.
    /// `has_failed`: so did the last dial.
    fn must_look_up(&mut self, now: Time, has_failed: bool) -> bool {
        let is_wanted = self.known.is_empty() || has_failed;
        let due = self.look_up.as_mut().filter(|look_up| is_wanted && !look_up.is_pending && now >= look_up.not_before);
        due.is_some_and(|look_up| {
            look_up.is_pending = true;
            true
        })
    }

    /// Takes the result of a look-up. Returns whether the first address became known: a dial that failed for lack of
    /// one need not wait any more.
    pub(crate) fn found(&mut self, now: Time, found: io::Result<Vec<SocketAddr>>) -> bool {
        let Some(look_up) = &mut self.look_up else { return false };
        look_up.is_pending = false;
        let had_none = self.known.is_empty();
        let found = found.and_then(|found| match found.is_empty() {
            true => Err(io::Error::new(io::ErrorKind::NotFound, "the name stands for no address")),
            false => Ok(found),
        });
        match found {
            Ok(found) => {
                let dialled = self.known.get(self.current).copied();
                let index = found.iter().position(|address| Some(*address) == dialled);
                self.current = index.unwrap_or(0);
                self.known = found;
                (look_up.failures, look_up.error, look_up.found_at) = (0, None, now);
                look_up.not_before = now + RESOLVE_EVERY;
                had_none
            }
            Err(error) => {
                look_up.error = Some(error.to_string());
                let backoff = RESOLVE_BACKOFF_BASE.saturating_mul(1 << look_up.failures.min(16));
                look_up.not_before = now + backoff.min(RESOLVE_BACKOFF_MAX);
                look_up.failures = look_up.failures.saturating_add(1);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_result_that_is_too_old_for_init_is_looked_up_again_at_once() {
        let (mut address, at) = (Address::new("all:7001"), Time::from_millis);
        address.found(at(100), Ok(vec![([10, 0, 0, 1], 7001).into()]));
        address.forget_before(at(100));
        assert!(address.all().is_ok() && !address.must_look_up(at(200), true));
        address.forget_before(at(101));
        assert!(address.all().is_err() && address.must_look_up(at(200), true));
    }

    #[test]
    fn numeric_addresses_are_never_looked_up() {
        let mut address = Address::new("127.0.0.1:7002");
        for ms in [0, 1, 100_000] {
            assert_eq!(address.next().unwrap().port(), 7002);
            assert!(!address.must_look_up(Time::from_millis(ms), ms > 0));
            address.failed();
        }
    }

    #[test]
    fn a_name_has_one_look_up_at_a_time_and_its_known_addresses_are_dialled_meanwhile() {
        let mut address = Address::new("db:7002");
        let silent = || Err(io::Error::other("no name server"));
        assert!(address.must_look_up(Time::ZERO, false));
        assert!(!address.must_look_up(Time::ZERO, false), "it is pending");
        assert!(address.next().unwrap_err().to_string().contains("looked up"));
        address.failed();

        assert!(!address.found(Time::from_millis(5), silent()));
        assert!(address.next().unwrap_err().to_string().contains("no name server"));
        assert!(!address.must_look_up(Time::from_millis(6), true), "after a failure it waits");
        assert!(address.must_look_up(Time::from_millis(5) + RESOLVE_BACKOFF_BASE, true));
        let now = Time::from_millis(500);
        let both = [at("[::1]:7002"), at("127.0.0.1:7002")];
        assert!(address.found(now, Ok(both.to_vec())), "the dial waited for it");

        // The name server is silent from now on.
        let later = now + RESOLVE_EVERY;
        let mut dialled = Vec::new();
        for _ in 0..4 {
            dialled.push(address.next().unwrap());
            address.must_look_up(later, true);
            address.found(later, silent());
            address.failed();
        }
        assert_eq!(dialled, [both, both].concat());
    }

    #[test]
    fn of_several_addresses_only_the_one_where_the_peer_was_reached_shows_its_death() {
        let mut address = Address::new("localhost:7002");
        assert!(address.must_look_up(Time::ZERO, false));
        address.found(Time::ZERO, Ok(vec![at("[::1]:7002"), at("127.0.0.1:7002")]));
        assert!(!address.failed(), "not reached yet");
        assert_eq!(address.next().unwrap(), at("127.0.0.1:7002"));
        address.reached();
        assert_eq!(address.next().unwrap(), at("127.0.0.1:7002"), "the one that worked is kept");
        assert!(address.failed());
        assert!(!address.failed(), "::1 was never its own");
        assert!(address.failed());
    }
}
