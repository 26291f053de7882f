//! Loads of lists in several parts, as `synod import` sends them, and later reads of their versions, as `synod undo`
//! sends them.
//!
//! They use the keys of `leases`, so other clients change, attach and remove a list between two of its parts.

use super::leases;
use super::operations::ttl;
use crate::options::OpId;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use synod_proto::kv::{Answer, Done, Load, Op};
use synod_proto::wire::RequestOp;
use synod_redis::layout::{Kind, list};

/// One operation on the keys of leases in this number begins a load.
const BEGINS: u8 = 8;
/// One other operation on these keys in this number reads a version again.
const READS: u8 = 4;
/// The number of its own versions that a client reads again.
const VERSIONS_MAX: usize = 6;

/// What a client remembers of its loads.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    /// The key, its version, and its last position after the last part.
    written: Option<(Bytes, NonZeroU64, Bytes)>,
    /// The keys and versions of its last parts. Most of them have since been edited, replaced or deleted.
    versions: VecDeque<(Bytes, u64)>,
}

impl Loads {
    /// Draws a part or a read, or decides on another kind of operation.
    pub(crate) fn draw(&mut self, id: OpId, rng: &mut Rng) -> Option<RequestOp> {
        let (key, continues, first) = match self.written.take() {
            Some((key, version, last)) if rng.u8(0..4) > 0 => (key, Some(version), list::after(&last)),
            _ if rng.u8(0..BEGINS) == 0 => (leases::key(rng).into(), None, list::nth(0)),
            _ if !self.versions.is_empty() && rng.u8(0..READS) == 0 => return Some(self.draw_read(rng)),
            _ => return None,
        };

        let element = |position: [u8; 8]| (Bytes::copy_from_slice(&position), id.to_string().into());
        Some(RequestOp::Write(Op::Load(Box::new(Load {
            key,
            kind: Kind::List as u8,
            continues,
            if_absent: continues.is_none() && rng.u8(0..4) == 0,
            ttl: ttl(rng),
            elements: [first, list::after(&first)].map(element).into(),
        }))))
    }

    /// Draws a read of a list as this client has written it.
    fn draw_read(&self, rng: &mut Rng) -> RequestOp {
        let (key, version) = self.versions[rng.usize(..self.versions.len())].clone();
        // The next revisions often belong to the Redis commands that race with a part.
        let version = version + [0, 0, 0, 0, 1, 2][rng.usize(..6)];
        let rank = [0, 0, 0, 1, u64::MAX][rng.usize(..5)];
        RequestOp::Elements { key, version, rank }
    }

    /// A part was answered.
    pub(crate) fn on_done(&mut self, load: &Load, done: &Done) {
        let last = load.elements.last().expect("a part has elements");
        self.written = match (&done.answer, NonZeroU64::new(done.revision)) {
            (Answer::Written { .. }, Some(version)) => Some((load.key.clone(), version, last.0.clone())),
            _ => None,
        };

        self.versions.extend(self.written.as_ref().map(|(key, version, _)| (key.clone(), version.get())));
        if self.versions.len() > VERSIONS_MAX {
            self.versions.pop_front();
        }
    }
}

/// Redis commands that race with a part, and the end of their connection.
pub(crate) fn redis_commands(load: &Load, rng: &mut Rng) -> Bytes {
    let key = load.key.escape_ascii();
    let commands = match rng.u8(0..4) {
        0 => format!("DEL {key}"),
        // The list that this deletes never had a version, so no read may show it.
        1 => format!("MULTI\r\nRPUSH {key} x\r\nDEL {key}\r\nEXEC"),
        _ => format!("RPUSH {key} x\r\nLRANGE {key} 0 -1"),
    };
    format!("{commands}\r\nQUIT\r\n").into()
}
