//! A cluster in memory, in which a request takes the path that it takes between real nodes: it is checked, forwarded in
//! a frame, encoded into an entry, decoded and applied, and its reply travels back in a frame.

use bytes::BytesMut;
use synod::wire::bytes::Reader;
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::{Code, Frame, Outcome, Reply, Request, RequestOp};
use synod_engine::kv::State;
use synod_engine::kv::clients::VALID_MS_REFUSED;
use synod_engine::kv::snapshot::Loader;
use synod_engine::kv::testing::{ClientLog, not_done};
use synod_engine::storage::state_codec::{put_item, take_item};
use synod_redis_front::session::Shared;

pub(super) struct Store {
    pub(super) log: ClientLog,
}

impl Store {
    pub(super) fn of_version(version: u16) -> Store {
        let mut log = ClientLog::new();
        log.encodes = true;
        log.upgrade(version);
        Store { log }
    }

    /// Serves an operation of the Redis port or the debug port, whose writes the node's own client numbers.
    pub(super) fn serve(&mut self, op: RequestOp) -> Outcome {
        self.log.run_program(&op, &mut Shared::default().executor(None)).unwrap_or_else(|| {
            let request = self.log.numbered(op);
            self.request(request)
        })
    }

    /// # Panics
    /// If a request passes its check, and it or its reply does not arrive as it was sent.
    pub(super) fn request(&mut self, request: Request) -> Outcome {
        if let Err((code, detail)) = request.check() {
            return not_done(code, &detail);
        }
        transmit(&Frame::Request(request.clone()));
        let outcome = match request.writer.valid_until() {
            Some(valid_until) if valid_until.0 > self.log.now.0 + VALID_MS_REFUSED => not_done(Code::TooEarly, ""),
            _ => self.log.answer(&request),
        };
        let sent = outcome.clone();
        let leader = None;
        transmit(&Frame::Reply(Reply { outcome: sent, leader }));
        outcome
    }

    /// Checks that a snapshot of the state can be written, and loads as the same state.
    pub(super) fn check_snapshot(&mut self) {
        let summary = self.log.state.begin_snapshot();
        let mut bytes = Vec::new();
        while (self.log.state)
            .next_of_snapshot(1 << 20, &mut |item| put_item(item, &mut bytes))
            .expect("the items match the digest")
        {}
        let mut loader = Loader::new(summary, State::new());
        let mut items = Reader::copying(&bytes);
        while items.left() > 0 {
            let item = take_item(&mut items).expect("the item decodes");
            loader.add(item.as_ref()).expect("the item loads");
        }
        assert_eq!(loader.finish().expect("the snapshot loads").summary(), summary);
    }
}

/// Checks that a receiver decodes `sent` unchanged.
fn transmit(sent: &Frame) {
    let mut bytes = BytesMut::from(frame::encode_to_bytes(sent, 1));
    let (header, body) =
        frame::next_frame(&mut bytes, FRAME_BYTES_MAX).expect("the frame is valid").expect("the frame is complete");
    assert_eq!(frame::decode(header, body).as_ref(), Ok(sent));
}
