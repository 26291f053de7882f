//! When the ports for clients of Redis are open, and which node this one names to clients that ask a Sentinel.
//!
//! These clients stay with a node that accepts connections, also if it cannot serve them. So a node without a leader
//! closes its ports after a moment, and the connections on which nothing happens. The system then refuses clients, and
//! they try the next address that they know. A node that shuts down does so at once.

use super::accept::Port;
use super::{Link, Protocol, Server};
use crate::limits::REDIS_LEADERLESS_MAX;
use std::time::Duration;
use synod_engine::machine::Machine;
use synod_gateway::redis::sentinel::{Place, Switch, Switches, View};
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Time between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What the node has seen at its last look.
#[derive(Debug, Default)]
pub(super) struct Openness {
    next_look: Time,
    leaderless_since: Option<Time>,
    was_lost: bool,
    view: View,
    switches: Switches,
}

impl Openness {
    /// The answers to clients that ask a Sentinel.
    pub(super) fn view(&self) -> &View {
        &self.view
    }
}

impl Server {
    /// Opens and closes the ports. A node without a leader has elections, so its turns come often enough.
    pub(super) fn keep_redis_ports(&mut self, machine: &Machine, now: Time) {
        let is_on = self.config.redis_listen.is_some() || self.config.sentinel_listen.is_some();
        let is_ending = self.ending_since.is_some();
        let seen = &mut self.redis.openness;
        let is_due = now >= seen.next_look || (is_ending && seen.view.is_serving);
        if !is_on || !is_due {
            return;
        }
        let has_leader = machine.has_quorum(now);
        seen.next_look = now + LOOK_EVERY;
        seen.leaderless_since = match has_leader {
            true => None,
            false => seen.leaderless_since.or(Some(now)),
        };
        let leaderless = seen.leaderless_since.map_or(Duration::ZERO, |since| now.since(since));
        let is_lost = leaderless >= REDIS_LEADERLESS_MAX;
        let places = places(machine, self.config.node);
        // A leader that was killed still counts as heard for a moment, but its connection is gone.
        let leader = machine.leader_hint().map(|(leader, _)| leader.0);
        let is_connected = |leader: &u16| places.iter().any(|place| place.node == *leader && place.is_connected);
        let leader = leader.filter(|_| has_leader).filter(is_connected);
        seen.view = View {
            service: self.config.cluster_name.clone(),
            is_serving: !is_lost && !is_ending,
            // The others also have a leader after the end of this node.
            has_leader: leader.is_some() || is_ending,
            leader: leader.or(seen.view.leader),
            places,
        };
        let was_lost = std::mem::replace(&mut seen.was_lost, is_lost);
        match (was_lost, is_lost) {
            (false, true) => log::warn!(
                "no leader for {REDIS_LEADERLESS_MAX:?}: clients of Redis are refused until there is one, so that they try \
                 other nodes"
            ),
            (true, false) => log::info!("clients of Redis are accepted again"),
            _ => {}
        }
        self.keep_open(Port::Redis, !is_lost && !is_ending, now);
        self.keep_open(Port::Sentinel, !is_lost, now);
        self.announce_switch();
    }

    fn keep_open(&mut self, port: Port, is_open: bool, now: Time) {
        if !is_open {
            self.listeners.close(port);
            self.close_idle(port, now);
        } else if let Err(error) = self.listeners.open_again(port, self.poll.registry()) {
            let line = format!("cannot listen for clients of Redis: {error}; trying again in {LOOK_EVERY:?}");
            self.log_limited("redis", now, &line);
        }
    }

    /// Closes the connections of a port that wait for the next request of their client. Others first get their replies.
    fn close_idle(&mut self, port: Port, now: Time) {
        let is_idle = |link: &Link| match &link.protocol {
            Protocol::Redis(connection) => {
                connection.sentinel().is_some() == (port == Port::Sentinel)
                    && !connection.is_waiting()
                    && !link.connection.may_read()
                    && link.connection.input.is_empty()
                    && link.connection.output_len() == 0
            }
            _ => false,
        };
        let idle = self.links.iter().filter(|(_, link)| is_idle(link));
        let idle: Vec<u64> = idle.map(|(number, _)| number).collect();
        for number in idle {
            self.close(number, "the node cannot serve it", now);
        }
    }

    /// Tells subscribers if they should move to another node.
    fn announce_switch(&mut self) {
        let seen = &mut self.redis.openness;
        let Some(Switch { from, to }) = seen.switches.next(&seen.view) else {
            return;
        };
        let messages = self.links.iter().filter_map(|(number, link)| match &link.protocol {
            Protocol::Redis(connection) => {
                let message = connection.sentinel()?.announce(&seen.view.service, &from, &to);
                (!message.is_empty()).then_some((number, message))
            }
            _ => None,
        });
        let messages: Vec<(u64, Vec<u8>)> = messages.collect();
        for (number, message) in messages {
            self.push_bytes(number, message.into());
        }
    }
}

/// This node, and then all others.
fn places(machine: &Machine, own: NodeId) -> Vec<Place> {
    let members = machine.redis_addresses().map(|(node, addresses, is_connected)| Place {
        node: node.0,
        is_connected,
        addresses: addresses.clone(),
    });
    let mut places: Vec<Place> = members.collect();
    places.sort_by_key(|place| (place.node != own.0, place.node));
    places
}
