//! The steps of one write: its session or client admits it, the store decides the answer, and the change is committed.
//!
//! Deciding changes nothing. So a write whose reply cannot be kept is refused without any effect.

use crate::kv::clients::ClientRecords;
use crate::kv::clients::session::{Admission, Admitted, Sessions};
use crate::kv::data::item::Position;
use crate::kv::data::timeline::Timeline;
use crate::kv::digest::Digest;
use crate::kv::store::txn::actions::{Changes, Clock};
use crate::kv::store::{Change, Store};
use synod_paxos::ids::LogTime;
use synod_paxos::rules::Rules;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{Answer, Applied, Command, Op, Refusal, Writer};
use synod_proto::kv::elements::Load;

/// The change of the map that a write has decided on. It is committed only after the reply was kept.
pub(super) enum PendingChange<'a, B> {
    Load(&'a Load<B>),
    One(Change<'a>),
    Many(Changes<'a>),
}

impl<'a, B: AsRef<[u8]>> PendingChange<'a, B> {
    /// The answer to `op`, and the change that it implies.
    #[inline]
    pub(in crate::kv) fn decide(store: &Store, op: &'a Op<B>, clock: Clock) -> Result<(Answer, Self), Refusal> {
        match op {
            Op::Settle => Ok((Answer::Never, PendingChange::One(Change::Nothing))),
            Op::Load(load) => Ok(match store.decide_load(load) {
                written @ Answer::Written { .. } => (written, PendingChange::Load(load)),
                other => (other, PendingChange::One(Change::Nothing)),
            }),
            Op::Txn(txn) => {
                let decided = store.decide_txn(txn, clock);
                decided.map(|(answer, changes)| (Answer::Txn(answer), PendingChange::Many(changes)))
            }
            op => store.decide(op).map(|(answer, change)| (answer, PendingChange::One(change))),
        }
    }

    /// The revision that `store` will have after the commit.
    #[inline]
    pub(in crate::kv) fn revision_after(&self, store: &Store) -> u64 {
        match self {
            PendingChange::Load(_) => store.revision() + 1,
            PendingChange::One(change) => store.revision_after(*change),
            PendingChange::Many(changes) => store.revision() + u64::from(!changes.keys.is_empty()),
        }
    }

    /// Changes the map, and reports the deadlines that locks and leases rely on to `timeline`. `guards_keys`: the write
    /// is conditional, so a key that it gives a TTL may be a lock.
    #[inline]
    pub(in crate::kv) fn commit(self, store: &mut Store, timeline: &mut Timeline, clock: Clock, guards_keys: bool) {
        match self {
            PendingChange::Load(load) => store.commit_load(load, clock),
            PendingChange::One(change) => store.commit(change),
            PendingChange::Many(changes) => {
                if guards_keys {
                    let expiries = changes.keys.values().flatten().filter_map(|new| new.expiry);
                    let deadlines = expiries.filter_map(|expiry| expiry.lifetime().own_deadline());
                    deadlines.for_each(|deadline| timeline.guard(deadline));
                }
                for (_, lease) in changes.leases.remaining() {
                    timeline.guard(lease.deadline);
                }
                store.commit_all(&changes);
            }
        }
    }
}

/// The record that will keep the reply of a write, or the result of a write that does not run, with the refusal
/// that its client gets instead if it used a number twice.
#[inline]
pub(in crate::kv) fn admit<'r, B: AsRef<[u8]>>(
    sessions: &'r mut Sessions,
    clients: &'r mut ClientRecords,
    (command, author): (&Command<B>, UserNumber),
    at: Position,
    clock: Clock,
    rules: Rules,
) -> Result<Admitted<'r>, (Applied, Option<Refusal>)> {
    let admission = match command.writer {
        Writer::Session(session) => sessions.admit(session, command, at, clock.log_time, rules),
        Writer::Client { id, valid_until } => clients.admit((id, valid_until), command, at.slot, clock.log_time, rules),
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
pub(super) fn expire_keys_of<B: AsRef<[u8]>>(op: &Op<B>, store: &mut Store, now: LogTime, digest: &mut Digest) -> u64 {
    let effects = match op {
        Op::Effects(effects) => Some(effects.iter().filter_map(|effect| effect.changed_key())),
        _ => None,
    };
    let mut keys = 0;
    for key in op.keys().map(AsRef::as_ref).chain(effects.into_iter().flatten()) {
        keys += store.expire_key(key, now, digest).map_or(0, |expired| expired.keys);
    }
    let Op::Txn(txn) = op else { return keys };
    for id in txn.leases() {
        keys += store.expire_lease(id.as_ref(), now, digest).map_or(0, |expired| expired.keys);
    }
    keys
}
