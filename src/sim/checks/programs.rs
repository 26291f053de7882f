//! `effects-need-their-base`: each program that takes effect runs a second time, on the true state at its place in the log.
//! It must give the reply and the effects that its leader logged.
//!
//! The microseconds of TIME are not in the log, so no simulated program may depend on them.

use super::expected::{Expected, PlainView};
use super::verdict::{CheckResult, fail};
use super::write_names::name_of;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::Terms;
use synod_paxos::Slot;
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::kv::{Command, Effect, Op};
use synod_proto::wire::Request;
use synod_proto::wire::effect::EffectReader;
use synod_redis::program::{Body, Outcome, Program, ReceiptRequest};
use synod_redis::{Executor, receipts};

/// The programs that nodes have sent.
#[derive(Debug, Default)]
pub(super) struct Programs {
    /// By the name of their write.
    sent: BTreeMap<(u128, u64, u64), Program>,
    /// The texts of all scripts, by hash. A leader may know one from an earlier program.
    scripts: BTreeMap<Bytes, Bytes>,
    executor: Executor,
    /// Number of programs that ran a second time.
    pub(super) checked: u64,
}

impl Programs {
    pub(super) fn on_request(&mut self, request: &Request) {
        if let Some(Op::Program(program)) = request.op.write() {
            let program = Program::decode(program).expect("a node has encoded it");
            self.scripts.extend(
                program.scripts.iter().filter(|(hash, text)| ReceiptRequest::decode(hash, text).is_none()).cloned(),
            );
            self.sent.insert(name_of(request.writer, request.number), program);
        }
    }

    /// Later programs run under these settings.
    pub(super) fn apply_settings(&mut self, settings: &ClusterSettings) {
        synod_engine::program::Executor::apply_settings(&mut self.executor, settings);
    }

    /// The words of each Redis command in the program of `command`, until it is checked.
    pub(super) fn commands_of(&self, command: &Command) -> impl Iterator<Item = &[Bytes]> {
        let program = self.sent.get(&name_of(command.writer, command.number));
        let units = program.into_iter().flat_map(|program| &program.units);
        let commands = units.flat_map(|unit| match &unit.body {
            Body::Command(words) => std::slice::from_ref(words),
            Body::Transaction { commands, .. } => commands,
        });
        commands.map(Vec::as_slice)
    }

    /// Runs the program of `command` a second time, on the store `before` it, and compares its reply and effects with
    /// those that the leader logged. `version` is the version of the protocol in force.
    pub(super) fn check(&mut self, slot: Slot, command: &Command, before: &Expected, version: u16) -> CheckResult {
        let Op::Effects(effects) = &command.op else {
            return Ok(());
        };

        let rule = "effects-need-their-base";
        let Some(mut program) = self.sent.remove(&name_of(command.writer, command.number)) else {
            return fail(rule, format!("slot {slot} has the effects of a program that no node has sent"));
        };

        let reply = effects.reply.as_ref().expect("simulated replies are small");
        let logged = Outcome::decode_all(reply).expect("an executor has encoded it");
        // Run only the units that the leader has run, since it may have ended the program early. Also leave out those
        // whose outcome depended on more than the keys.
        let units = std::mem::take(&mut program.units).into_iter().zip(logged);
        let logged: Vec<Outcome>;
        (program.units, logged) = units.filter(|(_, outcome)| follows_from_keys(outcome)).unzip();

        // An older leader ignores the request for a receipt.
        let has_receipt =
            effects.iter().any(|effect| effect.changed_key().is_some_and(|key| key.ends_with(&receipts::KEY)));
        program.scripts.retain(|(hash, text)| has_receipt && ReceiptRequest::decode(hash, text).is_some());
        program.scripts.extend(self.scripts.clone());

        let mut view = PlainView::new(before, version, Terms::seed_of(command));
        let outcomes = self.executor.run_program(&program, &mut view);
        let encoded = view.finish();
        self.checked += 1;

        // The reply to a PUBLISH is the number of subscribers, which is not in the log. So only the effects are
        // compared then.
        let publishes =
            effects.iter().any(|effect| matches!(effect, Effect::Publish { .. } | Effect::ShardPublish { .. }));
        if (outcomes == logged || publishes) && EffectReader::new(&encoded).flatten().eq(effects.iter()) {
            return Ok(());
        }

        let units = &program.units;
        let ran = Vec::from_iter(effects.iter());
        let again = Vec::from_iter(EffectReader::new(&encoded).flatten());
        fail(
            rule,
            format!(
                "slot {slot}: {units:?} gave {logged:?} and {ran:?} at the leader, and at its place in the log {outcomes:?} and {again:?}"
            ),
        )
    }
}

/// Whether this outcome depends only on the keys, so that a second run must repeat it. The other outcomes have no
/// effect. They depend on the leader's space and speed, the scripts and commands that it knows, the changes that it remembers, or
/// the memory of the client's node.
fn follows_from_keys(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Reply(reply) => {
            let is_at_limit = reply.ends_with(b"(--redis-steps)\r\n");
            !is_at_limit && !reply.starts_with(b"-OOM") && !reply.starts_with(b"-MISCONF")
        }
        Outcome::Committed(replies) => {
            !matches!(&replies[..], [reply] if reply.starts_with(b"-ERR unknown command 'synod."))
        }
        Outcome::Blocked(_) => true,
        Outcome::Aborted | Outcome::NeedsScript(_) | Outcome::NeedsSpace(_) => false,
    }
}
