//! `--redis-redeliver` at a simulated node, and the builds that do not know it.

use super::{Process, SimNode};
use bytes::Bytes;
use synod_engine::program::{Clocks, Executor, Origin, View};
use synod_redis::program::{Body, Program, ReceiptRequest};
use synod_redis::receipts;

impl SimNode {
    /// Whether its build stores receipts and returns their jobs.
    pub(crate) fn knows_receipts(&self) -> bool {
        self.has_newest_build() && !self.is_before_receipts
    }

    /// Gives a new process its queues, or the executor of a build without receipts.
    pub(super) fn set_up_queues(&self, process: &mut Process) {
        if self.knows_receipts() {
            process.env.gateway().configure(|config| config.redis_redeliver.clone_from(&self.queues));
        } else if !self.queues.is_empty() {
            process.turn.set_executor(Box::new(BeforeReceipts(process.env.executor())));
        }
    }
}

/// An executor that ignores requests for receipts, and lacks the command that returns a job.
#[derive(Debug)]
struct BeforeReceipts(Box<dyn Executor>);

impl Executor for BeforeReceipts {
    fn run(&mut self, program: &Bytes, view: &mut dyn View) -> Option<Vec<u8>> {
        let mut program = Program::decode(program).expect("a node has encoded it");
        program.scripts.retain(|(hash, text)| ReceiptRequest::decode(hash, text).is_none());
        for unit in &mut program.units {
            if let Body::Transaction { commands, .. } = &mut unit.body {
                let requeues = commands.iter_mut().filter(|words| words[0] == receipts::REQUEUE.name);
                for words in requeues {
                    words[0] = "synod.unknown".into();
                }
            }
        }
        self.0.run(&program.encode(), view)
    }

    fn origin(&self, program: &Bytes) -> Origin {
        self.0.origin(program)
    }

    fn clocks(&self) -> Option<Clocks> {
        self.0.clocks()
    }
}
