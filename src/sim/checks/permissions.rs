//! What nodes let a user do and see, against the users in the chosen log.
//!
//! * `admit-by-current-users`: No write takes effect, and no read is answered, in a slot whose users forbid it.
//! * `permit-every-key`: A node admits and denies by the users that it has applied.
//! * `permit-by-present-file`: It sends no change or message to a user who may no longer read.
//! * `open-only-once-current`: A node that started after the first users admits nobody as if there were none.
//! * `only-current-node-forbids`: A user who has had the right for a while is not denied, even by a node that lags.
//!
//! A node may apply several tables in one turn. So what it has done is checked after the turn, against each of them.

use super::Checks;
use super::tables::Tables;
use super::verdict::{CheckResult, fail};
use crate::clients::users::{self, Permission};
use crate::report::narrate;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{Effect, Op};
use synod_proto::wire::RequestOp;

/// A node that takes itself for current has all that was acknowledged this long ago. Its clock may be slow.
const CURRENT_AGE: Duration = Duration::from_millis(1_300);
/// A denial of a Redis or HTTP client was decided at most this long before it is sent. Earlier replies may hold it up.
const REPLY_DELAY: Duration = Duration::from_secs(12);

/// What a node has done for a client.
#[derive(Debug)]
pub(crate) enum Deed {
    Admits(RequestOp),
    /// It has answered a request of the binary port, which arrived at this time, with `forbidden`.
    Denies(RequestOp, Time),
    /// It has sent a Redis or HTTP client such an answer.
    DeniesText(Time),
    /// It has answered a read from the state of this slot.
    Answers(RequestOp, Slot),
    /// It has sent the changes up to this revision.
    SendsChanges(u64),
    /// It has sent a Redis client a message or an invalidation.
    Pushes,
}

/// What one process has done for clients since its last check.
#[derive(Debug)]
pub(crate) struct Conduct {
    started: Time,
    /// The slot that it had applied at that check.
    applied: Slot,
    pub(crate) deeds: Vec<(usize, Deed)>,
}

impl Conduct {
    pub(crate) fn new(started: Time) -> Conduct {
        Conduct { started, applied: Slot::ZERO, deeds: Vec::new() }
    }
}

impl Checks {
    /// Checks what a node has done in its turn, at whose end it has `applied` this slot.
    pub(crate) fn check_conduct(&self, node: NodeId, conduct: &mut Conduct, applied: Slot) -> CheckResult {
        let turn = conduct.applied..=applied;
        conduct.applied = applied;

        for (client, deed) in std::mem::take(&mut conduct.deeds) {
            let in_turn = self.tables.permissions(client, turn.clone());
            let since = |slot: Slot| self.tables.permissions(client, slot..=applied.max(slot));
            let ever_since = |at: Time| self.tables.permissions(client, self.current_by(at)..=self.reference.applied());
            let require = |rule, had: &[Permission], is_right: &dyn Fn(Permission) -> bool| {
                if had.iter().copied().any(is_right) {
                    return Ok(());
                }
                fail(rule, format!("client {client} has {had:?}, and {node} at slot {applied} {}", deed.words()))
            };

            match &deed {
                Deed::Admits(op) => {
                    require("permit-every-key", &in_turn, &|had| had.permits(op))?;
                    self.check_knows_of_users(node, conduct.started, applied, op)?;
                }
                Deed::Denies(op, at) => {
                    require("permit-every-key", &in_turn, &|had| !had.permits(op))?;
                    require("only-current-node-forbids", &ever_since(*at), &|had| !had.permits(op))?;
                }
                Deed::DeniesText(at) => {
                    let had = ever_since(*at - REPLY_DELAY);
                    require("only-current-node-forbids", &had, &|had| had != Permission::Everything)?;
                }
                Deed::Answers(op, slot) => require("admit-by-current-users", &since(*slot), &|had| had.permits(op))?,
                Deed::SendsChanges(revision) => {
                    let from = self.tables.slot_before(*revision).max(*turn.start());
                    require("permit-by-present-file", &since(from), &Permission::may_read)?;
                }
                Deed::Pushes => require("permit-by-present-file", &in_turn, &Permission::may_read)?,
            }
        }
        Ok(())
    }

    /// The slot that a node has applied if it takes itself for current at this time.
    fn current_by(&self, at: Time) -> Slot {
        self.acknowledged.by(at - CURRENT_AGE)
    }

    /// `open-only-once-current`, for a process that has admitted `op`.
    fn check_knows_of_users(&self, node: NodeId, started: Time, applied: Slot, op: &RequestOp) -> CheckResult {
        let is_public = matches!(op, RequestOp::Status | RequestOp::Nodes | RequestOp::Init(_));
        match self.tables.users_after(applied) {
            Some(slot) if !is_public && !self.tables.has_users_at(applied) && slot <= self.current_by(started) => {
                let op = narrate::operation(op);
                let text = format!(
                    "{node} admits {op} without users at slot {applied}, but started after those of slot {slot}"
                );
                fail("open-only-once-current", text)
            }
            _ => Ok(()),
        }
    }
}

impl Tables {
    /// `admit-by-current-users`: checks that the `author` of a write that runs in `slot` has the right to it there.
    pub(super) fn check_write(&mut self, slot: Slot, author: Option<&str>, op: &Op) -> CheckResult {
        let Some(client) = author.and_then(users::client_named) else { return Ok(()) };
        let permission = self.permissions(client, slot..=slot)[0];
        let changes_data =
            |effect: Effect<'_>| effect.changed_key().is_some() || matches!(effect, Effect::Flush { .. });
        let is_permitted = match op {
            Op::Open | Op::Close | Op::Settle | Op::Release => true,
            Op::Effects(effects) if effects.iter().any(changes_data) => permission.may_write(),
            Op::Effects(_) => permission != Permission::Gone,
            op => permission.permits(&RequestOp::Write(op.clone())),
        };
        if is_permitted {
            return Ok(());
        }
        fail(
            "admit-by-current-users",
            format!("client {client} has {permission:?} in slot {slot}, which runs its {}", narrate::op(op)),
        )
    }
}

impl Deed {
    fn words(&self) -> String {
        match self {
            Deed::Admits(op) => format!("admits {}", narrate::operation(op)),
            Deed::Denies(op, _) => format!("denies {}", narrate::operation(op)),
            Deed::DeniesText(_) => "denies a command".into(),
            Deed::Answers(op, slot) => format!("answers {} from slot {slot}", narrate::operation(op)),
            Deed::SendsChanges(revision) => format!("sends the changes up to revision {revision}"),
            Deed::Pushes => "sends a message".into(),
        }
    }
}
