//! A cluster in memory, in which a request takes the path that it takes between real nodes: it is checked, forwarded in
//! a frame, encoded into an entry, decoded and applied, and its reply travels back in a frame.

use bytes::{Bytes, BytesMut};
use synod::kv::{Applied, Command, EntryContent, Op, Refusal, SessionRef, Writer};
use synod::paxos::{Entry, LogTime, Slot};
use synod::wire::body::{self, Batch};
use synod::wire::bytes::Reader;
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served};
use synod_engine::kv::clients::VALID_MS_REFUSED;
use synod_engine::kv::snapshot::Loader;
use synod_engine::kv::{Overlay, Run, State, Terms, testing};
use synod_engine::program::Executor as _;
use synod_engine::storage::state_codec::{put_item, take_item};
use synod_gateway::redis::session::Shared;

pub(super) const UNIX_MS: u64 = 1_700_000_000_000;
pub(super) const NOW: LogTime = LogTime(1_000);

pub(super) struct Store {
    pub(super) state: State,
    /// Writes of the client that [`Store::serve`] speaks for.
    writes: u64,
}

impl Default for Store {
    fn default() -> Store {
        Store::of_version(2)
    }
}

impl Store {
    pub(super) fn of_version(version: u16) -> Store {
        let state = State::new();
        let mut store = Store { state, writes: 0 };
        store.apply(&body::version(NOW, version));
        store
    }

    /// The state as a program sees it.
    pub(super) fn view(&self) -> Run<'_> {
        Run::new(&self.state, Overlay::default(), Terms::after(&self.state, NOW, UNIX_MS))
    }

    /// Runs a program as a leader does, and logs its effects.
    fn run(&mut self, program: &Bytes) -> Outcome {
        let mut view = self.view();
        let reply = Shared::default().executor(None).run(program, &mut view).expect("no write is open");
        let effects = view.finish().effects(self.state.applied(), Some(reply.into()));
        self.writes += 1;
        self.write(&Command {
            writer: Writer::Client { id: 7, valid_until: LogTime(5_000) },
            number: self.writes,
            low: self.writes,
            op: Op::Effects(effects),
        })
    }

    /// Serves an operation of the Redis port or the debug port, whose writes the node's own client numbers.
    pub(super) fn serve(&mut self, op: RequestOp) -> Outcome {
        if let RequestOp::Write(Op::Program(program)) | RequestOp::ReadProgram(program) = &op {
            return self.run(program);
        }
        let RequestOp::Write(op) = op else {
            return self.request(Request::without_session(op));
        };
        self.writes += 1;
        let valid_until = LogTime(5_000);
        self.request(Request {
            deadline_ms: 0,
            session: SessionRef { id: 7, opened: Slot::ZERO },
            number: self.writes,
            low: self.writes,
            op: RequestOp::WriteOnce { valid_until, op },
        })
    }

    /// # Panics
    /// If a request passes its check, and it or its reply does not arrive as it was sent.
    pub(super) fn request(&mut self, request: Request) -> Outcome {
        if let Err((code, detail)) = request.check() {
            return refusal(code, detail);
        }
        transmit(&Frame::Request(request.clone()));
        let outcome = match &request.op {
            RequestOp::WriteOnce { valid_until, .. } if valid_until.0 > NOW.0 + VALID_MS_REFUSED => {
                refusal(Code::TooEarly, String::new())
            }
            RequestOp::Write(op) | RequestOp::WriteOnce { op, .. } => self.write(&Command {
                writer: request.writer().expect("a write has a writer"),
                number: request.number,
                low: request.low,
                op: op.clone(),
            }),
            op => testing::read(&self.state, op, NOW).unwrap_or_else(|| refusal(Code::NotSupported, String::new())),
        };
        let (sent, leader) = (outcome.clone(), None);
        transmit(&Frame::Reply(Reply { outcome: sent, leader }));
        outcome
    }

    fn write(&mut self, command: &Command) -> Outcome {
        let mut batch = Batch::new(NOW, Some(UNIX_MS), 0);
        batch.try_push(command).expect("a checked request fits an entry");
        match self.apply(&batch.seal()) {
            Applied::Done(done) => Outcome::Done(Served::Done(done)),
            Applied::Refused(Refusal::WrongType) => refusal(Code::WrongType, String::new()),
            Applied::Refused(Refusal::TooLarge) => refusal(Code::TooLarge, String::new()),
            Applied::Refused(refused) => refusal(Code::BadRequest, format!("{refused:?}")),
        }
    }

    fn apply(&mut self, entry: &Entry) -> Applied {
        let content: EntryContent<&[u8]> = body::content(entry).expect("every node decodes the entry");
        let (slot, mut applied) = (self.state.applied().next(), Vec::new());
        self.state.apply_entry(slot, entry.stamp, &content, &mut applied);
        applied.pop().expect("the entry has one command")
    }

    /// Checks that a snapshot of the state can be written, and loads as the same state.
    pub(super) fn check_snapshot(&mut self) {
        let (summary, mut bytes) = (self.state.begin_snapshot(), Vec::new());
        while (self.state)
            .next_of_snapshot(1 << 20, &mut |item| put_item(item, &mut bytes))
            .expect("the items match the digest")
        {}
        let (mut loader, mut items) = (Loader::new(summary, State::new()), Reader::copying(&bytes));
        while items.left() > 0 {
            let item = take_item(&mut items).expect("the item decodes");
            loader.add(item).expect("the item loads");
        }
        assert_eq!(loader.finish().expect("the snapshot loads").summary(), summary);
    }
}

fn refusal(code: Code, detail: String) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: 0, detail }
}

/// Checks that a receiver decodes `sent` unchanged.
fn transmit(sent: &Frame) {
    let mut bytes = BytesMut::from(frame::encode_to_bytes(sent, 1));
    let (header, body) =
        frame::next_frame(&mut bytes, FRAME_BYTES_MAX).expect("the frame is valid").expect("the frame is complete");
    assert_eq!(frame::decode(header, body).as_ref(), Ok(sent));
}
