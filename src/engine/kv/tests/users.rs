//! The owners of sessions and clients, and the sums of each user.

use super::loader_of;
use crate::kv::clients::replies::REPLY_OVERHEAD_BYTES;
use crate::kv::data::item::Item;
use crate::kv::testing::put;
use crate::kv::{Command, EntryContent, Held, Op, SessionRef, State, UserNumber, Writer};
use synod_paxos::LogTime;

const ANN: UserNumber = UserNumber(1);
const BOB: UserNumber = UserNumber(2);

fn apply(state: &mut State, user: &str, command: Command) {
    let content = EntryContent::Authored { unix_ms: 0, commands: vec![command], authors: vec![state.author(user)] };
    state.apply_entry(state.applied().next(), LogTime(1), &content, &mut Vec::new());
}

fn write(id: u128, number: u64, low: u64) -> Command {
    let valid_until = LogTime(1_000);
    let writer = if low == 0 {
        Writer::Keyed { id, valid_until }
    } else {
        Writer::Client { id, valid_until }
    };
    Command { writer, number, low, op: put("k", "a") }
}

fn held(replies: u64, records: u64) -> Held {
    Held { bytes: replies * REPLY_OVERHEAD_BYTES as u64, records }
}

/// Ann has a client with two replies and an idempotency key. Bob has a session with one reply.
fn used() -> State {
    let mut state = State::new();
    for (id, number, low) in [(1, 1, 1), (1, 2, 1), (1, 2, 1), (2, 77, 0)] {
        apply(&mut state, "ann", write(id, number, low));
    }
    let writer = SessionRef { id: 3, opened: state.applied().next() }.into();
    apply(&mut state, "bob", Command { writer, number: 0, low: 0, op: Op::Open });
    apply(&mut state, "bob", Command { writer, ..write(3, 1, 1) });
    state
}

#[test]
fn a_record_counts_for_the_author_of_its_last_write_until_it_expires() {
    let mut state = used();
    let sums = |state: &State| [ANN, BOB].map(|user| state.held_by(user));
    assert_eq!(sums(&state), [held(3, 2), held(1, 0)]);
    apply(&mut state, "bob", write(1, 2, 2));
    assert_eq!(sums(&state), [held(2, 2), held(1, 0)], "a repeat only drops the replies below its low mark");
    apply(&mut state, "bob", write(1, 3, 2));
    assert_eq!(sums(&state), [held(1, 1), held(3, 1)]);
    state.apply::<&[u8]>(state.applied().next(), LogTime(3_600_000), &[], &mut Vec::new());
    assert_eq!((sums(&state), state.clients().content()), ([Held::default(); 2], 0));
}

#[test]
fn a_snapshot_has_the_users_and_owners_of_its_slot() {
    let mut state = used();
    let summary = state.begin_snapshot();
    apply(&mut state, "cy", write(1, 3, 3));
    let load = loader_of(&mut state, summary);
    let mut loaded = load(|_| true).unwrap();
    assert_eq!([ANN, BOB].map(|user| loaded.held_by(user)), [held(3, 2), held(1, 0)]);
    apply(&mut loaded, "cy", write(1, 3, 3));
    assert_eq!(loaded.summary(), state.summary());
    assert!(load(|item| !matches!(item, Item::Owner(_))).is_none());
    assert!(load(|item| !matches!(item, Item::User { .. })).is_none());
}
