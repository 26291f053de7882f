//! A chain at each distance from the end of its configuration, applied to a state. `tests/sim/mod.rs` has whole clusters.

use bytes::Bytes;
use synod_engine::kv::testing::{UNIX_MS, put};
use synod_engine::kv::{Command, EntryContent, Stamp, State, Writer};
use synod_paxos::testing::ballot;
use synod_paxos::{Configuration, Entry, Incarnation, LogTime, Member, MemberRole, NodeId, Slot};
use synod_proto::wire::body::{self, Batch};

/// The slots of the chain. The version, a barrier and the next configuration come before it.
const FIRST: u64 = 4;
const LAST: u64 = 6;

/// The log up to the end of the chain, or of configuration 1 if that comes first.
fn log(switch: Slot) -> Vec<Entry> {
    let ballot = ballot(1, 1);
    let stamp = Stamp { time: LogTime(5), ballot, latest_unix_ms: UNIX_MS };
    let voter = Member::new(NodeId(1), "db1:7001".into(), MemberRole::Voter);
    let members = vec![Member { incarnation: Some(Incarnation { generation: 1, token: 1 }), ..voter }];
    let next = Configuration { number: 2, first: switch, members };
    let mut batch = Batch::new(stamp, Some(UNIX_MS), 0);
    let writer = Writer::Client { id: 1, valid_until: LogTime(100) };
    batch.push(&Command { writer, number: 1, low: 1, op: put("k", "v") });
    let mut log = vec![body::version(LogTime(1), 4), body::stamped_noop(stamp, UNIX_MS), body::config(ballot, &next)];
    log.extend(body::split(&batch.seal(), ballot, Slot(FIRST), 32));
    assert_eq!(log.len() as u64, LAST);
    log.truncate(switch.prev().0 as usize);
    log
}

fn after(entries: &[Entry]) -> State {
    let mut state = State::new();
    for entry in entries {
        let entry = state.complete_chain(entry).expect("the parts hold a batch").unwrap_or(entry.clone());
        let (stamp, content): (_, EntryContent<Bytes>) = body::decode(&entry).expect("a valid entry");
        state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    }
    state
}

#[test]
fn a_chain_applies_only_if_it_ends_within_its_configuration_and_never_delays_the_switch() {
    for switch in FIRST + 1..=LAST + 3 {
        let log = log(Slot(switch));
        for applied in FIRST..=log.len() as u64 {
            let mut state = after(&log[..applied as usize]);
            let has_switched = applied + 1 == switch;
            let is_whole = applied == LAST;
            let snapshot = if has_switched || is_whole { applied } else { FIRST - 1 };
            assert_eq!(
                (state.configurations().current().is_some(), state.get(b"k").is_some(), state.begin_snapshot().slot),
                (has_switched, is_whole, Slot(snapshot)),
                "slot {applied} is applied, and configuration 2 begins in slot {switch}"
            );
        }
    }
}
