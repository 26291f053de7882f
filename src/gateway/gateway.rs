//! The interface of the gateway, for the event loop and the simulator: its setup and its shared state.
//!
//! Not here: single connections (`connections`), the turn (`turn`), the machine's output (`replies`), changes of
//! the users (`users`), and `peer_commands`.

mod connections;
mod peer_commands;
mod replies;
mod turn;
mod users;

use crate::access::LoadedFile;
use crate::budget::Budget;
use crate::buffers::Buffers;
use crate::config::Config;
use crate::faults::Faults;
use crate::front::{Event, Front};
use crate::host::Node;
use crate::monitor::Monitor;
use crate::monitor::metrics::Gauges;
use crate::monitor::quota_log::QuotaLog;
use crate::port::Port;
use crate::shared::Shared;
use crate::table::{Connection, Table};
use std::net::SocketAddr;
use std::sync::Arc;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::cluster_config::StoredConfig;

/// The client sessions of one node. The [crate documentation](crate) shows how it is driven.
///
/// The owner of the sockets names each connection by an id that ascends and is never used again. A call with the id of a
/// connection that has closed does nothing.
#[derive(Debug)]
pub struct Gateway {
    table: Table,
    shared: Shared,
    front: Box<dyn Front>,
    /// The unsent bytes of all connections at the last moment in this turn at which a watch had to wait for space.
    watch_waits_at: Option<usize>,
    quota_log: QuotaLog,
    rules: Rules,
}

/// A connection of the binary port that the owner of the sockets hands over.
#[derive(Debug)]
pub struct Handover {
    /// The id of the connection.
    pub id: u64,
    /// The address of the other side.
    pub remote: SocketAddr,
    /// What it has sent after the part that was processed, and what it has not been sent yet.
    pub buffers: Buffers,
}

impl Gateway {
    /// A gateway without connections. Time begins at [`Time::ZERO`], which is the Unix time `unix_us`. `file`: the
    /// node's users file. `seed` is secret, and differs for every start: the ids of local clients come from it.
    pub fn new<F: Front>(
        config: Config,
        file: Option<LoadedFile>,
        seed: [u8; 32],
        unix_us: u64,
        new_front: impl FnOnce(&mut Shared) -> F,
    ) -> Gateway {
        let mut shared = Shared::new(config, file, seed, unix_us);
        users::announce_file(&mut shared);
        users::announce_rights(&mut shared);

        Gateway {
            table: Table::default(),
            front: Box::new(new_front(&mut shared)),
            shared,
            watch_waits_at: None,
            quota_log: QuotaLog::default(),
            rules: Rules::KEPT,
        }
    }

    /// The front that the gateway was made with.
    pub fn front<F: Front>(&mut self) -> &mut F {
        self.front.downcast()
    }

    /// Changes settings after the start, as simulated scenarios do. That has no effect
    /// on those which are read only once, such as `--buffer-bytes`.
    pub fn configure(&mut self, change: impl FnOnce(&mut Config)) {
        change(&mut self.shared.config);
        self.front.on_event(Event::Configured(&self.shared.config));
        self.front.on_event(Event::Settings(self.shared.settings()));
    }

    /// Puts the cluster's users and settings in force.
    pub fn on_cluster_config(&mut self, stored: Arc<StoredConfig>, now: Time) {
        if self.shared.cluster_config.is_none() {
            let flags = &self.shared.config.founding;
            for sentence in flags.changed(&stored.config) {
                log::warn!("{sentence}");
            }
            for sentence in flags.removed(&stored.config) {
                log::info!("{sentence}");
            }
        }

        self.front.on_event(Event::Settings(&stored.config.settings));
        self.follow_table(&stored, now);
        self.shared.cluster_config = Some(stored);
    }

    /// Reports the address that a port listens on.
    pub fn listening(&mut self, port: Port, address: SocketAddr) {
        self.shared.is_debug_remote |= port == Port::Debug && !address.ip().is_loopback();
        self.front.on_event(Event::Listening(port, address));
    }

    /// Whether a client of this port waits for a reply.
    pub fn owes_replies(&self, port: Port) -> bool {
        let mut all = self.table.sorted().into_iter();
        all.any(|Connection { client, session }| client.port == Some(port) && session.is_waiting(client))
    }

    /// The node begins to shut down.
    pub fn end(&mut self) {
        self.shared.is_ending = true;
    }

    /// The node's metrics and logs.
    #[inline]
    pub fn monitor(&mut self) -> &mut Monitor {
        &mut self.shared.monitor
    }

    /// The faults that were injected through the debug port.
    pub fn faults(&mut self) -> &mut Faults {
        &mut self.shared.faults
    }

    /// The memory of all connections. The owner of the sockets adds that of peers and of TLS.
    pub fn budget(&mut self) -> &mut Budget {
        &mut self.shared.budget
    }

    /// The number of clients on a port.
    pub fn clients(&self, port: Port) -> usize {
        self.shared.connections(port).len()
    }

    /// The number of Redis commands that were read so far.
    #[inline]
    pub fn redis_commands(&self) -> u64 {
        self.front.counts().commands
    }

    /// The metrics that are not counters.
    pub fn gauges(&self, node: &Node<'_>) -> Gauges {
        self.shared.gauges(node, &*self.front)
    }
}
