//! How the log spells a cas at version 0, which means absent, if a binary client sends it as it is.
//!
//! In the log, no key has version 0. So a cas of that version is proposed as a put if absent, and its answer *exists* goes
//! back as *cas failed*. The log keeps the first of these, which released clients take for the success of a cas.
//!
//! `translated-cas-is-marked`: so the put must not answer any request that is not translated.
//! It is valid for one millisecond less, and the log refuses other
//! copies with `number_reused`, which leaves their outcome unknown. A client's record still lasts through the grace of the
//! original time, because records are kept until the end of a group of milliseconds.

use super::{Code, Outcome, Request, RequestOp, Served};
use crate::kv::{Answer, Op, Writer};
use std::collections::BTreeMap;

/// Translates each cas at version 0 of one connection, and its reply. It holds the requests whose replies need attention,
/// by their ids. All of them are in flight.
#[derive(Debug, Default)]
pub struct VersionZeroCas(BTreeMap<u64, Awaited>);

#[derive(Debug)]
enum Awaited {
    /// A translated cas, or the settle of one.
    Cas,
    /// A settle, which does not say what its write was.
    Settle(Box<Request>),
}

impl VersionZeroCas {
    /// Rewrites a request into the form that is proposed.
    #[inline]
    pub fn on_request(&mut self, id: u64, request: &mut Request) {
        let (RequestOp::Write(op), Writer::Client { .. }) = (&mut request.op, request.writer) else {
            return;
        };
        if op.translate_version_zero() {
            mark(request);
            self.0.insert(id, Awaited::Cas);
        } else if matches!(op, Op::Settle | Op::Release) {
            self.0.insert(id, Awaited::Settle(Box::new(request.clone())));
        }
    }

    /// Translates an outcome back. Returns a request if that must be run first, under the same id.
    #[inline]
    pub fn on_reply(&mut self, id: u64, outcome: &mut Outcome) -> Option<Request> {
        match (self.0.remove(&id)?, outcome) {
            (Awaited::Cas, Outcome::Done(Served::Done(done))) => {
                if let Answer::Exists { current } = &done.answer {
                    let current = Some(current.clone());
                    done.answer = Answer::CasFailed { current };
                }
                None
            }
            (Awaited::Settle(mut settle), Outcome::NotDone { code: Code::NumberReused, .. }) => {
                mark(&mut settle);
                self.0.insert(id, Awaited::Cas);
                Some(*settle)
            }
            _ => None,
        }
    }
}

fn mark(request: &mut Request) {
    if let Writer::Client { valid_until, .. } = &mut request.writer {
        valid_until.0 = valid_until.0.saturating_sub(1);
    }
}
