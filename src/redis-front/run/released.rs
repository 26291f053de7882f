//! The interface of a [`Batch`] that release 0.4.0 had, in which commands and replies own their bytes. A node does not use it.

use super::units::Queued;
use super::{Batch, BatchStep, Ended, Failure, RedisCommand, Runner, Watched};
use synod_proto::wire::{Outcome, RequestOp};

/// What a batch needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// Send this request, and pass its outcome to [`Batch::receive`].
    Ask(RequestOp),
    /// The first units have ended. If there are more, [`Batch::begin`] continues with them.
    Ended(Vec<Ended>),
    /// The request for the first [`Batch::part`] units has failed.
    Failed(Failure),
}

/// The argument of [`Batch::release`].
#[derive(Debug, Default)]
pub struct SpareLists(());

impl Batch {
    /// Adds a command.
    pub fn push(&mut self, db: u8, command: RedisCommand) {
        command.lend(|command| self.add(db, &command));
    }

    /// Adds a transaction that runs only if the watched keys have not changed.
    pub fn push_transaction(&mut self, db: u8, commands: Vec<RedisCommand>, watched: &[Watched]) {
        let mut queued = Queued::default();
        for command in &commands {
            command.lend(|command| queued.push(&command));
        }
        self.add_transaction(db, queued, watched);
    }

    /// The request for the next units, of which there is at least one.
    pub fn begin(&mut self, unix_ms: u64) -> Next {
        next(self.ask(unix_ms))
    }

    /// Handles the outcome of the last request.
    pub fn receive(&mut self, outcome: Outcome, runner: &mut Runner, unix_ms: u64) -> Next {
        next(self.on_outcome(outcome, runner, unix_ms))
    }

    /// Does nothing, because units are dropped when they end.
    pub fn release(&mut self, _: &mut SpareLists) {}
}

fn next(step: BatchStep) -> Next {
    match step {
        BatchStep::Ask(op) => Next::Ask(op),
        BatchStep::Failed(failure) => Next::Failed(failure),
        BatchStep::Ended(ends) => {
            let mut kept = Vec::new();
            ends.for_each(|ended| kept.push(ended.keep()));
            Next::Ended(kept)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use synod_paxos::Slot;
    use synod_proto::kv::{Answer, Done, Op};
    use synod_proto::wire::Served;
    use synod_redis::program::{self, Body, Program};

    #[test]
    fn owned_commands_become_a_program_also_if_they_join_after_its_first_request() {
        let words = vec![Bytes::from("LPOP"), Bytes::from("list")];
        let command = RedisCommand { spec: synod_redis::table::find(&words).unwrap(), words, script: None };
        let mut batch = Batch::default();
        batch.push(0, command.clone());
        batch.begin(0);
        batch.push_transaction(1, vec![command.clone()], &[]);
        let Next::Ask(RequestOp::Write(Op::Program(bytes))) = batch.begin(0) else { panic!("it writes") };
        let bodies: Vec<Body> = Program::decode(&bytes).unwrap().units.into_iter().map(|unit| unit.body).collect();
        let transaction = Body::Transaction { watched: Vec::new(), commands: vec![command.words.clone()] };
        assert_eq!(bodies, [Body::Command(command.words), transaction]);

        let outcome = program::Outcome::Reply("$-1\r\n".into());
        let mut reply = Vec::new();
        outcome.append_to(&mut reply);
        let done = Done { slot: Slot(1), revision: 1, answer: Answer::Program(reply.into()) };
        let next = batch.receive(Outcome::Done(Served::Done(done)), &mut Runner::default(), 0);
        assert_eq!((next, batch.is_empty()), (Next::Ended(vec![Ended::Program(outcome)]), false));
    }
}
