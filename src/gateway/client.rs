//! What the gateway keeps for every client, whatever its protocol.

use crate::access::Identity;
use crate::budget::{Budget, Held};
use crate::buffers::Buffers;
use crate::in_flight::InFlight;
use crate::limits::{CLIENT_OUTPUT_HIGH_BYTES, CLIENT_OUTPUT_LOW_BYTES, LINGER, TYPED_BYTES_MAX};
use crate::monitor::drops::DropCause;
use crate::port::Port;
use crate::stalls::StalledInput;
use crate::timers::Timer;
use crate::traffic::Tally;
use std::net::SocketAddr;
use std::time::Duration;
use synod_engine::connections::Channel;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::name::Who;

/// One client connection.
#[derive(Debug)]
pub struct Client {
    /// Names the connection in requests to the machine. Never used again, so a late reply cannot reach another client.
    pub id: u64,
    /// `None`: there is no socket. Another node has sent this command, and has authorized it.
    pub(crate) remote: Option<SocketAddr>,
    /// The node's end of the socket, if it is known.
    pub local: Option<SocketAddr>,
    /// The port whose connection limit it counts towards.
    pub(crate) port: Option<Port>,
    pub(crate) channel: Channel,
    /// Who the client has shown to be.
    pub identity: Identity,
    /// The time at which the connection is closed unless the client has authenticated. `None`: it need not
    /// authenticate.
    pub(crate) authenticate_by: Option<Time>,
    /// The client's input and output.
    pub buffers: Buffers,
    pub(crate) in_flight: InFlight,
    pub(crate) limits: Limits,
    /// Since when the socket may have had unread input, by the service clock. An overloaded node leaves clients unread for several turns.
    pub(crate) unread_since: Option<Time>,
    /// Until when the output waits for further replies; `None`: it does not wait.
    pub(crate) deferred_until: Option<Time>,
    /// The stalls of the node through which an unfinished request of this client may have waited.
    pub(crate) stalled: StalledInput,
    /// No input is processed for now.
    pub is_paused: bool,
    /// The client has closed its direction. Its requests still get their replies.
    pub has_input_ended: bool,
    /// The time of the last poll before the one that reported that close. Input before the end may still be unread.
    pub hung_up_after: Option<Time>,
    /// Whether the client has begun a watch, so that the machine must learn when it closes.
    pub(crate) has_watched: bool,
    pub(crate) state: State,
    /// The memory that the budget currently counts for this client.
    pub counted: Held,
    /// The bytes by which its longest expected or unsent reply exceeds [`Budget::counted_bytes_max`]. They do not count
    /// towards the limit.
    pub(crate) uncounted_bytes: usize,
    pub(crate) timer: Timer,
    /// The number of its answered reads and writes, and of its denied requests. A Redis session counts its commands here instead.
    pub requests: u64,
    /// The client's counters at the start of the [traffic](crate::traffic) window, and of the current period.
    pub(crate) traffic_marks: [Tally; 2],
    /// When a proxy last switched the connection to another user.
    pub(crate) user_since: Time,
    /// Why the node ends the session in this step.
    pub(crate) drop_cause: Option<DropCause>,
}

/// How far a connection is from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    /// The session has queued its last bytes, and ends after this step.
    Ending,
    /// Input is discarded until the client has read the last bytes and closed, or until this time.
    Lingering(Time),
    /// The connection closes after this step.
    Closed,
}

/// The limits in which protocols differ.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// An incomplete request up to this size may come from a person at a keyboard, so it has no deadline.
    pub(crate) typed_bytes: usize,
    /// Maximum number of requests that are taken in one turn.
    pub(crate) requests_per_turn: usize,
    /// Bytes that may be read in each turn even at the memory limit. `None`: the budget decides.
    pub(crate) reserved_read_bytes: Option<usize>,
    /// Time for the client to read the last bytes.
    pub(crate) linger: Duration,
    /// Whether the connection counts towards the limit of its port while it lingers. Only then may it linger until its
    /// output is read.
    pub(crate) counts_while_lingering: bool,
}

impl Limits {
    /// The limits of a protocol that people may type.
    pub(crate) const TEXT: Limits = Limits {
        typed_bytes: TYPED_BYTES_MAX,
        requests_per_turn: usize::MAX,
        reserved_read_bytes: None,
        linger: LINGER,
        counts_while_lingering: false,
    };
}

impl Client {
    pub(crate) fn new(id: u64, remote: Option<SocketAddr>, buffers: Buffers) -> Client {
        Client {
            id,
            remote,
            local: None,
            port: None,
            channel: Channel::Plain,
            identity: Identity::Nobody,
            authenticate_by: None,
            buffers,
            in_flight: InFlight::default(),
            limits: Limits::TEXT,
            unread_since: None,
            deferred_until: None,
            stalled: StalledInput::default(),
            is_paused: false,
            has_input_ended: false,
            hung_up_after: None,
            has_watched: false,
            state: State::Open,
            counted: Held::default(),
            uncounted_bytes: 0,
            timer: Timer::default(),
            requests: 0,
            traffic_marks: Default::default(),
            user_since: Time::ZERO,
            drop_cause: None,
        }
    }

    /// The address for logs and CLIENT LIST.
    pub fn address(&self) -> String {
        self.remote.map_or("another node".into(), |remote| remote.to_string())
    }

    /// Unless the client has given a secret, it is the user that its certificate names.
    #[inline]
    pub fn identify_by_certificate(&mut self) {
        if self.identity == Identity::Nobody
            && let Some(Who::User(user)) = self.channel.name().map(|name| &name.who)
        {
            self.identity = Identity::Certificate(user.clone());
        }
    }

    /// The node whose certificate the client has shown.
    pub(crate) fn node_of_certificate(&self) -> Option<NodeId> {
        match self.channel.name()?.who {
            Who::Node(node) => Some(node),
            Who::User(_) => None,
        }
    }

    /// Upper bound on how long the input that is now being read has waited in the socket, without announced pauses.
    #[inline]
    pub fn waited(&self, service_time: Time) -> Duration {
        self.unread_since.map_or(Duration::ZERO, |since| service_time.since(since))
    }

    /// Whether its requests carry their own deadlines. If not, they are timed by the node ([`crate::stalls`]).
    #[inline]
    pub(crate) fn has_deadlines(&self) -> bool {
        self.port == Some(Port::Binary)
    }

    /// The socket has unread input, which may have arrived before a stall of this length.
    #[inline]
    pub(crate) fn on_readable(&mut self, service_time: Time, stall: Duration) {
        let is_late = !stall.is_zero() && !self.has_deadlines();
        self.unread_since.get_or_insert(if is_late { service_time - stall } else { service_time });
        if is_late {
            self.stalled.note(stall, self.buffers.received(), service_time);
        }
    }

    /// Bytes of output that the socket has not accepted yet.
    #[inline]
    pub fn unsent_bytes(&self) -> usize {
        self.buffers.output.len()
    }

    /// A reply of this size is expected or has arrived.
    pub(crate) fn note_reply(&mut self, bytes: usize, budget: &Budget) {
        self.uncounted_bytes = self.uncounted_bytes.max(bytes.saturating_sub(budget.counted_bytes_max()));
    }

    /// Whether so much output is unsent that input should wait. The threshold is lower during a pause, so that a client
    /// does not alternate with every write.
    pub(crate) fn is_output_high(&self) -> bool {
        self.unsent_bytes() > if self.is_paused { CLIENT_OUTPUT_LOW_BYTES } else { CLIENT_OUTPUT_HIGH_BYTES }
    }

    /// Whether it has sent the beginning of a request, and more of it than a person would type.
    pub(crate) fn has_unfinished_request(&self) -> bool {
        self.buffers.held_bytes() > self.limits.typed_bytes
    }

    /// Whether there is no input to process, in memory or in the socket.
    pub(crate) fn is_silent(&self) -> bool {
        self.unread_since.is_none() && self.buffers.input.is_empty()
    }
}
