//! The [`Environment`] of a real node: output of a turn goes to sockets, the log and the event log.

use super::Server;
use crate::limits::{DELAYED_FRAMES_MAX, PeerOutput};
use crate::link::PeerSide;
use crate::syncer;
use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_engine::connections::Role;
use synod_engine::env::{Environment, StorageStatus, Synced};
use synod_engine::event::{Event, FrameSummary, Place};
use synod_engine::input::TurnInput;
use synod_engine::machine::{Machine, Memory, Note, RequestId};
use synod_gateway::buffers::{Flush, Output};
use synod_gateway::faults::Delivery;
use synod_paxos::message::{Promise, RecoverAnswer};
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{EntryKind, Message, NodeId, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Record, Reply, Transfer, frame};

/// Frames that an injected fault delays, by the time at which they continue. Beyond [`DELAYED_FRAMES_MAX`] frames are
/// lost, as on a network whose queue is full.
#[derive(Debug, Default)]
pub(super) struct Delayed {
    frames: BTreeMap<(Time, u64), Held>,
    count: u64,
}

#[derive(Debug)]
enum Held {
    In(Box<TurnInput>),
    Out(Box<HeldFrame>),
}

/// An encoded frame for a peer.
#[derive(Debug)]
struct HeldFrame {
    /// Number of the connection.
    link: u64,
    to: NodeId,
    summary: FrameSummary,
    pieces: [Bytes; 2],
}

impl Delayed {
    pub(super) fn next(&self) -> Option<Time> {
        self.frames.keys().next().map(|(at, _)| *at)
    }

    pub(super) fn hold_input(&mut self, at: Time, input: TurnInput) {
        self.hold(at, Held::In(Box::new(input)));
    }

    fn hold(&mut self, at: Time, held: Held) {
        if self.frames.len() < DELAYED_FRAMES_MAX {
            self.count += 1;
            self.frames.insert((at, self.count), held);
        }
    }
}

impl Environment<File> for Server {
    fn now(&mut self) -> Time {
        self.read_clock()
    }

    fn boottime(&mut self) -> Boottime {
        Boottime(u64::try_from(synod_platform::boottime().as_nanos()).unwrap_or(u64::MAX))
    }

    fn unix_ms(&mut self) -> u64 {
        unix_ms()
    }

    fn memory(&mut self) -> Option<Memory> {
        self.memory.as_mut()?.measure(self.clock)
    }

    fn gather(&mut self, machine: &Machine, wait: Option<Duration>, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        self.gather_inputs(machine, wait)?;
        self.move_inputs(inputs);
        Ok(())
    }

    fn has_postponed_clients(&self) -> bool {
        !self.ready_clients.is_empty()
    }

    fn gather_more(&mut self, machine: &Machine, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        self.poll_and_read_peers(machine, Some(Duration::ZERO))?;
        self.read_clients(machine);
        self.move_inputs(inputs);
        Ok(())
    }

    fn send(&mut self, to: NodeId, request_id: u64, frame: Frame) {
        let now = self.clock;
        let summary = FrameSummary::of(&frame, request_id);
        let number = match self.link_for(to, &frame) {
            Ok(number) => number,
            Err(why) => return self.drop_frame(now, to, summary, why),
        };
        if let Frame::Ping { .. } = frame {
            return self.send_probe(number, to, frame);
        }

        if matches!(&frame, Frame::Paxos(Message::Accept { entry, .. }) if entry.kind == EntryKind::Batch) {
            self.gateway.faults().on_write_proposed(now);
        }
        match self.gateway.faults().on_send(now, to) {
            Delivery::Drop => self.drop_frame(now, to, summary, "fault"),
            Delivery::Delay(span) => self.delay_frame(number, to, request_id, frame, span),
            Delivery::Pass => self.push_or_hold(number, to, request_id, frame, summary),
        }
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        self.gateway.reply(id, reply, self.clock);
    }

    fn has_room(&mut self, connection: u64) -> bool {
        self.gateway.has_room(connection)
    }

    fn reply_to_watch(&mut self, id: RequestId, reply: Reply) {
        self.gateway.reply_to_watch(id, reply, self.clock);
    }

    fn hand(&mut self, connection: u64, transfer: Transfer) {
        self.gateway.transfer(connection, transfer, self.clock);
    }

    fn refuse(&mut self, peer: NodeId, code: ErrorCode, detail: &str) {
        let now = self.clock;
        let Some(state) = self.connections.peers().get(&peer) else {
            return;
        };
        for number in [state.incoming, state.outgoing].into_iter().flatten() {
            self.refuse_link(number, code, detail, None, now);
        }
    }

    fn report_storage(&mut self, status: StorageStatus) {
        self.gateway.monitor().storage = status;
    }

    fn follow_config(&mut self, stored: Arc<StoredConfig>) {
        self.gateway.on_cluster_config(stored, self.clock);
        if self.needs_users_file && self.gateway.is_users_file_superseded() {
            self.needs_users_file = false;
            crate::secured_directory::forget_users_file(&self.config.data_dir);
        }
        self.carry_out_actions();
    }

    fn flush(&mut self) {
        self.gateway.before_flush(self.clock);
        self.carry_out_actions();
        if self.dirty.is_empty() {
            return;
        }

        // The time that this turn has taken so far must not count against the clients that are to read its replies.
        let now = self.read_clock();
        let mut dirty = std::mem::take(&mut self.taken);
        self.dirty.take(&mut dirty);
        for number in &dirty {
            self.flush_link(*number, now);
        }
        self.taken = dirty;
        self.carry_out_actions();
    }

    fn appended(&mut self, records: &[Record]) {
        self.gateway.monitor().event_log.recorder.append(records);
    }

    fn sync(&mut self, file: File) -> Synced<File> {
        let (file, took) = syncer::sync(file, self.gateway.faults().sync_delay(self.clock))?;
        self.awake_since = self.awake_since.map(|since| since + took);
        Ok((file, took))
    }

    fn begin_sync(&mut self, file: File) {
        self.syncer.begin(file, self.gateway.faults().sync_delay(self.clock));
    }

    fn end_sync(&mut self, wait: bool) -> Option<Synced<File>> {
        self.syncer.take(wait)
    }

    fn sliced(&mut self, took: Duration) {
        self.gateway.monitor().metrics.sliced(took);
    }

    fn progress(&mut self, at: Time, chosen: Slot, applied: Slot) {
        self.gateway.monitor().event_log.recorder.progress(at, chosen, applied);
    }

    fn forwarded(&mut self, id: RequestId, to: NodeId, relay: u64) {
        self.gateway.monitor().event_log.recorder.forwarded(id, to, relay);
    }

    fn event(&mut self, at: Time, what: Event) {
        match &what {
            Event::Note(note) if note.is_alarm() => log::error!("{note}"),
            Event::Note(Note::Paxos(note)) if !self.election_log.admits(at, note) => log::debug!("{note}"),
            Event::Note(note) => log::info!("{note}"),
            Event::Synced { records, took, .. } => self.gateway.monitor().metrics.synced(*records, *took),
            _ => {}
        }
        self.gateway.monitor().event_log.push(at, what);
    }
}

/// Unix time in milliseconds.
fn unix_ms() -> u64 {
    unix_us() / 1_000
}

/// Unix time in microseconds.
pub(super) fn unix_us() -> u64 {
    let now = clock_gettime(ClockId::Realtime);
    let seconds = now.tv_sec.unsigned_abs();
    let nanos = now.tv_nsec.unsigned_abs();
    seconds.saturating_mul(1_000_000).saturating_add(nanos / 1_000)
}

/// The wall-clock time, for the dates of certificates.
pub(super) fn unix_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms())
}

impl Server {
    fn move_inputs(&mut self, inputs: &mut Vec<TurnInput>) {
        let before = inputs.len();
        for new in [&mut self.inputs, self.gateway.inputs()] {
            // Inputs are large, so they are not copied if that can be avoided.
            if inputs.is_empty() { std::mem::swap(inputs, new) } else { inputs.append(new) }
        }
        self.gateway.monitor().metrics.inputs += (inputs.len() - before) as u64;
    }

    /// The connection for a frame to a peer, or the reason why the frame is dropped.
    fn link_for(&mut self, to: NodeId, frame: &Frame) -> Result<u64, &'static str> {
        let number = self.connections.peers().get(&to).and_then(|peer| peer.link_for(frame));
        let number = number.ok_or("no link")?;
        let link = self.links.get_mut(number).ok_or("no link")?;
        let unsent_bytes = link.unsent_bytes();
        let side = link.peer_side.as_mut().ok_or("no link")?;

        // All learners share the space of one peer. Otherwise four slow ones would leave none for clients.
        let is_shared = matches!(frame, Frame::Paxos(Message::Chosen { .. })) && self.learners.contains(&to);
        let shares = if is_shared { self.learners.len() } else { 1 };
        // Bulk data must not delay heartbeats and votes, or keep a waiting promise out of the output. Catch-up sends it
        // again later.
        let has_space = || {
            unsent_bytes <= PeerOutput::within(self.config.buffer_bytes).bulk_bytes / shares
                && side.relayed.iter().all(|(_, waiting)| part_of_promise(waiting).is_none())
        };
        let is_bulk = matches!(
            frame,
            Frame::Paxos(Message::Accept { .. } | Message::Chosen { .. }) | Frame::Transfer(Transfer::Chunk { .. })
        );

        let fits = match part_of_promise(frame) {
            // A promise counts only whole, so its first part decides for all.
            Some(part) => {
                let fits = side.is_answering || has_space();
                side.is_answering = fits && !part.is_last;
                fits
            }
            None => !is_bulk || has_space(),
        };
        if !fits {
            return Err("the peer is slow");
        }
        Ok(number)
    }

    /// The position, within its connection, of the frame that was just received from a peer or queued for it. `last`
    /// returns that frame's number.
    pub(super) fn place_of(&self, number: u64, last: fn(&PeerSide) -> u64) -> Option<Place> {
        let side = self.links.get(number)?.peer_side.as_ref()?;
        let dialled_by = match side.state.role() {
            Role::From(peer) => peer,
            _ => self.config.node,
        };
        let number = last(side);
        Some(Place { dialled_by, number })
    }

    pub(super) fn drop_frame(&mut self, now: Time, to: NodeId, summary: FrameSummary, why: &'static str) {
        self.gateway.monitor().metrics.frame_dropped(summary.name);
        self.gateway.monitor().event_log.push(now, Event::Dropped(to, summary, why));
    }

    /// The bytes of a frame. An ACCEPT that goes to several peers in a row is encoded once.
    fn encode_once(&mut self, request_id: u64, frame: Frame) -> [Bytes; 2] {
        if let Some((last, pieces)) = &self.encoded
            && is_same_accept(last, &frame)
        {
            return pieces.clone();
        }
        let pieces = frame::encode_to_pieces(&frame, request_id);
        if is_accept(&frame) {
            self.encoded = Some((frame, pieces.clone()));
        }
        pieces
    }

    /// Queues a frame for a peer. Relayed requests, replies and the parts of a promise may be many and large, so they
    /// wait in a queue of their own until there is space in the output. Their order relative to other frames does not
    /// matter.
    fn push_or_hold(&mut self, number: u64, to: NodeId, request_id: u64, frame: Frame, summary: FrameSummary) {
        let is_relayed =
            matches!(frame, Frame::Forward { .. } | Frame::ForwardReply(_)) || part_of_promise(&frame).is_some();
        match self.links.get_mut(number).and_then(|link| link.peer_side.as_mut()) {
            Some(side) if is_relayed => {
                side.relayed.push_back((request_id, frame));
                self.push_relayed(number);
            }
            _ if is_accept(&frame) => {
                let pieces = self.encode_once(request_id, frame);
                self.push_to_peer(number, to, summary, |output| output.push_all(pieces));
            }
            _ => self.push_to_peer(number, to, summary, |output| output.push_frame(&frame, request_id)),
        }
    }

    /// Encodes waiting relayed frames of a link while there is space in its output.
    fn push_relayed(&mut self, number: u64) {
        while let Some(side) = self.links.get_mut(number).and_then(|link| link.peer_side.as_mut())
            && side.buffers.output.len() <= PeerOutput::within(self.config.buffer_bytes).relayed_bytes
            && let Some(to) = side.state.role().peer()
            && let Some((request_id, frame)) = side.relayed.pop_front()
        {
            let summary = FrameSummary::of(&frame, request_id);
            self.push_to_peer(number, to, summary, |output| output.push_frame(&frame, request_id));
        }
    }

    /// Appends a frame to the output of a connection with a peer.
    fn push_to_peer(&mut self, number: u64, to: NodeId, summary: FrameSummary, push: impl FnOnce(&mut Output)) {
        self.push(number, push);
        let place = self.place_of(number, |side| side.frames_out);
        let (Some(link), Some(_)) = (self.links.get(number), place) else {
            return self.drop_frame(self.clock, to, summary, "no link");
        };

        let is_full = link.unsent_bytes() > PeerOutput::within(self.config.buffer_bytes).bytes_max;
        let at = self.time();
        self.gateway.monitor().metrics.frame_out(summary.name);
        self.gateway.monitor().event_log.push(at, Event::Sent(to, FrameSummary { place, ..summary }));
        if is_full {
            let now = self.clock;
            self.count_error(number, None, ErrorCode::SlowReader, "its queue is full", now);
            self.close(number, "its queue is full", now);
        }
    }

    /// Sends a PING or a PONG. No injected fault drops it, and it takes the injected delay of both directions.
    pub(super) fn send_probe(&mut self, number: u64, to: NodeId, frame: Frame) {
        match self.gateway.faults().on_send(self.clock, to) {
            Delivery::Delay(span) => self.delay_frame(number, to, 0, frame, 2 * span),
            Delivery::Pass | Delivery::Drop => self.push_frame(number, 0, &frame),
        }
    }

    fn delay_frame(&mut self, link: u64, to: NodeId, request_id: u64, frame: Frame, span: Duration) {
        let summary = FrameSummary { delayed: span, ..FrameSummary::of(&frame, request_id) };
        let held = HeldFrame { link, to, summary, pieces: self.encode_once(request_id, frame) };
        self.delayed.hold(self.clock + span, Held::Out(Box::new(held)));
    }

    /// Continues delivery of frames whose injected delay has ended.
    pub(super) fn release_delayed(&mut self, now: Time) {
        while self.delayed.next().is_some_and(|at| at <= now) {
            match self.delayed.frames.pop_first() {
                Some((_, Held::In(input))) => self.inputs.push(*input),
                Some((_, Held::Out(held))) => {
                    let pieces = held.pieces;
                    self.push_to_peer(held.link, held.to, held.summary, |output| output.push_all(pieces));
                }
                None => return,
            }
        }
    }

    /// Writes as much of a connection's output as its socket and its budget allow.
    pub(super) fn flush_link(&mut self, number: u64, now: Time) {
        let Some(link) = self.links.get_mut(number) else { return };
        let Some((connection, buffers)) = link.io(number, &mut self.gateway) else {
            return;
        };
        if !connection.may_write(buffers) {
            return;
        }

        let (written, flush) = match connection.flush(buffers, now) {
            Ok(flushed) => flushed,
            Err(error) => return self.close(number, &error.to_string(), now),
        };
        self.gateway.monitor().metrics.bytes_out += written as u64;
        if flush == Flush::Budget {
            self.dirty.note(number);
        }

        if link.peer_side.is_none() {
            return self.gateway.on_written(number, now);
        }
        link.count(self.gateway.budget());
        self.push_relayed(number);
        self.arm(number);
    }
}

/// The content of a PROMISE, or of a RECOVER_ANSWER, which has the same form.
fn part_of_promise(frame: &Frame) -> Option<&Promise> {
    match frame {
        Frame::Paxos(Message::Promise(part) | Message::RecoverAnswer(RecoverAnswer { promise: part, .. })) => {
            Some(part)
        }
        _ => None,
    }
}

fn is_accept(frame: &Frame) -> bool {
    matches!(frame, Frame::Paxos(Message::Accept { .. }))
}

/// Whether two frames are the same ACCEPT, and so have the same bytes.
fn is_same_accept(a: &Frame, b: &Frame) -> bool {
    let (
        Frame::Paxos(Message::Accept { ballot, config, slot, chosen_upto, entry }),
        Frame::Paxos(Message::Accept {
            ballot: other_ballot,
            config: other_config,
            slot: other_slot,
            chosen_upto: other_chosen_upto,
            entry: other_entry,
        }),
    ) = (a, b)
    else {
        return false;
    };

    // The pointer comparison is exact, and does not read the bytes.
    let is_same_entry = entry.crc == other_entry.crc
        && entry.body.as_ptr() == other_entry.body.as_ptr()
        && entry.body.len() == other_entry.body.len();
    is_same_entry && (ballot, config, slot, chosen_upto) == (other_ballot, other_config, other_slot, other_chosen_upto)
}
