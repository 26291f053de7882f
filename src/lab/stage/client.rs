//! The only client of a script: its requests and their replies.

use super::records::Tone;
use super::{Stage, StageResult, facts};
use synod_command::{TxnLines, parse_line};
use synod_engine::kv::{Author, Op, Writer};
use synod_engine::machine::{Input, RequestId};
use synod_paxos::{LogTime, NodeId};
use synod_proto::wire::{Outcome, Reply, Request, RequestOp, Served};
use synod_sim::text::{of_reply, of_request};

/// The client's connection.
const CLIENT: u64 = 1;
/// For how much log time a write may run.
const VALID_MS: u64 = 5_000;
/// Bytes of a large value that count as one step of work.
const BYTES_PER_STEP: u64 = 100;

impl Stage {
    pub(super) fn request_from_text(&mut self, id: NodeId, verb: &str, arguments: &[&str]) -> StageResult {
        // Scripts write the arguments of a put as `x=1`. A key or value that stands alone is never an option or a comment.
        let is_plain = |word: &str| !word.contains(['\'', '"', '\\']);
        let line = match (verb, arguments) {
            ("put" | "get", [word]) if is_plain(word) => format!("{verb} -- '{}'", word.replacen('=', "' '", 1)),
            _ => format!("{verb} {}", arguments.join(" ").replacen('=', " ", 1)),
        };
        let op = parse_line(&line).and_then(|command| command.into_request_op());
        self.send_request(id, op.map_err(|error| error.to_string())?);
        Ok(())
    }

    pub(super) fn transaction(&mut self, id: NodeId, clauses: &[&str]) -> StageResult {
        let line = clauses.join(" ").replace(',', ";");
        let txn = TxnLines::parse_line(line.as_bytes()).and_then(TxnLines::into_txn);
        let txn = txn.map_err(|error| error.to_string())?;
        self.send_request(id, RequestOp::Write(Op::Txn(Box::new(txn))));
        Ok(())
    }

    /// Puts a value of `size` bytes.
    pub(super) fn fill(&mut self, id: NodeId, key: &str, size: u64) {
        self.charge(size / BYTES_PER_STEP);
        let op = Op::Put {
            key: key.as_bytes().to_vec().into(),
            value: vec![b'x'; size as usize].into(),
            if_absent: false,
            want_previous: false,
        };
        self.send_request(id, RequestOp::Write(op));
    }

    /// The first attempt of a write. `earlier` is 0 for the last write, 1 for the one before it, and so on.
    fn last_write(&self, earlier: u64) -> StageResult<Request> {
        let write = self.requests.iter().find(|request| request.number + earlier == self.numbers && request.number > 0);
        write.cloned().ok_or("the client has sent no such write".into())
    }

    pub(super) fn retry_write(&mut self, id: NodeId, earlier: u64) -> StageResult {
        let request = self.last_write(earlier)?;
        self.deliver_request(id, request);
        Ok(())
    }

    pub(super) fn settle_last_write(&mut self, id: NodeId) -> StageResult {
        let mut request = self.last_write(0)?;
        match &mut request.op {
            RequestOp::Write(op) => *op = Op::Settle,
            other => return Err(format!("{} is not a write", other.name())),
        }
        self.deliver_request(id, request);
        Ok(())
    }

    pub(super) fn on_reply(&mut self, id: NodeId, request: RequestId, reply: &Reply) {
        self.check_reply(id, request.request as usize, reply);

        let asked = &self.requests[request.request as usize];
        let line = format!("{id} answers {}: {}", of_request(&asked.op), of_reply(reply));

        if let Outcome::Done(Served::Changes(list)) = &reply.outcome {
            self.watched_upto = self.watched_upto.max(list.revision);
        }

        let details = if self.shown.answers { facts::of_reply(reply) } else { None };
        self.report(line + &details.map_or(String::new(), |details| format!(" ({details})")));
        self.journal_reply(id, reply);
        self.keep_for_contender(request.request as usize, reply);
    }

    /// Does what the gateway does when the client's user loses a right: it closes the connection.
    pub(super) fn forbid_watches(&mut self, id: NodeId) {
        self.journal_event(id, "learns that the client has lost its right", Tone::Plain);
        self.note_lost_right(id);
        if self.nodes[&id].machine.as_ref().is_some_and(|machine| machine.settings().rules.permit_by_present_file) {
            self.turn(id, vec![Input::ClientGone { connection: CLIENT }]);
        }
    }

    /// The time limit of a new write. The client reads log time only when its last limit has passed.
    fn valid_until(&self, id: NodeId) -> LogTime {
        let node = &self.nodes[&id];
        let read_at = match &node.machine {
            Some(machine) if !self.keeps_time_limit => {
                if self.has_many_clients {
                    machine.log_time(node.now).0
                } else {
                    let log_time = machine.state().log_time().0;
                    if log_time >= VALID_MS { log_time } else { 0 }
                }
            }
            _ => 0,
        };
        LogTime(read_at + VALID_MS)
    }

    /// Sends a request of the client to a node.
    pub(super) fn send_request(&mut self, node: NodeId, op: RequestOp) {
        let is_numbered = matches!(op, RequestOp::Write(_));
        self.numbers += u64::from(is_numbered);
        let mut session = self.session;
        // Each write is to come from a new client, so each request gets its own client id.
        if self.has_many_clients {
            session.id += self.requests.len() as u128 + 1;
        }

        let writer = if is_numbered {
            Writer::Client { id: session.id, valid_until: self.valid_until(node) }
        } else {
            session.into()
        };

        self.deliver_request(
            node,
            Request {
                deadline_ms: 5_000,
                writer,
                number: if is_numbered { self.numbers } else { 0 },
                low: u64::from(is_numbered),
                op,
            },
        );
    }

    fn deliver_request(&mut self, node: NodeId, request: Request) {
        let id = RequestId { connection: CLIENT, request: self.requests.len() as u64 };
        self.requests.push(request.clone());
        self.journal_request(node, &request);
        self.turn(node, vec![Input::Client { id, request, author: Author::NOBODY }]);
    }
}
