//! Directories whose records each test writes itself. The simulator tests whole clusters (`synod_sim::salvage`).

use super::*;
use crate::kv::testing::put_of;
use crate::kv::{Action, Command, Op, Txn, Writer};
use crate::log_marks::LogMarks;
use crate::storage::segment::{UNITS_BEGIN, segment_name};
use crate::storage::sim::SimDisk;
use crate::storage::snapshot::snapshot_name;
use crate::storage::{self, Storage, backup};
use synod_paxos::testing::ballot;
use synod_paxos::{Configuration, Member, MemberRole, Start};
use synod_proto::wire::hello::{self, cluster_id};
use synod_proto::wire::{Record, RosterEntry};

/// The incarnation of a new directory, which its seed determines.
fn incarnation_of(node: u16) -> Incarnation {
    Incarnation { generation: 1, token: fastrand::Rng::with_seed(node.into()).u64(..) }
}

fn roster() -> Vec<RosterEntry> {
    let entry =
        |node| RosterEntry { node: NodeId(node), incarnation: incarnation_of(node), base: hello::Base::default() };
    vec![entry(1), entry(2), entry(3)]
}

/// Appends each record as a unit of its own, at a new start of the node.
fn append(disk: &SimDisk, cluster: &str, node: u16, records: &[Record]) -> storage::Identity {
    let options =
        storage::Options { segment_bytes: 1 << 20, ..storage::Options::new(NodeId(node), cluster, node.into()) };
    let (mut storage, identity) = Storage::open(disk.clone(), &options).unwrap();
    storage.recover(|_| {}).unwrap();
    for record in records {
        storage.wal_mut().append(std::slice::from_ref(record)).unwrap();
        storage.wal_mut().sync().unwrap();
    }
    identity
}

fn directory_of(cluster: &str, node: u16, records: &[Record]) -> SimDisk {
    let disk = SimDisk::new(1).named(&format!("dir{node}"));
    let founded = [Record::Roster(roster()), Record::Founded];
    append(&disk, cluster, node, &[&founded, records].concat());
    disk
}

fn directory(node: u16, records: &[Record]) -> SimDisk {
    directory_of("test", node, records)
}

fn batch(slot: u64, op: Op) -> Entry {
    let command =
        Command { writer: Writer::Client { id: 7, valid_until: LogTime(1_000) }, number: slot, low: slot, op };
    // The batch has version 2, as if the entry that raised the version had been lost.
    let mut batch = body::Batch::new(LogTime(slot), Some(0), 0);
    batch.push(&command);
    batch.seal()
}

/// An entry that sets the key `slot` to `value`.
fn put(slot: u64, value: &'static str) -> Entry {
    batch(slot, put_of(slot.to_string(), value))
}

fn vote(slot: u64, round: u64, value: &'static str) -> Record {
    Record::Accepted { slot: Slot(slot), ballot: ballot(round, 1), entry: put(slot, value) }
}

fn learned(slot: u64, value: &'static str) -> Record {
    Record::Learned { slot: Slot(slot), entry: put(slot, value) }
}

fn run_with(disks: &[&SimDisk], options: &Options) -> Result<Salvaged, SalvageError> {
    let disks: Vec<SimDisk> = disks.iter().copied().cloned().collect();
    let changes = || disks.iter().map(SimDisk::changes).collect::<Vec<u64>>();
    let before = changes();
    let salvaged = salvage(&disks, options, &mut |_, _| {});
    assert_eq!(changes(), before, "no directory is changed");
    salvaged
}

fn run(disks: &[&SimDisk]) -> Salvaged {
    run_with(disks, &Options::default()).unwrap()
}

fn refusal(disks: &[&SimDisk]) -> String {
    run_with(disks, &Options::default()).unwrap_err().to_string()
}

/// The value that each slot has set, or `-`.
fn values(salvaged: &Salvaged) -> String {
    let value = |slot: u64| match salvaged.state.get(slot.to_string().as_bytes()) {
        Some(found) => String::from_utf8_lossy(&found.value).into_owned(),
        None => "-".into(),
    };
    let values: Vec<String> = (1..=salvaged.state.applied().0).map(value).collect();
    values.join(" ")
}

/// Adds a snapshot of everything that `from` holds. Returns its name.
fn add_snapshot(disk: &SimDisk, from: &SimDisk) -> String {
    let mut salvaged = run(&[from]);
    let name = snapshot_name(salvaged.state.applied());
    salvaged.write(disk.create(&name).unwrap(), &name).unwrap();
    name
}

/// Flips a bit in the first occurrence of `text` in the log.
fn damage(disk: &SimDisk, text: &str) {
    let bytes = disk.contents(&segment_name(1)).unwrap();
    let mut windows = bytes[..2 * UNITS_BEGIN as usize].windows(text.len());
    let offset = windows.position(|window| window == text.as_bytes()).unwrap();
    assert!(disk.flip_bit(&segment_name(1), offset as u64, 0));
}

#[test]
fn a_chosen_entry_wins_and_otherwise_the_vote_of_the_highest_ballot() {
    let copied = Record::Copied { slot: Slot(4), ballot: ballot(3, 1), entry: put(4, "copied") };
    let one = [vote(1, 1, "chosen"), Record::ChosenUpto(Slot(1)), vote(2, 1, "low")];
    let one = directory(1, &[&one[..], &[vote(3, 1, "old"), vote(3, 3, "high"), copied]].concat());
    let two = directory(2, &[vote(2, 2, "high"), vote(3, 2, "low"), vote(4, 2, "low")]);
    for disks in [[&one, &two], [&two, &one]] {
        let salvaged = run(&disks);
        assert_eq!(values(&salvaged), "chosen high high copied");
        assert!(salvaged.coverage.is_complete());
    }
    let alone = run(&[&one]);
    assert_eq!(values(&alone), "chosen low high copied");
    assert_eq!(alone.coverage.missing, [NodeId(2), NodeId(3)]);
    assert!(!alone.coverage.is_complete() && !run(&[&one, &one]).coverage.is_complete());
    let source = &alone.sources[0];
    assert_eq!((source.chosen_upto, source.later_entries), (Slot(1), 3));
    assert_eq!(values(&run(&[&one, &directory(3, &[learned(2, "known")])])), "chosen known high copied");
}

#[test]
fn a_gap_is_refused_until_the_operator_decides() {
    let one = directory(1, &[vote(1, 1, "a"), vote(4, 1, "d"), vote(6, 1, "f")]);
    let words = refusal(&[&one]);
    assert!(words.contains("slots 2 to 3, 5;") && words.contains("--after-gap keep"), "{words}");
    assert!(refusal(&[&one, &directory(2, &[])]).contains("none of them was acknowledged"));
    for (after_gap, expected) in [(AfterGap::Drop, "a"), (AfterGap::Keep, "a - - d - f")] {
        let options = Options { after_gap: Some(after_gap), ..Options::default() };
        let salvaged = run_with(&[&one], &options).unwrap();
        assert_eq!((values(&salvaged).as_str(), salvaged.entries_after_gap), (expected, 2));
        let far = run_with(&[&directory(1, &[vote(1, 1, "a"), vote(1 << 40, 1, "z")])], &options);
        assert_eq!(matches!(far, Err(SalvageError::GapTooLong(_))), after_gap == AfterGap::Keep);
    }
    let two = directory(2, &[learned(2, "b"), vote(3, 1, "c"), vote(5, 1, "e")]);
    assert_eq!(values(&run(&[&one, &two])), "a b c d e f");
}

#[test]
fn an_entry_that_panics_is_named_and_can_be_skipped() {
    // No leader proposes so many actions: the space for their answers underflows.
    let txn = Txn { then: vec![Action::Get { key: "k".into() }; 40_000], ..Txn::default() };
    let slot = Slot(2);
    let entry = batch(2, Op::Txn(Box::new(txn)));
    let one = directory(1, &[learned(1, "a"), Record::Learned { slot, entry }, learned(3, "c")]);
    assert!(refusal(&[&one]).contains("--skip 2"));
    let skipping = |slot| {
        let options = Options { skip: [Slot(slot)].into(), ..Options::default() };
        run_with(&[&one], &options)
    };
    assert_eq!(values(&skipping(2).unwrap()), "a - c");
    assert!(skipping(4).unwrap_err().to_string().contains("the last slot is 3"));
    add_snapshot(&one, &directory(2, &[learned(1, "a")]));
    assert!(skipping(1).unwrap_err().to_string().contains("already includes"));
}

#[test]
fn votes_before_an_installed_snapshot_are_never_applied() {
    let installed = Record::Installed { slot: Slot(2) };
    let records = [vote(1, 1, "stale"), vote(2, 1, "stale"), installed, vote(3, 2, "c")];
    let one = directory(1, &[&records[..], &[Record::ChosenUpto(Slot(3))]].concat());
    let two = directory(2, &[learned(1, "a"), learned(2, "b")]);
    let name = add_snapshot(&one, &two);
    assert_eq!(values(&run(&[&one])), "a b c");

    assert!(one.flip_bit(&name, 150, 0));
    let words = refusal(&[&one]);
    assert!(words.contains("slot 2") && words.contains("is damaged"), "{words}");
    add_snapshot(&two, &two);
    let salvaged = run(&[&one, &two]);
    assert_eq!((values(&salvaged).as_str(), salvaged.harmless_damage.len()), ("a b c", 1));
}

#[test]
fn damage_is_refused_unless_it_is_a_torn_tail_or_a_snapshot_covers_it() {
    let records = [vote(1, 1, "first"), vote(2, 1, "last")];
    let torn = directory(1, &records);
    damage(&torn, "last");
    let salvaged = run(&[&torn]);
    assert!(values(&salvaged) == "first" && salvaged.sources[0].torn_tail.is_some());

    let damaged = directory(1, &records);
    damage(&damaged, "first");
    assert!(refusal(&[&damaged]).contains("dir1/wal-0000000001.log is damaged at offset"));
    add_snapshot(&damaged, &torn);
    let salvaged = run(&[&damaged]);
    assert_eq!((values(&salvaged).as_str(), salvaged.harmless_damage.len()), ("first last", 1));
}

/// What a start does with a damaged log.
fn set_aside(disk: &SimDisk, node: u16) {
    storage::set_log_aside(disk, &storage::Options::new(NodeId(node), "test", 99)).unwrap();
}

/// Flips a bit in the first record, which is the roster.
fn damage_roster(disk: &SimDisk) {
    assert!(disk.flip_bit(&segment_name(1), u64::from(UNITS_BEGIN) + 50, 0));
}

fn met(node: u16) -> Record {
    Record::Peer { node: NodeId(node), incarnation: incarnation_of(node), start: Start::default() }
}

#[test]
fn logs_that_were_set_aside_fill_each_others_holes_and_are_no_voters() {
    let records = [vote(1, 1, "first"), vote(2, 1, "second"), vote(3, 1, "last")];
    let one = directory(1, &records);
    let two = directory(2, &records);
    damage(&one, "first");
    damage(&two, "second");
    assert!(refusal(&[&one]).contains("add --past-damage"));
    let disks = [one.clone(), two.clone()];
    let in_place = salvage_with(&disks, &Options::default(), OnDamage::ReadPast, &mut |_, _| {}).unwrap();
    set_aside(&one, 1);
    set_aside(&two, 2);
    for salvaged in [in_place, run(&[&one, &two])] {
        assert_eq!(values(&salvaged), "first second last");
        assert_eq!((salvaged.coverage.missing.len(), salvaged.damaged_logs), (3, vec!["dir1".into(), "dir2".into()]));
    }
    assert!(refusal(&[&two]).contains("no directory has slot 2"));

    // After its recovery, the new log has everything.
    append(&two, "test", 2, &[Record::Roster(roster()), Record::Founded, Record::Recovered { config: 1 }]);
    assert!(refusal(&[&two]).contains("no snapshot and no entry"));
}

#[test]
fn a_watermark_after_damage_proves_no_earlier_vote_chosen() {
    let watermark = Record::ChosenUpto(Slot(1));
    let last = vote(2, 2, "b");
    let two = directory(2, &[vote(1, 2, "chosen")]);
    for is_one_unit in [false, true] {
        let one = directory(1, &[vote(1, 1, "stale")]);
        let (mut storage, _) = Storage::open(one.clone(), &storage::Options::new(NodeId(1), "test", 1)).unwrap();
        storage.recover(|_| {}).unwrap();
        let records = [vote(1, 2, "chosen"), watermark.clone(), last.clone()];
        for unit in records.chunks(if is_one_unit { 2 } else { 1 }) {
            storage.wal_mut().append(unit).unwrap();
        }
        storage.wal_mut().sync().unwrap();
        drop(storage);
        damage(&one, "chosen");
        set_aside(&one, 1);
        assert_eq!(values(&run(&[&one, &two])), "chosen b");
    }

    // Damage before the vote, or after the watermark, takes nothing from it.
    let one = directory(1, &[vote(1, 1, "known"), watermark, vote(2, 1, "lost"), last]);
    damage(&one, "lost");
    set_aside(&one, 1);
    assert_eq!(values(&run(&[&one, &directory(2, &[vote(1, 2, "other")])])), "known b");

    let installed = directory(1, &[vote(1, 1, "stale"), Record::Installed { slot: Slot(1) }, vote(2, 2, "b")]);
    set_aside(&installed, 1);
    assert!(refusal(&[&installed]).contains("no directory has slot 1"));
}

#[test]
fn directories_without_their_rosters_must_know_a_common_node() {
    let nameless = |node, records: &[Record]| {
        let disk = directory(node, records);
        damage_roster(&disk);
        set_aside(&disk, node);
        disk
    };
    let one = nameless(1, &[met(3), vote(1, 1, "a")]);
    let two = nameless(2, &[vote(2, 1, "b")]);
    assert!(refusal(&[&one, &two]).contains("too damaged to show that dir2 belongs to the same cluster as dir1"));
    let salvaged = run(&[&one, &two, &nameless(3, &[met(2), vote(3, 1, "c")]), &nameless(4, &[])]);
    assert_eq!((values(&salvaged).as_str(), salvaged.coverage.is_complete()), ("a b c", false));
    assert_eq!(values(&run(&[&two, &directory(3, &[vote(1, 1, "a")])])), "a b");
    assert!(refusal(&[&one, &directory_of("other", 3, &[])]).contains("too damaged to show"));
}

#[test]
fn a_log_that_has_lost_its_end_adds_entries_but_is_no_voter() {
    let one = directory(1, &[]);
    let two = directory(2, &[vote(1, 1, "a")]);
    let shorter = two.contents(&segment_name(1)).unwrap();
    append(&two, "test", 2, &[vote(2, 1, "b")]);
    let (mut storage, _) = Storage::open(two.clone(), &storage::Options::new(NodeId(2), "test", 2)).unwrap();
    storage.recover(|_| {}).unwrap();
    storage.mark_synced().unwrap();
    assert!(run(&[&one, &two]).coverage.is_complete());
    two.overwrite(&segment_name(1), 0, &shorter);
    let salvaged = run(&[&one, &two]);
    assert_eq!((values(&salvaged).as_str(), salvaged.sources[1].lost_state), ("a", Some("its log has lost its end")));
    assert!(!salvaged.coverage.is_complete());
}

#[test]
fn a_log_that_is_set_aside_overwrites_no_earlier_one() {
    let disk = directory(1, &[vote(1, 1, "a")]);
    let first = [segment_name(1), "IDENTITY".into()].map(|name| disk.contents(&name).unwrap());
    for seed in [98, 99] {
        storage::set_log_aside(&disk, &storage::Options::new(NodeId(1), "test", seed)).unwrap();
    }
    let names = disk.list().unwrap();
    assert!(names.iter().all(|name| storage::is_own_name(name)), "{names:?}");
    assert!(
        first.iter().all(|bytes| names.iter().any(|name| disk.contents(name).as_ref() == Some(bytes))),
        "{names:?}"
    );
}

#[test]
fn only_the_log_that_was_set_aside_last_is_read() {
    let one = directory(1, &[vote(1, 1, "a")]);
    let earlier = directory(2, &[vote(2, 1, "foreign")]);
    set_aside(&one, 1);
    let name = format!("{}{}", segment_name(2), storage::DAMAGED_SUFFIX);
    one.create(&name).unwrap();
    one.overwrite(&name, 0, &earlier.contents(&segment_name(1)).unwrap());
    assert_eq!(values(&run(&[&one])), "a");
}

#[test]
fn a_snapshot_that_was_set_aside_is_used_if_it_can_be_read_again() {
    let one = directory(1, &[vote(2, 1, "b")]);
    let name = add_snapshot(&one, &directory(2, &[learned(1, "a")]));
    one.rename(&name, &format!("{name}{}", storage::DAMAGED_SUFFIX)).unwrap();
    assert_eq!(values(&run(&[&one])), "a b");
}

#[test]
fn directories_that_do_not_belong_together_are_refused() {
    let one = directory(1, &[learned(1, "a")]);
    let foreign = directory_of("other", 2, &[learned(1, "a"), learned(2, "b")]);
    assert!(refusal(&[&one, &foreign]).contains("dir2 belongs to a different cluster from dir1"));
    assert!(refusal(&[&one, &directory(2, &[learned(1, "b")])]).contains("have forked by slot 1"));
    assert!(refusal(&[&directory(2, &[])]).contains("no snapshot and no entry"));
    let new = SimDisk::new(1);
    assert!(refusal(&[&one, &new]).contains("IDENTITY is missing"));
    append(&new, "test", 3, &[]);
    assert!(refusal(&[&one, &new]).contains("holds no data of an initialized cluster"));
    let name = add_snapshot(&one, &foreign);
    assert!(refusal(&[&one]).contains(&format!("{name} belongs to a different cluster")));
}

#[test]
fn a_directory_that_may_lack_its_votes_adds_entries_but_is_no_voter() {
    let incarnation = Incarnation { generation: 2, token: 9 };
    let one = directory(1, &[vote(1, 1, "a")]);
    let two = directory(2, &[Record::Life(incarnation), learned(2, "b")]);
    let salvaged = run(&[&one, &two]);
    assert!(values(&salvaged) == "a b" && !salvaged.coverage.is_complete());
    append(&two, "test", 2, &[Record::Recovered { config: 1 }]);
    assert!(run(&[&one, &two]).coverage.is_complete());

    let old_copy = two.fork();
    let start: Start = append(&two, "test", 2, &[]).start();
    let node = NodeId(2);
    let seen = Record::Peer { node, incarnation, start };
    append(&one, "test", 1, &[seen]);
    assert!(run(&[&one, &two]).coverage.is_complete() && !run(&[&one, &old_copy]).coverage.is_complete());
}

/// Gives `disk` a mark of the current start of node 1, this many bytes after the end of its log in `one`.
fn add_mark(disk: &SimDisk, node: u16, one: &SimDisk, bytes: u64) {
    let identity = storage::read_only::identity(one).unwrap();
    let (mut log, _) = Storage::open(one.fork(), &storage::Options::new(NodeId(1), "test", 1)).unwrap();
    log.recover(|_| {}).unwrap();
    let position = u64::from(log.synced().unwrap()) + bytes;

    let mut marks = LogMarks::default();
    let mark = hello::LogMark { incarnation: identity.incarnation, start: identity.start(), position };
    marks.remember(NodeId(1), mark, |_| true);
    let (mut storage, _) = Storage::open(disk.clone(), &storage::Options::new(NodeId(node), "test", 1)).unwrap();
    storage.recover(|_| {}).unwrap();
    storage.set_log_marks(&marks);
    storage.mark_synced().unwrap();
}

#[test]
fn log_behind_a_mark_is_no_voter() {
    for (bytes, is_complete) in [(0, true), (1, false)] {
        let one = directory(1, &[vote(1, 1, "a"), vote(2, 1, "stale")]);
        let two = directory(2, &[vote(1, 1, "a"), vote(2, 2, "b")]);
        add_mark(&two, 2, &one, bytes);
        let salvaged = run(&[&one, &two]);
        assert_eq!((values(&salvaged).as_str(), salvaged.coverage.is_complete()), ("a b", is_complete));
    }
}

#[test]
fn vote_of_an_old_copy_replaces_no_other_entry() {
    let one = directory(1, &[vote(1, 2, "second"), Record::ChosenUpto(Slot(1))]);
    let three = directory(3, &[vote(1, 1, "first")]);
    add_mark(&three, 3, &one, 0);
    assert_eq!(values(&run(&[&one, &three])), "second", "the other vote was never chosen");

    add_mark(&three, 3, &one, 1);
    assert!(refusal(&[&three, &one]).contains("the logs of dir1 and dir3 have forked by slot 1"));
}

#[test]
fn snapshot_hides_no_fork() {
    let one = directory(1, &[learned(1, "a"), learned(2, "b")]);
    add_snapshot(&one, &one);
    assert!(refusal(&[&one, &directory(2, &[learned(1, "other")])]).contains("have forked by slot 1"));
}

#[test]
fn voters_are_counted_in_the_last_configuration_and_in_any_with_undecided_slots() {
    let member = |node: u16, role| Member {
        incarnation: (role == MemberRole::Voter).then(|| incarnation_of(node)),
        ..Member::new(NodeId(node), format!("db{node}:7001"), role)
    };
    let voters = [3, 4, 5].map(|node| member(node, MemberRole::Voter));
    let next =
        Configuration { number: 2, first: Slot(3), members: [&voters[..], &[member(6, MemberRole::Learner)]].concat() };
    let slot = Slot(1);
    let entry = body::config(ballot(1, 1), &next);
    let change = Record::Learned { slot, entry };
    let noop = body::noop(LogTime(0));
    let slot = Slot(2);
    let old = ballot(1, 1);
    let last_is_voted = Record::Accepted { slot, ballot: old, entry: noop.clone() };
    let last_is_chosen = Record::Learned { slot, entry: noop };
    let of = |node, records: &[&Record]| directory(node, &records.iter().copied().cloned().collect::<Vec<_>>());
    let counted = |disks: &[&SimDisk]| {
        let coverage = run(disks).coverage;
        (coverage.config, coverage.is_complete())
    };

    // The old voters have switched, so the new ones may have chosen anything.
    let one = of(1, &[&change, &last_is_chosen]);
    let two = of(2, &[&change]);
    assert_eq!((counted(&[&one, &two]), counted(&[&two, &of(3, &[])])), ((2, false), (1, true)));
    // The new voters do not know what the old ones have chosen in their last slot.
    let three = of(3, &[&change, &last_is_voted]);
    let four = of(4, &[&change]);
    assert_eq!(counted(&[&three, &four]), (1, false));
    let learner = of(6, &[&change, &last_is_chosen]);
    assert_eq!((counted(&[&three, &learner]), counted(&[&three, &four, &learner])), ((2, false), (2, true)));
    let sources = run(&[&four, &learner]).sources;
    let found: Vec<(u64, bool)> = sources.iter().map(|source| (source.config, source.is_voter)).collect();
    assert_eq!(found, [(1, true), (2, false)]);
}

#[test]
fn a_log_that_changes_while_it_is_read_is_refused() {
    let one = directory(1, &[vote(1, 1, "a")]);
    let write = &mut |_: &Entry, _: &State| _ = append(&one, "test", 1, &[vote(2, 1, "b")]);
    let refused = salvage(std::slice::from_ref(&one), &Options::default(), write);
    assert!(matches!(refused, Err(SalvageError::Changed(directory)) if directory == "dir1"));
}

#[test]
fn the_result_is_a_backup_of_the_cluster() {
    let one = directory(1, &[vote(1, 1, "a")]);
    let shelf = SimDisk::new(2);
    let name = add_snapshot(&shelf, &one);
    let header = backup::prove(shelf.open(&name).unwrap(), &name).unwrap().header;
    assert_eq!((header.cluster_id, header.summary.keys), (cluster_id("test", &roster()), 1));
}

#[test]
fn an_unreadable_block_is_damage_like_any_other_unless_the_error_passes() {
    let disk = directory(1, &[vote(1, 1, "first"), vote(2, 1, "last")]);
    let snapshot = add_snapshot(&disk, &disk);
    let segment = segment_name(1);
    let with = |name: &str, offset: u32, reads| {
        let copy = disk.fork();
        copy.make_unreadable(name, offset.into(), reads);
        copy
    };
    let result = |disk: SimDisk| {
        let salvaged = run(&[&disk]);
        (values(&salvaged), salvaged.harmless_damage.len())
    };
    assert_eq!(result(with(&snapshot, 0, u64::MAX)), ("first last".into(), 1));
    assert_eq!(result(with(&snapshot, 0, 10)), ("first last".into(), 0));
    assert_eq!(result(with(&segment, UNITS_BEGIN, 10)), ("first last".into(), 0));
    assert_eq!(result(with(&segment, 2 * UNITS_BEGIN, u64::MAX)), ("first last".into(), 0));
    let refused = refusal(&[&with(&segment, UNITS_BEGIN, u64::MAX)]);
    assert!(refused.contains("damaged at offset 4096 (unreadable)"), "{refused}");
}

#[test]
fn an_outage_of_the_disk_at_any_moment_is_no_damage() {
    let disk = directory(1, &[vote(1, 1, "first")]);
    add_snapshot(&disk, &disk);
    append(&disk, "test", 1, &[vote(2, 1, "second"), vote(3, 1, "last")]);
    let mut refusals = 0;
    for reads in 0.. {
        let copy = disk.fork();
        copy.fail_reads_after(reads, u64::MAX);
        let Err(error) = run_with(&[&copy], &Options::default()) else {
            break;
        };
        let text = error.to_string();
        assert!(text.contains("the error may be transient") && !text.contains("damaged"), "{reads}: {text}");
        // An outage that is over before the last look at the log.
        let copy = disk.fork();
        copy.fail_reads_after(reads, 15);
        match run_with(&[&copy], &Options::default()) {
            Ok(salvaged) => assert_eq!(salvaged.harmless_damage, [], "{reads}"),
            Err(error) => assert!(error.to_string().contains("the error may be transient"), "{reads}: {error}"),
        }
        refusals += 1;
    }
    assert!(refusals > 10, "{refusals}");
}

fn run_to(disks: &[&SimDisk], target: Target) -> Result<Salvaged, String> {
    let disks: Vec<SimDisk> = disks.iter().copied().cloned().collect();
    let salvaged = salvage_span(&disks, &Options::default(), OnDamage::Refuse, Span::UpTo(target), &mut |_, _| {});
    salvaged.map_err(|error| error.to_string())
}

/// A chosen entry with this date, which creates `count` keys in as many revisions.
fn dated(slot: u64, unix_ms: u64, count: u64) -> Record {
    let mut batch = body::Batch::new(LogTime(slot), Some(unix_ms), 0);
    for number in 1..=count {
        let writer = Writer::Client { id: slot.into(), valid_until: LogTime(1_000) };
        batch.push(&Command { writer, number, low: 1, op: put_of(format!("{slot}/{number}"), "v") });
    }
    Record::Learned { slot: Slot(slot), entry: batch.seal() }
}

#[test]
fn a_revision_inside_an_entry_is_reached_despite_a_later_snapshot() {
    let disk = directory(1, &[dated(1, 10, 3), dated(2, 20, 3)]);
    add_snapshot(&disk, &disk);
    for revision in 1..=6 {
        let mut salvaged = run_to(&[&disk], Target::Revision(revision)).unwrap();
        let output = SimDisk::new(1);
        salvaged.write(output.create("backup").unwrap(), "backup").unwrap();
        let summary = backup::prove(output.open("backup").unwrap(), "backup").unwrap().header.summary;
        assert_eq!((summary.revision, summary.keys), (revision, revision));
    }
    assert!(
        run_to(&[&disk], Target::Revision(7)).unwrap_err().ends_with("last point that can be restored is revision 6")
    );
}

#[test]
fn a_date_stops_before_the_first_later_entry() {
    let disk = directory(1, &[dated(1, 10, 1), dated(2, 30, 1), dated(3, 20, 1), dated(4, 40, 1), dated(6, 50, 1)]);
    let revision = |unix_ms| run_to(&[&disk], Target::Date(unix_ms)).ok().map(|salvaged| salvaged.state.revision());
    assert_eq!([9, 10, 29, 30, 50].map(revision), [None, Some(1), Some(1), Some(3), None]);
}

#[test]
fn a_vote_does_not_stand_in_for_a_truncated_entry() {
    let whole = directory(1, &[learned(1, "a"), learned(2, "b"), learned(3, "c")]);
    let truncated = directory(2, &[vote(2, 1, "stale"), Record::Installed { slot: Slot(3) }]);
    add_snapshot(&truncated, &whole);
    let behind = directory(3, &[learned(1, "a"), vote(2, 1, "stale")]);
    assert_eq!(values(&run_to(&[&truncated, &whole], Target::Revision(2)).unwrap()), "a b");
    let words = run_to(&[&truncated, &behind], Target::Revision(2)).unwrap_err();
    assert!(words.ends_with("are revision 1 and revision 3"), "{words}");
}
