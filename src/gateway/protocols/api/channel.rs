//! A channel: many calls at once on one connection, after an HTTP upgrade. `docs/reference/channel.md` specifies it.
//!
//! Each open call has an [`Exchange`]. All their requests are those of the channel's own client, so each is authorized for
//! the channel's user, and counts towards its limits.
//!
//! `silent-client-keeps-no-place`: The node renews the lease of a client that waits for a lock. A frozen client would so
//! get the lock, and block it. Therefore such waits end when the client has sent nothing for [`SILENCE_MAX`].

use super::call::Lasting;
use super::exchange::{Activity, Beginning, Exchange, ID_BITS};
use super::idempotency::Idempotency;
use super::outlet::{Caller, Outlet};
use super::response::ApiError;
use super::routes;
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::context::Context;
use crate::host::Node;
use crate::limits::{
    API_IDLE_TIMEOUT, CHANNEL_CALLS_MAX, CHANNEL_SCANS_MAX, CLIENT_ANSWERS_CROWDED_BYTES, CLIENT_ANSWERS_MAX_BYTES,
    CLIENT_IN_FLIGHT_MAX,
};
use crate::local_client::ClusterView;
use crate::protocols::binary;
use crate::session::{ProtocolSession, Step};
use bytes::{Buf, Bytes};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use synod_client::WriteId;
use synod_engine::connections::Refusal;
use synod_paxos::time::{Time, earliest};
use synod_proto::wire::channel::{self, Call, ClientFrame};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, Outcome, Reply, frame};

const SILENCE_MAX: Duration = Duration::from_secs(3);
/// About the memory of a watch or wait, without the copies of its arguments.
pub(super) const CALL_BYTES: usize = size_of::<Exchange>() + 1024;
/// What a page counts towards the channel's limit while it is read. This only delays the next calls.
const PAGE_GUESS_BYTES: usize = 256 * 1024;
/// A channel keeps this many idle exchanges for good.
const SPARE_KEPT: usize = 16;
/// Further idle exchanges are dropped after this time, for which the cluster keeps their client records anyway.
const SPARE_TIME: Duration = Duration::from_secs(20);

/// The request ids of a call have its serial number, then its place, and then the exchange's own bits. So a late reply
/// cannot reach the next call in that place.
const PLACE_BITS: u32 = 16;
/// All ids stay below 2^52, so that they are exact in the JSON of a trace.
const SERIAL_BITS: u32 = 20;
const _: () = assert!(CHANNEL_CALLS_MAX <= 1 << PLACE_BITS);

#[derive(Debug)]
pub(super) struct ChannelSession {
    /// The open calls. The index is a call's place.
    calls: Vec<Option<OpenCall>>,
    free_places: Vec<usize>,
    /// Idle exchanges. The last one is used first, so that few have client records.
    #[expect(clippy::vec_box, reason = "an exchange is large, and moves to and from its call")]
    spare: Vec<Box<Exchange>>,
    /// When the spare exchanges beyond [`SPARE_KEPT`] are dropped. `None`: there have been none since.
    trim_at: Option<Time>,
    serial: u64,
    /// The places of the watches and waits, by their request ids.
    lasting: BTreeMap<u64, usize>,
    lasting_bytes: usize,
    deadlines: BTreeSet<(Time, usize)>,
    /// How many calls have an operation under way, and how many of those read a page.
    working: usize,
    pages: usize,
    /// How many calls wait for a lock.
    waiters: usize,
    /// The places of the watches that read their initial values, and of those that wait to do so.
    scans: Vec<usize>,
    deferred_scans: VecDeque<usize>,
    /// When the last frame arrived.
    heard_at: Time,
    /// Bytes of a refused call that have yet to be dropped.
    unwanted_bytes: usize,
    /// The size of the reply that the gateway has just replaced by `busy`.
    dropped_bytes: Option<usize>,
}

#[derive(Debug)]
struct OpenCall {
    exchange: Box<Exchange>,
    /// The request id and the memory of a call that is listed in `lasting`.
    lasting: Option<(u64, usize)>,
    has_waited: bool,
    /// What the channel's sums and lists have for this call.
    counted: Activity,
}

impl ProtocolSession for ChannelSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        // A call such as `/v1/sizes` ends the client's turn by lowering this limit, which must not slow later calls.
        context.client.limits.requests_per_turn = usize::MAX;

        let buffers = &mut context.client.buffers;
        if self.unwanted_bytes > 0 {
            let dropped = self.unwanted_bytes.min(buffers.input.len());
            buffers.input.advance(dropped);
            self.unwanted_bytes -= dropped;
        }

        let (id, frame) = match channel::next_from_client(&mut buffers.input) {
            Ok(Some(next)) => next,
            Ok(None) => return self.await_frame(context, node),
            Err(error) => return Step::Refuse(error.code(), error.to_string()),
        };
        buffers.frame_taken();
        self.heard_at = context.now;

        match frame {
            ClientFrame::Call(_) if self.lasting.contains_key(&id) => {
                return Step::Refuse(ErrorCode::NotAllowed, format!("request id {id} is in use"));
            }
            ClientFrame::Call(body) => {
                let cluster = ClusterView::of(node.machine, context.now);
                let caller = Caller { id, log_time: cluster.log_time, arrived_at: context.now };
                context.shared.monitor.metrics.http += 1;
                if let Err(error) = self.begin(context, node, caller, cluster, body) {
                    caller.respond(context, error.into());
                }
            }
            ClientFrame::Cancel => {
                if let Some(place) = self.lasting.get(&id).copied() {
                    self.step(context, place, Exchange::cancel);
                }
            }
            ClientFrame::Ping(nonce) => binary::send(context, 0, &Frame::Pong { nonce }),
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
        self.working >= CLIENT_IN_FLIGHT_MAX
            || client.is_output_high()
            || client.unsent_bytes() + client.in_flight.bytes() + self.pages * PAGE_GUESS_BYTES > answers_max
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.working > 0
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        Refusal::of(None, code, detail.to_string()).encode()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        let dropped_bytes = self.dropped_bytes.take();
        let place = place_of(request);
        self.step(context, place, |exchange, context| {
            if let Some(bytes) = dropped_bytes {
                exchange.on_reply_dropped(bytes);
            }
            exchange.on_reply(context, request, reply);
        });
    }

    fn on_reply_dropped(&mut self, bytes: usize) {
        self.dropped_bytes = Some(bytes);
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.step(context, place_of(request), |exchange, context| exchange.on_changes(context, request, reply));
    }

    fn on_written(&mut self, context: &mut Context<'_>) {
        for place in self.scans.clone() {
            self.step(context, place, Exchange::read_values);
        }
    }

    fn follows_output(&self) -> bool {
        !self.scans.is_empty()
    }

    fn deadline(&self) -> Option<Time> {
        earliest([self.deadlines.first().map(|(at, _)| *at), self.silence_deadline(), self.trim_at])
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        let now = context.now;
        if self.silence_deadline().is_some_and(|at| at <= now) {
            self.on_silence(context);
        }
        if self.trim_at.take_if(|at| *at <= now).is_some() {
            for mut exchange in self.spare.split_off(SPARE_KEPT.min(self.spare.len())) {
                exchange.close(context);
            }
        }

        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now).map(|(_, place)| *place);
        for place in Vec::from_iter(due) {
            self.step(context, place, |exchange, context| exchange.on_deadline(context, node, None));
        }
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        context.shared.budget.lasting_bytes -= self.lasting_bytes;
        let open = self.calls.iter_mut().flatten().map(|call| &mut call.exchange);
        for exchange in open.chain(&mut self.spare) {
            exchange.close(context);
        }
    }

    fn limits(&self) -> Limits {
        Limits { typed_bytes: 0, ..Limits::TEXT }
    }

    fn held_bytes(&self) -> usize {
        self.lasting_bytes
    }
}

impl ChannelSession {
    pub(super) fn new(now: Time) -> ChannelSession {
        ChannelSession {
            calls: Vec::new(),
            free_places: Vec::new(),
            spare: Vec::new(),
            trim_at: None,
            serial: 0,
            lasting: BTreeMap::new(),
            lasting_bytes: 0,
            deadlines: BTreeSet::new(),
            working: 0,
            pages: 0,
            waiters: 0,
            scans: Vec::new(),
            deferred_scans: VecDeque::new(),
            heard_at: now,
            unwanted_bytes: 0,
            dropped_bytes: None,
        }
    }

    fn open_calls(&self) -> usize {
        self.calls.len() - self.free_places.len()
    }

    /// Waits for the rest of a frame. A long call is refused by its header if the node has no memory for it.
    fn await_frame(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        let buffers = &mut context.client.buffers;
        let missing = frame::bytes_missing(&buffers.input);
        let bytes = buffers.input.len() + missing;

        // Check only once per frame. When `missing` is set, the memory for the frame has already been reserved.
        if missing > 0
            && buffers.missing() == 0
            && let Err(Outcome::NotDone { code, detail, .. }) = node.machine.clients().check_long_request(bytes)
        {
            let Some(id) = channel::peek_call(&buffers.input) else {
                // Reserve no memory until the header shows which call to refuse.
                if buffers.input.len() >= frame::HEADER_BYTES {
                    return Step::Refuse(ErrorCode::NotAllowed, format!("a frame of {bytes} bytes is not a call"));
                }
                buffers.end_read(context.now, 0);
                return Step::NeedsInput;
            };

            self.unwanted_bytes = bytes;
            buffers.frame_taken();
            let caller = Caller { id, log_time: node.machine.log_time(context.now), arrived_at: context.now };
            caller.respond(context, ApiError::of_code(code, detail).into());
            return Step::Taken;
        }

        buffers.end_read(context.now, missing);
        Step::NeedsInput
    }

    fn begin(
        &mut self,
        context: &mut Context<'_>,
        node: &Node<'_>,
        caller: Caller,
        cluster: ClusterView,
        body: Bytes,
    ) -> Result<(), ApiError> {
        // A call keeps up to three copies of an argument, such as the holder of a lock.
        let bytes = CALL_BYTES + 3 * body.len();
        let request = Call::decode(body).map_err(|error| ApiError::bad_request(format!("invalid CALL: {error}")))?;
        let call = routes::resolve_call(&request)?;
        let name = request.name.map(|name| {
            let write = WriteId {
                cluster: cluster.id,
                client: name.client,
                number: name.number,
                valid_until: name.valid_until,
            };
            if request.settles {
                Idempotency::Settled(write)
            } else {
                Idempotency::Named(write)
            }
        });

        if self.open_calls() == CHANNEL_CALLS_MAX {
            return Err(ApiError::of_code(Code::Busy, format!("this channel has {CHANNEL_CALLS_MAX} open calls")));
        }
        if call.lasting() == Some(Lasting::Watch) && !context.shared.budget.has_room_for_watch() {
            return Err(no_room());
        }

        let outlet = Outlet::Channel(caller);
        let exchange = self.spare.pop().unwrap_or_else(|| Box::new(Exchange::new(outlet)));
        let place = self.free_places.pop().unwrap_or_else(|| {
            self.calls.push(None);
            self.calls.len() - 1
        });
        let lasting = call.lasting().map(|_| (caller.id, bytes));
        self.calls[place] = Some(OpenCall { exchange, lasting, has_waited: false, counted: Activity::default() });
        if lasting.is_some() {
            self.lasting.insert(caller.id, place);
            self.lasting_bytes += bytes;
            context.shared.budget.lasting_bytes += bytes;
        }

        self.serial = (self.serial + 1) % (1 << SERIAL_BITS);
        let id_base = ((self.serial << PLACE_BITS) | place as u64) << ID_BITS;
        let beginning = Beginning { call, body: request.body, name, cluster, outlet, id_base };
        self.step(context, place, |exchange, context| exchange.begin(context, node, beginning));
        Ok(())
    }

    /// Passes an input to the call in this place, if there is one.
    #[inline]
    fn step(&mut self, context: &mut Context<'_>, place: usize, input: impl FnOnce(&mut Exchange, &mut Context<'_>)) {
        if let Some(Some(call)) = self.calls.get_mut(place) {
            input(&mut call.exchange, context);
            self.count(context, place);
            if !self.deferred_scans.is_empty() {
                self.start_scans(context);
            }
        }
    }

    /// Brings the sums and lists up to date with a call, and frees its place if it has ended.
    fn count(&mut self, context: &mut Context<'_>, place: usize) {
        let Some(call) = &mut self.calls[place] else { return };
        // A call is refused only when it must wait, so that a free lock can always be taken.
        if call.exchange.is_waiting() && !call.has_waited {
            call.has_waited = true;
            if !context.shared.budget.has_room_for_wait() {
                call.exchange.fail(context, no_room());
            }
        }

        let after = call.exchange.activity();
        let before = std::mem::replace(&mut call.counted, after);

        self.working = self.working + usize::from(after.is_working) - usize::from(before.is_working);
        self.pages = self.pages + usize::from(after.reads_page) - usize::from(before.reads_page);
        self.waiters = self.waiters + usize::from(after.keeps_place) - usize::from(before.keeps_place);
        if after.deadline != before.deadline {
            if let Some(at) = before.deadline {
                self.deadlines.remove(&(at, place));
            }
            self.deadlines.extend(after.deadline.map(|at| (at, place)));
        }

        let mut is_scan_unserved = false;
        if after.needs_scan && !before.needs_scan {
            if self.scans.len() == CHANNEL_SCANS_MAX {
                call.exchange.defer_scan(context);
            }
            self.deferred_scans.push_back(place);
        } else if before.needs_scan && !after.needs_scan {
            if let Some(index) = self.scans.iter().position(|scan| *scan == place) {
                self.scans.swap_remove(index);
                is_scan_unserved = call.exchange.is_unserved();
            } else if let Some(index) = self.deferred_scans.iter().position(|scan| *scan == place) {
                self.deferred_scans.remove(index);
            }
        }

        if let Some(ended) = self.calls[place].take_if(|call| call.exchange.is_idle()) {
            self.free(context, place, ended);
        }
        if is_scan_unserved {
            self.fail_deferred_scans(context);
        }
    }

    /// This node could not serve a scan. Those that wait would each find that out only after a timeout of their own.
    #[cold]
    fn fail_deferred_scans(&mut self, context: &mut Context<'_>) {
        for place in std::mem::take(&mut self.deferred_scans) {
            let error =
                ApiError::of_code(Code::Busy, "this node could not read the initial keys of an earlier watch".into());
            self.step(context, place, |exchange, context| exchange.fail(context, error));
        }
    }

    fn free(&mut self, context: &mut Context<'_>, place: usize, mut ended: OpenCall) {
        self.free_places.push(place);
        if let Some((id, bytes)) = ended.lasting {
            self.lasting.remove(&id);
            self.lasting_bytes -= bytes;
            context.shared.budget.lasting_bytes -= bytes;
        }

        if self.spare.len() == CLIENT_IN_FLIGHT_MAX {
            return ended.exchange.close(context);
        }
        self.spare.push(ended.exchange);
        if self.spare.len() > SPARE_KEPT {
            self.trim_at.get_or_insert(context.now + SPARE_TIME);
        }
    }

    /// Only a few watches read their initial values at once, because each holds a page.
    fn start_scans(&mut self, context: &mut Context<'_>) {
        while self.scans.len() < CHANNEL_SCANS_MAX
            && let Some(place) = self.deferred_scans.pop_front()
            && let Some(call) = &mut self.calls[place]
        {
            self.scans.push(place);
            call.exchange.allow_scan(context);
            self.count(context, place);
        }
    }

    fn silence_deadline(&self) -> Option<Time> {
        if self.waiters > 0 {
            Some(self.heard_at + SILENCE_MAX)
        } else if self.open_calls() == 0 {
            Some(self.heard_at + API_IDLE_TIMEOUT)
        } else {
            None
        }
    }

    /// Ends the waits for locks (`silent-client-keeps-no-place`), or closes an unused channel.
    fn on_silence(&mut self, context: &mut Context<'_>) {
        let client = &context.client;
        let is_flushed = client.buffers.is_flushed();
        let is_heard = if self.waiters > 0 {
            // Input that the node has not read is a sign of life, unless it waits because the client does not read.
            !client.is_silent() && is_flushed
        } else {
            !client.is_silent() || !is_flushed
        };
        if is_heard {
            self.heard_at = context.now;
            return;
        }
        if self.waiters == 0 {
            return context.close();
        }

        for place in Vec::from_iter(self.lasting.values().copied()) {
            if self.calls[place].as_ref().is_some_and(|call| call.counted.keeps_place) {
                self.step(context, place, |exchange, context| exchange.fail(context, ApiError::silent(SILENCE_MAX)));
            }
        }
    }
}

fn no_room() -> ApiError {
    ApiError::of_code(
        Code::Busy,
        "the watches and waits of channels fill their share of this node's --buffer-bytes".into(),
    )
}

fn place_of(request: u64) -> usize {
    (request >> ID_BITS) as usize % (1 << PLACE_BITS)
}
