//! The endpoints of a cluster: which of them the client dials, and which gets the next attempt.
//!
//! New attempts go to one endpoint, the current one. After a leader hint, the client dials the hinted node as well, and
//! switches after the handshake. So a wrong hint costs nothing. Reads that any node may serve go to another endpoint,
//! the reader, which is drawn at random and replaced when it fails. While the reader has no connection, they go to the
//! current endpoint. After a failure, the next endpoint is tried at once, and the failed one is dialled again after a
//! wait with full jitter.
//!
//! The member list adds endpoints to the configured ones, and retires those that earlier lists or hints have added.
//!
//! * `endpoint`: one address, with its connection, backoff and keepalive. `trouble`: why a connection ended.
//!
//! Not here: which cluster a client belongs to (`binding`).

mod endpoint;
mod trouble;

pub(super) use trouble::Trouble;

use crate::binding::{self, Binding};
use crate::cluster_clock::ClusterClock;
use crate::cluster_id::{ClusterId, WrongCluster};
use crate::discovery::MemberList;
use crate::io::Effect;
use crate::keepalive::Keepalive;
use crate::options::{LEARNED_MAX, Options, ReadsFrom, TLS_TIMEOUT};
use endpoint::{Endpoint, Foreign, Source};
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::hello::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind};

/// All endpoints of one client. There is at least one.
#[derive(Debug)]
pub(super) struct Links {
    endpoints: Vec<Endpoint>,
    members: MemberList,
    /// The endpoint for new attempts.
    current: usize,
    /// The endpoint for reads that any node may serve.
    reader: usize,
    /// The hinted leader, while it is being dialled.
    hinted: Option<usize>,
    binding: Binding,
    /// Whether the only endpoint is the node of this process.
    is_within_node: bool,
    is_tls: bool,
    /// How much longer than `connect_timeout` a node may take for its HELLO. It grows while every HELLO comes too late.
    hello_grace: Duration,
    /// The cluster's version and log time, by the last HELLO of a node.
    clock: ClusterClock,
    /// Since when no endpoint was reached, if a dial has failed.
    unreachable_since: Option<Time>,
    rng: Rng,
}

impl Links {
    /// Endpoints in the order in which they are tried, from a random one on.
    pub(super) fn new(addresses: Vec<String>, seed: u64) -> Links {
        assert!(!addresses.is_empty(), "a client has at least one endpoint");
        let mut rng = Rng::with_seed(seed);
        let current = rng.usize(0..addresses.len());
        Links {
            endpoints: addresses.into_iter().map(|address| Endpoint::new(address, Source::Configured)).collect(),
            members: MemberList::default(),
            current,
            reader: current,
            hinted: None,
            binding: Binding::Free,
            is_within_node: false,
            is_tls: false,
            hello_grace: Duration::ZERO,
            clock: ClusterClock::default(),
            unreachable_since: None,
            rng,
        }
    }

    /// Makes the only endpoint the node of this process. It needs no handshake, and any cluster id will do.
    pub(super) fn connect_within_node(&mut self) {
        self.endpoints[0].connect_within_node();
        self.is_within_node = true;
    }

    /// Handshakes may take [`TLS_TIMEOUT`] longer.
    pub(super) fn allow_for_tls(&mut self) {
        self.is_tls = true;
    }

    /// The longest time from a dial to the node's HELLO.
    pub(super) fn handshake_time(&self, options: &Options) -> Duration {
        options.connect_timeout + if self.is_tls { TLS_TIMEOUT } else { Duration::ZERO }
    }

    /// The cluster's version and log time.
    pub(super) fn clock(&mut self) -> &mut ClusterClock {
        &mut self.clock
    }

    pub(super) fn version_in_force(&self) -> u16 {
        self.clock.version()
    }

    /// The highest version of the protocol that a connected endpoint knows.
    pub(super) fn version_of(&self, endpoint: usize) -> u16 {
        self.endpoints[endpoint].version_max
    }

    /// The cluster of a connected endpoint; 0: not founded at the time of its HELLO, or the node of this process.
    pub(super) fn cluster_of(&self, endpoint: usize) -> u64 {
        if self.is_within_node { 0 } else { self.endpoints[endpoint].cluster_id }
    }

    pub(super) fn binding(&self) -> Binding {
        self.binding
    }

    /// A description of a node whose cluster may have replaced this client's.
    pub(super) fn successor(&self) -> Option<String> {
        let is_successor = |endpoint: &&Endpoint| endpoint.foreign == Some(Foreign::Successor);
        let address = &self.all().find(is_successor)?.address;
        Some(format!("{address} is not a node of cluster {}", self.binding.bound()?))
    }

    /// Sets which cluster the client belongs to. Returns the endpoints whose connections must now be closed, with the
    /// reasons. They may be dialled again soon, because a host name may have other addresses that lead to the right
    /// cluster.
    pub(super) fn set_binding(&mut self, binding: Binding) -> Vec<(usize, Trouble)> {
        self.binding = binding;
        let connected = self.open().into_iter().filter(|endpoint| self.is_up(*endpoint));
        let refusal = |endpoint: usize| binding.check(ClusterId::new(self.endpoints[endpoint].cluster_id)).err();
        let refused = connected.filter_map(|endpoint| Some((endpoint, refusal(endpoint)?)));
        let refused: Vec<_> = refused.collect();
        if refused.iter().any(|(_, wrong)| wrong.found.is_some()) {
            self.clock.doubt(); // the reading may be that of the other cluster
        }
        let trouble = |wrong| Trouble { lasting: false, ..self.refusal(wrong) };
        refused.into_iter().map(|(at, wrong)| (at, trouble(wrong))).collect()
    }

    /// The addresses that the client was created with.
    pub(super) fn configured(&self) -> impl Iterator<Item = &str> {
        let configured = self.all().filter(|endpoint| endpoint.source == Source::Configured);
        configured.map(|endpoint| endpoint.address.as_str())
    }

    /// The endpoints that are connected or being dialled.
    pub(super) fn open(&self) -> Vec<usize> {
        (0..self.endpoints.len()).filter(|place| self.is_open(*place)).collect()
    }

    pub(super) fn get(&self, endpoint: usize) -> &Endpoint {
        &self.endpoints[endpoint]
    }

    /// The endpoints in use.
    pub(super) fn all(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|endpoint| !endpoint.is_vacant())
    }

    #[cfg(test)]
    pub(super) fn places(&self) -> usize {
        self.endpoints.len()
    }

    /// The newest member list.
    pub(super) fn members(&self) -> &MemberList {
        &self.members
    }

    /// Takes a member list in place of all learned endpoints, unless it is outdated or of another cluster.
    pub(super) fn learn(&mut self, list: MemberList) {
        if !list.replaces(&self.members, self.binding.expected().map_or(0, ClusterId::get)) {
            return;
        }

        for endpoint in &mut self.endpoints {
            if endpoint.source != Source::Configured {
                let is_listed = list.addresses.contains(&endpoint.address);
                endpoint.source = if is_listed { Source::Learned } else { Source::Retired };
            }
        }

        for address in &list.addresses {
            self.at_address(address);
        }
        self.members = list;
    }

    /// Copies the member list of another client. If this client's current endpoint is not in that list, it switches to
    /// the other client's current endpoint.
    pub(super) fn inherit(&mut self, other: &Links) {
        self.learn(other.members.clone());
        let addresses = &self.members.addresses;
        if !addresses.is_empty()
            && !addresses.contains(&self.endpoints[self.current].address)
            && let Some(endpoint) = self.at_address(&other.endpoints[other.current].address)
        {
            self.current = endpoint;
            self.reader = endpoint;
            self.endpoints[endpoint].node.clone_from(&other.endpoints[other.current].node);
        }
    }

    pub(super) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// The endpoint for an attempt, if it is connected.
    pub(super) fn up(&self) -> Option<usize> {
        self.is_up(self.current).then_some(self.current)
    }

    /// The endpoint for a read that any node may serve. Dials the reader if it has no connection.
    pub(super) fn up_for_reads(&mut self, now: Time, options: &Options, effects: &mut Vec<Effect>) -> Option<usize> {
        if options.reads_from == ReadsFrom::Leader {
            return self.up();
        }
        if self.endpoints[self.reader].is_vacant() {
            self.reader = self.after(self.reader);
        }
        let reader = self.reader;
        self.dial(reader, now, options, effects);
        self.is_up(reader).then_some(reader).or_else(|| self.up())
    }

    /// Whether no operation can be sent, and none would cause a dial.
    pub(super) fn is_blocked(&self, now: Time, options: &Options) -> bool {
        let has_reader = options.reads_from != ReadsFrom::Leader
            && (self.is_up(self.reader) || self.endpoints[self.reader].may_dial(now));
        self.binding == Binding::Undecided || (self.up().is_none() && !has_reader)
    }

    pub(super) fn is_up(&self, endpoint: usize) -> bool {
        self.endpoints[endpoint].is_up()
    }

    /// Whether `endpoint` is connected or being dialled.
    pub(super) fn is_open(&self, endpoint: usize) -> bool {
        self.endpoints[endpoint].is_open()
    }

    /// Makes sure that an endpoint is connected or being dialled: the current one, or the next that may be dialled.
    pub(super) fn ensure(&mut self, now: Time, options: &Options, effects: &mut Vec<Effect>) {
        if self.is_open(self.current) {
            return;
        }

        let count = self.endpoints.len();
        let in_turn = (0..count).map(|step| (self.current + step) % count);
        // A connected endpoint, such as a hinted leader, is better than a new dial. But it must not be one that could
        // not serve, since a node that is cut off from its peers stays that way.
        let chosen = in_turn
            .clone()
            .find(|endpoint| self.is_open(*endpoint) && !self.endpoints[*endpoint].has_refused)
            .or_else(|| self.next_to_dial(in_turn.clone(), now))
            .or_else(|| in_turn.clone().find(|endpoint| self.is_open(*endpoint)));

        if let Some(chosen) = chosen {
            self.current = chosen;
            self.dial(chosen, now, options, effects);
        }
    }

    /// The first endpoint in `order` that may be dialled. A learned endpoint that has never answered comes after the
    /// others that have not failed lately, so learning addresses never slows a failover between configured ones.
    fn next_to_dial(&self, order: impl Iterator<Item = usize> + Clone, now: Time) -> Option<usize> {
        let mut ready = order.filter(|place| self.endpoints[*place].may_dial(now));
        let first = ready.next()?;
        let is_promising = |place: &usize| self.endpoints[*place].is_promising(now);
        if self.endpoints[first].is_unproven() {
            ready.find(is_promising).or(Some(first))
        } else {
            Some(first)
        }
    }

    /// The next endpoint in use. A configured one always is.
    fn after(&self, endpoint: usize) -> usize {
        let count = self.endpoints.len();
        let mut next = (1..=count).map(|step| (endpoint + step) % count);
        next.find(|place| !self.endpoints[*place].is_vacant()).unwrap_or(0)
    }

    fn dial(&mut self, endpoint: usize, now: Time, options: &Options, effects: &mut Vec<Effect>) {
        if self.endpoints[endpoint].may_dial(now) {
            self.endpoints[endpoint].dial(now, options);
            effects.push(Effect::Connect { endpoint });
        }
    }

    /// Takes the endpoints that have just answered a census (see `binding`). If the current endpoint is neither
    /// connected nor among them, it may be down. So one of them is dialled as well, like a hinted leader.
    pub(super) fn prefer(&mut self, answered: Vec<usize>, now: Time, options: &Options, effects: &mut Vec<Effect>) {
        let is_promising = self.is_up(self.current) || answered.contains(&self.current);
        if options.follow_leader
            && !is_promising
            && let Some(endpoint) = answered.into_iter().find(|at| self.endpoints[*at].may_dial(now))
        {
            self.hinted = Some(endpoint);
            self.dial(endpoint, now, options, effects);
        }
    }

    /// The handshake begins again, at another address of the endpoint.
    pub(super) fn redial(&mut self, endpoint: usize, now: Time, options: &Options) {
        self.endpoints[endpoint].dial(now, options);
    }

    /// The dial succeeded: sends HELLO.
    pub(super) fn connected(&mut self, endpoint: usize, options: &Options, effects: &mut Vec<Effect>) {
        if !self.endpoints[endpoint].connected(self.is_tls, self.hello_grace) {
            return; // an event of a connection that was closed meanwhile
        }
        let cluster_id = self.binding.bound().map_or(0, ClusterId::get);
        let hello = Hello::of_client(options.cluster_name.clone(), cluster_id);
        effects.push(Effect::Send { endpoint, request_id: 0, frame: Frame::Hello(hello) });
    }

    /// Handles the HELLO of a node: the connection is open, or has a fault.
    pub(super) fn greeted(&mut self, endpoint: usize, hello: &Hello, now: Time) -> Result<(), Trouble> {
        if !self.endpoints[endpoint].is_greeting() {
            return Err(Trouble::lasting("a second HELLO"));
        }
        let HelloKind::Node(node) = &hello.kind else {
            return Err(Trouble::lasting("a client answered, not a node"));
        };
        if hello.version_min > PROTOCOL_VERSION_MAX || hello.version_max < PROTOCOL_VERSION_MIN {
            return Err(Trouble::lasting(format!(
                "the node speaks protocol versions {} to {}, this client {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION_MAX}",
                hello.version_min, hello.version_max
            )));
        }

        let cluster = binding::cluster_of(hello);
        self.binding.reconsider(cluster, now);
        self.binding.check(cluster).map_err(|wrong| self.refusal(wrong))?;
        self.clock.learn(node.version, node.log_time, now);

        let found = &mut self.endpoints[endpoint];
        // A slow TLS handshake was marked as a refusal, so that other endpoints were tried meanwhile
        // (`pass_over_slow`). Now that it has succeeded, the mark is removed below.
        let was_slow = self.is_tls && !found.may_become_slow();
        found.greeted(node, cluster.map_or(0, ClusterId::get), hello.version_max, now);
        self.unreachable_since = None;
        self.hello_grace = Duration::ZERO;
        if was_slow {
            found.has_refused = false;
        }

        let is_hinted = self.hinted == Some(endpoint);
        if is_hinted {
            self.hinted = None;
        }
        // Switch to the hinted leader, or back to the slow endpoint if the one that replaced it is not connected yet.
        if is_hinted || (was_slow && !self.is_up(self.current)) {
            self.current = endpoint;
        }
        Ok(())
    }

    /// Binds the client to the cluster of an endpoint that has answered. Returns the endpoints whose connections must be
    /// closed before the answer is used, with the reasons.
    ///
    /// The caller relies on the answer, so no later request may reach another cluster.
    /// If the cluster was founded after the endpoint's HELLO, the endpoint itself is returned, since its next
    /// HELLO names the cluster.
    pub(super) fn bind(&mut self, endpoint: usize) -> Vec<(usize, Trouble)> {
        match ClusterId::new(self.endpoints[endpoint].cluster_id) {
            None => {
                let trouble = Trouble::passing("the cluster was initialized after the handshake");
                vec![(endpoint, trouble)]
            }
            Some(_) if self.binding.bound().is_some() => Vec::new(),
            Some(cluster) => {
                let is_pinned = false;
                self.set_binding(Binding::Bound { cluster, is_pinned })
            }
        }
    }

    /// A node without a cluster may soon have this client's: it may be recovering, or waiting to be added.
    fn refusal(&self, wrong: WrongCluster) -> Trouble {
        Trouble {
            detail: wrong.to_string(),
            lasting: wrong.found.is_some(),
            is_foreign: wrong.found.is_some() && self.binding.bound().is_some(),
        }
    }

    /// The connection or the dial of `endpoint` has ended.
    pub(super) fn down(&mut self, endpoint: usize, trouble: Trouble, now: Time, options: &Options) {
        if self.is_within_node {
            // The endpoint is this process's own node, which cannot be dialled. So it stays connected, and only its
            // attempts are lost.
            self.endpoints[endpoint].forget_attempts();
            return;
        }

        self.endpoints[endpoint].fail(trouble, now, options, &mut self.rng);
        if self.hinted == Some(endpoint) {
            self.hinted = None;
        }
        self.leave(endpoint);

        if !self.endpoints.iter().any(Endpoint::is_up) {
            self.unreachable_since.get_or_insert(now);
        }
    }

    /// The endpoint is connected, but cannot serve at present.
    pub(super) fn cannot_serve(&mut self, endpoint: usize) {
        self.endpoints[endpoint].has_refused = true;
        self.leave(endpoint);
    }

    /// The endpoint has served a request.
    pub(super) fn served(&mut self, endpoint: usize) {
        self.endpoints[endpoint].served();
        let foreign = self.endpoints.iter_mut().filter_map(|other| other.foreign.as_mut());
        for foreign in foreign {
            *foreign = Foreign::Stray;
        }
    }

    /// The meaning of an ERROR frame from this endpoint.
    pub(super) fn said(&self, endpoint: usize, code: ErrorCode, detail: &str) -> Trouble {
        let trouble = Trouble::said(code, detail);
        // A node that served this connection and now refuses it may have new certificates. The next dial presents this
        // client's new certificate, so the failure is not lasting.
        let was_allowed = code == ErrorCode::NotAllowed && self.endpoints[endpoint].has_served();
        // The first release sends no HELLO before this error, which names both ids.
        let is_foreign = code == ErrorCode::WrongCluster && self.binding.bound().is_some();

        let detail = if is_foreign {
            format!("{}: {}", trouble.detail, WrongCluster::advice(self.binding.is_pinned()))
        } else {
            trouble.detail
        };
        Trouble { lasting: trouble.lasting && !was_allowed, is_foreign, detail }
    }

    /// Stops using this endpoint. New attempts go to the hinted leader or else to the next endpoint, and reads to the
    /// next.
    fn leave(&mut self, endpoint: usize) {
        let next = self.after(endpoint);
        if self.reader == endpoint {
            // The reader also moves on if its dial is slow or has failed. Otherwise no other endpoint would be dialled
            // for reads.
            self.reader = next;
        }
        if self.current == endpoint {
            self.current = self.hinted.take().unwrap_or(next);
        }
    }

    /// Follows a leader hint. Returns true if attempts can now go to another endpoint than the one that sent the hint.
    pub(super) fn follow(
        &mut self,
        from: usize,
        leader: NodeId,
        address: &str,
        now: Time,
        options: &Options,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if options.follow_leader
            && let Some(endpoint) = self.endpoint_of(from, leader, address)
            && endpoint != self.current
            // Do not go to a node that has refused the last request: its refusal is newer than the hint. Otherwise two
            // nodes could send a client back and forth for ever.
            && !self.endpoints[endpoint].has_refused
        {
            if self.is_up(endpoint) {
                self.current = endpoint;
            } else if self.endpoints[endpoint].may_dial(now) {
                self.hinted = Some(endpoint);
                self.dial(endpoint, now, options, effects);
            }
        }

        self.current != from || self.hinted.is_some()
    }

    /// The endpoint of a leader: the one whose HELLO had its id and the same cluster, or else the one with the
    /// advertised address.
    fn endpoint_of(&mut self, from: usize, node: NodeId, address: &str) -> Option<usize> {
        let cluster_id = self.endpoints[from].cluster_id;
        let by_id = |endpoint: &Endpoint| {
            let has_id = endpoint.node.as_ref().is_some_and(|(id, _)| *id == node);
            has_id && endpoint.cluster_id == cluster_id && !endpoint.is_vacant()
        };
        match self.endpoints.iter().position(by_id) {
            Some(endpoint) => Some(endpoint),
            None => self.at_address(address),
        }
    }

    /// The endpoint with an advertised address. It is added if it is unknown and there is space.
    fn at_address(&mut self, address: &str) -> Option<usize> {
        if address.is_empty() {
            return None;
        }
        let has_address = |endpoint: &Endpoint| endpoint.address == address && !endpoint.is_vacant();
        if let Some(known) = self.endpoints.iter().position(has_address) {
            return Some(known);
        }

        let new = Endpoint::new(address.into(), Source::Learned);
        if let Some(vacant) = self.endpoints.iter().position(Endpoint::is_vacant) {
            self.endpoints[vacant] = new;
            return Some(vacant);
        }

        if self.all().filter(|endpoint| endpoint.source != Source::Configured).count() >= LEARNED_MAX {
            return None; // the current endpoint forwards requests, so this costs only time
        }
        self.endpoints.push(new);
        Some(self.endpoints.len() - 1)
    }

    /// A frame was received.
    pub(super) fn heard(&mut self, endpoint: usize, now: Time) {
        self.endpoints[endpoint].received(now);
    }

    /// A part of a long frame was sent or received.
    pub(super) fn on_progress(&mut self, endpoint: usize, now: Time) {
        self.endpoints[endpoint].on_progress(now);
    }

    /// The reply to the attempt that was sent at `sent` has arrived.
    pub(super) fn on_reply(&mut self, endpoint: usize, sent: Time, now: Time) {
        // Within a node, attempts do not wait for each other on a link.
        if !self.is_within_node {
            self.endpoints[endpoint].on_reply(sent, now);
        }
    }

    /// A watch is sent to this endpoint.
    pub(super) fn start_keepalive(&mut self, endpoint: usize, now: Time) {
        if !self.is_within_node {
            self.endpoints[endpoint].start_keepalive(now);
        }
    }

    /// Something has arrived, so the connection works.
    pub(super) fn keep_alive(&mut self, endpoint: usize, now: Time) {
        self.endpoints[endpoint].keep_alive(now);
    }

    /// A PING was sent.
    pub(super) fn pinged(&mut self, endpoint: usize, now: Time, options: &Options) {
        self.endpoints[endpoint].pinged(now, options);
    }

    /// The connections that need a PING, or have not answered one in time.
    pub(super) fn keepalives_due(&self, now: Time) -> Vec<(usize, Keepalive)> {
        let all = self.endpoints.iter().enumerate();
        let kept = all.filter_map(|(place, endpoint)| Some((place, endpoint.keepalive()?)));
        kept.filter(|(_, keepalive)| keepalive.deadline() <= now).collect()
    }

    /// An attempt was sent.
    pub(super) fn sent(&mut self, endpoint: usize, now: Time) {
        self.endpoints[endpoint].sent(now);
    }

    /// An attempt has ended.
    pub(super) fn answered(&mut self, endpoint: usize) {
        self.endpoints[endpoint].answered();
    }

    /// Lets other endpoints be tried beside a TLS handshake that takes long. It may still succeed: a busy node handles
    /// handshakes in order, so a new dial would go to the end of its queue.
    pub(super) fn pass_over_slow(&mut self, now: Time) {
        for endpoint in 0..self.endpoints.len() {
            if self.endpoints[endpoint].take_slow(now) {
                self.cannot_serve(endpoint);
            }
        }
    }

    /// Endpoints whose dial or handshake takes too long.
    pub(super) fn overdue(&self, now: Time) -> Vec<usize> {
        let late = |endpoint: &Endpoint| endpoint.handshake_deadline().is_some_and(|until| until <= now);
        (0..self.endpoints.len()).filter(|endpoint| late(&self.endpoints[*endpoint])).collect()
    }

    /// The handshake with `endpoint` has timed out. If that was connected and no other node has answered, the client may
    /// be far away, so the time limit doubles, twice at most. A dial that nothing accepts keeps its limit: that machine
    /// is probably gone, and a longer wait would delay a failover.
    pub(super) fn note_overdue(&mut self, endpoint: usize, options: &Options) {
        if self.endpoints[endpoint].is_greeting() && !self.endpoints.iter().any(Endpoint::is_up) {
            let limit = options.connect_timeout;
            self.hello_grace = self.hello_grace.saturating_mul(2).saturating_add(limit).min(limit.saturating_mul(3));
        }
    }

    /// When a dial, handshake or keepalive is due or, if an operation waits for a connection, when the next dial is allowed.
    pub(super) fn deadline(&self, wanted: bool) -> Option<Time> {
        let is_dialled = |endpoint: &&Endpoint| endpoint.source != Source::Retired;
        let next = (wanted && !self.is_open(self.current))
            .then(|| self.all().filter(is_dialled).map(|endpoint| endpoint.retry_at()).min())
            .flatten();
        self.endpoints.iter().filter_map(Endpoint::deadline).chain(next).min()
    }

    /// Closes unused connections, except for the current one.
    pub(super) fn tidy(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for (place, endpoint) in self.endpoints.iter_mut().enumerate() {
            let spare = place != self.current && self.hinted != Some(place);
            if spare && endpoint.close_if_idle(now) {
                effects.push(Effect::Close { endpoint: place });
            }
        }
    }

    /// Closes a connection that was not used lately. The next attempt begins with a new handshake.
    pub(super) fn close_idle(&mut self, place: usize, now: Time, effects: &mut Vec<Effect>) {
        if !self.is_within_node && self.endpoints[place].close_if_idle(now) {
            effects.push(Effect::Close { endpoint: place });
        }
    }

    /// Closes all connections.
    pub(super) fn close(&mut self, effects: &mut Vec<Effect>) {
        for (place, endpoint) in self.endpoints.iter_mut().enumerate() {
            if endpoint.is_open() {
                endpoint.close();
                effects.push(Effect::Close { endpoint: place });
            }
        }
    }

    /// Since when no endpoint was reached, if every endpoint has failed.
    pub(super) fn unreachable_since(&self) -> Option<Time> {
        let all_failed = self.all().all(Endpoint::is_unreachable);
        if all_failed { self.unreachable_since } else { None }
    }

    /// Called when operations begin to wait. Earlier failures do not count against them.
    pub(super) fn forget_unreachable(&mut self) {
        self.unreachable_since = None;
    }

    /// Why there is no connection, for each endpoint; and whether waiting is useless for all of them.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        if self.endpoints.iter().any(Endpoint::is_up) {
            return None;
        }

        let failures = self.all().filter_map(|endpoint| Some((endpoint.address.as_str(), endpoint.failure()?)));
        let failures: Vec<_> = failures.collect();
        let all_down = !self.endpoints.iter().any(Endpoint::is_open);
        let lasting =
            all_down && failures.len() == self.all().count() && failures.iter().all(|(_, failure)| failure.lasting);
        Some(Trouble { lasting, ..Trouble::passing(Trouble::summary(&failures)) })
    }
}
