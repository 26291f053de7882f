//! The addresses of one peer: from `--cluster`, from the configuration, and from its own HELLO.
//!
//! Any of them may be out of date, so the node tries them in turn, and keeps the one that worked.

use super::address::Address;
use std::net::IpAddr;
use std::sync::Arc;

/// How many dials wait for the first look-up of a name, before the next address gets its turn.
const LOOK_UP_WAITS_MAX: u8 = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct PeerAddresses {
    all: Vec<Address>,
    /// Index of the one to dial.
    current: usize,
    /// Whether the peer last completed a handshake at the current one.
    was_reached: bool,
    /// Whether the last dial went to the current one. [`PeerAddresses::set`] may remove the address of a dial under way.
    is_dialled: bool,
    /// Consecutive dials that have waited for the look-up of the current one.
    look_up_waits: u8,
}

impl PeerAddresses {
    /// Replaces the addresses. Those that stay keep their look-ups.
    pub(crate) fn set(&mut self, texts: &[Arc<str>]) {
        let dialled = self.all.get(self.current).map(|address| address.text.as_str());
        let current = texts.iter().position(|text| Some(&**text) == dialled);
        let known = |text: &str| self.all.iter().find(|address| address.text == text).cloned();
        let all = texts.iter().map(|text| known(text).unwrap_or_else(|| Address::new(text)));
        *self = PeerAddresses {
            all: all.collect(),
            current: current.unwrap_or(0),
            was_reached: self.was_reached && current.is_some(),
            is_dialled: self.is_dialled && current.is_some(),
            look_up_waits: 0,
        };
    }

    pub(crate) fn all(&self) -> &[Address] {
        &self.all
    }

    /// Whether any of them resolves to this IP address.
    pub(crate) fn is_at(&self, remote: IpAddr) -> bool {
        self.all.iter().any(|address| address.is_at(remote))
    }

    /// The one for a dial that begins now.
    pub(crate) fn dial(&mut self) -> Option<&mut Address> {
        self.is_dialled = true;
        self.current()
    }

    /// The one of the last dial, or of the next one after a failure.
    pub(crate) fn current(&mut self) -> Option<&mut Address> {
        self.all.get_mut(self.current)
    }

    /// The one with this text.
    pub(crate) fn named(&mut self, text: &str) -> Option<&mut Address> {
        self.all.iter_mut().find(|address| address.text == text)
    }

    /// The handshake of the last dial succeeded. Returns its address, unless that has been removed.
    pub(crate) fn reached(&mut self) -> Option<&str> {
        let address = self.all.get_mut(self.current).filter(|_| self.is_dialled)?;
        self.was_reached = true;
        address.reached();
        Some(&address.text)
    }

    /// As [`Address::failed`], for the current one.
    pub(crate) fn failed(&mut self) -> bool {
        // Otherwise a numeric address would always win against a name that works.
        if self.look_up_waits < LOOK_UP_WAITS_MAX && self.current().is_some_and(|address| address.is_unresolved_yet()) {
            self.look_up_waits += 1;
            return false;
        }
        self.look_up_waits = 0;
        let is_where_it_was = std::mem::take(&mut self.was_reached) || self.all.len() == 1;
        let is_where_it_was = self.current().is_some_and(Address::failed) && is_where_it_was;
        self.current = (self.current + 1) % self.all.len().max(1);
        is_where_it_was
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_tried_in_turn_and_only_a_refusal_where_the_peer_was_shows_its_end() {
        let (old, new): (Arc<str>, Arc<str>) = ("10.0.0.3:7001".into(), "10.0.0.9:7001".into());
        let mut addresses = PeerAddresses::default();
        assert!(addresses.current().is_none() && !addresses.failed());
        addresses.set(&[old.clone(), new.clone()]);
        assert!(!addresses.failed());
        addresses.dial();
        assert_eq!(addresses.reached(), Some(&*new));
        addresses.set(&["10.0.0.4:7001".into(), old, new.clone()]);
        assert_eq!(addresses.current().map(|address| address.text.as_str()), Some(&*new));
        assert!(addresses.failed());
        assert!(!addresses.failed());
    }

    #[test]
    fn a_handshake_proves_only_the_address_that_was_dialled() {
        let mut addresses = PeerAddresses::default();
        addresses.set(&["10.0.0.3:7001".into()]);
        addresses.dial();
        addresses.set(&["10.0.0.9:7001".into()]);
        assert_eq!(addresses.reached(), None);
    }

    #[test]
    fn a_name_keeps_its_turn_for_a_few_dials_while_it_is_looked_up() {
        let mut addresses = PeerAddresses::default();
        addresses.set(&["db3:7001".into(), "10.0.0.3:7001".into()]);
        for _ in 0..=LOOK_UP_WAITS_MAX {
            let address = addresses.dial().expect("there are two");
            assert_eq!(address.text, "db3:7001");
            address.look_up(synod_paxos::time::Time::ZERO, false, |_| true);
            assert!(!addresses.failed());
        }
        assert!(addresses.dial().is_some_and(|address| address.next().is_ok()));
    }
}
