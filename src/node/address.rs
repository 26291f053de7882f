//! An address of a peer, and the socket addresses that it resolves to.
//!
//! A numeric address is never looked up. A host name is looked up before the first dial, and again after dials have
//! failed; meanwhile the node dials the addresses that it knows.
//!
//! Not here: the look-up itself ([`resolver`](super::resolver)), which address is dialled
//! ([`peer_addresses`](super::peer_addresses)).

use super::limits::{LOOK_UP_WAIT, RESOLVE_BACKOFF_BASE, RESOLVE_BACKOFF_MAX, RESOLVE_EVERY};
use super::resolver::Found;
use std::io;
use std::net::SocketAddr;
use synod_paxos::time::Time;

/// One `host:port`.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// As the operator wrote it.
    pub(crate) text: String,
    known: Vec<SocketAddr>,
    /// `None`: the address is numeric.
    look_up: Option<LookUp>,
}

/// The state of looking up a host name.
#[derive(Clone, Debug, Default)]
struct LookUp {
    /// When the look-up under way began.
    pending_since: Option<Time>,
    not_before: Time,
    /// Consecutive failures.
    failures: u32,
    /// When a look-up last succeeded.
    found_at: Time,
    /// Why the last look-up failed; `None`: it did not.
    error: Option<String>,
}

impl Address {
    /// The address `host:port`.
    pub(crate) fn new(text: &str) -> Address {
        let known: Vec<SocketAddr> = text.parse().ok().into_iter().collect();
        Address { text: text.to_string(), look_up: known.is_empty().then(LookUp::default), known }
    }

    /// What it resolves to, as far as this node knows.
    pub(crate) fn known(&self) -> &[SocketAddr] {
        &self.known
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

    /// Whether the name's first look-up began less than [`LOOK_UP_WAIT`] ago. A dial then waits for it, because
    /// otherwise the peer's other addresses would always be tried first, even if the name works.
    pub(crate) fn is_worth_waiting_for(&self, now: Time) -> bool {
        let first = self.look_up.as_ref().filter(|look_up| self.known.is_empty() && look_up.failures == 0);
        first.and_then(|look_up| look_up.pending_since).is_some_and(|since| now < since + LOOK_UP_WAIT)
    }

    /// Whether no address is known yet, and a look-up is under way.
    pub(crate) fn is_being_looked_up(&self) -> bool {
        self.known.is_empty() && self.look_up.as_ref().is_some_and(|look_up| look_up.pending_since.is_some())
    }

    /// Drops the result of a look-up that ended before `since`, so that the next one begins at once.
    pub(crate) fn forget_before(&mut self, since: Time) {
        if let Some(look_up) = self.look_up.as_mut().filter(|look_up| look_up.found_at < since) {
            look_up.not_before = since;
            self.known.clear();
        }
    }

    /// Begins a look-up with `ask` if one is due; [`Address::found`] takes its result. `is_in_doubt`: the known
    /// addresses may be out of date.
    pub(crate) fn look_up(&mut self, now: Time, is_in_doubt: bool, ask: impl FnOnce(&str) -> io::Result<()>) {
        let Some(look_up) = &mut self.look_up else { return };
        if (self.known.is_empty() || is_in_doubt) && look_up.pending_since.is_none() && now >= look_up.not_before {
            match ask(&self.text) {
                Ok(()) => look_up.pending_since = Some(now),
                Err(error) => look_up.failed(now, error.to_string()),
            }
        }
    }

    /// Takes the result of a look-up. Returns whether it has an address that was not known.
    pub(crate) fn found(&mut self, now: Time, found: &Found) -> bool {
        let Some(look_up) = &mut self.look_up else { return false };
        look_up.pending_since = None;

        match found {
            Err(error) => look_up.failed(now, error.to_string()),
            Ok(found) if found.is_empty() => look_up.failed(now, "the name resolves to no address".into()),
            Ok(found) => {
                *look_up = LookUp { not_before: now + RESOLVE_EVERY, found_at: now, ..LookUp::default() };
                let before = std::mem::replace(&mut self.known, found.clone());
                return found.iter().any(|at| !before.contains(at));
            }
        }
        false
    }
}

impl LookUp {
    fn failed(&mut self, now: Time, why: String) {
        let backoff = RESOLVE_BACKOFF_BASE.saturating_mul(1 << self.failures.min(16));
        self.not_before = now + backoff.min(RESOLVE_BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        self.error = Some(why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a look-up begins.
    fn asks(address: &mut Address, now: Time, is_in_doubt: bool) -> bool {
        let mut has_asked = false;
        address.look_up(now, is_in_doubt, |_| {
            has_asked = true;
            Ok(())
        });
        has_asked
    }

    #[test]
    fn a_result_that_is_too_old_for_init_is_looked_up_again_at_once() {
        let mut address = Address::new("all:7001");
        let at = Time::from_millis;
        address.found(at(100), &Ok(vec![([10, 0, 0, 1], 7001).into()]));
        address.forget_before(at(100));
        assert!(address.all().is_ok() && !asks(&mut address, at(200), true));
        address.forget_before(at(101));
        assert!(address.all().is_err() && asks(&mut address, at(200), true));
    }

    #[test]
    fn numeric_addresses_are_never_looked_up() {
        let mut address = Address::new("127.0.0.1:7002");
        assert_eq!(address.known()[0].port(), 7002);
        assert!(!asks(&mut address, Time::from_millis(100_000), true));
    }

    #[test]
    fn a_name_has_one_look_up_at_a_time_and_keeps_its_known_addresses_meanwhile() {
        let mut address = Address::new("db:7002");
        let silent = Err(io::Error::other("no name server"));
        assert!(asks(&mut address, Time::ZERO, false));
        assert!(!asks(&mut address, Time::ZERO, false), "it is pending");
        assert!(address.all().unwrap_err().to_string().contains("looked up"));

        assert!(!address.found(Time::from_millis(5), &silent));
        assert!(address.all().unwrap_err().to_string().contains("no name server"));
        assert!(!asks(&mut address, Time::from_millis(6), true), "after a failure it waits");
        assert!(asks(&mut address, Time::from_millis(5) + RESOLVE_BACKOFF_BASE, true));
        let now = Time::from_millis(500);
        let found = vec![([127, 0, 0, 1], 7002).into()];
        assert!(address.found(now, &Ok(found.clone())), "the dial waited for it");

        assert!(asks(&mut address, now + RESOLVE_EVERY, true));
        address.found(now + RESOLVE_EVERY, &silent);
        assert_eq!(address.known(), found);
    }
}
