//! The times, authors and lifetimes of changes.

use super::loader_of;
use crate::kv::data::item::Item;
use crate::kv::testing::{UNIX_MS, del, put};
use crate::kv::*;
use std::time::Duration;
use synod_paxos::LogTime;
use synod_proto::versions::Capability;

const SECOND: Duration = Duration::from_secs(1);

fn state_of(capability: Capability) -> State {
    let mut state = State::new();
    state.raise_version(capability.version());
    state.set_history_budget(HISTORY_BYTES);
    state
}

/// Applies a write of `user`, this many milliseconds after the beginning by both clocks.
fn write(state: &mut State, ms: u64, user: &str, op: Op) {
    let slot = state.applied().next();
    let writer = Writer::Client { id: 1, valid_until: LogTime(60_000) };
    let commands = vec![Command { writer, number: slot.0, low: slot.0, op }];
    let authors = vec![state.author(user)];
    let content = EntryContent::Authored { unix_ms: UNIX_MS + ms, commands, authors };
    state.apply_entry(slot, LogTime(ms), &content, &mut Vec::new());
}

fn txn<const N: usize>(actions: [Action; N]) -> Op {
    Op::Txn(Box::new(Txn::default().then(actions)))
}

fn history(state: &mut State) -> Vec<DetailedTransition> {
    state.link_history(usize::MAX);
    let changes = state.past_changes(state.oldest_revision()).unwrap();
    changes.map(|change| state.step(change, true).unwrap().into_change().detailed_transition().unwrap()).collect()
}

fn words(details: &Details) -> String {
    let words =
        |it: &Provenance| format!("{} {} {}", it.unix_ms - UNIX_MS, it.user.as_deref().unwrap_or("-"), it.cause.name());
    details.provenance.as_ref().map_or("none".into(), words)
}

fn of_keys(state: &State) -> Vec<String> {
    let page = state.query(&Query::Range(Range::default().with_details()), state.log_time());
    page.entries.iter().map(|entry| words(&entry.split_details().unwrap().0)).collect()
}

#[test]
fn each_change_names_its_time_user_and_cause_and_no_time_falls() {
    let mut state = state_of(Capability::Details);
    write(&mut state, 100, "ann", txn([Action::put_with_ttl("a", "", SECOND), Action::grant("l", 2 * SECOND)]));
    write(&mut state, 50, "bob", txn([Action::put_with_lease("b", "", "l"), Action::grant("m", 9 * SECOND)]));
    write(&mut state, 200, "", txn([Action::put_with_lease("c", "", "m")]));
    write(&mut state, 3_000, "ann", txn([Action::revoke("m"), Action::put("d", "")]));
    write(&mut state, 3_001, "bob", del("d"));
    let history = history(&mut state);
    assert_eq!(
        Vec::from_iter(history.iter().map(|change| words(&change.details))),
        [
            "100 ann write",
            "100 bob write",
            "200 - write",
            "3000 - expiry",
            "3000 - lease_end",
            "3000 ann lease_end",
            "3000 ann write",
            "3001 bob write"
        ]
    );
    assert_eq!(words(&history[3].previous), "100 ann write");
}

#[test]
fn an_old_value_keeps_its_expiry_and_its_lease_even_if_the_id_is_granted_again() {
    let mut state = state_of(Capability::Details);
    let grants = txn([Action::grant("l", 9 * SECOND), Action::grant("m", 9 * SECOND)]);
    write(&mut state, 0, "", grants);
    let puts = [
        Action::put_with_ttl("a", "", 5 * SECOND),
        Action::put_with_lease("b", "", "l"),
        Action::put_with_lease("c", "", "m"),
        Action::put("d", ""),
    ];
    write(&mut state, 100, "", txn(puts));
    write(&mut state, 200, "", txn(["a", "b", "c", "d"].map(Action::del)));
    write(&mut state, 300, "", txn([Action::revoke("m")]));
    write(&mut state, 400, "", txn([Action::grant("m", SECOND)]));
    assert_eq!(
        Vec::from_iter(history(&mut state).into_iter().filter_map(|change| change.previous.expires)),
        [
            Expires::At(UNIX_MS + 5_100),
            Expires::WithLease("l".into()),
            Expires::WithEndedLease("m".into()),
            Expires::Never
        ]
    );
    let page = state.query(&Query::Range(Range::default().with_details()).at(1), LogTime(1_000));
    assert_eq!(Vec::from_iter(page.entries.iter().map(|it| it.ttl_ms)), [Some(4_100), Some(8_000), Some(0), None]);
}

#[test]
fn a_time_has_the_revision_of_the_last_change_up_to_it_as_far_as_that_is_known() {
    let mut state = state_of(Capability::Details);
    for ms in [100, 200, 200, 300] {
        write(&mut state, ms, "", put("k", "v"));
    }
    let at = |state: &State| [99, 100, 199, 200, 300, 999].map(|ms| state.revision_at(UNIX_MS + ms).ok());
    assert_eq!(at(&state), [0, 1, 1, 3, 4, 4].map(Some));
    state.set_history_budget(0);
    assert_eq!(at(&state), [None, None, None, None, Some(4), Some(4)]);

    let mut state = state_of(Capability::History);
    write(&mut state, 100, "ann", put("old", "v"));
    state.raise_version(Capability::Details.version());
    write(&mut state, 200, "ann", put("young", "v"));
    assert_eq!([199, 200].map(|ms| state.revision_at(UNIX_MS + ms)), [Err(NoRevision::Untimed), Ok(2)]);
    assert_eq!(of_keys(&state), ["none", "200 ann write"]);
}

#[test]
fn a_snapshot_has_the_marks_of_its_slot_and_the_time_of_the_last_change() {
    let mut state = state_of(Capability::History);
    write(&mut state, 100, "", put("b", "v"));
    state.raise_version(Capability::Details.version());
    write(&mut state, 200, "ann", txn(["a", "c", "d"].map(|key| Action::put(key, "v"))));
    write(&mut state, 300, "bob", del("d"));
    let summary = state.begin_snapshot();
    write(&mut state, 250, "bob", put("c", "w"));
    let load = loader_of(&mut state, summary);
    let mut loaded = load(|_| true).unwrap();
    assert_eq!(of_keys(&loaded), ["200 ann write", "none", "200 ann write"]);
    assert_eq!([299, 300].map(|ms| loaded.revision_at(UNIX_MS + ms)), [Err(NoRevision::Compacted), Ok(3)]);
    write(&mut loaded, 250, "bob", put("c", "w"));
    assert_eq!((loaded.summary(), &*of_keys(&loaded)[2]), (state.summary(), "300 bob write"));
    assert!(load(|item| !matches!(item, Item::Mark(_))).is_none());
    assert!(load(|item| !matches!(item, Item::LastChange { .. })).is_none());
}
