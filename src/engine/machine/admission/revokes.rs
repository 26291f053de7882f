//! The right to revoke a lease, which removes keys that the request does not name.
//!
//! `revoke-needs-every-key`: A user revokes a lease only if the user may write all of its keys. The gateway checks the lease's
//! id, but only the leader knows which keys the lease will have when the revoke runs: those of its state, and those that its
//! open entries attach. If another leader replaces one of these entries, the later ones are void (`log_time`).
//!
//! A keep-alive needs no right to the keys. It changes none, and refusing it would remove them all.
//!
//! Not here: users and their rights (`synod_gateway`), which tells the machine only what each user may write.

use crate::kv::{Author, State};
use crate::machine::refusals::{not_done, refuse};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use synod_proto::kv::{Action, Range, Txn};
use synod_proto::wire::{Code, Outcome};

/// The keys that each user may write, by the user's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritableKeys(pub BTreeMap<String, Vec<Range>>);

/// The keys that the writes of one batch may attach, by the id of the lease.
#[derive(Debug, Default)]
pub(in crate::machine) struct Attachments(BTreeMap<Bytes, BTreeSet<Bytes>>);

impl Attachments {
    /// Adds the attachments of both branches, because it is not known yet which one runs.
    pub(in crate::machine) fn note(&mut self, txn: &Txn) {
        for action in txn.actions().filter(|action| action.has_key()) {
            if let Some(lease) = action.lease() {
                // A clone would keep the whole request in memory, with its values.
                let keys = self.0.entry(Bytes::copy_from_slice(lease)).or_default();
                keys.insert(Bytes::copy_from_slice(action.key()));
            }
        }
    }

    /// The first key of a lease from `start` on.
    fn key_from(&self, lease: &[u8], start: &[u8]) -> Option<&[u8]> {
        let mut keys = self.0.get(lease)?.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        keys.next().map(|key| &key[..])
    }
}

impl WritableKeys {
    /// Checks that `author` may write the keys of each lease that `txn` revokes. `open`: the attachments of all writes
    /// between `state` and `txn`. Those of `txn` itself have passed the gateway.
    pub(in crate::machine) fn check_revokes<'a>(
        &self,
        txn: &Txn,
        author: &Author,
        state: &State,
        open: impl Iterator<Item = &'a Attachments> + Clone,
    ) -> Result<(), Outcome> {
        if author.is_nobody() {
            // The write has come through a node without users, or from a node itself.
            return Ok(());
        }

        for action in txn.actions() {
            let Action::Revoke { lease } = action else { continue };
            let name = match author {
                Author::Name(name) => name,
                // A follower may have applied the user's first write a moment before this leader.
                Author::Number(number) => state.users().name(*number).ok_or_else(|| not_done(Code::Busy))?,
            };

            let writable = self.0.get(name).map_or(&[][..], Vec::as_slice);
            let may_write_open = |open: &Attachments| covers(writable, |start| open.key_from(lease, start));
            if !covers(writable, |start| state.lease_key_from(lease, start)) || !open.clone().all(may_write_open) {
                // The user may not read that key's name either.
                let words = format!(
                    "{name} may not revoke the lease \"{}\": it has a key that {name} may not write",
                    lease[..lease.len().min(128)].escape_ascii()
                );
                return Err(refuse(Code::Forbidden, words));
            }
        }
        Ok(())
    }
}

/// Whether all keys of an ordered set are in `ranges`. It takes one lookup for each range, however many keys there are.
fn covers<'k>(ranges: &[Range], key_from: impl Fn(&[u8]) -> Option<&'k [u8]>) -> bool {
    let mut start: &[u8] = b"";
    while let Some(key) = key_from(start) {
        let Some(range) = ranges.iter().find(|range| range.contains(key)) else { return false };
        if range.end.is_empty() {
            break;
        }
        start = &range.end;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::admission::reply_room::ReplyRoom;
    use crate::machine::batcher::{BatchTerms, Batcher};
    use crate::machine::clients::Caller;
    use crate::machine::testing::{CLIENT, OWN, Parts, small_write};
    use std::time::Duration;
    use synod_proto::kv::Op;
    use synod_proto::wire::{QuotaLimit, Request, RequestOp};

    /// A leader with the lease `cart/l`, whose user `shop` may write `cart/` and `order/`.
    struct Leader {
        parts: Parts,
        writes: u8,
    }

    impl Leader {
        fn new() -> Leader {
            let mut leader = Leader { parts: Parts::leading(), writes: 0 };
            let shop = vec![Range::of_prefix("order/"), Range::of_prefix("cart/")];
            let users = [("shop".into(), shop), ("admin".into(), vec![Range::default()])];
            leader.parts.clients.writes.set_writable_keys(WritableKeys(users.into()));
            leader.queue("shop", Txn::of(Action::grant("cart/l", Duration::from_secs(60))));
            leader.queue("shop", attach("cart/1"));
            leader.queue("shop", attach("order/1"));
            assert_eq!(leader.finish(), 0);
            leader
        }

        fn queue(&mut self, user: &str, txn: Txn) {
            self.writes += 1;
            let op = RequestOp::Write(Op::Txn(Box::new(txn)));
            let request = Request { op, ..small_write(self.writes) };
            let Parts { clients, consensus, state, directives, now, .. } = &mut self.parts;
            let caller = Caller { requester: CLIENT, author: state.users().author(user) };
            clients.on_request(*now, caller, request, &consensus.agreement(), directives);
        }

        fn propose(&mut self) {
            let Parts { settings, clients, consensus, state, directives, now, .. } = &mut self.parts;
            let quota = QuotaLimit::configured(u64::MAX);
            let terms = BatchTerms {
                data_reserve: 0,
                stamps: consensus.time.next_stamps(state).unwrap(),
                quota: (quota, OWN),
                reply_room: ReplyRoom::new(quota, quota.bytes, u64::MAX),
                rebuilt_bytes_max: usize::MAX,
                entry_bytes: 1 << 20,
            };
            Batcher::new(settings).propose(*now, terms, state, consensus, clients, directives);
        }

        /// Runs the queued writes, and returns the number of those that were forbidden.
        fn finish(&mut self) -> usize {
            self.propose();
            self.parts.sync();
            self.parts.apply();
            let mut outcomes = self.parts.outcomes();
            outcomes.retain(|outcome| !matches!(outcome, Outcome::Done(_)));
            for outcome in &outcomes {
                let Outcome::NotDone { code: Code::Forbidden, detail, .. } = outcome else { panic!("{outcome:?}") };
                assert!(!detail.contains("staff"), "{detail}");
            }
            outcomes.len()
        }
    }

    fn attach(key: &'static str) -> Txn {
        Txn::of(Action::put_with_lease(key, "", "cart/l"))
    }

    fn revoke() -> Txn {
        Txn::of(Action::revoke("cart/l"))
    }

    #[test]
    fn revoke_needs_the_right_to_every_key() {
        for foreign in ["a", "cart0", "staff/1"] {
            let mut leader = Leader::new();
            leader.queue("admin", attach(foreign));
            assert_eq!(leader.finish(), 0);

            leader.queue("shop", revoke());
            leader.queue("shop", Txn::default().otherwise(revoke().then));
            leader.queue("stranger", revoke());
            leader.queue("shop", Txn::of(Action::KeepAlive { lease: "cart/l".into() }));
            assert_eq!((leader.finish(), leader.parts.state.keys()), (3, 3), "{foreign}");

            leader.queue("admin", revoke());
            assert_eq!((leader.finish(), leader.parts.state.keys()), (0, 0), "{foreign}");
        }
    }

    #[test]
    fn revoke_sees_attachments_that_are_not_applied() {
        for is_in_own_entry in [false, true] {
            for (key, forbidden, keys_left) in [("staff/1", 1, 3), ("cart/2", 0, 0)] {
                let mut leader = Leader::new();
                leader.queue("admin", attach(key));
                if is_in_own_entry {
                    leader.propose();
                }
                leader.queue("shop", revoke());
                assert_eq!((leader.finish(), leader.parts.state.keys()), (forbidden, keys_left), "{key}");
            }
        }
    }
}
