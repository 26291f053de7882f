//! Clients of the binary protocol, after their handshake. Requests are pipelined, and replies may overtake each other.
//!
//! A DEBUG frame turns the connection into a debug session, which is how tools on other machines run debug commands.

use super::debug::DebugSession;
use crate::access::{Identity, Right, SecretHash};
use crate::audit;
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::config_requests;
use crate::context::{Context, Cost};
use crate::host::Node;
use crate::limits::{
    CLIENT_ANSWERS_CROWDED_BYTES, CLIENT_ANSWERS_MAX_BYTES, CLIENT_IN_FLIGHT_MAX, CLIENT_OUTPUT_HIGH_BYTES,
};
use crate::port::Port;
use crate::reply_size::{answer_bytes, expected_bytes, is_page, small_page_bytes};
use crate::session::{ProtocolSession, Step};
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use synod_engine::connections::{Refusal, Role};
use synod_engine::input::TurnInput;
use synod_engine::snapshots::transfer::Remote;
use synod_proto::kv::Op;
use synod_proto::kv::query::PAGE_BYTES_MAX;
use synod_proto::versions::Capability;
use synod_proto::wire::frame::{FRAME_BYTES_MAX, FrameType, Header, REQUEST_FRAME_BYTES_MAX};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::version_8;
use synod_proto::wire::{
    Code, Frame, Hello, HelloKind, Outcome, Reply, Request, RequestOp, Served, Transfer, VersionZeroCas, frame,
};
use synod_redis::leader_load;

#[derive(Debug)]
struct BinarySession {
    /// Replies that wait for space in the output, with their request ids. They are not encoded yet, so they share their
    /// values with the store.
    backlog: VecDeque<(u64, Reply)>,
    backlog_bytes: usize,
    /// The requests in flight whose replies have an unknown size. Each counts as a full page towards this client's own
    /// limit, which only delays its next requests.
    pages: Vec<u64>,
    /// The client has asked for a snapshot, whose frames may come at any time.
    has_transfer: bool,
    version_zero: VersionZeroCas,
    /// The client would refuse a tagged field.
    speaks_version_8: bool,
    rollbacks: version_8::Rollbacks,
    /// Bytes of a refused request that have yet to be dropped.
    unwanted_bytes: usize,
}

/// The session of a client that has sent this HELLO.
pub(crate) fn open(client: &mut Client, hello: &Hello) -> Box<dyn ProtocolSession> {
    if let HelloKind::Client { secret: Some(secret) } = &hello.kind {
        client.identity = Identity::Secret(SecretHash::of(secret));
    }
    client.buffers.keep_input();

    Box::new(BinarySession {
        backlog: VecDeque::new(),
        backlog_bytes: 0,
        pages: Vec::new(),
        has_transfer: false,
        version_zero: VersionZeroCas::default(),
        speaks_version_8: !Capability::TaggedFields.is_in(hello.version_max),
        rollbacks: version_8::Rollbacks::default(),
        unwanted_bytes: 0,
    })
}

/// Queues a frame.
pub(crate) fn send(context: &mut Context<'_>, request_id: u64, frame: &Frame) {
    context.shared.monitor.metrics.frame_out(frame.name());
    context.client.buffers.output.push_frame(frame, request_id);
}

impl ProtocolSession for BinarySession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        // Discard the rest of a long request that was refused by its header.
        if self.unwanted_bytes > 0 {
            let input = &mut context.client.buffers.input;
            let dropped = self.unwanted_bytes.min(input.len());
            input.advance(dropped);
            self.unwanted_bytes -= dropped;
        }
        if context.client.buffers.input.is_empty() {
            return await_rest(context);
        }

        let bytes_max = BinarySession::frame_bytes_max(context);
        let (header, body) = match Role::Client.next_frame_within(&mut context.client.buffers.input, bytes_max) {
            Ok(Some(next)) => next,
            Ok(None) => return self.await_frame(context, node),
            Err((code, detail)) => return Step::Refuse(code, detail),
        };
        context.client.buffers.frame_taken();

        let frame = match frame::decode(header, body) {
            Ok(frame) => frame,
            // The length and checksum are right, so the next frame is not in doubt.
            Err(error) if header.frame_type == FrameType::Request && !header.more => {
                let refusal = Outcome::NotDone {
                    code: Code::BadRequest,
                    retry_after_ms: 0,
                    detail: error.to_string(),
                    cause: None,
                };
                return self.refuse_request(context, header.request_id, refusal);
            }
            Err(error) => return Step::Refuse(error.code(), format!("{:?}: {error}", header.frame_type)),
        };

        context.shared.monitor.metrics.frame_in(frame.name());
        match frame {
            Frame::Request(request) => return self.on_request(context, node, header.request_id, request),
            Frame::Ping { nonce } => send(context, 0, &Frame::Pong { nonce }),
            Frame::Debug { line, .. } => return self.open_debug_session(context, header.request_id, &line),
            // Only an admin may fetch a snapshot, because it contains all keys.
            Frame::Transfer(transfer) => match context.authorize(Right::Admin) {
                Ok(()) => {
                    if let Transfer::Stored { slot } = transfer {
                        audit::backup_stored(context, slot);
                    }
                    self.has_transfer = true;
                    let from = Remote::Client(context.client.id);
                    context.shared.inputs.push(TurnInput::Transfer { from, transfer });
                }
                Err(denied) => return Step::Refuse(ErrorCode::NotAllowed, denied.reason),
            },
            Frame::Error { code, detail } => {
                // Text from outside is quoted in the log.
                let line = format!("{} refuses this node's connection: {code}: {detail:?}", context.client.address());
                context.shared.monitor.warn("refused_by", context.now, &line);
                context.close();
            }
            // PONG. The role permits nothing else.
            _ => {}
        }
        Step::Taken
    }

    fn needs_input(&self) -> bool {
        true
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        let answers_max = match pressure {
            Pressure::Low => CLIENT_ANSWERS_MAX_BYTES,
            Pressure::High => CLIENT_ANSWERS_CROWDED_BYTES,
            Pressure::Full => return true,
        };
        client.in_flight.len() + self.backlog.len() >= CLIENT_IN_FLIGHT_MAX
            || client.is_output_high()
            || client.unsent_bytes() + client.in_flight.bytes() + self.backlog_bytes + self.pages.len() * PAGE_BYTES_MAX
                > answers_max
    }

    fn is_waiting(&self, client: &Client) -> bool {
        !client.in_flight.is_empty() || !self.backlog.is_empty()
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        Refusal::of(None, code, detail.to_string()).encode()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, mut reply: Reply) {
        if let Some(settle) = self.version_zero.on_reply(request, &mut reply.outcome) {
            return context.admit(request, settle, Cost::SMALL);
        }

        if let Some(place) = self.pages.iter().position(|page| *page == request) {
            self.pages.swap_remove(place);
        }
        if self.speaks_version_8 {
            self.rollbacks.on_reply(request, &mut reply.outcome);
            version_8::write_outcome(&mut reply.outcome);
        }

        // If much output is unsent, the reply waits in the backlog. It is not encoded there, so it shares its values
        // with the store.
        if self.backlog.is_empty() && context.client.unsent_bytes() <= CLIENT_OUTPUT_HIGH_BYTES {
            return send(context, request, &Frame::Reply(reply));
        }
        self.backlog_bytes += answer_bytes(&reply);
        self.backlog.push_back((request, reply));
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, mut reply: Reply) {
        if self.speaks_version_8 {
            version_8::write_outcome(&mut reply.outcome);
        }

        match reply.outcome {
            // Treat a refusal as an ordinary reply, which counts towards the client's limits. Otherwise a client could
            // pile up refusals by sending forbidden watches.
            Outcome::NotDone { code: Code::Forbidden | Code::NoQuorum, .. } => self.on_reply(context, request, reply),
            _ => send(context, request, &Frame::Reply(reply)),
        }
    }

    fn on_written(&mut self, context: &mut Context<'_>) {
        while context.client.unsent_bytes() <= CLIENT_OUTPUT_HIGH_BYTES
            && let Some((request, reply)) = self.backlog.pop_front()
        {
            self.backlog_bytes -= answer_bytes(&reply);
            send(context, request, &Frame::Reply(reply));
        }
    }

    fn limits(&self) -> Limits {
        Limits { typed_bytes: 0, ..Limits::TEXT }
    }

    fn held_bytes(&self) -> usize {
        self.backlog_bytes
    }
}

impl BinarySession {
    /// The size limit for the frame at the start of the input. Only a client with a valid user may make the node hold a
    /// long one.
    fn frame_bytes_max(context: &Context<'_>) -> usize {
        let length = context.client.buffers.input.first_chunk().map_or(0, |field| u32::from_be_bytes(*field) as usize);
        let is_long = length > FRAME_BYTES_MAX && context.authorize(Right::User).is_ok();
        if is_long { REQUEST_FRAME_BYTES_MAX } else { FRAME_BYTES_MAX }
    }

    /// Waits for the rest of a frame. A long request is refused by its header if the node has no memory for it.
    fn await_frame(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        let buffers = &mut context.client.buffers;
        let bytes = buffers.input.len() + frame::bytes_missing(&buffers.input);
        // Check only once per frame. When `missing` is set, the memory for the frame has already been reserved.
        let checked = if buffers.missing() == 0 {
            node.machine.clients().check_long_request(bytes)
        } else {
            Ok(())
        };

        match (checked, frame::peek_header(&buffers.input)) {
            (Err(refusal), Some(Ok(Header { frame_type: FrameType::Request, request_id, .. }))) => {
                self.unwanted_bytes = bytes;
                buffers.frame_taken();
                self.refuse_request(context, request_id, refusal)
            }
            (Err(_), Some(_)) => {
                Step::Refuse(ErrorCode::NotAllowed, format!("a frame of {bytes} bytes is not a request"))
            }
            // The header is incomplete, so the request cannot be refused by its id yet. Wait for more, but reserve no
            // memory for it.
            (Err(_), None) if !context.client.has_input_ended => {
                buffers.end_read(context.now, 0);
                Step::NeedsInput
            }
            _ => await_rest(context),
        }
    }

    /// The connection keeps its user, and its place among the clients: remote tools cannot fill up the debug port.
    fn open_debug_session(&self, context: &mut Context<'_>, request_id: u64, line: &[u8]) -> Step {
        if !line.is_empty() || self.is_waiting(context.client) || context.client.has_watched || self.has_transfer {
            let detail = "a client's DEBUG must be empty, and cannot follow a watch, a transfer or an open request";
            return Step::Refuse(ErrorCode::NotAllowed, detail.into());
        }

        let reply = |text: String| Frame::DebugReply { text: text.into() };
        // As with `auth`, a wrong secret is reported even to commands that need no user.
        if let (Identity::Secret(_), Err(denied)) = (&context.client.identity, context.authorize(Right::User)) {
            context.log_denial(&format!("debug session: {denied}"));
            send(context, request_id, &reply(format!("ERR {} {denied}\n", denied.code.name())));
            return Step::Taken;
        }

        send(context, request_id, &reply("OK\n".into()));
        Step::Become(Port::Binary, Box::<DebugSession>::default())
    }

    fn refuse_request(&mut self, context: &mut Context<'_>, id: u64, outcome: Outcome) -> Step {
        if context.client.in_flight.contains(id) {
            return id_in_flight(id);
        }
        self.on_reply(context, id, Reply { outcome, leader: None });
        Step::Taken
    }

    /// Admits a request. `status` is answered here.
    fn on_request(&mut self, context: &mut Context<'_>, node: &Node<'_>, id: u64, mut request: Request) -> Step {
        if context.client.in_flight.contains(id) {
            return id_in_flight(id);
        }

        if matches!(request.op, RequestOp::Status) {
            let status = |context: &Context<'_>| Outcome::Done(Served::Status(context.status(node).to_string()));
            context.admit_local(id, &request.op, status);
            return Step::Taken;
        }

        if matches!(request.op, RequestOp::ClusterConfig(_))
            && let Err(refusal) = prepare_config_request(context, node, &mut request.op)
        {
            context.admit_local(id, &request.op, |_| refusal);
            return Step::Taken;
        }

        // Only the HTTP API may send requests with an idempotency key. Otherwise a client could plant the reply for the
        // key of another user. The message describes the bytes that the client has sent.
        if request.is_keyed() {
            let refusal = |_: &Context<'_>| Outcome::NotDone {
                code: Code::BadRequest,
                retry_after_ms: 0,
                detail: "the low mark is not between 1 and the request number".into(),
                cause: None,
            };
            context.admit_local(id, &request.op, refusal);
            return Step::Taken;
        }

        self.version_zero.on_request(id, &mut request);
        if self.speaks_version_8 {
            self.rollbacks.on_request(id, &request.op);
        }
        translate_leader_load(context, &mut request.op);

        let mut bytes = expected_bytes(&request.op, Some(node.machine.state()));
        if is_page(&request.op) {
            match small_page_bytes(&request.op, node.machine.state()) {
                Some(page_bytes) => bytes += page_bytes,
                None => self.pages.push(id),
            }
        }

        let cost = Cost { waited: context.client.waited(context.service_time()), ..Cost::reserving(bytes) };
        audit::deletion(context, &request.op);
        context.admit(id, request, cost);
        Step::Taken
    }
}

/// Checks a request for the cluster's table. One that is forbidden passes, and is refused at its admission.
#[cold]
fn prepare_config_request(context: &mut Context<'_>, node: &Node<'_>, op: &mut RequestOp) -> Result<(), Outcome> {
    if let RequestOp::ClusterConfig(request) = op {
        config_requests::name_voter(request, context, node);
    }
    match &*op {
        RequestOp::ClusterConfig(request) if context.authorize_request(op).is_ok() => {
            config_requests::check_replacement(request, context)
        }
        _ => Ok(()),
    }
}

/// Turns a [`leader_load`] into its program. One that is invalid or forbidden stays as it is, and is refused.
fn translate_leader_load(context: &Context<'_>, request: &mut RequestOp) {
    if let RequestOp::Write(Op::LeaderLoad(load)) = &*request
        && request.check().is_ok()
        && context.authorize_request(request).is_ok()
    {
        let program = leader_load::program(load, context.user().map(|user| user.name.clone()));
        *request = RequestOp::Write(Op::Program(program.encode()));
    }
}

fn id_in_flight(id: u64) -> Step {
    Step::Refuse(ErrorCode::NotAllowed, format!("request id {id} is in flight already"))
}

/// The input holds no complete frame.
fn await_rest(context: &mut Context<'_>) -> Step {
    let Context { client, shared, now, .. } = context;
    if client.has_input_ended && !client.buffers.input.is_empty() {
        let detail = "the connection ended in the middle of a frame";
        shared.monitor.connection_error(&client.address(), ErrorCode::BadBody, detail, *now);
        client.buffers.discard_input();
    }
    let missing = frame::bytes_missing(&client.buffers.input);
    client.buffers.end_read(*now, missing);
    Step::NeedsInput
}

#[cfg(test)]
mod tests {
    use crate::Port;
    use crate::testing::{Bench, frames, request};
    use std::time::Duration;
    use synod_engine::kv::testing::put_of;
    use synod_paxos::LogTime;
    use synod_proto::kv::{LeaderLoad, LoadStep, Op, Query, Range, Ttl, Writer};
    use synod_proto::wire::{Code, Frame, Outcome, Request, RequestOp, frame};

    const USERS: &str = "alice no-secret read\nroot no-secret admin\n";

    fn debug(line: &'static str) -> Vec<u8> {
        frame::encode_to_bytes(&Frame::Debug { line: line.into(), users_slot: synod_paxos::Slot::ZERO }, 5).into()
    }

    fn debug_session(bench: &mut Bench, user: &str) -> u64 {
        let id = bench.connect(Port::Binary, user);
        bench.send(id, &debug(""));
        let text = "OK\n".into();
        assert_eq!(frames(bench.output(id)), [(5, Frame::DebugReply { text })]);
        id
    }

    #[test]
    fn a_debug_session_keeps_its_user_and_its_place_among_the_clients() {
        let mut bench = Bench::new(Some(USERS));
        for (user, line, end) in [
            ("alice", "status", "OK"),
            ("alice", "config", "ERR forbidden"),
            ("alice", "on 1 status", "ERR forbidden"),
            ("root", "config", "OK"),
            ("root", "fault crash", "ERR faults_off"),
            ("root", "on 1 ping", "OK pong"),
            ("root", "on 1 json trace 0", "OK"),
            ("root", "on 1 fault crash", "ERR faults_off"),
            ("root", "on 1 on 1 ping", "ERR forbidden"),
            ("root", "on 2 ping", "ERR unreachable"),
        ] {
            let id = debug_session(&mut bench, user);
            bench.send(id, format!("{line}\n").as_bytes());
            bench.pass(Duration::ZERO);
            let text = bench.text(id);
            assert!(text.lines().last().is_some_and(|last| last.starts_with(end)), "{line}: {text}");
        }
        let clients = [Port::Binary, Port::Debug].map(|port| bench.gateway.clients(port));
        assert_eq!(clients, [10, 0]);
    }

    #[test]
    fn a_debug_session_cannot_begin_while_frames_may_follow() {
        let cases: [fn(&mut Bench, u64); 3] = [
            |bench, id| bench.get(id, Port::Binary),
            |bench, id| bench.watch(id, Port::Binary),
            |bench, id| bench.send(id, &debug("status")),
        ];
        for before in cases {
            let mut bench = Bench::new(None);
            let id = bench.connect(Port::Binary, "root");
            before(&mut bench, id);
            bench.send(id, &debug(""));
            assert!(matches!(frames(bench.output(id))[..], [(_, Frame::Error { .. })]));
        }
    }

    #[test]
    fn move_needs_the_right_to_write_both_keys() {
        let mut bench = Bench::new(Some("shop no-secret read write=shop/\n"));
        for (from, to, is_allowed) in [("shop/a", "shop/b", true), ("a", "shop/b", false), ("shop/a", "b", false)] {
            let id = bench.connect(Port::Binary, "shop");
            let step = LoadStep::Move { source: from.into(), version: 0, target_version: None };
            let load = LeaderLoad { key: to.into(), step, if_absent: false, ttl: Ttl::Never, elements: Vec::new() };
            let request =
                Request::write(Writer::Client { id: 1, valid_until: LogTime(1) }, 1, Op::LeaderLoad(load.into()));
            bench.send(id, &frame::encode_to_bytes(&Frame::Request(request), 7));
            let passed = Vec::from_iter(bench.requests().iter().map(|(_, op)| op.name()));
            assert_eq!(passed, Vec::from_iter(is_allowed.then_some("program")), "{from} to {to}");
        }
    }

    #[test]
    fn a_request_that_cannot_be_decoded_is_refused_and_the_connection_goes_on() {
        let mut bench = Bench::new(None);
        let id = bench.connect(Port::Binary, "root");
        let whole = request(7, RequestOp::Query(Query::Range(Range::default())));
        // The op, the query and the content, counted from the end.
        for (from_end, words) in [(12, "unknown op"), (11, "unknown query"), (2, "unknown content")] {
            let mut bytes = whole.clone();
            bytes[whole.len() - from_end] = 0x7f;
            let checksum = crc32fast::hash(&[&bytes[..4], &bytes[8..]].concat());
            bytes[4..8].copy_from_slice(&checksum.to_be_bytes());
            bench.send(id, &bytes);
            let [(7, Frame::Reply(reply))] = &frames(bench.output(id))[..] else {
                panic!("{words}: no reply");
            };
            let Outcome::NotDone { code, detail, .. } = &reply.outcome else {
                panic!("{reply:?}");
            };
            assert!(*code == Code::BadRequest && detail.contains(words), "{detail}");
        }
        bench.send(id, &whole);
        assert_eq!(bench.requests().len(), 1);
    }

    #[test]
    fn a_long_request_is_refused_unread_if_the_node_has_no_memory_for_it() {
        let mut bench = Bench::new(None);
        bench.set_free_memory(20 << 20);
        let id = bench.connect(Port::Binary, "root");
        let put = |bytes| request(7, RequestOp::Write(put_of("k", vec![0; bytes])));
        let long = put(5 << 20);
        for piece in [&long[..6], &long[6..100], &long[100..1 << 20]] {
            bench.send(id, piece);
            assert!(bench.held().input < 100);
        }
        bench.send(id, &[&long[1 << 20..], &put(1)].concat());
        let [(7, Frame::Reply(reply))] = &frames(bench.output(id))[..] else { panic!("no reply") };
        assert!(matches!(reply.outcome, Outcome::NotDone { code: Code::NoSpace, .. }), "{reply:?}");
        assert_eq!(bench.requests().len(), 1, "the next request is read");

        let head = "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5000000\r\n\r\n";
        for (port, start, refusal) in
            [(Port::Api, head.into(), "HTTP/1.1 507"), (Port::Debug, vec![b'a'; 5 << 20], "ERR no_space")]
        {
            let id = bench.connect(port, "root");
            bench.send(id, &start);
            let text = bench.text(id);
            assert!(text.starts_with(refusal) && text.contains("can spare"), "{text}");
        }
    }

    #[test]
    fn a_feed_ends_when_its_user_is_no_admin_any_more() {
        let mut bench = Bench::new(Some(USERS));
        let id = debug_session(&mut bench, "root");
        bench.send(id, b"tail -f\n");
        bench.set_users("root no-secret read\n");
        assert!(!bench.is_open(id));
    }
}
