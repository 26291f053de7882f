//! Staying with one cluster: a pin, the result of a census, and the connections that these close.
//!
//! Not here: which nodes are accepted (`binding`).

use super::{ClientMachine, Effect};
use crate::binding::{self, Binding};
use crate::census::Verdict;
use crate::cluster_id::{ClusterId, WrongCluster};
use crate::links::Trouble;
use crate::outcome::{Cause, Failure};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::Hello;

impl ClientMachine {
    /// A client that accepts only nodes of this cluster. 0 stands for any. This overrides the cluster of a pool's
    /// [`Security`](crate::Security).
    #[must_use]
    pub fn of_cluster(mut self, cluster_id: u64) -> ClientMachine {
        if let Some(cluster) = ClusterId::new(cluster_id) {
            let is_pinned = true;
            self.links.set_binding(Binding::Bound { cluster, is_pinned });
        }
        self
    }

    /// The cluster that this client belongs to. `None`: it has no pin, and no answer yet.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.links.binding().bound()
    }

    /// Takes the cluster that all clients of a pool share, unless this one has a pin of its own.
    pub(crate) fn adopt(&mut self, now: Time, shared: Binding, effects: &mut Vec<Effect>) {
        if !self.links.binding().is_pinned() && shared.bound().is_some_and(|bound| Some(bound) != self.cluster_id()) {
            self.rebind(now, shared, effects);
        }
    }

    /// Sends no request before [`ClientMachine::on_census`], unless the client is bound first.
    pub(crate) fn await_census(&mut self) {
        if self.links.binding() == Binding::Free {
            self.links.set_binding(Binding::Undecided);
        }
    }

    /// Whether operations wait for a census.
    pub(crate) fn needs_census(&self) -> bool {
        self.links.binding() == Binding::Undecided && !self.operations.is_empty()
    }

    /// The configured endpoints.
    pub(crate) fn configured(&self) -> Vec<String> {
        self.links.configured().map(String::from).collect()
    }

    /// How long a census waits for the first HELLO, and then for the others. Silent endpoints must leave the operations
    /// time to run.
    pub(crate) fn census_times(&self, now: Time) -> (Duration, Duration) {
        let left = self.operations.first_deadline().map(|deadline| deadline.since(now));
        let patience = (self.options.connect_timeout / 4).min(left.unwrap_or(Duration::MAX) / 2);
        (self.links.handshake_time(&self.options), patience)
    }

    /// Handles the result of a census. Operations are sent only at the end of the next [`ClientMachine::step`].
    pub(crate) fn on_census(&mut self, now: Time, verdict: &Verdict, effects: &mut Vec<Effect>) {
        match verdict {
            Verdict::OneAddress => self.rebind(now, Binding::chosen(None, now), effects),
            Verdict::Unresolved => {} // another census follows
            // Accept any node for now. The choice expires at once, so a node that has a cluster leads to a new census.
            Verdict::Nobody => self.rebind(now, Binding::Chosen { cluster: None, until: now }, effects),
            Verdict::Cluster(cluster, nodes) => {
                self.rebind(now, Binding::chosen(Some(*cluster), now), effects);
                let answered = nodes.iter().map(|(endpoint, _)| *endpoint);
                self.links.prefer(answered.collect(), now, &self.options, effects);
            }
            // No cluster has won, so no node may be used: close all connections, and fail all operations.
            Verdict::Split(detail) => {
                for endpoint in self.links.open() {
                    self.drop_link(now, endpoint, Trouble::passing(detail.clone()), effects);
                }
                self.links.clock().doubt();

                for serial in self.operations.find(|_| true) {
                    if let Some(operation) = self.operations.get_mut(serial) {
                        operation.refuse_attempt(Failure::new(Cause::Protocol, detail.clone()));
                        self.give_up(serial, effects);
                    }
                }
            }
        }
    }

    /// Closes the connections to all nodes that `binding` does not accept.
    fn rebind(&mut self, now: Time, binding: Binding, effects: &mut Vec<Effect>) {
        for (endpoint, trouble) in self.links.set_binding(binding) {
            self.drop_link(now, endpoint, trouble, effects);
        }
    }

    /// Why the node of this HELLO is not of this client's cluster.
    pub(crate) fn refusal_of(&self, hello: &Hello) -> Option<WrongCluster> {
        self.links.binding().check(binding::cluster_of(hello)).err()
    }

    /// The handshake with an endpoint begins again at another of its addresses. [`Input::Connected`](super::Input) or
    /// `Refused` follows.
    pub(crate) fn on_redial(&mut self, now: Time, endpoint: usize) {
        self.links.redial(endpoint, now, &self.options);
    }
}
