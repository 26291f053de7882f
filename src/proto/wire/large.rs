//! Requests and replies that exceed the limits of version 3, and the bytes that nodes cut into parts to forward them.
//!
//! Not here: who sends a part when (`synod_engine::machine`).

use super::answer;
use super::body::BODY_BYTES_MAX;
use super::bytes::{DecodeError, Reader, Writer};
use super::command::{self, COMMAND_BYTES_MIN};
use super::request::{Outcome, Reply, RequestOp, Served, WriteBody};
use crate::kv::command::SMALL_VALUE_BYTES_MAX;
use crate::kv::effect::PROGRAM_BYTES_MAX;
use crate::kv::elements::{SMALL_ELEMENTS_BYTES_MAX, elements_bytes};
use crate::kv::txn::SMALL_TXN_BYTES_MAX;
use crate::kv::{Answer, Op, Subject, Test};
use bytes::Bytes;
use std::time::Duration;

/// A write gets one more second for each such number of its bytes.
const BYTES_PER_SECOND: usize = 4 << 20;

impl RequestOp {
    /// Whether it exceeds a size limit of version 3.
    #[inline]
    pub fn is_large(&self) -> bool {
        let is_large = |value: &Bytes| value.len() > SMALL_VALUE_BYTES_MAX;
        let subject = match self {
            RequestOp::Write(op) => op.describe(),
            RequestOp::ReadProgram(program) => Subject::Program(program),
            _ => return false,
        };

        match subject {
            Subject::Program(program) => program.len() > PROGRAM_BYTES_MAX,
            Subject::Key { value, expected, .. } => value.is_some_and(is_large) || expected.is_some_and(is_large),
            Subject::Collection { elements, .. } => elements_bytes(elements) > SMALL_ELEMENTS_BYTES_MAX,
            Subject::Txn(txn) => {
                let bytes = super::txn::txn_bytes(txn);
                if bytes > SMALL_TXN_BYTES_MAX {
                    return true;
                }
                if bytes <= SMALL_VALUE_BYTES_MAX {
                    return false; // too small to hold a large value
                }

                let mut tests = txn.conditions.iter().map(|condition| &condition.test);
                let tests_large_value = tests.any(|test| matches!(test, Test::Value(value) if is_large(value)));
                tests_large_value || txn.actions().any(|action| action.value().is_some_and(is_large))
            }
            Subject::Session { .. } | Subject::Replies | Subject::Prefix(_) | Subject::Effects(_) => false,
        }
    }

    /// Encoded bytes of a write or a program; 0 for other requests.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        match self {
            RequestOp::ReadProgram(program) => program.len(),
            _ => self.write().map_or(0, |op| command::encoded_bytes(op) - COMMAND_BYTES_MIN),
        }
    }

    /// The time that it gets beyond the usual one, to reach the leader and the disks.
    pub fn transfer_time(&self) -> Duration {
        Duration::from_secs((self.payload_bytes() / BYTES_PER_SECOND) as u64)
    }
}

impl Answer {
    /// An estimate of the bytes that the answer's values occupy.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Answer::Txn(answer) => answer.memory_bytes(),
            Answer::Page(page) => page.memory_bytes(),
            Answer::Program(reply) => reply.len(),
            Answer::Elements(page) => elements_bytes(&page.elements),
            other => other.carried().map_or(0, |carried| carried.value.len()),
        }
    }
}

impl WriteBody {
    /// Encodes a write for forwarding in parts, and returns its description and its bytes. A program is not copied.
    /// Returns `None` if `op` is no write.
    pub fn of(op: &RequestOp) -> Option<(WriteBody, Bytes)> {
        let (is_program, bytes) = match op.write()? {
            Op::Program(program) => (true, program.clone()),
            write => {
                let mut bytes = Vec::with_capacity(1 + op.payload_bytes());
                command::put_op_alone(write, &mut Writer::new(&mut bytes));
                (false, bytes.into())
            }
        };

        let length = u32::try_from(bytes.len()).ok()?;
        Some((WriteBody { is_program, length, crc: crc32fast::hash(&bytes) }, bytes))
    }

    /// The write whose body is `bytes`. Its byte strings share their memory.
    pub fn decode(&self, bytes: &Bytes) -> Result<RequestOp, DecodeError> {
        let op = if self.is_program {
            Op::Program(bytes.clone())
        } else {
            command::take_op_alone(Reader::new(bytes))?
        };
        Ok(RequestOp::Write(op))
    }
}

impl Reply {
    /// The encoded reply, if it is too long for a frame between nodes.
    pub fn encode_if_long(&self) -> Option<Bytes> {
        let Outcome::Done(Served::Done(done)) = &self.outcome else { return None };
        (done.answer.payload_bytes() > BODY_BYTES_MAX).then(|| {
            let mut bytes = Vec::new();
            answer::put_reply(self, &mut Writer::new(&mut bytes));
            bytes.into()
        })
    }

    /// Reads what [`Reply::encode_if_long`] wrote.
    pub fn decode(bytes: &Bytes) -> Result<Reply, DecodeError> {
        let mut from = Reader::new(bytes);
        let reply = answer::take_reply(&mut from)?;
        from.finish()?;
        Ok(reply)
    }
}
