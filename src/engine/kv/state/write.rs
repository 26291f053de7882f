//! The steps of one write: its session or client admits it, the store decides the answer, and the change is committed.
//!
//! Deciding changes nothing. So a write whose reply cannot be kept is refused without any effect.

use super::State;
use crate::kv::clients::ClientRecords;
use crate::kv::clients::replies::shared_copy;
use crate::kv::clients::session::{Admission, Admitted, Sessions};
use crate::kv::data::item::Position;
use crate::kv::data::timeline::Timeline;
use crate::kv::digest::Digest;
use crate::kv::store::Store;
use crate::kv::store::clock::Clock;
use crate::kv::store::single::Change;
use crate::kv::store::txn::changes::Changes;
use synod_paxos::ids::LogTime;
use synod_paxos::rules::Rules;
use synod_proto::kv::command::{Answer, Applied, Command, Done, Op, Refusal, Writer};
use synod_proto::kv::effect::{Effect, Effects};
use synod_proto::kv::elements::Load;
use synod_proto::kv::{Subject, UserNumber};
use synod_proto::versions::Capability;

impl State {
    /// Runs a command. Returns its effect, which goes into the digest, and the refusal that the client gets instead if
    /// it used a number twice. A node that started from a snapshot may not notice such a reuse, so the effect must not
    /// depend on it. `later`: the commands that follow in the entry.
    pub(super) fn run<B: AsRef<[u8]>>(
        &mut self,
        command: &Command<B>,
        later: &[Command<B>],
        author: UserNumber,
        at: Position,
        clock: Clock,
    ) -> (Applied, Option<Refusal>) {
        let effect = match (&command.op, command.writer) {
            (Op::Open, writer) => {
                let revision = self.store.revision();
                let (done, evicted) = self.sessions.open(writer.id(), at, self.log_time, revision);
                if let Some(evicted) = evicted {
                    self.digest.gone(evicted);
                }
                Applied::Done(done)
            }
            (Op::Close, Writer::Session(session)) => {
                self.sessions.close(session);
                Applied::Done(Done { slot: at.slot, revision: self.store.revision(), answer: Answer::Closed })
            }
            (Op::Close, _) => Applied::Refused(Refusal::SessionExpired),
            (Op::Effects(effects), _) => self.run_effects(command, later, author, effects, at, clock),
            (Op::DelPrefix { prefix }, _) => return self.delete_prefix(command, later, author, prefix, at, clock),
            (Op::Program(_) | Op::LeaderLoad(_), _) => unreachable!("no entry decodes to a program"),
            _ => return self.write(command, author, at, clock),
        };
        (effect, None)
    }

    /// Applies the effects of a program that the leader has run, unless they rest on a state that did not come about
    /// (`effects-need-their-base`). The client's record decides first, so a repeat gets the cached reply.
    fn run_effects<B: AsRef<[u8]>>(
        &mut self,
        command: &Command<B>,
        later: &[Command<B>],
        author: UserNumber,
        effects: &Effects<B>,
        at: Position,
        clock: Clock,
    ) -> Applied {
        if self.has_expiry_backlog() {
            self.expired_keys += expire_keys_of(&command.op, &mut self.store, self.log_time, &mut self.digest);
        }

        // With a stamp below log time, the program may have used a key that has expired since.
        let is_expected = effects.base >= self.timeline.base_min && clock.stamp == clock.log_time;
        // The version counts here and below only for stored logs, which must replay to the same digest.
        let is_valid = self.has(Capability::Timeline) && (is_expected || !self.rules.effects_need_their_base);
        let answer = match effects.kept_reply() {
            Some(reply) => Answer::Program(shared_copy(reply)),
            None => Answer::ReplyLost,
        };
        let mut done = Done { slot: at.slot, revision: 0, answer };

        let admitted = admit(&mut self.sessions, &mut self.clients, command, author, at, clock, self.rules);
        let client = match admitted {
            Ok(client) if is_valid && client.has_space(command.number, &done) => client,
            not_run => {
                let applied = match not_run {
                    Ok(_) => Applied::Refused(Refusal::Busy),
                    Err((applied, _)) => applied,
                };
                // These effects are not applied, but later programs of the same leader have seen them. Raising the
                // minimum base rejects the effects of those programs too.
                if self.has(Capability::Timeline) && !effects.encoded.as_ref().is_empty() {
                    self.timeline.base_min = at.slot;
                }
                return applied;
            }
        };

        // The notices for subscribers are recorded in the same pass in which the store applies the effects.
        let mut has_messages = false;
        let mut flushed_databases = 0;
        let noted = effects.iter().inspect(|effect| {
            match effect {
                Effect::Publish { .. } | Effect::ShardPublish { .. } => has_messages = true,
                Effect::Flush { databases } => flushed_databases |= databases,
                Effect::Put { .. }
                | Effect::Write { .. }
                | Effect::SetDeadline { .. }
                | Effect::Remove { .. }
                | Effect::Copy { .. }
                | Effect::Create { .. }
                | Effect::SetKind { .. }
                | Effect::Insert { .. }
                | Effect::Cut { .. }
                | Effect::FlushRecord { .. }
                | Effect::Event { .. } => {}
            }
            self.notices.push(at.slot, *effect);
        });

        // A stored log from before version 6 replays without this guard.
        let guards_fields = effects.is_conditional && Capability::Redis8.is_in(self.version);
        let latest = self.store.apply_effects(noted, clock.log_time, guards_fields, effects.is_divisible);
        // The program is conditional, so a key that it gives a TTL may be a lock. The timeline must know that deadline.
        if effects.is_conditional
            && let Some(latest) = latest
        {
            self.timeline.guard(latest);
        }

        if flushed_databases != 0 {
            self.store.flush(flushed_databases);
            self.store.remove_flushed(later, self.revision_max);
        }

        done.revision = self.store.revision();
        client.keep(command.number, &done).expect("there is space for the reply");
        self.notices.end_program(done.revision);
        // Published messages are not part of the content digest, so the command itself is hashed.
        // In a stored log from before version 5, every command is hashed anyway.
        if has_messages && self.has(Capability::ContentDigest) {
            self.digest.command(command);
        }
        Applied::Done(done)
    }

    /// Runs a prefix delete in the steps of [`State::write`]. It then removes those of its keys that the `later` commands of
    /// the entry would meet (`flushed-keys-go-in-steps`).
    #[cold]
    fn delete_prefix<B: AsRef<[u8]>>(
        &mut self,
        command: &Command<B>,
        later: &[Command<B>],
        author: UserNumber,
        prefix: &B,
        at: Position,
        clock: Clock,
    ) -> (Applied, Option<Refusal>) {
        let client = match admit(&mut self.sessions, &mut self.clients, command, author, at, clock, self.rules) {
            Ok(client) => client,
            Err(not_run) => return not_run,
        };
        let deletion = match self.store.decide_prefix_delete(prefix.as_ref(), clock.log_time) {
            Ok(deletion) => deletion,
            Err(refusal) => return (Applied::Refused(refusal), None),
        };

        let keys = deletion.present_keys;
        let revision = self.store.revision() + u64::from(keys > 0);
        let done = Done { slot: at.slot, revision, answer: Answer::Deleted { keys } };
        if let Err(refusal) = client.keep(command.number, &done) {
            return (Applied::Refused(refusal), None);
        }

        self.store.commit_prefix_delete(deletion);
        self.store.remove_flushed_used_by(later, self.revision_max);
        (Applied::Done(done), None)
    }

    /// Runs a native write: admits it, decides its answer, caches the reply, and only then commits the
    /// change. Returns the same pair as [`State::run`].
    fn write<B: AsRef<[u8]>>(
        &mut self,
        command: &Command<B>,
        author: UserNumber,
        at: Position,
        clock: Clock,
    ) -> (Applied, Option<Refusal>) {
        if self.has_expiry_backlog() {
            self.expired_keys += expire_keys_of(&command.op, &mut self.store, self.log_time, &mut self.digest);
        }

        // A stored log from before version 3 replays without the timeline.
        let has_timeline = self.has(Capability::Timeline);
        let client = match admit(&mut self.sessions, &mut self.clients, command, author, at, clock, self.rules) {
            Ok(client) => client,
            Err(not_run) => return not_run,
        };

        if let Op::Txn(txn) = &command.op {
            self.store.split_strings_of(txn);
        }
        let (answer, change) = match PendingChange::decide(&self.store, &command.op, clock) {
            Ok(decided) => decided,
            Err(refusal) => return (Applied::Refused(refusal), None),
        };
        let done = Done { slot: at.slot, revision: change.revision_after(&self.store), answer };
        if let Err(refusal) = client.keep(command.number, &done) {
            return (Applied::Refused(refusal), None);
        }

        let guards_keys = has_timeline && matches!(&command.op, Op::Txn(txn) if !txn.conditions.is_empty());
        let first_revision = self.store.revision() + 1;
        change.commit(&mut self.store, &mut self.timeline, clock, guards_keys);
        if matches!(&command.op, Op::Txn(txn) if txn.is_divisible) {
            self.store.end_write(first_revision, true);
        }

        let revision = self.store.revision();
        assert!(done.revision == revision, "answers-fit-slot: answered revision {}, made {revision}", done.revision);
        (Applied::Done(done), None)
    }
}

/// The change of the map that a write has decided on. It is committed only after the reply was kept.
enum PendingChange<'a, B> {
    Load(&'a Load<B>),
    One(Change<'a>),
    Many(Changes<'a>),
}

impl<'a, B: AsRef<[u8]>> PendingChange<'a, B> {
    /// The answer to `op`, and the change that it implies.
    #[inline]
    fn decide(store: &Store, op: &'a Op<B>, clock: Clock) -> Result<(Answer, Self), Refusal> {
        match op {
            Op::Settle | Op::Release => Ok((Answer::Never, PendingChange::One(Change::Nothing))),
            Op::Load(load) => Ok(match store.decide_load(load) {
                written @ Answer::Written { .. } => (written, PendingChange::Load(load)),
                other => (other, PendingChange::One(Change::Nothing)),
            }),
            Op::Txn(txn) => {
                let (answer, changes) = store.decide_txn(txn, clock, None)?;
                Ok((Answer::Txn(answer), PendingChange::Many(changes)))
            }
            _ => {
                let (answer, change) = store.decide(op)?;
                Ok((answer, PendingChange::One(change)))
            }
        }
    }

    /// The revision that `store` will have after the commit.
    #[inline]
    fn revision_after(&self, store: &Store) -> u64 {
        match self {
            PendingChange::Load(_) => store.revision() + 1,
            PendingChange::One(change) => store.revision_after(*change),
            PendingChange::Many(changes) => store.revision() + u64::from(!changes.keys.is_empty()),
        }
    }

    /// Changes the map, and reports the deadlines that locks and leases rely on to `timeline`. `guards_keys`: the write
    /// is conditional, so a key that it gives a TTL may be a lock.
    #[inline]
    fn commit(self, store: &mut Store, timeline: &mut Timeline, clock: Clock, guards_keys: bool) {
        match self {
            PendingChange::Load(load) => store.commit_load(load, clock),
            PendingChange::One(change) => store.commit(change),
            PendingChange::Many(changes) => {
                if guards_keys {
                    let expiries = changes.keys.values().flatten().filter_map(|new| new.expiry);
                    let deadlines = expiries.filter_map(|expiry| expiry.lifetime().own_deadline());
                    for deadline in deadlines {
                        timeline.guard(deadline);
                    }
                }
                for (_, lease) in changes.leases.remaining() {
                    timeline.guard(lease.deadline);
                }

                store.commit_all(&changes);
            }
        }
    }
}

/// Admits a write, and returns the record that will cache its reply. If the write must not run, the error holds its
/// result, and the refusal that the client gets instead if it used a number twice.
#[inline]
fn admit<'r, B: AsRef<[u8]>>(
    sessions: &'r mut Sessions,
    clients: &'r mut ClientRecords,
    command: &Command<B>,
    author: UserNumber,
    at: Position,
    clock: Clock,
    rules: Rules,
) -> Result<Admitted<'r>, (Applied, Option<Refusal>)> {
    let admission = match command.writer {
        Writer::Session(session) => sessions.admit(session, command, at, clock.log_time, rules),
        Writer::Client { id, valid_until } | Writer::Keyed { id, valid_until } => {
            clients.admit((id, valid_until), command, at.slot, clock.log_time, rules)
        }
    };

    match admission {
        Admission::Run(mut client) => {
            client.set_owner(author);
            Ok(client)
        }
        Admission::Repeat(done) => Err((Applied::Done(done), None)),
        Admission::Reuse(done) => Err((Applied::Done(done), Some(Refusal::SessionExpired))),
        Admission::Refused(refusal) => Err((Applied::Refused(refusal), None)),
    }
}

/// `due-keys-are-absent`: removes the due keys and leases that `op` names, before the regular expiry reaches them.
/// Returns the number of keys removed.
fn expire_keys_of<B: AsRef<[u8]>>(op: &Op<B>, store: &mut Store, now: LogTime, digest: &mut Digest) -> u64 {
    let mut keys = 0;
    for key in op.keys() {
        keys += store.expire_key(key.as_ref(), now, digest).map_or(0, |expired| expired.keys);
    }

    match op.describe() {
        Subject::Effects(effects) => {
            for key in effects.iter().filter_map(|effect| effect.changed_key()) {
                keys += store.expire_key(key, now, digest).map_or(0, |expired| expired.keys);
            }
        }
        Subject::Txn(txn) => {
            for id in txn.leases() {
                keys += store.expire_lease(id.as_ref(), now, digest).map_or(0, |expired| expired.keys);
            }
        }
        Subject::Session { .. }
        | Subject::Replies
        | Subject::Prefix(_)
        | Subject::Key { .. }
        | Subject::Collection { .. }
        | Subject::Program(_) => {}
    }
    keys
}
