//! Redis commands in scripts: the client sends them as programs, as a node's Redis port would.

use super::arguments::number;
use super::{Stage, StageResult};
use bytes::Bytes;
use synod_engine::kv::Op;
use synod_paxos::NodeId;
use synod_proto::wire::RequestOp;
use synod_redis::program::{Body, Program, RedisUnit};

/// The work that a program counts as. It may run Lua scripts, or write large values.
const PROGRAM_STEPS: u64 = 5_000;

impl Stage {
    /// Sends one program. Commas separate its commands. `WATCH key revision` makes the others one transaction.
    pub(super) fn send_program(&mut self, node: NodeId, words: &[&str]) -> StageResult {
        self.charge(PROGRAM_STEPS);

        let text = words.join(" ");
        let words_of = |command: &str| command.split_whitespace().map(|word| Bytes::from(word.to_owned())).collect();
        let commands = text.split(',').map(words_of);
        let bodies = match words {
            ["WATCH", key, revision, ..] => {
                let revision = number(revision.trim_end_matches(','), 0..=1 << 62)?;
                let watched = vec![(key.to_string().into(), revision)];
                let commands = commands.skip(1).collect();
                vec![Body::Transaction { watched, commands }]
            }
            _ => commands.map(Body::Command).collect(),
        };

        let units = bodies.into_iter().map(|body| RedisUnit { db: 0, body }).collect();
        let program = Program { units, ..Program::default() };
        self.send_request(node, RequestOp::Write(Op::Program(program.encode())));
        Ok(())
    }
}
