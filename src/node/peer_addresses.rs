//! Where to dial one peer. This module knows no sockets and reads no clock.
//!
//! A peer's *listed* addresses come from the flags, the configuration and its own HELLO. Any of them may be out of date,
//! so dials stay with an address until one fails there, and then go on to the next in this rotation:
//!
//! 1. What the listed addresses resolve to.
//! 2. The IP address that the peer has connected from, with each listed port: it may have moved before DNS was updated.
//!
//! Invariant:
//! * `source-address-comes-last`: The source of a connection is dialled only after its handshake has named the peer,
//!   and after all listed addresses have failed since. A name counts as failed if its first look-up fails or is slow.
//!   Only then can a proxy or a NAT that works be bypassed. The dial has a handshake of its own, like any other.
//!
//! Not here: when a peer is dialled ([`connections`](synod_engine::connections)).

use super::address::Address;
use super::resolver::Found;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::members::split_port;

/// How long a guessed link stays open while it keeps its peer from becoming a voter.
const GUESS_LIFETIME: Duration = Duration::from_secs(3);

/// An open connection that the peer has dialled, after its handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Incoming {
    pub(crate) source: SocketAddr,
    pub(crate) local: SocketAddr,
}

impl Incoming {
    /// The connection's source IP address with this port. `None`: that address would be this node's own, as happens
    /// behind a proxy on the same machine.
    fn source_at(&self, port: u16) -> Option<SocketAddr> {
        // A link-local IPv6 address keeps its scope.
        let mut at = self.source;
        let ip = self.source.ip().to_canonical();
        at.set_ip(ip);
        at.set_port(port);
        let is_this_machine = ip.is_loopback() || ip == self.local.ip().to_canonical();
        (!is_this_machine || port != self.local.port()).then_some(at)
    }
}

#[derive(Debug, Default)]
pub(crate) struct PeerAddresses {
    listed: Vec<Address>,
    /// Where dials go until one fails. After a link has closed, a refusal there is the fastest sign that the peer's
    /// process has ended.
    current: Option<SocketAddr>,
    /// Where dials have gone in this round of the rotation.
    tried: BTreeSet<SocketAddr>,
    /// The address of the last link: the last dial whose handshake succeeded.
    link: Option<SocketAddr>,
    /// When the open link is given up if it is still a guess. `None`: it has held up no promotion.
    guess_ends: Option<Time>,
}

impl PeerAddresses {
    /// Replaces the listed addresses. Those that stay keep their look-ups.
    pub(crate) fn set(&mut self, texts: &[Arc<str>]) {
        let known = |text: &str| self.listed.iter().find(|address| address.text == text).cloned();
        self.listed = texts.iter().map(|text| known(text).unwrap_or_else(|| Address::new(text))).collect();
    }

    pub(crate) fn listed(&self) -> &[Address] {
        &self.listed
    }

    fn known(&self) -> impl Iterator<Item = SocketAddr> {
        self.listed.iter().flat_map(Address::known).copied()
    }

    /// Whether the peer is expected at this IP address.
    pub(crate) fn is_at(&self, remote: IpAddr) -> bool {
        self.known().chain(self.current).any(|at| at.ip().to_canonical() == remote.to_canonical())
    }

    /// Whether a listed address leads there.
    pub(crate) fn lists(&self, at: SocketAddr) -> bool {
        self.known().any(|known| known == at)
    }

    /// The next address of this round. `None`: the round has ended.
    pub(crate) fn untried(&self, incoming: Option<Incoming>) -> Option<SocketAddr> {
        let ports = self.listed.iter().filter_map(|address| Some(split_port(&address.text)?.1));
        let sources = ports.filter_map(|port| incoming?.source_at(port));
        self.known().chain(sources).find(|at| !self.tried.contains(at))
    }

    /// The peer has connected. Earlier dials may have failed only because it was down.
    pub(crate) fn begin_round(&mut self) {
        self.tried.clear();
    }

    /// Where a dial that begins now goes. `ask` begins the look-up of a name, whose result is for
    /// [`PeerAddresses::found`].
    pub(crate) fn dial(
        &mut self,
        now: Time,
        incoming: Option<Incoming>,
        mut ask: impl FnMut(&str) -> io::Result<()>,
    ) -> io::Result<SocketAddr> {
        if self.current.is_none() {
            for address in &mut self.listed {
                address.look_up(now, true, &mut ask);
            }
            if self.untried(incoming).is_none() {
                self.begin_round();
            }
            // Wait briefly for a name's first look-up. Otherwise the other addresses would always be tried first.
            let waits = self.listed.iter().any(|address| address.is_worth_waiting_for(now));
            self.current = if waits { None } else { self.untried(incoming) };
        }

        self.tried.extend(self.current);
        self.current.ok_or_else(|| {
            let unresolved = self.listed.iter().find_map(|address| address.all().err());
            unresolved.unwrap_or_else(|| io::Error::other("its address is not known"))
        })
    }

    /// Where the dial under way or the open link goes, as the first listed address that leads there if there is one.
    pub(crate) fn dialled(&self) -> Option<String> {
        let at = self.current?;
        let listed = self.listed.iter().find(|address| address.known().contains(&at));
        Some(listed.map_or_else(|| at.to_string(), |address| address.text.clone()))
    }

    /// The handshake of the dial succeeded. Returns its address.
    pub(crate) fn reached(&mut self) -> Option<String> {
        self.link = self.current;
        self.guess_ends = None;
        self.begin_round();
        self.dialled()
    }

    /// Whether to close the open link, which is a guess. The next dial then begins with the listed addresses, which may
    /// work by now. Other guessed links stay, because a working link matters more than its address.
    ///
    /// The deadline outlasts the promotion, so that followers also try once more after the leader has succeeded.
    pub(crate) fn give_up_guess(&mut self, now: Time, awaits_promotion: bool) -> bool {
        if awaits_promotion {
            self.guess_ends.get_or_insert(now + GUESS_LIFETIME);
        }
        let is_due = self.guess_ends.is_some_and(|end| now >= end);
        if is_due {
            self.current = None;
            self.begin_round();
        }
        is_due
    }

    /// The dial failed for another reason than its address, so that one is tried again in this round.
    pub(crate) fn excuse(&mut self) {
        if let Some(at) = self.current.take() {
            self.tried.remove(&at);
        }
    }

    /// Notes that the dial failed. Returns where it went; `None`: nowhere, or it was excused.
    pub(crate) fn failed(&mut self) -> Option<SocketAddr> {
        self.current.take()
    }

    /// Whether the address is known to be the peer's. Only then does a refused connection show that its process has ended.
    pub(crate) fn is_home(&self, at: SocketAddr) -> bool {
        let is_only = self.listed.len() == 1 && self.known().eq([at]);
        self.link.map_or(is_only, |link| link == at)
    }

    /// While a link is open, looks up the names that come before its address in the list. One of them may follow the
    /// peer there, which changes [`PeerAddresses::dialled`].
    pub(crate) fn watch_names(&mut self, now: Time, mut ask: impl FnMut(&str) -> io::Result<()>) {
        let leads_elsewhere = |address: &&mut Address| self.link.is_some_and(|link| !address.known().contains(&link));
        for address in self.listed.iter_mut().take_while(leads_elsewhere) {
            address.look_up(now, true, &mut ask);
        }
    }

    /// Takes the result of a look-up. Returns whether it has a new address, for which the next dial need not wait.
    pub(crate) fn found(&mut self, now: Time, name: &str, found: &Found) -> bool {
        let address = self.listed.iter_mut().find(|address| address.text == name);
        address.is_some_and(|address| address.found(now, found))
    }
}

/// The listed addresses.
impl fmt::Display for PeerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.listed.iter().map(|address| address.text.as_str())).join(" and "))
    }
}

#[cfg(test)]
mod tests;
