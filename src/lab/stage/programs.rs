//! Redis commands in scripts: the client sends them as programs, as a node's Redis port would.

use super::arguments::number;
use super::{Stage, StageResult};
use bytes::Bytes;
use synod_engine::kv::{Effect, Effects, Op};
use synod_paxos::NodeId;
use synod_proto::wire::RequestOp;
use synod_redis::program::{Body, Outcome, Program, RedisUnit};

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
                let (watched, commands) = (vec![(key.to_string().into(), revision)], commands.skip(1).collect());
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

/// The commands of a program.
pub(super) fn of_program(program: &Bytes) -> String {
    let line = |words: &Vec<Bytes>| words.join(&b' ').escape_ascii().to_string();
    let units = Program::decode(program).expect("the script made it").units;
    let units = units.iter().map(|unit| match &unit.body {
        Body::Command(words) => line(words),
        Body::Transaction { commands, .. } => format!("EXEC {}", Vec::from_iter(commands.iter().map(line)).join(", ")),
    });
    Vec::from_iter(units).join(", ")
}

/// The effects without their events, and their base.
pub(super) fn of_effects(effects: &Effects) -> String {
    let shown = effects.iter().filter_map(|effect| {
        let (name, key) = match effect {
            Effect::Put { key, .. } => ("put", key),
            Effect::Write { key, .. } => ("write", key),
            Effect::SetDeadline { key, .. } => ("deadline", key),
            Effect::Remove { key } => ("remove", key),
            Effect::Copy { to, .. } => ("copy to", to),
            Effect::Create { key, .. } => ("create", key),
            Effect::Insert { key, .. } => ("insert", key),
            Effect::Cut { key, .. } => ("cut", key),
            Effect::Publish { channel, .. } => ("publish", channel),
            Effect::Event { .. } => return None,
        };
        Some(format!("{name} {}", key.escape_ascii()))
    });
    format!("[{}] base={}", Vec::from_iter(shown).join(", "), effects.base)
}

/// The outcomes of a program's units, in RESP without line ends.
pub(super) fn of_outcomes(reply: &Bytes) -> String {
    let resp = |reply: &Bytes| String::from_utf8_lossy(reply).trim_end().replace("\r\n", " ");
    let outcomes = Outcome::decode_all(reply).expect("the executor made it");
    let outcomes = outcomes.iter().map(|outcome| match outcome {
        Outcome::Reply(reply) => resp(reply),
        Outcome::Committed(replies) => format!("committed {}", Vec::from_iter(replies.iter().map(resp)).join(" ")),
        other => format!("{other:?}").to_lowercase(),
    });
    format!("[{}]", Vec::from_iter(outcomes).join(", "))
}
