//! Calls the executor, for writes and for reads.
//!
//! `programs-cannot-stop-nodes`: A panic of the executor undoes the unit and fails the request. No start or replay runs
//! a program.

use super::reply::{not_supported, refuse};
use crate::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use crate::kv::{Overlay, Ran, Run, State, Terms};
use crate::machine::io::Settings;
use crate::program::Executor;
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_paxos::LogTime;
use synod_proto::wire::{Code, Outcome};

/// The executor, and what all its programs have in common.
#[derive(Debug)]
pub(in crate::machine) struct Runner {
    executor: Option<Box<dyn Executor>>,
    unit_steps: u64,
    /// This node's wall clock in this turn.
    unix_ms: u64,
    random: fastrand::Rng,
}

/// How a call of the executor ended.
pub(super) enum End {
    /// At least one unit has finished, with this reply.
    Reply(Bytes),
    /// No unit could run yet.
    Later,
    /// There is no reply, for this reason.
    Failed(Outcome),
}

impl Runner {
    pub(super) fn new(settings: &Settings) -> Runner {
        Runner {
            executor: None,
            unit_steps: settings.unit_steps,
            unix_ms: 0,
            random: fastrand::Rng::with_seed(settings.seed),
        }
    }

    pub(in crate::machine) fn set_executor(&mut self, executor: Box<dyn Executor>) {
        self.executor = Some(executor);
    }

    pub(super) fn on_turn(&mut self, unix_ms: u64) {
        self.unix_ms = unix_ms;
    }

    /// The terms of a program that runs at `now` on `state`, by this node's wall clock.
    pub(in crate::machine) fn terms(&self, state: &State, now: LogTime) -> Terms<'static> {
        Terms {
            unit_steps: self.unit_steps,
            ..Terms::after(state, now, self.unix_ms)
        }
    }

    /// A seed for a program whose result is not logged.
    pub(super) fn seed(&mut self) -> u64 {
        self.random.u64(..)
    }

    pub(super) fn run(&mut self, program: &Bytes, state: &State, overlay: Overlay, terms: Terms<'_>) -> (End, Ran) {
        let mut run = Run::new(state, overlay, terms);
        let executor = self.executor.as_mut();
        let end = match executor.map(|executor| catch_unwind(AssertUnwindSafe(|| executor.run(program, &mut run)))) {
            None => End::Failed(not_supported("this node runs no programs".into())),
            Some(Ok(None)) => End::Later,
            Some(Ok(Some(reply))) if reply.len() <= PROGRAM_REPLY_BYTES_MAX => End::Reply(reply.into()),
            Some(Ok(Some(reply))) => {
                let words = format!("a reply of {} bytes, at most {PROGRAM_REPLY_BYTES_MAX}", reply.len());
                End::Failed(refuse(Code::TooLarge, words))
            }
            Some(Err(_)) => End::Failed(refuse(Code::BadRequest, "the program panicked: this is a bug".into())),
        };
        (end, run.finish())
    }
}
