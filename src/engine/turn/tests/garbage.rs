//! The memory of a large collection is freed over many turns.

use super::*;
use crate::kv::Ttl;
use crate::kv::elements::Load;
use crate::kv::testing::del;
use std::num::NonZeroU64;

const PART_ELEMENTS: u32 = 4_000;

/// Runs turns until the write is applied.
fn write(turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, number: u64, op: Op) {
    let request = numbered(number, RequestOp::Write(op));
    env.arrivals.push_back(vec![request]);
    let reply = format!("reply {number} done");
    let until = env.now + Duration::from_secs(1);
    while !env.lines.contains(&reply) {
        turn.run(env).unwrap();
        assert!(env.now < until, "{:#?}", env.lines);
    }
}

#[test]
fn each_turn_frees_for_a_limited_time_and_an_idle_node_pauses_in_between() {
    let (mut turn, mut env) = one_leader(&SimDisk::new(1));
    for part in 0..50 {
        let numbers = part * PART_ELEMENTS..(part + 1) * PART_ELEMENTS;
        let load = Load {
            key: "k".into(),
            kind: 7,
            continues: if part > 0 { NonZeroU64::new(turn.machine().state().revision()) } else { None },
            if_absent: false,
            ttl: Ttl::Never,
            elements: numbers.map(|number| (format!("{number:06}").into(), Bytes::new())).collect(),
        };
        write(&mut turn, &mut env, u64::from(part) + 1, Op::Load(load.into()));
    }

    // Without a budget for ended collections, the node does not keep this one.
    turn.machine.change_limits(|settings| settings.history_bytes = 0);
    write(&mut turn, &mut env, 51, del("k"));

    let mut turns = 0;
    while turn.has_garbage {
        let began = env.now;
        turn.run(&mut env).unwrap();
        let wait = env.waits.last().unwrap().expect("the node wakes by itself");
        assert!(wait > FREE_PAUSE / 2 && wait <= FREE_PAUSE, "{wait:?}");
        assert!(env.now.since(began) < wait + 2 * FREE_TIME);
        turns += 1;
        assert!(turns < 100, "a turn takes many steps");
    }
    assert!(turns > 2, "{turns} turns");
}
