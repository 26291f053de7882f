//! The addresses of one peer: from `--cluster`, from the configuration, and from its own HELLO.
//!
//! Any of them may be out of date, so the node tries them in turn, and keeps the one that worked.

use super::address::Address;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) struct PeerAddresses {
    all: Vec<Address>,
    /// Index of the one to dial.
    current: usize,
    /// Whether the peer last completed a handshake at the current one.
    was_reached: bool,
}

impl PeerAddresses {
    /// Replaces the addresses. Those that stay keep their look-ups.
    pub(crate) fn set(&mut self, texts: &[Arc<str>]) {
        let dialled = self.all.get(self.current).map(|address| address.text.as_str());
        let current = texts.iter().position(|text| Some(&**text) == dialled);
        let known = |text: &str| self.all.iter().find(|address| address.text == text).cloned();
        let all = texts
            .iter()
            .map(|text| known(text).unwrap_or_else(|| Address::new(text)));
        *self = PeerAddresses {
            all: all.collect(),
            current: current.unwrap_or(0),
            was_reached: self.was_reached && current.is_some(),
        };
    }

    pub(crate) fn all(&self) -> &[Address] {
        &self.all
    }

    /// Whether any of them resolves to this IP address.
    pub(crate) fn is_at(&self, remote: IpAddr) -> bool {
        self.all.iter().any(|address| address.is_at(remote))
    }

    /// The one to dial next.
    pub(crate) fn current(&mut self) -> Option<&mut Address> {
        self.all.get_mut(self.current)
    }

    /// The one with this text.
    pub(crate) fn named(&mut self, text: &str) -> Option<&mut Address> {
        self.all.iter_mut().find(|address| address.text == text)
    }

    /// A handshake succeeded at the current one.
    pub(crate) fn reached(&mut self) {
        self.was_reached = true;
        self.current().into_iter().for_each(Address::reached);
    }

    /// As [`Address::failed`], for the current one.
    pub(crate) fn failed(&mut self) -> bool {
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
        addresses.reached();
        addresses.set(&["10.0.0.4:7001".into(), old, new.clone()]);
        assert_eq!(addresses.current().map(|address| address.text.as_str()), Some(&*new));
        assert!(addresses.failed());
        assert!(!addresses.failed());
    }
}
