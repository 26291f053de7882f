//! The interface for a protocol that another package implements. That is Redis, in `synod-redis-front`.
//!
//! A *front* serves [`Port::Redis`] and [`Port::Sentinel`]. It opens a [`ProtocolSession`] for each of their connections,
//! and keeps the state that those sessions share. Its sessions obey the same rules as the gateway's own, because they too
//! reach the machine only through [`Context::admit`]. This module exports all that they may use.

pub use crate::audit::flush as audit_flush;
pub use crate::budget::Pressure;
pub use crate::client::{Client, Limits};
pub use crate::cluster::collector::{Answer, NoAnswer, Purpose};
pub use crate::context::{Context, Cost};
pub use crate::kept_replies::Occasion;
pub use crate::local_client::{ClusterView, LocalClient, LocalStep, Now, Task};
pub use crate::monitor::drops::{DropCause, DropReason};
pub use crate::monitor::redis_counts::{COUNTED_ERRORS, Counts};
pub use crate::monitor::unit_limits::Refusal;
pub use crate::session::{ProtocolSession, Step};
pub use crate::shared::Shared;
pub use crate::table::{Connection, Table};

use crate::config::Config;
use crate::host::Node;
use crate::port::Port;
use bytes::Bytes;
use std::any::Any;
use std::fmt::Debug;
use std::net::SocketAddr;
use synod_engine::machine::Machine;
use synod_paxos::time::Time;
use synod_proto::cluster_config::ClusterSettings;
use synod_redis::slow_log::SlowEntry;

/// The id of [`Front::own_session`].
pub const OWN_SESSION: u64 = synod_engine::machine::io::OWN_CONNECTION;

/// The state that the sessions of a front share, and its work in each turn.
pub trait Front: Any + Debug {
    /// The session for a new connection.
    fn open(&mut self, shared: &Shared, port: Port, client: &mut Client, now: Time) -> Box<dyn ProtocolSession>;

    /// The session for the front's own requests, which has no socket and all rights. It is opened when [`Front::on_turn`]
    /// first names [`OWN_SESSION`].
    fn own_session(&self) -> Option<Box<dyn ProtocolSession>> {
        None
    }

    /// Something has happened in the gateway.
    fn on_event(&mut self, event: Event<'_>);

    /// The ports that open and close with the state of the cluster, and whether each should be open. Called in each turn.
    fn open_ports(&mut self, shared: &Shared, machine: &Machine, now: Time) -> Vec<(Port, bool)>;

    /// Does the work of a turn, after [`Front::open_ports`]. Each session in the result gets
    /// [`ProtocolSession::on_notice`].
    fn on_turn(&mut self, shared: &mut Shared, node: &Node<'_>, now: Time) -> Vec<u64>;

    /// Whether [`Front::on_turn`] has work, so that the next turn must not wait.
    fn has_news(&self, machine: &Machine) -> bool;

    /// When [`Front::on_turn`] is due, even if nothing changes.
    fn deadline(&self) -> Option<Time>;

    /// The next connection that must be closed now.
    fn take_killed(&mut self) -> Option<u64>;

    /// The answer to a line that a peer has sent. `None`: it is a command of the debug port. `is_outdated`: older users
    /// than this node's have admitted it, so it must not act for a user.
    fn answer_peer(
        &mut self,
        shared: &Shared,
        clients: &Table,
        line: &[u8],
        is_outdated: bool,
        now: Time,
    ) -> Option<Bytes>;

    /// This front's totals for the metrics.
    fn counts(&self) -> &Counts;

    /// The slow commands that this node has run, newest first.
    fn slow_log(&self) -> Vec<SlowEntry> {
        Vec::new()
    }
}

/// What the gateway reports to its front.
#[derive(Debug)]
pub enum Event<'a> {
    /// The node's own configuration has changed.
    Configured(&'a Config),
    /// These settings of the cluster are in force.
    Settings(&'a ClusterSettings),
    /// A port listens on this address.
    Listening(Port, SocketAddr),
    /// A connection to this port was refused at the limit.
    Refused(Port),
    /// A poll has ended, so the machine may have taken a turn since the sessions last looked at it.
    Polled,
    /// This connection has had its notice, unless it had closed.
    Noticed(u64),
}

impl dyn Front {
    /// The front as its own type.
    ///
    /// # Panics
    /// If the gateway was made with another one.
    #[inline]
    pub fn downcast<F: Front>(&mut self) -> &mut F {
        (self as &mut dyn Any).downcast_mut().expect("the gateway was made with this front")
    }
}
