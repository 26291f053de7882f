//! One connection with its protocol, and its limits on memory and time.

use super::connection::Connection;
use super::debug;
use super::limits::{
    ANSWER_HEAD_BYTES, CLIENT_ANSWERS_CROWDED_BYTES, CLIENT_ANSWERS_MAX_BYTES, CLIENT_IN_FLIGHT_MAX,
    CLIENT_OUTPUT_HIGH_BYTES, CLIENT_OUTPUT_LOW_BYTES, LINGER, REDIS_READER_PATIENCE, TYPED_BYTES_MAX,
};
use super::metrics::Arrival;
use crate::redis_connection::RedisConnection;
use std::collections::VecDeque;
use std::time::Duration;
use synod_engine::connections::{self, Role};
use synod_gateway::access::Identity;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Done, KeyChange, Previous};
use synod_proto::name::{Name, Who};
use synod_proto::wire::{Frame, Outcome, Reply, Served};

/// The protocol of a connection: it turns bytes into inputs of the machine.
#[derive(Debug)]
pub enum Protocol {
    /// Frames of peers and clients.
    Frames(connections::State),
    /// Lines of text on the debug port.
    Debug(Box<debug::Session>),
    /// Commands on the Redis port.
    Redis(Box<RedisConnection>),
    /// One HTTP request and its response.
    Http {
        /// The connection closes then, whatever it has sent or read.
        until: Time,
        /// How far it is.
        stage: HttpStage,
        /// The port serves only HTTP, to machines without a user.
        is_public: bool,
    },
    /// The protocol has ended: the last bytes are queued, and input is discarded.
    Closing {
        /// When it was refused.
        since: Time,
    },
}

/// The stage of an HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpStage {
    /// It is not complete.
    Reading,
    /// It is complete, and the response waits for other nodes. Further input is discarded.
    Waiting {
        /// The response has no body.
        is_head: bool,
    },
    /// The response is queued. Further input is discarded.
    Answered,
}

/// The requests of a client without an encoded reply, at most [`CLIENT_IN_FLIGHT_MAX`]. Each has an upper bound on the
/// bytes of its reply. They are sorted by id: clients count ids up and get their replies in about that order, so most
/// changes are at the two ends.
#[derive(Debug, Default)]
pub struct InFlight {
    requests: VecDeque<OpenRequest>,
    bytes: usize,
}

/// A request without an encoded reply.
#[derive(Clone, Copy, Debug)]
struct OpenRequest {
    id: u64,
    /// Upper bound on the bytes of its reply.
    answer_bytes: usize,
    arrival: Arrival,
}

/// How close all connections together are to their memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// There is enough memory.
    Low,
    /// Replies hold half of the memory: each client may have few bytes of output waiting.
    High,
    /// The limit is reached.
    Full,
}

/// Memory of a connection, without its encoded output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Bytes that were received and not processed yet.
    pub input: usize,
    /// Upper bound on the bytes of replies that are not encoded.
    pub answers: usize,
    /// Memory of TLS.
    pub tls: usize,
}

/// A connection with its protocol.
#[derive(Debug)]
pub struct Link {
    /// The socket and its buffers.
    pub connection: Connection,
    /// The protocol of its bytes.
    pub protocol: Protocol,
    /// Requests of a client without an encoded reply.
    pub in_flight: InFlight,
    /// Replies to a client that wait for room in the output, with their request ids. Each belongs to a request in
    /// flight.
    answers: VecDeque<(u64, Reply)>,
    /// Relayed requests and replies for a peer that wait for room in the output, with their request ids.
    pub relayed: VecDeque<(u64, Frame)>,
    /// How long unread input has waited.
    pub unread: Unread,
    /// No further input is processed for now: too many requests are in flight, or replies hold too many bytes.
    pub paused: bool,
    /// The part of this link in the sums over all connections.
    pub counted: Held,
    /// Upper bound on the reply to the request of a debug session, bytes.
    pub text_bytes: usize,
    /// Length of the prefix of a debug connection's input that holds no newline.
    pub scanned: usize,
    /// The client has watched something: the machine must learn when the connection closes.
    pub has_watched: bool,
    /// It may use TLS and came from the address of a member, so its handshake goes first, and it is not closed to make
    /// room.
    pub is_from_member: bool,
    /// The user at the other end. Only on a node with `--users`.
    pub identity: Identity,
    /// The connection closes then, unless a user is at the other end. Only on a node with `--users`.
    pub user_due: Option<Time>,
    /// The client knows only version 1 of the protocol. Only on a node with `--users`.
    pub is_version_1: bool,
    /// The other side has closed its direction. Its requests still get their replies.
    pub ended: bool,
    /// The time of this link in the timer queue of the server. It is not after its deadline.
    pub armed: Option<Time>,
}

/// Upper bound on the time that input has waited in the buffers of the system. An overloaded node leaves clients unread
/// for several turns, while the deadlines of their requests come nearer.
#[derive(Debug, Default)]
pub struct Unread {
    /// Since when there may be unread input.
    since: Option<Time>,
    /// Upper bound on how long the bytes now being read have waited since the poll reported them.
    waited: Duration,
}

impl InFlight {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether there is no request.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Upper bound on the bytes of all their replies.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Upper bound on the bytes of the reply to a request.
    pub fn bytes_of(&self, id: u64) -> usize {
        self.place(id).map_or(0, |place| self.requests[place].answer_bytes)
    }

    /// When a request arrived. `None`: it is not in flight.
    pub fn arrival(&self, id: u64) -> Option<Arrival> {
        let first = self.requests.front().filter(|first| first.id == id);
        let found = first.or_else(|| self.place(id).ok().map(|place| &self.requests[place]));
        found.map(|request| request.arrival)
    }

    /// Whether a request with this id is in flight.
    pub fn contains(&self, id: u64) -> bool {
        self.place(id).is_ok()
    }

    /// Adds a request, whose id is not in flight.
    pub fn insert(&mut self, id: u64, answer_bytes: usize, arrival: Arrival) {
        let (Ok(place) | Err(place)) = self.place(id);
        let request = OpenRequest {
            id,
            answer_bytes,
            arrival,
        };
        self.requests.insert(place, request);
        self.bytes += answer_bytes;
    }

    /// Changes the bound of a reply.
    fn resize(&mut self, id: u64, answer_bytes: usize) {
        if let Ok(place) = self.place(id) {
            let before = std::mem::replace(&mut self.requests[place].answer_bytes, answer_bytes);
            self.bytes = self.bytes - before + answer_bytes;
        }
    }

    fn remove(&mut self, id: u64) {
        let removed = match self.requests.front() {
            Some(first) if first.id == id => self.requests.pop_front(),
            _ => self.place(id).ok().and_then(|place| self.requests.remove(place)),
        };
        self.bytes -= removed.map_or(0, |request| request.answer_bytes);
    }

    fn place(&self, id: u64) -> Result<usize, usize> {
        if self.requests.back().is_none_or(|last| last.id < id) {
            return Err(self.requests.len());
        }
        self.requests.binary_search_by_key(&id, |request| request.id)
    }
}

/// Approximate bytes of a reply before it is encoded.
pub fn answer_bytes(reply: &Reply) -> usize {
    let shown = match &reply.outcome {
        Outcome::Done(Served::Stale { found, .. }) => found.as_ref(),
        Outcome::Done(Served::Done(Done { answer, .. })) => match answer {
            Answer::Found(found) | Answer::Exists { current: found } => Some(found),
            Answer::CasFailed { current } => current.as_ref(),
            Answer::Written {
                previous: Previous::Was(found),
            } => Some(found),
            Answer::Txn(answer) => return ANSWER_HEAD_BYTES + answer.memory_bytes(),
            Answer::Page(page) => return ANSWER_HEAD_BYTES + page.memory_bytes(),
            Answer::Written { .. }
            | Answer::Opened { .. }
            | Answer::Closed
            | Answer::NotFound
            | Answer::Never
            | Answer::Version(_) => None,
        },
        Outcome::Done(Served::StaleDone { done, .. }) => match &done.answer {
            Answer::Page(page) => return ANSWER_HEAD_BYTES + page.memory_bytes(),
            _ => None,
        },
        Outcome::Done(Served::Nodes(list)) => return ANSWER_HEAD_BYTES + list.encoded_bytes(),
        Outcome::Done(Served::Changes(changes)) => {
            let changes = changes.changes.iter().map(KeyChange::memory_bytes);
            return ANSWER_HEAD_BYTES + changes.sum::<usize>();
        }
        Outcome::Done(Served::Status(_) | Served::Compacted { .. } | Served::Unwatched)
        | Outcome::NotDone { .. }
        | Outcome::Unknown { .. } => None,
    };
    ANSWER_HEAD_BYTES + shown.map_or(0, |found| found.value.len())
}

impl Unread {
    /// The poll has reported input.
    pub fn note(&mut self, now: Time) {
        self.since.get_or_insert(now);
    }

    /// Reading begins.
    pub fn begin(&mut self, now: Time) {
        self.waited = self.since.map_or(Duration::ZERO, |since| now.since(since));
    }

    /// Reading ends. If input `is_left`, its time counts from now: a link that is read in every turn is not late.
    pub fn end(&mut self, now: Time, is_left: bool) {
        self.since = is_left.then_some(now);
    }

    /// How long the input now being read may have waited.
    pub fn waited(&self) -> Duration {
        self.waited
    }
}

/// Which deadline of a link has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdue {
    /// One of its protocol: HELLO, a dial or a ping ([`connections::State::deadline`]).
    Protocol,
    /// A frame was not finished in time.
    Frame,
    /// The other side accepted no output.
    Output,
    /// A client has had enough time to show that it is a user.
    User,
    /// A command of a debug session must be retried or has failed.
    Session,
    /// An HTTP request is not complete.
    Http,
    /// The other side had enough time to read the last bytes, or for its TLS handshake.
    Linger,
}

impl Link {
    /// A new connection.
    pub fn new(connection: Connection, protocol: Protocol) -> Link {
        Link {
            connection,
            protocol,
            in_flight: InFlight::default(),
            answers: VecDeque::new(),
            relayed: VecDeque::new(),
            unread: Unread::default(),
            paused: false,
            counted: Held::default(),
            text_bytes: 0,
            scanned: 0,
            has_watched: false,
            is_from_member: false,
            identity: Identity::Nobody,
            user_due: None,
            is_version_1: false,
            ended: false,
            armed: None,
        }
    }

    /// The user that a secret has named, else the one that the certificate names.
    pub fn shown_identity(&self) -> Identity {
        match (&self.identity, self.connection.peer_name()) {
            (
                Identity::Nobody,
                Some(Name {
                    who: Who::User(name), ..
                }),
            ) => Identity::Certificate(name.clone()),
            (identity, _) => identity.clone(),
        }
    }

    /// The role of a connection that carries frames.
    pub fn role(&self) -> Option<Role> {
        match &self.protocol {
            Protocol::Frames(state) => Some(state.role()),
            Protocol::Debug(_) | Protocol::Redis(_) | Protocol::Http { .. } | Protocol::Closing { .. } => None,
        }
    }

    /// The peer at the other end, if it is one.
    pub fn peer(&self) -> Option<NodeId> {
        self.role().and_then(Role::peer)
    }

    /// Whether it came from the address of a member, and its HELLO has not arrived.
    pub fn is_new_from_member(&self) -> bool {
        self.is_from_member && self.role() == Some(Role::Fresh)
    }

    /// Ends the protocol, and returns it. Waiting replies and relayed frames are dropped.
    pub fn end_protocol(&mut self, now: Time) -> Protocol {
        self.in_flight = InFlight::default();
        self.answers = VecDeque::new();
        self.relayed = VecDeque::new();
        std::mem::replace(&mut self.protocol, Protocol::Closing { since: now })
    }

    /// Whether its next request must wait: too many requests are in flight, too much output is unsent, or all
    /// connections together hold too much.
    pub fn must_pause(&self, pressure: Pressure) -> bool {
        let output = self.connection.output_len();
        let high = if self.paused {
            CLIENT_OUTPUT_LOW_BYTES
        } else {
            CLIENT_OUTPUT_HIGH_BYTES
        };
        match &self.protocol {
            Protocol::Frames(state) if state.role() == Role::Client => {
                let answers_max = match pressure {
                    Pressure::Low => CLIENT_ANSWERS_MAX_BYTES,
                    Pressure::High => CLIENT_ANSWERS_CROWDED_BYTES,
                    Pressure::Full => return true,
                };
                self.in_flight.len() >= CLIENT_IN_FLIGHT_MAX
                    || output > high
                    || output + self.in_flight.bytes() > answers_max
            }
            // Operators must be able to examine the node, also at the limit.
            Protocol::Debug(session) => {
                let holds_much = output > 0 || self.connection.input.len() > TYPED_BYTES_MAX;
                session.is_waiting() || output > high || (pressure == Pressure::Full && holds_much)
            }
            // Clients write a whole pipeline before they read a reply, so output alone does not pause them.
            Protocol::Redis(connection) => connection.is_waiting() || (pressure == Pressure::Full && output > 0),
            _ => false,
        }
    }

    /// Ends the pause of a client of Redis at once if it has sent nothing more. Most send their next command after the
    /// reply, and to serve each of them in between would cost a turn. Returns `false` if there may be more.
    pub fn rests(&mut self, now: Time) -> bool {
        let Protocol::Redis(connection) = &mut self.protocol else {
            return false;
        };
        let has_more = self.ended || self.connection.may_read() || !self.connection.input.is_empty();
        if has_more || !connection.on_pause() {
            return false;
        }
        self.connection.settle(now, 0);
        self.paused = false;
        true
    }

    /// The memory of the connection, without its encoded output.
    pub fn held(&self) -> Held {
        let answers = match &self.protocol {
            Protocol::Frames(_) => self.in_flight.bytes(),
            Protocol::Debug(_) => self.text_bytes,
            Protocol::Redis(connection) => self.text_bytes + connection.held_bytes(),
            Protocol::Http { .. } | Protocol::Closing { .. } => 0,
        };
        Held {
            input: self.connection.input.len(),
            answers,
            tls: self.connection.tls_bytes(),
        }
    }

    /// Whether the connection is complete: the other side has ended it, and all replies are written.
    pub fn is_over(&self) -> bool {
        let answered = match &self.protocol {
            Protocol::Frames(state) if state.role() == Role::Client => {
                self.ended && self.in_flight.is_empty() && !self.paused
            }
            Protocol::Debug(session) => session.has_ended() || (self.ended && !session.is_waiting() && !self.paused),
            Protocol::Redis(connection) => {
                !connection.is_waiting() && (connection.has_ended() || self.ended && !self.paused)
            }
            _ => false,
        };
        answered && self.connection.output_len() == 0
    }

    /// The next deadline.
    pub fn deadline(&self) -> Option<Time> {
        let frame = if self.paused {
            None
        } else {
            self.connection.frame_deadline()
        };
        let output = self.connection.output_deadline();
        match &self.protocol {
            Protocol::Closing { since } => Some(*since + LINGER),
            Protocol::Http { until, .. } => Some(*until),
            Protocol::Frames(state) => match state.role() {
                Role::Fresh | Role::Dialling(_) | Role::Securing(_) | Role::Greeting(_) => state.deadline(),
                Role::Client => [self.user_due, frame, output].into_iter().flatten().min(),
                Role::From(_) | Role::To(_) => [state.deadline(), frame, output].into_iter().flatten().min(),
            },
            // People may type a line, and read the output of `tail -f` and `watch`, as slowly as they like.
            Protocol::Debug(session) => {
                let output = output.filter(|_| !session.is_endless());
                let frame = frame.filter(|_| self.connection.input.len() > TYPED_BYTES_MAX);
                let handshake = self.connection.handshake_deadline();
                [session.deadline(), output, frame, handshake, self.user_due]
                    .into_iter()
                    .flatten()
                    .min()
            }
            Protocol::Redis(connection) => {
                let output = output.map(|deadline| deadline + REDIS_READER_PATIENCE);
                let frame = frame.filter(|_| self.connection.input.len() > TYPED_BYTES_MAX);
                let handshake = self.connection.handshake_deadline();
                [connection.deadline(), output, frame, handshake, self.user_due]
                    .into_iter()
                    .flatten()
                    .min()
            }
        }
    }

    /// The deadline that has passed, if any.
    pub fn overdue(&self, now: Time) -> Option<Overdue> {
        let has_passed = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= now);
        if !has_passed(self.deadline()) {
            return None;
        }
        let is_stuck = has_passed(self.connection.output_deadline());
        Some(match &self.protocol {
            Protocol::Closing { .. }
            | Protocol::Http {
                stage: HttpStage::Answered,
                ..
            } => Overdue::Linger,
            Protocol::Http { .. } => Overdue::Http,
            Protocol::Debug(_) | Protocol::Redis(_) if has_passed(self.connection.handshake_deadline()) => {
                Overdue::Linger
            }
            Protocol::Debug(session) if has_passed(session.deadline()) => Overdue::Session,
            Protocol::Redis(connection) if has_passed(connection.deadline()) => Overdue::Session,
            Protocol::Debug(_) | Protocol::Redis(_) if has_passed(self.user_due) => Overdue::User,
            Protocol::Frames(state) => match state.role() {
                Role::Fresh | Role::Dialling(_) | Role::Securing(_) | Role::Greeting(_) => Overdue::Protocol,
                Role::Client if has_passed(self.user_due) => Overdue::User,
                _ if is_stuck => Overdue::Output,
                _ if has_passed(state.deadline()) => Overdue::Protocol,
                _ => Overdue::Frame,
            },
            Protocol::Debug(_) | Protocol::Redis(_) if is_stuck => Overdue::Output,
            Protocol::Debug(_) | Protocol::Redis(_) => Overdue::Frame,
        })
    }

    /// Accepts the reply to a client's request. Returns the reply if there is room to encode it now; otherwise it
    /// waits.
    pub fn take_answer(&mut self, request: u64, reply: Reply) -> Option<Reply> {
        if self.has_room() && self.answers.is_empty() {
            self.in_flight.remove(request);
            return Some(reply);
        }
        self.in_flight.resize(request, answer_bytes(&reply));
        self.answers.push_back((request, reply));
        None
    }

    /// The next waiting reply, if there is room to encode it now.
    pub fn next_answer(&mut self) -> Option<(u64, Reply)> {
        if self.answers.is_empty() || !self.has_room() {
            return None;
        }
        let (request, reply) = self.answers.pop_front()?;
        self.in_flight.remove(request);
        Some((request, reply))
    }

    /// Whether a client that watches something takes further changes.
    pub fn takes_changes(&self) -> bool {
        self.connection.output_len() <= CLIENT_OUTPUT_LOW_BYTES
    }

    fn has_room(&self) -> bool {
        self.connection.output_len() <= CLIENT_OUTPUT_HIGH_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::net::TcpStream;
    use std::net;

    const NOW: Arrival = Arrival {
        kind: None,
        at: Time::ZERO,
    };

    fn client() -> (Link, net::TcpStream) {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let far = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, remote) = listener.accept().unwrap();
        near.set_nonblocking(true).unwrap();
        let connection = Connection::new(TcpStream::from_std(near), remote, Time::ZERO);
        let state = connections::State::new(Role::Client, Time::ZERO);
        (Link::new(connection, Protocol::Frames(state)), far)
    }

    #[test]
    fn what_was_left_unread_has_waited_since_it_was_told_or_last_read() {
        let (ms, mut unread) = (Time::from_millis, Unread::default());
        unread.begin(ms(100));
        assert_eq!(unread.waited(), Duration::ZERO, "nothing was told");
        unread.note(ms(200));
        unread.note(ms(500));
        unread.begin(ms(700));
        assert_eq!(unread.waited(), Duration::from_millis(500));
        unread.end(ms(700), true);
        unread.note(ms(800));
        unread.begin(ms(900));
        assert_eq!(unread.waited(), Duration::from_millis(200), "what is left came since");
        unread.end(ms(900), false);
        unread.note(ms(2000));
        unread.begin(ms(2001));
        assert_eq!(unread.waited(), Duration::from_millis(1));
    }

    #[test]
    fn an_id_is_in_flight_once_in_whatever_order_a_client_counts() {
        let mut in_flight = InFlight::default();
        for id in [5, 9, 7, 1] {
            assert!(!in_flight.contains(id), "{id}");
            in_flight.insert(id, 10 * id as usize, NOW);
            assert!(in_flight.contains(id), "{id}");
        }
        in_flight.remove(7);
        in_flight.remove(7);
        assert_eq!((in_flight.len(), in_flight.bytes()), (3, 150));
        in_flight.resize(9, 1);
        assert_eq!((in_flight.len(), in_flight.bytes(), in_flight.bytes_of(9)), (3, 61, 1));
    }

    #[test]
    fn a_client_with_too_much_in_flight_is_not_read() {
        // requests, bytes of each answer, whether it waits without pressure, and with much
        for (requests, bytes, low, high) in [
            (CLIENT_IN_FLIGHT_MAX, 1, true, true),
            (CLIENT_IN_FLIGHT_MAX - 1, 1, false, false),
            (2, 1 << 20, false, true),
            (5, 1 << 20, true, true),
        ] {
            let (mut link, _far) = client();
            (0..requests as u64).for_each(|id| link.in_flight.insert(id, bytes, NOW));
            let waits = [Pressure::Low, Pressure::High, Pressure::Full].map(|pressure| link.must_pause(pressure));
            assert_eq!(waits, [low, high, true], "{requests} of {bytes}");
        }
    }
}
