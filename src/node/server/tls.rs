//! TLS of the connections of a node: who speaks it, handshakes within limits, and certificates that are no longer
//! accepted.
//!
//! An accepted connection uses TLS if its first byte begins a TLS handshake, on every port. A handshake costs far
//! more than a request, so a turn has a limit for them, and their number is limited. Connections from the addresses of
//! members go first, because a cluster needs its links before it needs clients.
//!
//! Not here: what a certificate allows (`connections`), files (`certificates`).

use super::Server;
use super::environment::unix_time;
use crate::certificates::Certificates;
use crate::connection::Fill;
use crate::limits::{HANDSHAKE_TIME_PER_TURN, HANDSHAKES_MAX};
use crate::link::Link;
use crate::peer_addresses::PeerAddresses;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_client::tls::{Failure, Session};
use synod_engine::connections::ANYONE;
use synod_engine::connections::Role;
use synod_engine::connections::Security;
use synod_engine::machine::{Input, Machine};
use synod_gateway::first_line;
use synod_gateway::front::DropReason;
use synod_gateway::limits::SMALL_READ_BYTES;
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// The TLS of one node.
#[derive(Debug, Default)]
pub(super) struct Tls {
    /// `None`: the node speaks no TLS.
    pub(super) certificates: Option<Certificates>,
    /// SIGHUP asks for the files to be read again.
    pub(super) must_reload: bool,
    /// What connections must present.
    pub(super) security: Security,
    /// Accepted connections whose handshakes are under way.
    under_way: BTreeSet<u64>,
    /// Accepted connections that wait unread until one of these ends.
    waiting: BTreeSet<u64>,
    /// Time that this turn has spent.
    spent: Duration,
    /// Connections whose certificates must be checked again, because the files have changed or a date has passed.
    unchecked: BTreeSet<u64>,
    /// Connections of users with certificates, and when the next of those expires.
    expiries: BTreeMap<u64, SystemTime>,
    /// Peers whose next dial does without TLS, because the last one failed and the mode allows it.
    plain_next: BTreeSet<NodeId>,
    /// Why TLS with a peer failed last. A link with TLS removes the entry.
    pub(super) failures: BTreeMap<NodeId, String>,
    /// When a node or a client last said HELLO without TLS.
    pub(super) plain_seen: Option<Time>,
}

impl Tls {
    pub(super) fn new(certificates: Option<Certificates>, security: Security) -> Tls {
        Tls { certificates, security, ..Tls::default() }
    }

    /// Whether the next dial, or the next survey, tries TLS. Called once for each.
    pub(super) fn dials_with_tls(&mut self, peer: NodeId) -> bool {
        !self.plain_next.remove(&peer)
    }

    /// The session for a dial. `None`: this node has no certificate.
    pub(super) fn session(&self, peer: NodeId) -> Option<Session> {
        let certificates = self.certificates.as_ref()?;
        Some(Session::dial(certificates.credentials(), certificates.expected(peer)))
    }

    /// When [`Server::keep_certificates`] is due.
    pub(super) fn due_at(&self) -> Option<Time> {
        self.certificates.as_ref().map(Certificates::due_at)
    }

    /// Whether work is left for the next turn.
    pub(super) fn is_busy(&self) -> bool {
        !self.unchecked.is_empty() || self.must_reload
    }

    /// A turn begins.
    pub(super) fn begin_turn(&mut self) {
        self.spent = Duration::ZERO;
    }

    /// Number of accepted connections whose handshakes are under way.
    #[cfg(test)]
    pub(super) fn handshakes(&self) -> usize {
        self.under_way.len()
    }

    /// Whether an accepted connection waits unread for its handshake.
    pub(super) fn is_waiting(&self, number: u64) -> bool {
        self.waiting.contains(&number)
    }
}

impl Server {
    /// Whether the protocol of a connection may read it: the connection uses no TLS, or its handshake is complete.
    /// Otherwise carries out the next step of the handshake.
    pub(super) fn is_secured(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        if self.tls.certificates.is_none() {
            return true;
        }
        let Some(link) = self.links.get(number) else {
            return false;
        };
        if link.connection.is_undecided() {
            return self.decide(number, machine, now);
        }
        !link.connection.is_handshaking() || self.shake_hands(number, machine, now)
    }

    /// Looks at the first byte of an accepted connection, and begins TLS if the other side does. Returns whether the
    /// connection is ready for data: it is plain, or its handshake is complete.
    fn decide(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        let (Some(link), Some(certificates)) = (self.links.get_mut(number), &self.tls.certificates) else {
            return false;
        };
        let Some(first) = link.connection.look_at_first_byte() else {
            return false;
        };

        if !first_line::is_tls(&[first]) {
            link.connection.decide(None, now);
            return true;
        }
        if link.connection.is_ending() {
            self.close(number, "it did not wait for its TLS handshake", now);
            return false;
        }

        // A connection from a member's address is exempt from the limits on handshakes and on TLS memory.
        if !link.is_from_member {
            if self.tls.under_way.len() >= HANDSHAKES_MAX {
                self.tls.waiting.insert(number);
                return false;
            }
            if !self.gateway.budget().has_room_for_tls() {
                self.gateway.monitor().metrics.refused += 1;
                let remote = link.connection.remote();
                let line = format!("{remote}: refused: TLS connections hold most of --buffer-bytes");
                self.gateway.monitor().warn("turned_away", now, &line);
                self.close(number, "no memory for TLS", now);
                return false;
            }
        }

        let session = if link.port.accepts_tls_1_2() {
            Session::accept_old(certificates.credentials())
        } else {
            Session::accept(certificates.credentials())
        };
        link.connection.decide(Some(session), now);
        if let Some(state) = link.state() {
            state.restart(now);
        }

        link.count(self.gateway.budget());
        self.tls.under_way.insert(number);
        self.arm(number);
        self.shake_hands(number, machine, now)
    }

    /// Extends the HELLO deadline of a connection that is still queued for its TLS handshake. Closing it would not
    /// help, because the client would reconnect and queue again. So it waits until the client gives up.
    pub(super) fn wait_longer(&mut self, number: u64, now: Time) {
        if let Some(state) = self.links.get_mut(number).and_then(Link::state) {
            state.restart(now);
        }
    }

    /// Carries out the next step of a handshake. Returns whether it was the last.
    fn shake_hands(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        if self.tls.spent >= HANDSHAKE_TIME_PER_TURN {
            self.ready.note(number);
            return false;
        }
        let link = self.links.get_mut(number).filter(|link| link.connection.may_read());
        let Some((connection, buffers)) = link.and_then(|link| link.io(number, &mut self.gateway)) else {
            return false;
        };

        let began = self.origin.elapsed();
        let scratch = &mut self.scratch[..SMALL_READ_BYTES]; // data after the handshake has its own read limits
        let (count, fill) = connection.fill(buffers, now, SMALL_READ_BYTES, scratch);
        self.tls.spent += self.origin.elapsed().saturating_sub(began);
        let is_complete = !connection.is_handshaking();
        if connection.may_write(buffers) {
            self.dirty.note(number);
        }
        self.gateway.monitor().metrics.bytes_in += count as u64;

        match fill {
            Fill::Failed(error) => {
                self.on_read_error(number, &error, now);
                return false;
            }
            Fill::End => {
                self.close(number, "closed by the other side during the TLS handshake", now);
                return false;
            }
            Fill::Drained | Fill::Budget => {}
        }
        if is_complete {
            self.on_secured(number, machine, now);
        }
        is_complete
    }

    /// The handshake is complete: a dialled peer gets this node's HELLO.
    fn on_secured(&mut self, number: u64, machine: &Machine, now: Time) {
        self.leave_handshakes(number);
        let Some(link) = self.links.get_mut(number) else { return };
        let name = link.connection.peer_name().cloned();
        let expiry = link.connection.tls().and_then(|session| session.next_expiry(UNIX_EPOCH));
        self.tls.expiries.extend(expiry.map(|at| (number, at)));

        if let Some(state) = link.state() {
            state.restart(now); // the time for its HELLO starts now
            state.secured(name);
            let hello = self.connections.connected(now, state, machine.identity());
            if let Some(hello) = &hello {
                self.push_frame(number, 0, hello);
            }
        } else {
            self.gateway.secured(number, name);
        }
        self.arm(number);
    }

    /// A handshake has ended, or its connection: its entries are dropped, and the next handshake may begin.
    pub(super) fn leave_handshakes(&mut self, number: u64) {
        self.tls.expiries.remove(&number);
        let Tls { under_way, waiting, .. } = &mut self.tls;
        under_way.remove(&number);
        waiting.remove(&number);
        if under_way.len() < HANDSHAKES_MAX
            && let Some(next) = waiting.pop_first()
        {
            self.ready.note(next);
        }
    }

    /// A read failed, because of the socket or of TLS. The other side gets the alert that explains it.
    pub(super) fn on_read_error(&mut self, number: u64, error: &io::Error, now: Time) {
        let why = error.to_string();
        let Some(link) = self.links.get(number) else { return };
        let is_refused = Failure::of(error).is_some();
        let is_of_tls = is_refused || link.connection.is_handshaking();
        // A client greets all its endpoints, and calls off the handshakes that it no longer needs.
        let is_dialled = matches!(link.role(), Some(Role::Securing(_) | Role::Greeting(_)));
        let is_called_off = error.kind() == io::ErrorKind::ConnectionAborted && !is_dialled;
        if !is_of_tls || is_called_off || self.gateway.is_lingering(number) {
            return self.close(number, &why, now);
        }

        self.gateway.monitor().metrics.tls_failures += 1;
        let role = link.role();
        match role {
            // A peer that does not accept this node's certificate says so after its own part of the handshake.
            Some(Role::Securing(peer) | Role::Greeting(peer)) => self.note_tls_failure(peer, &why, is_refused, now),
            _ => self.log_tls_failure(link.connection.remote(), error, now),
        }
        if let (Some(Role::Securing(peer)), Some(Failure::NoTls | Failure::Protocol(_))) = (role, Failure::of(error))
            && self.tls.security != Security::Allow
            && peer != ANYONE
        {
            self.deliver(Input::NoTls { peer }, &why, now);
        }

        if !is_refused {
            return self.close(number, &why, now);
        }
        // TLS has queued an alert that explains the failure. The connection stays until that is written.
        match self.detach(number, &why, now) {
            Some(connection) => self.gateway.dismiss(connection, Bytes::new(), now),
            None => self.gateway.end_session(number, now),
        }
        self.dirty.note(number);
    }

    /// Logs why TLS failed on an accepted connection. A member redials constantly, so repeats are suppressed. That is
    /// done per reason, because clients on the member's machine may fail for other reasons.
    fn log_tls_failure(&mut self, remote: SocketAddr, error: &io::Error, now: Time) {
        let kind = match Failure::of(error) {
            Some(Failure::Refused(_)) => "tls_refused",
            Some(Failure::RefusedByPeer(_)) => "tls_refused_by",
            _ => "tls",
        };
        let mut members = self.addresses.iter();
        let member = members.find(|(_, addresses)| addresses.is_at(remote.ip())).map(|(node, _)| *node);
        let why = error.to_string();
        if member.is_none_or(|member| self.gateway.monitor().log_limiter.allow_reason(kind, member, &why, now)) {
            self.gateway.monitor().warn(kind, now, &format!("{remote}: TLS failed: {why}"));
        }
    }

    /// TLS with a dialled peer failed. If the mode allows it, the next dial does without. `is_refused`: one of the two
    /// sides does not want this connection. Otherwise the peer may just be restarting, and TLS gets a second chance.
    pub(super) fn note_tls_failure(&mut self, peer: NodeId, why: &str, is_refused: bool, now: Time) {
        if peer == ANYONE {
            // This dial was a probe. The survey reports the reason, so it is not logged here.
            if self.tls.security == Security::Allow {
                self.tls.plain_next.insert(peer);
            }
            return;
        }

        let is_first = self.tls.failures.insert(peer, why.to_string()).is_none();
        let falls_back = self.tls.security == Security::Allow && (is_refused || !is_first);
        let address = self.addresses.get(&peer).and_then(PeerAddresses::dialled).unwrap_or_default();
        if falls_back {
            self.tls.plain_next.insert(peer);
            // Retry the same address without TLS. Otherwise the dials with and without TLS could alternate between
            // addresses, so that those without always go to an outdated one.
            if let Some(addresses) = self.addresses.get_mut(&peer) {
                addresses.excuse();
            }
        }

        if self.gateway.monitor().log_limiter.allow_repeat("tls", peer, now) {
            let then = if falls_back { "; dialling without TLS" } else { "" };
            log::warn!("no TLS connection to {peer} at {address}: {why}{then}");
        }
    }

    /// A link to a peer is up. If it uses TLS, earlier failures no longer matter.
    pub(super) fn note_link_security(&mut self, peer: NodeId) {
        let outgoing = self.connections.peers().get(&peer).and_then(|peer| peer.outgoing);
        if outgoing.and_then(|number| self.links.get(number)).is_some_and(|link| link.connection.tls().is_some()) {
            self.tls.failures.remove(&peer);
        }
    }

    /// Takes changed files, and closes connections whose certificates are no longer accepted.
    pub(super) fn keep_certificates(&mut self, now: Time) {
        if self.tls.is_busy() || self.tls.due_at().is_some_and(|due| due <= now) {
            self.keep_certificates_at(now, unix_time());
        }
    }

    /// Reloads changed TLS files, and checks again the connections that a reload or an expiry concerns, for a limited
    /// time per turn.
    pub(super) fn keep_certificates_at(&mut self, now: Time, date: SystemTime) {
        let is_asked = std::mem::take(&mut self.tls.must_reload);
        let Some(certificates) = &mut self.tls.certificates else {
            return;
        };
        if certificates.refresh(now, date, is_asked) {
            self.tls.plain_next.clear();
            self.tls.unchecked = self.links.numbers().collect();
        }

        let expired = self.tls.expiries.iter().filter(|(_, at)| **at <= date);
        self.tls.unchecked.extend(expired.map(|(number, _)| *number));
        let until = self.origin.elapsed() + HANDSHAKE_TIME_PER_TURN;
        while let Some(number) = self.tls.unchecked.pop_first() {
            self.check_again(number, now, date);
            if self.origin.elapsed() >= until {
                break;
            }
        }
    }

    /// Checks the certificate of a connection against the current credentials and date. A link to a peer without TLS is
    /// closed and dialled again, because TLS may work with the new files.
    fn check_again(&mut self, number: u64, now: Time, date: SystemTime) {
        let has_expired = self.tls.expiries.remove(&number).is_some_and(|at| at <= date);
        if self.gateway.is_lingering(number) {
            return;
        }
        let (Some(link), Some(certificates)) = (self.links.get(number), &self.tls.certificates) else {
            return;
        };

        let Some(session) = link.connection.tls() else {
            if matches!(link.role(), Some(Role::To(_))) {
                self.close(number, "the TLS files have changed", now);
            }
            return;
        };

        match session.check_again(certificates.credentials(), date) {
            Ok(()) => self.tls.expiries.extend(session.next_expiry(date).map(|at| (number, at))),
            // No refusal is sent: the other side may have a new certificate, and should connect again at once. Also, an
            // HTTP client would take a refusal as the answer to its next request.
            Err(why) => {
                let reason = if has_expired {
                    "its certificate has expired"
                } else {
                    "the TLS files have changed"
                };
                let line = format!("{}: disconnected, because {reason}: {why}", link.connection.remote());
                if link.peer().is_none() {
                    self.gateway.monitor().count_drop(DropReason::Forbidden);
                }
                self.gateway.monitor().warn("tls_rejected", now, &line);
                self.close(number, reason, now);
            }
        }
    }
}
