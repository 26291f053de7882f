//! Where to dial one peer. This module knows no sockets and reads no clock.
//!
//! A peer's *listed* addresses come from the flags, the configuration and its own HELLO. Any of them may be out of date,
//! so dials go in rounds, which try each socket address once, in this order:
//!
//! 1. The address of the last link (the last dial whose handshake succeeded), until a dial there fails.
//! 2. What the listed addresses resolve to, beginning with the IP address that the peer has connected from.
//! 3. That IP address with each listed port: the peer may have moved before DNS was updated.
//!
//! If the last link was at an unlisted address, step 1 is not taken twice in a row. The second time, that address comes
//! after step 2, so that the node returns to a listed address that works again.
//!
//! Invariant:
//! * `source-address-comes-last`: The source of a connection is dialled only after its handshake has named the peer,
//!   and after all listed addresses have failed since. A name counts as failed if its first look-up fails or is slow.
//!   Only then can a proxy or a NAT that works be bypassed. The dial has a handshake of its own, like any other.
//!
//! Not here: when a peer is dialled ([`connections`](synod_engine::connections)).

use super::address::Address;
use super::resolver::Found;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use synod_engine::connections::ConnectionId;
use synod_paxos::time::Time;
use synod_proto::wire::members::split_port;

/// An open connection that the peer has dialled, after its handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Incoming {
    pub(crate) id: ConnectionId,
    pub(crate) source: SocketAddr,
    pub(crate) local: SocketAddr,
}

impl Incoming {
    /// The connection's source IP address with this port. `None`: that address would be this node's own, as happens
    /// behind a proxy on the same machine.
    fn source_at(&self, port: u16) -> Option<SocketAddr> {
        // A link-local IPv6 address keeps its scope.
        let (mut at, ip) = (self.source, self.source.ip().to_canonical());
        at.set_ip(ip);
        at.set_port(port);
        let is_this_machine = ip.is_loopback() || ip == self.local.ip().to_canonical();
        (!is_this_machine || port != self.local.port()).then_some(at)
    }
}

#[derive(Debug, Default)]
pub(crate) struct PeerAddresses {
    listed: Vec<Address>,
    /// Where the dial under way goes.
    dialled: Option<SocketAddr>,
    /// Where dials have failed in this round.
    failed: Vec<SocketAddr>,
    /// The connection from the peer that was open when this node last dialled it.
    incoming: Option<ConnectionId>,
    /// Whether this is the first round since that connection was opened.
    is_first_round: bool,
    /// The last link.
    reached: Option<Reached>,
}

#[derive(Clone, Copy, Debug)]
struct Reached {
    at: SocketAddr,
    /// Whether a listed address has led there.
    is_listed: bool,
    /// Whether the link came from step 1, which dials the address of the previous link again.
    is_repeat: bool,
    /// Whether a dial there has failed since.
    has_failed: bool,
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
        self.known().chain(self.last_link()).any(|at| is_same_ip(at.ip(), remote))
    }

    fn last_link(&self) -> Option<SocketAddr> {
        self.reached.filter(|reached| !reached.has_failed).map(|reached| reached.at)
    }

    /// The address of the last link, if it is to be dialled before the listed addresses. A refused connection there is
    /// the fastest sign that the peer's process has ended.
    fn first_choice(&self) -> Option<SocketAddr> {
        self.last_link().filter(|_| self.reached.is_some_and(|reached| reached.is_listed || !reached.is_repeat))
    }

    /// Whether a listed address leads there.
    pub(crate) fn lists(&self, at: SocketAddr) -> bool {
        self.known().any(|known| known == at)
    }

    /// Where a dial that begins now goes. `ask` begins the look-up of a name, whose result is for
    /// [`PeerAddresses::found`].
    pub(crate) fn dial(
        &mut self,
        now: Time,
        incoming: Option<Incoming>,
        mut ask: impl FnMut(&str) -> io::Result<()>,
    ) -> io::Result<SocketAddr> {
        let id = incoming.map(|incoming| incoming.id);
        if std::mem::replace(&mut self.incoming, id) != id && id.is_some() {
            // Earlier dials may have failed only because the peer was down.
            self.failed.clear();
            self.is_first_round = true;
        }
        let mut next = self.next(now, incoming, &mut ask);
        if next.is_none() && !self.listed.iter().any(|address| address.is_worth_waiting_for(now)) {
            self.failed.clear();
            self.is_first_round = false;
            self.listed.iter_mut().for_each(|address| address.look_up(now, true, &mut ask));
            next = self.next(now, incoming, &mut ask);
        }
        self.dialled = next;
        next.ok_or_else(|| {
            let unresolved = self.listed.iter().find_map(|address| address.all().err());
            unresolved.unwrap_or_else(|| io::Error::other("its address is not known"))
        })
    }

    /// `None`: the round has ended, or it waits for a look-up.
    fn next(
        &mut self,
        now: Time,
        incoming: Option<Incoming>,
        ask: &mut impl FnMut(&str) -> io::Result<()>,
    ) -> Option<SocketAddr> {
        let is_untried = |at: &SocketAddr| !self.failed.contains(at);
        let is_source = |at: &SocketAddr| incoming.is_some_and(|incoming| is_same_ip(incoming.source.ip(), at.ip()));
        if let Some(at) = self.first_choice() {
            return Some(at);
        }
        let is_source_listed = self.known().any(|at| is_source(&at) && is_untried(&at));
        for address in &mut self.listed {
            address.look_up(now, false, &mut *ask);
            let untried =
                address.known().iter().copied().filter(is_untried).find(|at| !is_source_listed || is_source(at));
            if untried.is_some() || address.is_worth_waiting_for(now) {
                return untried;
            }
        }
        let ports = self.listed.iter().filter_map(|address| Some(split_port(&address.text)?.1));
        self.last_link().or_else(|| ports.filter_map(|port| incoming?.source_at(port)).find(is_untried))
    }

    /// Where the dial under way goes, as a listed address if there is one for it.
    pub(crate) fn dialled(&self) -> Option<String> {
        let at = self.dialled?;
        let listed = self.listed.iter().find(|address| address.known().contains(&at));
        Some(listed.map_or_else(|| at.to_string(), |address| address.text.clone()))
    }

    /// The handshake of the dial succeeded. Returns its address.
    pub(crate) fn reached(&mut self) -> Option<String> {
        let (text, at) = (self.dialled()?, self.dialled.take()?);
        let (is_listed, is_repeat) = (self.lists(at), self.first_choice() == Some(at));
        self.reached = Some(Reached { at, is_listed, is_repeat, has_failed: false });
        self.failed.clear();
        self.is_first_round = false;
        Some(text)
    }

    /// The dial failed for another reason than its address, so the next one may go there again.
    pub(crate) fn excuse(&mut self) {
        self.dialled = None;
    }

    /// Notes that the dial failed. Returns whether the address is known to be the peer's. Only then does a refused
    /// connection show that the peer's process has ended.
    pub(crate) fn failed(&mut self) -> bool {
        let Some(at) = self.dialled.take() else { return false };
        self.failed.push(at);
        if let Some(reached) = self.reached.as_mut().filter(|reached| reached.at == at) {
            reached.has_failed = true;
            return true;
        }
        self.listed.len() == 1 && self.known().eq([at]) && self.reached.is_none_or(|reached| reached.is_listed)
    }

    /// Whether the next dial needs no backoff if the current one fails. A new connection from the peer shows that it is
    /// up, so the first round after that tries all addresses without pauses.
    pub(crate) fn is_in_a_hurry(&self, incoming: Option<ConnectionId>) -> bool {
        self.dialled.is_some() && incoming.is_some() && (self.is_first_round || incoming != self.incoming)
    }

    /// While the link is at an address that no name has led to, looks up the names whenever they are due.
    pub(crate) fn watch_names(&mut self, now: Time, mut ask: impl FnMut(&str) -> io::Result<()>) {
        if self.reached.is_some_and(|reached| !reached.is_listed) {
            self.listed.iter_mut().for_each(|address| address.look_up(now, true, &mut ask));
        }
    }

    /// Takes the result of a look-up.
    pub(crate) fn found(&mut self, now: Time, name: &str, found: &Found) -> Option<News> {
        let address = self.listed.iter_mut().find(|address| address.text == name)?;
        let has_changed = address.found(now, found);
        let is_there = |reached: &&mut Reached| !reached.is_listed && address.known().contains(&reached.at);
        match self.reached.as_mut().filter(is_there) {
            Some(reached) => {
                reached.is_listed = true;
                Some(News::NameHasFollowed)
            }
            None => has_changed.then_some(News::OtherAddresses),
        }
    }
}

/// The listed addresses.
impl fmt::Display for PeerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.listed.iter().map(|address| address.text.as_str())).join(" and "))
    }
}

/// What a look-up has brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum News {
    /// The name stands for other addresses than before, so the next dial need not wait.
    OtherAddresses,
    /// The name now resolves to the address of the last link. That confirms the name, just as a successful dial would.
    NameHasFollowed,
}

fn is_same_ip(one: IpAddr, other: IpAddr) -> bool {
    one.to_canonical() == other.to_canonical()
}

#[cfg(test)]
mod tests;
