//! When the checker considers flipped bits overlooked by the scrub.

use super::super::checks::Checks;
use super::*;
use crate::report::transcript::Transcript;
use synod_engine::env::Environment;
use synod_engine::event::Event;
use synod_engine::machine::{DamageFinding, Note};

/// A cluster of one, with a scrub that pauses for a millisecond.
fn started() -> SimNode {
    let pace = Pace { bytes_per_second: 1 << 22, rest: Duration::from_millis(1) };
    let clock = Clock::new(Time::ZERO, Time::ZERO, 0);
    let settings = Settings::new(NodeId(1), vec![NodeId(1)]);
    let segment_bytes = 1 << 14;
    let snapshot_bytes = 1 << 11;
    let mut node = SimNode::new(settings, segment_bytes, snapshot_bytes, pace, clock, clock, SimDisk::new(1));
    let shared = Shared::new(Checks::new(1), Transcript::default());
    assert_eq!(node.start(Time::ZERO, 1, &shared), Ok(None));
    node
}

fn passes(node: &SimNode) -> u64 {
    node.scrub_passes()
}

/// Runs the node until its scrub has completed two more passes.
fn scrub_twice(node: &mut SimNode) {
    let last = passes(node) + 2;
    while passes(node) < last {
        let next = node.next_turn().expect("the scrub wants its turn");
        assert_eq!(node.run_turn(next), Ok(None));
    }
}

/// A bit of the file has just flipped.
fn rot_in(name: &str, node: &SimNode) -> FlippedBit {
    FlippedBit { name: name.into(), offset: 7, byte: Some(1), passes: passes(node) }
}

fn finding_in(name: &str) -> DamageFinding {
    DamageFinding { file: format!("n1/{name}"), offset: 0, kind: "snapshot_block", what: "a block".into() }
}

/// The node reports this, and ends a turn.
fn tell(node: &mut SimNode, note: Note) {
    let env = &mut node.process.as_mut().expect("it runs").env;
    env.event(Time::ZERO, Event::Note(note));
    let next = node.next_turn().expect("the scrub wants its turn");
    assert_eq!(node.run_turn(next), Ok(None));
}

/// A scrub may find damage in a snapshot while the next one is being written. The same turn then repairs it, and the
/// damaged file is still there until the next turn.
#[test]
fn damage_that_is_found_and_repaired_in_one_turn_counts_as_found() {
    let mut node = started();
    let name = "snap-00000000000000000244.snap".to_string();
    node.flipped_bit = Some(rot_in(&name, &node));
    assert_eq!(node.check_scrub(), Ok(()), "nobody has looked yet");
    scrub_twice(&mut node);
    let overlooked = node.check_scrub().expect_err("it was not told");
    assert_eq!(overlooked.rule, "scrub-finds-damage");

    tell(&mut node, Note::DamageFound(finding_in(&name)));
    assert_eq!(node.check_scrub(), Ok(()), "told, and repaired already");

    scrub_twice(&mut node);
    assert!(node.check_scrub().is_err(), "what is repaired is there no more");
}

/// The snapshot that replaces a damaged one may be delayed for lack of space. The damaged file is still there until the
/// turn after it.
#[test]
fn damage_that_is_repaired_long_after_it_was_found_counts_as_found() {
    let mut node = started();
    let name = "snap-00000000000000000001.snap".to_string();
    node.flipped_bit = Some(rot_in(&name, &node));
    let finding = finding_in(&name);
    tell(&mut node, Note::DamageFound(finding.clone()));
    scrub_twice(&mut node);
    let DamageFinding { file, offset, .. } = finding;
    tell(&mut node, Note::DamageRepaired { file, offset });
    assert_eq!(node.check_scrub(), Ok(()), "it is about to go");

    scrub_twice(&mut node);
    assert!(node.check_scrub().is_err(), "what is repaired is there no more");
}
