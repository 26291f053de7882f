//! Which clients a turn reads, and for how long.
//!
//! Reading includes all that the gateway does before the machine sees a request: parsing, hashing scripts, encoding, and
//! the answers that need no cluster. Clients are in classes, by their last input, and each class has its own time in
//! a turn. So a thousand long pipelines delay neither heartbeats nor a client that renews a lease.

use super::Server;
use crate::limits::{
    LIGHT_BYTES_MAX, LIGHT_COMMANDS_MAX, PEEK_BYTES, PEEKS_MAX, TURN_CLOSES_MAX, TURN_INPUTS_MAX, TURN_LIGHT_READ_TIME,
    TURN_READ_BYTES, TURN_READ_TIME,
};
use crate::link::Class;
use std::time::Duration;
use synod_engine::machine::Machine;
use synod_gateway::Port;

const CLASSES: [Class; 5] = [Class::Native, Class::Light, Class::New, Class::Bulk, Class::Heavy];

/// The clients of each class.
#[derive(Debug, Default)]
pub(super) struct Rounds([Round; CLASSES.len()]);

#[derive(Debug, Default)]
struct Round {
    /// The clients that are ready, in the order of their numbers. Empty between gathers.
    ready: Vec<u64>,
    /// The one that was read last.
    served_last: u64,
    /// The time of this turn's reads, over all its gathers.
    spent: Duration,
    /// Whether some were left out the last time.
    is_behind: bool,
}

impl Rounds {
    pub(super) fn begin_turn(&mut self) {
        for round in &mut self.0 {
            round.spent = Duration::ZERO;
        }
    }
}

impl Server {
    /// Takes the ready clients of a class, in the order in which they are read: those that were left out come first. While
    /// new clients are left out, every second turn begins with the smallest inputs, which would otherwise wait for the burst.
    fn take_round(&mut self, class: Class, turn: u64) -> Vec<u64> {
        let round = &mut self.rounds.0[class as usize];
        let mut ready = std::mem::take(&mut round.ready);
        let was_behind = std::mem::take(&mut round.is_behind);

        if class != Class::New {
            let first = ready.partition_point(|number| *number <= round.served_last);
            ready.rotate_left(first);
        } else if was_behind && turn.is_multiple_of(2) {
            let room = &mut self.scratch[..PEEK_BYTES];
            let newest = ready.len().saturating_sub(PEEKS_MAX);
            ready.rotate_left(newest);
            let peeked = ready.len() - newest;
            ready[..peeked].sort_by_cached_key(|number| {
                let link = self.links.get_mut(*number);
                link.and_then(|link| link.connection.stream().peek(room).ok())
            });
        }
        ready
    }

    /// Reads the clients that are ready, until their class has used its time or the turn has enough input. The others stay
    /// ready, so the next turn does not wait.
    pub(super) fn read_clients(&mut self, machine: &Machine) {
        self.ready_clients.take(&mut self.taken);
        for number in &self.taken {
            let class = self.links.get(*number).map_or(Class::Light, |link| link.class);
            self.rounds.0[class as usize].ready.push(*number);
        }

        let metrics = &self.gateway.monitor().metrics;
        let turn = metrics.turns;
        let bytes_before = metrics.bytes_in;
        let links_before = self.links.len();

        // The classes share the limits other than time, so they take turns at being first.
        let mut classes = CLASSES;
        classes.rotate_left(turn as usize % CLASSES.len());
        for class in classes {
            let mut ready = self.take_round(class, turn);
            let mut began = None;
            let time = if class == Class::Light { TURN_LIGHT_READ_TIME } else { TURN_READ_TIME };
            for number in ready.drain(..) {
                let has_enough = self.rounds.0[class as usize].spent >= time
                    || self.gateway.monitor().metrics.bytes_in - bytes_before >= TURN_READ_BYTES
                    || links_before.saturating_sub(self.links.len()) >= TURN_CLOSES_MAX
                    || self.inputs.len() + self.gateway.inputs().len() >= TURN_INPUTS_MAX;
                if has_enough {
                    self.rounds.0[class as usize].is_behind = true;
                    self.ready.note(number);
                    continue;
                }

                let since = began.unwrap_or_else(|| self.time());
                self.read_client(number, machine);
                let ended = *began.insert(self.time());
                let round = &mut self.rounds.0[class as usize];
                round.served_last = number;
                round.spent += ended.since(since);
            }
            self.rounds.0[class as usize].ready = ready; // with its memory
        }
    }

    /// Reads one client, and sets its class. The class follows from the input, not from the time: a client is not to
    /// blame if the system suspends the node.
    fn read_client(&mut self, number: u64, machine: &Machine) {
        let bytes_before = self.gateway.monitor().metrics.bytes_in;
        let commands_before = self.gateway.redis_commands();
        self.serve(number, machine, self.clock);

        let bytes = self.gateway.monitor().metrics.bytes_in - bytes_before;
        let commands = self.gateway.redis_commands().saturating_sub(commands_before);
        if bytes + commands == 0 {
            return;
        }

        let Some(link) = self.links.get_mut(number) else { return };
        let is_light = bytes <= LIGHT_BYTES_MAX && commands <= LIGHT_COMMANDS_MAX;
        link.class = if is_light && commands == 0 {
            Class::Native
        } else if is_light {
            Class::Light
        } else if link.port == Port::Redis {
            Class::Heavy
        } else {
            Class::Bulk
        };
    }
}
