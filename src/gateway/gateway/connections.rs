//! How the owner of the sockets opens, feeds and closes connections.

use super::{Gateway, Handover};
use crate::budget::{Begun, Held};
use crate::buffers::Buffers;
use crate::client::{Client, State};
use crate::driver::{Driver, Lingering};
use crate::first_line::Foreign;
use crate::front::Event;
use crate::host::Node;
use crate::limits::{NO_DESCRIPTORS, READ_BUDGET_BYTES, USER_TIMEOUT};
use crate::monitor::drops::DropReason;
use crate::port::Port;
use crate::protocols::api::{self, Entrance};
use crate::protocols::{self, binary};
use crate::session::ProtocolSession;
use crate::stalls::forget_stalls;
use crate::table::Connection;
use bytes::Bytes;
use std::net::SocketAddr;
use synod_engine::connections::Channel;
use synod_paxos::time::Time;
use synod_proto::name::Name;
use synod_proto::wire::Hello;
use synod_proto::wire::message::ErrorCode;

impl Gateway {
    /// Opens a session for a connection that was accepted on any port but [`Port::Binary`]. `has_descriptors`: the node can
    /// afford another socket. `local`: the address that the client has connected to.
    ///
    /// # Errors
    /// The connection must be closed, after an attempt to write these bytes.
    pub fn open(
        &mut self,
        id: u64,
        remote: SocketAddr,
        local: Option<SocketAddr>,
        port: Port,
        has_descriptors: bool,
        now: Time,
    ) -> Result<(), &'static [u8]> {
        if let Err(refusal) = protocols::room(&self.shared, port, has_descriptors) {
            let why = if has_descriptors {
                &format!("the {port} port is at its limit")
            } else {
                NO_DESCRIPTORS
            };
            self.shared.monitor.refuse_connection(&remote.to_string(), why, now);
            self.front.on_event(Event::Refused(port));
            return Err(refusal);
        }

        let mut client = Client { local, ..Client::new(id, Some(remote), Buffers::default()) };
        let (port, session) = protocols::open(&mut self.shared, &mut *self.front, port, &mut client, now);
        self.add(client, Some(port), session, now);
        self.evict(id, now);
        Ok(())
    }

    /// Opens a session for a client of the binary port, after its HELLO was accepted.
    pub fn adopt(&mut self, connection: Handover, channel: Channel, hello: &Hello, now: Time) {
        let mut client = Client::new(connection.id, Some(connection.remote), connection.buffers);
        client.channel = channel;
        let session = binary::open(&mut client, hello);
        self.add(client, Some(Port::Binary), session, now);
    }

    /// Opens a session for a connection of the binary port that [asks for a channel](crate::first_line::asks_for_channel).
    pub fn adopt_http(&mut self, connection: Handover, channel: Channel, now: Time) {
        let id = connection.id;
        let mut client = Client::new(id, Some(connection.remote), connection.buffers);
        client.channel = channel;
        let (port, session) = api::open(&mut self.shared, &mut client, Entrance::MainPort, now);
        self.add(client, Some(port), session, now);
        self.evict(id, now);
    }

    /// Sends the last bytes of a connection of the binary port that was refused, and closes it after a moment.
    pub fn dismiss(&mut self, connection: Handover, bytes: Bytes, now: Time) {
        let id = connection.id;
        let client = Client::new(id, Some(connection.remote), connection.buffers);
        self.table.insert(client, Box::new(Lingering));
        self.step(id, now, |driver| driver.context.finish(bytes));
    }

    /// Dismisses a connection that speaks another protocol on the binary port, and says so in that protocol.
    pub fn dismiss_foreign(&mut self, connection: Handover, foreign: Foreign, now: Time) {
        let bytes = protocols::wrong_port(&mut self.shared, Port::Binary, &connection.remote.to_string(), foreign, now);
        self.dismiss(connection, bytes, now);
    }

    pub(super) fn add(&mut self, mut client: Client, port: Option<Port>, session: Box<dyn ProtocolSession>, now: Time) {
        let id = client.id;
        client.identify_by_certificate();
        client.authenticate_by = (port.is_some() && !self.shared.access.is_open()).then(|| now + USER_TIMEOUT);
        self.table.insert(client, session);
        self.step(id, now, |driver| driver.enter(port));
    }

    /// Closes connections that newer ones displace.
    fn evict(&mut self, newcomer: u64, now: Time) {
        while let Some(id) = protocols::evicted(&self.shared, newcomer) {
            self.drop_client(id, DropReason::Displaced, "it was the oldest of too many HTTP connections", now);
        }
    }

    /// Closes the connections that the front has named, such as subscribers that do not read.
    pub(super) fn close_killed(&mut self, now: Time) {
        while let Some(id) = self.front.take_killed() {
            self.drop_client(id, DropReason::Killed, "another client has sent CLIENT KILL", now);
        }
    }

    /// Closes a connection now. If its session has noted a cause of its own, that one is logged.
    #[cold]
    pub(super) fn drop_client(&mut self, id: u64, reason: DropReason, detail: &'static str, now: Time) {
        self.step(id, now, |driver| {
            driver.context.note_drop(reason, detail);
            driver.context.close();
        });
    }

    /// The TLS handshake of a connection is complete. `name`: the client has presented this certificate.
    pub fn secured(&mut self, id: u64, name: Option<Name>) {
        if let Some(Connection { client, .. }) = self.table.get_mut(id) {
            client.channel = Channel::Tls(name);
            client.identify_by_certificate();
        }
    }

    /// The buffers of a connection. [`Gateway::process`] must follow new input, and [`Gateway::on_written`] a write.
    #[inline]
    pub fn buffers(&mut self, id: u64) -> Option<&mut Buffers> {
        Some(&mut self.table.get_mut(id)?.client.buffers)
    }

    /// The socket has unread input.
    pub fn on_readable(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id) {
            let service_time = self.shared.service_clock.read(now);
            forget_stalls(client, &**session, || service_time);
            client.on_readable(service_time, self.shared.stalls.of_input(service_time));
        }
    }

    /// Notes that a connection was just opened, and that its first bytes may have arrived with it.
    pub fn on_accepted(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, .. }) = self.table.get_mut(id) {
            let service_time = self.shared.service_clock.read(now);
            let stall = client.port.map(|port| self.shared.stalls.on_accepted(port, service_time));
            client.on_readable(service_time, stall.unwrap_or_default());
        }
    }

    /// The poll has reported that the client has closed its direction. Its input may be read only some turns later.
    pub fn on_hang_up(&mut self, id: u64) {
        if let Some(connection) = self.table.get_mut(id) {
            connection.client.hung_up_after.get_or_insert(self.shared.clock.0);
        }
    }

    /// The client has closed its direction. [`Gateway::process`] must follow.
    pub fn on_input_ended(&mut self, id: u64) {
        if let Some(connection) = self.table.get_mut(id) {
            connection.client.has_input_ended = true;
        }
    }

    /// Takes the requests in the input. Returns whether the socket may be read further now.
    pub fn process(&mut self, id: u64, node: &Node<'_>, now: Time) -> bool {
        // Fast path: a session that only waits for input needs no step.
        if let Some(Connection { client, session }) = self.table.get_mut(id)
            && client.buffers.is_idle()
            && !(client.is_paused || client.has_input_ended)
            && session.needs_input()
            && !session.must_pause(client, self.shared.budget.pressure())
        {
            return true;
        }

        self.check_age(node.machine, now);
        let may_read = self.step(id, now, |driver| driver.process(node) && !driver.context.client.has_input_ended);
        self.run_own_commands(node, now);
        self.evict(id, now);
        self.close_killed(now);
        may_read == Some(true)
    }

    /// How many bytes may be read from a socket in this turn. `None`: it waits for memory, until an `Action::Read`.
    pub fn read_allowance(&mut self, id: u64) -> Option<usize> {
        let Connection { client, session } = self.table.get_mut(id)?;
        let (now, _) = self.shared.clock;
        client.buffers.resume(now);

        // The memory for the rest of this request is allocated already, so the budget is not asked again.
        if client.buffers.has_space_for_rest() && client.buffers.unused_bytes() > 0 {
            return Some(client.buffers.missing().min(READ_BUDGET_BYTES));
        }

        let begun = if client.buffers.held_bytes() == 0 {
            Begun::Nothing
        } else if !client.buffers.is_request_short() {
            Begun::Long { missing: client.buffers.missing() }
        } else if session.holds_request() {
            Begun::Nothing // reading ahead of a blocked command frees no memory
        } else {
            Begun::Short
        };

        let allowance = client.limits.reserved_read_bytes.or_else(|| self.shared.budget.read_allowance(id, begun));
        if allowance.is_none() {
            client.buffers.suspend(now);
        } else if matches!(begun, Begun::Short) && self.shared.budget.is_nearly_full() {
            // Memory is short, so allocate only for the bytes that are read, and not for the whole rest of the request.
            client.buffers.forget_missing();
        }
        allowance
    }

    /// The owner has stopped reading a socket for this turn. `is_left`: the socket may have more.
    pub fn on_read(&mut self, id: u64, is_left: bool, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id) {
            // Restart the waiting time, so that a client that is read in every turn never counts as late, however much
            // it sends.
            client.unread_since = is_left.then(|| self.shared.service_clock.read(now));
            if client.is_silent() && !client.is_paused {
                session.on_idle();
            }
            forget_stalls(client, &**session, || self.shared.service_clock.read(now));
        }
    }

    /// Output of a connection was written.
    pub fn on_written(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id)
            && client.buffers.is_flushed()
            && client.state == State::Open
            && !(client.is_paused || client.has_input_ended || client.uncounted_bytes > 0)
            && !session.follows_output()
        {
            let held = Held { output: 0, ..client.counted };
            return self.shared.budget.update(&mut client.counted, held);
        }
        self.step(id, now, |driver| driver.on_written());
    }

    /// Tells a client why it is refused, and closes its connection.
    pub fn refuse(&mut self, id: u64, code: ErrorCode, detail: &str, now: Time) {
        self.step(id, now, |driver| driver.refuse(code, detail));
    }

    /// Ends a session without a message, and closes the connection after a moment.
    pub fn end_session(&mut self, id: u64, now: Time) {
        self.step(id, now, |driver| driver.context.finish(Bytes::new()));
    }

    /// Whether the session of a connection has ended, so that it is about to close.
    pub fn is_lingering(&self, id: u64) -> bool {
        self.table.client(id).is_some_and(|client| client.state != State::Open)
    }

    /// Closes a connection now.
    pub fn close(&mut self, id: u64, now: Time) {
        self.step(id, now, |driver| driver.context.close());
    }

    /// Replaces the session of a connection.
    #[cfg(test)]
    pub(crate) fn set_session(&mut self, id: u64, session: Box<dyn ProtocolSession>, now: Time) {
        self.step(id, now, |driver| *driver.session = session);
    }

    pub(super) fn step<T>(&mut self, id: u64, now: Time, step: impl FnOnce(&mut Driver<'_>) -> T) -> Option<T> {
        self.table.step(&mut self.shared, &mut *self.front, id, now, step)
    }
}
