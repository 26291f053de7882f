//! Tests of the checker's records: what a node that has lost its durable state may do, and how large a directory may be.

use super::*;
use synod_engine::snapshots::SnapshotInfo;
use synod_paxos::LogTime;

const NODE: NodeId = NodeId(2);

fn life(generation: u32) -> Record {
    let token = u64::from(generation) << 8;
    Record::Life(Incarnation { generation, token })
}

/// Makes these records durable.
fn syncs(checks: &mut Checks, records: &[Record]) {
    checks.on_append(NODE, records);
    checks.on_sync(NODE).expect("these break no rule");
}

#[test]
fn lost_state_is_back_once_a_new_incarnation_has_recovered() {
    let mut checks = Checks::new(3);
    assert!(!checks.has_lost_state(NODE));
    for generation in 2..4 {
        checks.on_disk_loss(NODE);
        syncs(&mut checks, &[life(generation)]);
        assert!(checks.has_lost_state(NODE), "life {generation} has begun, and not recovered");
        let restarted = checks.on_restart(NODE, Slot::ZERO, &[life(generation)]);
        restarted.expect("all is there");
        syncs(&mut checks, &[Record::Recovered { config: 1 }]);
        assert!(!checks.has_lost_state(NODE), "life {generation} has recovered");
    }
}

/// An old copy may hold the record that an earlier incarnation has recovered. It must not count as a recovery of the
/// present one, or no quorum with durable state would be left.
#[test]
fn the_recovery_of_an_earlier_incarnation_in_an_old_copy_does_not_count() {
    let mut checks = Checks::new(3);
    let second = [life(2), Record::Recovered { config: 1 }];
    checks.on_disk_loss(NODE);
    syncs(&mut checks, &second);
    syncs(&mut checks, &second); // carried along
    assert!(!checks.has_lost_state(NODE));

    checks.on_disk_loss(NODE);
    checks.on_restart(NODE, Slot::ZERO, &second).expect("nothing is expected of an old copy");
    syncs(&mut checks, &second);
    assert!(checks.has_lost_state(NODE), "it has lost what came after the copy");

    syncs(&mut checks, &[life(3)]);
    assert!(checks.has_lost_state(NODE));
    syncs(&mut checks, &[Record::Recovered { config: 1 }]);
    assert!(!checks.has_lost_state(NODE));
}

#[test]
fn a_node_with_an_old_copy_may_campaign_at_a_used_ballot_but_not_lead_at_it() {
    let mut checks = Checks::new(3);
    let ballot = Ballot { round: 7, node: NODE };
    syncs(&mut checks, &[Record::Used(ballot)]);
    checks.proposed.insert((Slot(1), ballot), 0);
    checks.on_append(NODE, &[Record::Used(ballot)]);
    assert_eq!(checks.on_sync(NODE).expect_err("its disk is intact").rule, "use-ballots-once");

    checks.on_disk_loss(NODE);
    checks.on_append(NODE, &[Record::Used(ballot)]);
    assert_eq!(checks.on_sync(NODE).expect_err("it knows that its directory is empty").rule, "use-ballots-once");

    checks.on_old_copy(NODE, None);
    checks.on_restart(NODE, Slot::ZERO, &[]).expect("nothing is expected of an old copy");
    syncs(&mut checks, &[Record::Used(ballot)]);
    let entry = body::noop(LogTime(0));
    let proposal = checks.check_proposal(NODE, Slot(2), ballot, &entry);
    assert_eq!(proposal.expect_err("it has led at this ballot").rule, "use-ballots-once");
}

/// Segment size and log growth between two snapshots, both small.
const SEGMENT_BYTES: u64 = 1 << 14;
const SNAPSHOT_BYTES: u64 = 1 << 11;

fn kept(slots: [u64; 2]) -> [SnapshotInfo; 2] {
    slots.map(|slot| SnapshotInfo { slot: Slot(slot), revision: 0, bytes: 1_000, content: 0, at: None })
}

/// The largest allowed directory with snapshots of these slots.
fn most(checks: &Checks, slots: [u64; 2]) -> u64 {
    checks.directory_bytes_max(NODE, &kept(slots), SEGMENT_BYTES, SNAPSHOT_BYTES)
}

fn votes(checks: &mut Checks, slots: impl Iterator<Item = u64>) {
    for slot in slots.map(Slot) {
        let ballot = Ballot { round: 4, node: NODE };
        let entry = body::noop(LogTime::default());
        checks.on_append(NODE, &[Record::Accepted { slot, ballot, entry }]);
    }
}

fn learns(checks: &mut Checks, slot: u64) {
    let slot = Slot(slot);
    let entry = body::noop(LogTime::default());
    checks.on_append(NODE, &[Record::Learned { slot, entry }]);
}

fn applies(checks: &mut Checks, slot: u64) {
    let disk = checks.disk_mut(NODE);
    disk.log_growth.on_apply(Slot(slot), disk.written);
}

/// A node that installs a snapshot can accept hundreds of slots above it meanwhile.
#[test]
fn votes_that_a_lagging_node_accepts_may_stay_in_its_log() {
    let mut checks = Checks::new(5);
    let least = most(&checks, [519, 507]);
    votes(&mut checks, 520..920);
    let written = checks.disk_mut(NODE).written;
    assert!(most(&checks, [519, 507]) >= least + written);
    applies(&mut checks, 919);
    assert!(most(&checks, [919, 519]) >= least + written, "the older needs them");
    assert_eq!(most(&checks, [930, 919]), least, "the older stands for them");
}

/// A node may vote for two slots far ahead, and then learn the slots before them one by one, with a snapshot every few
/// slots. The log must keep everything after the two votes.
#[test]
fn slots_that_a_node_learns_after_votes_far_ahead_may_stay_in_its_log() {
    let mut checks = Checks::new(5);
    applies(&mut checks, 445);
    let least = most(&checks, [445, 440]);
    let begun = checks.disk_mut(NODE).written;
    votes(&mut checks, 524..526);
    for slot in 446..524 {
        learns(&mut checks, slot);
        applies(&mut checks, slot);
        let behind = checks.disk_mut(NODE).written - begun;
        let older = slot - 7;
        assert!(most(&checks, [slot, older]) >= least + behind, "has applied up to {slot}");
    }
    applies(&mut checks, 525);
    let behind = checks.disk_mut(NODE).written - begun;
    assert!(most(&checks, [521, 514]) >= least + behind, "no snapshot stands for the votes");
    assert_eq!(most(&checks, [530, 525]), least, "the older stands for them");
}

#[test]
fn slots_that_an_old_copy_learns_after_its_votes_may_stay_in_its_log() {
    let mut checks = Checks::new(5);
    let least = most(&checks, [445, 440]);
    checks.on_disk_loss(NODE);
    checks.chosen_upto = Slot(445);
    let copied = [524, 525].map(|slot| Record::Accepted {
        slot: Slot(slot),
        ballot: Ballot { round: 4, node: NODE },
        entry: body::noop(LogTime::default()),
    });
    assert_eq!(checks.on_restart(NODE, Slot(445), &copied), Ok(()));
    applies(&mut checks, 445);
    let begun = checks.disk_mut(NODE).written;
    for slot in 446..524 {
        learns(&mut checks, slot);
        applies(&mut checks, slot);
    }
    let behind = checks.disk_mut(NODE).written - begun;
    assert!(most(&checks, [523, 516]) >= least + behind);
}

#[test]
fn the_log_of_a_node_that_keeps_up_does_not_grow_with_time() {
    let mut checks = Checks::new(5);
    let least = most(&checks, [2, 1]);
    for slot in 1..10_000 {
        votes(&mut checks, slot + 4..slot + 5); // some are always under way
        applies(&mut checks, slot);
    }
    let written = checks.disk_mut(NODE).written;
    for slots in [[9_990, 9_980], [20, 10]] {
        let most = most(&checks, slots);
        assert!(most < least + 2_000, "{most} B of {least} B are allowed");
        assert!(most < written, "all that it wrote would be noticed");
    }
}

/// Three voters. n1 and [`NODE`] have chosen slot 1 at each of these ballots, and `NODE` has then lost its disk.
fn with_a_lost_vote(ballots: &[Ballot]) -> Checks {
    let mut checks = Checks::new(3);
    let entry = body::noop(LogTime(0));
    for (ballot, node) in ballots.iter().flat_map(|ballot| [(*ballot, NodeId(1)), (*ballot, NODE)]) {
        checks.on_append(node, &[Record::Accepted { slot: Slot(1), ballot, entry: entry.clone() }]);
        checks.on_sync(node).expect("a vote breaks no rule");
    }
    checks.on_disk_loss(NODE);
    syncs(&mut checks, &[life(2)]);
    checks
}

#[test]
fn recovery_must_restore_a_chosen_entry_at_its_ballot_or_as_chosen() {
    let slot = Slot(1);
    let entry = body::noop(LogTime(0));
    let [lower, chosen_at] = [1, 2].map(|round| Ballot { round, node: NodeId(1) });
    let copy = |ballot| Record::Copied { slot, ballot, entry: entry.clone() };
    let learned = Record::Learned { slot, entry: entry.clone() };
    let other_entry = Record::Copied { slot, ballot: chosen_at, entry: body::noop(LogTime(1)) };
    for (records, is_enough) in [
        (vec![], false),
        (vec![copy(lower)], false),
        (vec![other_entry], false),
        (vec![Record::ChosenUpto(slot)], false),
        (vec![copy(chosen_at)], true),
        (vec![copy(lower), Record::ChosenUpto(slot)], true),
        (vec![learned, copy(lower)], true),
        (vec![Record::Installed { slot }], true),
    ] {
        for (ignored, rule) in
            [("", "recovered-disk-has-chosen"), ("recovered-disk-has-chosen", "every-quorum-has-chosen")]
        {
            let mut checks = with_a_lost_vote(&[lower, chosen_at]).ignoring(&[ignored.into()].into());
            syncs(&mut checks, &records);
            checks.on_append(NODE, &[Record::Recovered { config: 1 }]);
            let broken = checks.on_sync(NODE).err().map(|violation| violation.rule);
            assert_eq!(broken, (!is_enough).then_some(rule), "{records:?}");
        }
    }
}

#[test]
fn a_vote_for_another_entry_must_not_leave_a_quorum_without_the_chosen_one() {
    let mut checks = with_a_lost_vote(&[Ballot { round: 1, node: NodeId(1) }]);
    let ballot = Ballot { round: 2, node: NodeId(3) };
    let entry = body::noop(LogTime(1));
    checks.on_append(NodeId(1), &[Record::Accepted { slot: Slot(1), ballot, entry }]);
    assert_eq!(checks.on_sync(NodeId(1)).expect_err("n1 and n3 lack it").rule, "every-quorum-has-chosen");
}
