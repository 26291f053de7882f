//! The requests that an import or undo sends one at a time, because each depends on the answer before it.

use super::loads::BATCH_BYTES;
use crate::Global;
use bytes::Bytes;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use synod_client::Reason;
use synod_client::blocking::{Client, Settled, Window};
use synod_client::status::StatusView;
use synod_client::{Cause, End, Failure};
use synod_platform::boottime;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Answer, Done, LeaderLoad, Load, LoadStep, Op, Previous, Range, Versioned};
use synod_proto::wire::{Code, RefusalCause, RequestOp, Served};
use synod_redis::program::Outcome;

/// Bytes of a load with several elements.
const LOAD_BYTES: RangeInclusive<usize> = (32 << 10)..=(2 << 20);
/// The link is idle for a round trip after each load. On a short link, this much more time for a load keeps that share small.
const LOAD_SLACK: Duration = Duration::from_millis(100);
/// A load above [`BATCH_BYTES`] takes at most this part of the quota. A cache evicts for a small write, but refuses
/// one near its own size.
const QUOTA_PER_LOAD: u64 = 16;
/// A write is sent this many times, if each timeout passes before it has run. That outlasts a stall, but not a link that is
/// too slow for the timeout.
const SENDS_MAX: u32 = 3;

/// Why a request has no answer.
pub(crate) enum Stop {
    Request(End),
    Io(io::Error),
}

/// How a [`LeaderLoad`] has ended. Only with `Replies` can it have changed anything.
pub(crate) enum LeaderAnswer {
    /// The reply of each of its commands, in RESP.
    Replies(Vec<Bytes>),
    /// The key to move no longer has its version.
    Changed,
    /// The error of a limit for Redis commands, or of a full quota or disk.
    Refused(String),
}

/// Counts the times that one write has timed out, and was then settled as never run.
#[derive(Debug, Default)]
pub(crate) struct LostSends {
    count: u32,
    /// The attempts of all those sends.
    tries: u32,
}

impl LostSends {
    /// Notes a send that has ended with `failure`. Returns the outcome of the write if it must not be sent again.
    pub(crate) fn add(&mut self, failure: Failure) -> Option<End> {
        self.count += 1;
        self.tries += failure.tries;
        if self.count < SENDS_MAX {
            return None;
        }

        let advice = format!("the write timed out {SENDS_MAX} times: raise --timeout");
        let detail = if failure.reason == Some(Reason::StillTransferring) {
            failure.detail // it has its own advice, as for any command
        } else if failure.detail.is_empty() {
            advice
        } else {
            format!("{}; {advice}", failure.detail)
        };
        Some(End::NotDone(Failure { tries: self.tries, detail, ..failure }))
    }
}

/// A client that connects at its first request.
pub(crate) struct Requests {
    client: Client,
    window: Window,
    /// The quota in the last status, bytes; 0: it is unknown.
    quota_bytes: u64,
    /// The revision of the last answer.
    revision: u64,
}

impl Requests {
    pub(crate) fn new(global: &Global) -> io::Result<Requests> {
        let window = Window::new(LOAD_BYTES, global.timeout).with_slack(LOAD_SLACK);
        Ok(Requests { client: global.client()?, window, quota_bytes: 0, revision: 0 })
    }

    /// The revision of the last request, if that has changed a key.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// The size of a load that suits the link. Each load waits for the one before it, so a long link needs large ones.
    pub(crate) fn load_bytes(&self) -> usize {
        let of_quota = usize::try_from(self.quota_bytes / QUOTA_PER_LOAD).unwrap_or(usize::MAX);
        self.window.size().min(of_quota.max(BATCH_BYTES))
    }

    /// Runs a request. A write whose outcome is unknown is settled, and sent again if it has not run, up to
    /// [`SENDS_MAX`] times in all.
    pub(crate) fn run(&mut self, op: RequestOp) -> Result<Done, Stop> {
        self.run_with(op, Client::run)
    }

    /// As [`Requests::run`], but the first refusal at the quota or the limit of the disks is final.
    pub(crate) fn run_if_within_quota(&mut self, op: RequestOp) -> Result<Done, Stop> {
        self.run_with(op, Client::run_if_within_quota)
    }

    /// The status of a node. It is empty if none answers, and lacks the sizes unless the user may read all keys.
    pub(crate) fn status(&mut self) -> StatusView {
        let status = node_status(&mut self.client).unwrap_or_default();
        self.quota_bytes = status.quota_bytes.unwrap_or(0);
        status
    }

    fn run_with(&mut self, op: RequestOp, run: fn(&mut Client, RequestOp) -> io::Result<End>) -> Result<Done, Stop> {
        let began = boottime();
        let mut lost_sends = LostSends::default();
        let done = loop {
            let failure = match run(&mut self.client, op.clone()).map_err(Stop::Io)? {
                End::Done(Served::Done(done)) => break done,
                End::Unknown(failure) => failure,
                end => return Err(Stop::Request(end)),
            };

            // A write with an unknown outcome is settled first, and sent again only if it has never run.
            match self.client.unknown_write().map(|write| self.client.settle(write)) {
                Some(Ok(Settled::Done(done))) => break done,
                Some(Ok(Settled::Never)) => {}
                Some(Err(_)) | None => return Err(Stop::Request(End::Unknown(failure))),
            }
            if let Some(end) = lost_sends.add(failure) {
                return Err(Stop::Request(end));
            }
        };

        self.revision = done.revision;

        // A status or a read would suggest a shorter round trip than any write has.
        if op.write().is_some() {
            self.window.on_answer(op.payload_bytes(), boottime() - began);
        }

        match op.write() {
            // The leader runs a load of a hash with TTLs as a program, but callers expect the answer of a plain load.
            Some(Op::LeaderLoad(load)) if matches!(load.step, LoadStep::BeginHash | LoadStep::ContinueHash) => {
                as_plain_load(done).map_err(Stop::Request)
            }
            _ => Ok(done),
        }
    }

    /// Deletes the keys with this prefix. They must have TTLs, so that a failure does not matter.
    pub(crate) fn discard(&mut self, prefix: Bytes) {
        let _ = self.client.del_range(Range::of_prefix(prefix));
    }

    /// Has the leader run `load`.
    pub(crate) fn ask_leader(&mut self, load: LeaderLoad) -> Result<LeaderAnswer, Stop> {
        let done = self.run(RequestOp::Write(Op::LeaderLoad(Box::new(load))))?;
        LeaderAnswer::of(&done.answer).map_err(Stop::Request)
    }
}

impl LeaderAnswer {
    fn of(answer: &Answer) -> Result<LeaderAnswer, End> {
        let outcome = match answer {
            Answer::Program(reply) => Outcome::decode_all(reply).ok().and_then(|mut outcomes| outcomes.pop()),
            _ => None,
        };

        match outcome {
            Some(Outcome::Committed(replies)) => Ok(LeaderAnswer::Replies(replies)),
            Some(Outcome::Aborted) => Ok(LeaderAnswer::Changed),
            Some(Outcome::Reply(error)) => Ok(LeaderAnswer::Refused(error_text(&error))),
            _ => {
                let detail = "the leader's answer to a write was lost".into();
                Err(End::Unknown(Failure { cause: Cause::Protocol, tries: 1, detail, reason: None }))
            }
        }
    }

    /// The reply to a load of fields with TTLs. An error becomes the refusal that a plain load would get.
    pub(crate) fn of_fields(self) -> Result<Bytes, End> {
        let error = match self {
            LeaderAnswer::Replies(replies) => match replies.concat() {
                error if error.starts_with(b"-") => error_text(&error),
                reply => return Ok(reply.into()),
            },
            LeaderAnswer::Refused(error) => error,
            LeaderAnswer::Changed => "the key has changed".into(),
        };

        Err(match error.split_once(' ') {
            Some(("OOM", why)) => over_quota(why.trim_start_matches("nothing was done: ")),
            Some(("MISCONF", why)) => refusal(Code::NoSpace, why),
            Some(("WRONGTYPE", why)) => refusal(Code::WrongType, why),
            _ => refusal(Code::Refused, error),
        })
    }
}

/// The status of the node that the client uses. `None`: it does not answer.
pub(crate) fn node_status(client: &mut Client) -> Option<StatusView> {
    let Ok(Served::Status(text)) = client.call(RequestOp::Status) else { return None };
    Some(StatusView::from_json(&serde_json::from_str(&text).unwrap_or_default()))
}

fn error_text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).trim_start_matches('-').trim_end().into()
}

/// The request for a load. A part of a hash with TTLs becomes a leader load, whose answer needs [`as_plain_load`].
pub(crate) fn write(load: Load) -> RequestOp {
    if load.kind != EXPIRING_HASH {
        return RequestOp::Write(Op::Load(Box::new(load)));
    }
    let step = if load.continues.is_some() {
        LoadStep::ContinueHash
    } else {
        LoadStep::BeginHash
    };
    RequestOp::Write(Op::LeaderLoad(Box::new(leader_load(step, load))))
}

/// The step with the key, the TTL and the elements of `load`.
pub(crate) fn leader_load(step: LoadStep, load: Load) -> LeaderLoad {
    let Load { key, if_absent, ttl, elements, .. } = load;
    LeaderLoad { key, step, if_absent, ttl, elements }
}

/// Turns the answer to a part of a hash with TTLs into that of a plain load.
pub(crate) fn as_plain_load(done: Done) -> Result<Done, End> {
    let answer = match &LeaderAnswer::of(&done.answer)?.of_fields()?[..] {
        b"+EXISTS\r\n" => Answer::Exists { current: Versioned { value: Bytes::new(), created: 0, version: 0 } },
        b"+ABSENT\r\n" => Answer::NotFound,
        _ => Answer::Written { previous: Previous::NotAsked },
    };
    Ok(Done { answer, ..done })
}

/// The number in a reply. `None`: it is an error, a status or null.
pub(crate) fn number(reply: &Bytes) -> Option<u64> {
    str::from_utf8(reply).ok()?.strip_prefix(':')?.trim_end().parse().ok()
}

/// A failure that the import has found itself.
pub(crate) fn refusal(code: Code, detail: impl Into<String>) -> End {
    End::NotDone(Failure { cause: Cause::Code(code), tries: 1, detail: detail.into(), reason: None })
}

/// A refusal like the one that a node sends if its quota is full.
pub(crate) fn over_quota(detail: impl Into<String>) -> End {
    let reason = Some(Reason::Refused(RefusalCause::OverQuota));
    End::NotDone(Failure { cause: Cause::Code(Code::NoSpace), tries: 1, detail: detail.into(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_of_fields_tells_a_full_quota_from_a_full_disk() {
        let reason = |error: &str| {
            let end = LeaderAnswer::Refused(error.into()).of_fields().unwrap_err();
            let failure = end.failure().unwrap();
            assert_eq!(failure.cause, Cause::Code(Code::NoSpace));
            failure.reason
        };
        assert_eq!(reason("OOM nothing was done: it is full"), Some(Reason::Refused(RefusalCause::OverQuota)));
        assert_eq!(reason("MISCONF no space left on the disks, nothing was done"), None);
    }
}
