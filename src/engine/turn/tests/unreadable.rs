//! A node on a file system with checksums and copy-on-write: blocks that cannot be read, and overwrites that need space.

use super::repairs::{assert_all_there, with_values};
use super::*;
use crate::recover::{RecoverError, recover};
use crate::snapshots::transfer::Remote;
use crate::storage::StorageError;
use crate::storage::snapshot::snapshot_name;
use crate::storage::unreadable::{Probe, damage, probe};
use crate::turn::file_work::Read;
use synod_proto::wire::Transfer;

const SEGMENT: &str = "wal-0000000001.log";
const FOR_GOOD: u64 = u64::MAX;

/// A leader with some values, and a snapshot of them.
struct Leader {
    disk: SimDisk,
    turn: Turn<SimDisk>,
    env: RecordingEnvironment,
    slot: Slot,
}

impl Leader {
    fn new() -> Leader {
        let disk = SimDisk::new(1);
        let (mut turn, env) = with_values(&disk);
        turn.snapshots.request();
        let slot = turn.machine().state().applied();
        let mut leader = Leader { disk, turn, env, slot };
        leader.run_until(|leader| leader.turn.snapshots.kept_slots() == [slot] && !leader.turn.snapshots.is_busy());
        leader
    }

    /// A block of each kind of file that holds data.
    fn blocks(&self) -> [(String, u64); 3] {
        [(SEGMENT.into(), 4096), (snapshot_name(self.slot), 0), ("IDENTITY".into(), 0)]
    }

    fn run_until(&mut self, is_done: impl Fn(&Leader) -> bool) {
        let until = self.env.now + Duration::from_secs(60);
        while !is_done(self) {
            self.turn.run(&mut self.env).unwrap();
            assert!(self.env.now < until, "{:#?}", self.env.lines);
        }
        assert_eq!(self.disk.paused(), Duration::ZERO, "the loop never waits for a block");
    }

    fn run_for(&mut self, seconds: u64) {
        let until = self.env.now + Duration::from_secs(seconds);
        self.run_until(|leader| leader.env.now >= until);
    }

    fn scrub(&mut self) {
        let passes = self.turn.scrub.view().passes;
        self.env.requests.push(TurnInput::Scrub);
        self.run_until(|leader| leader.turn.scrub.view().passes > passes && !leader.turn.scrub.has_suspect());
    }

    fn files(&self) -> Vec<String> {
        let mut names = self.disk.list().unwrap();
        names.retain(|name| name == SEGMENT || name.contains("snap") || name.contains("damaged"));
        names
    }

    fn ask_for_piece(&mut self, client: u64, offset: u64) {
        let from = Remote::Client(client);
        let slot = self.slot;
        let length = 100;
        let transfer = Transfer::Ask { slot, offset, length };
        self.env.requests.push(TurnInput::Transfer { from, transfer });
    }

    fn pieces_for(&self, client: u64) -> usize {
        let piece = format!("hand {client} SNAPSHOT_CHUNK");
        self.env.lines.iter().filter(|line| line.starts_with(&piece)).count()
    }

    fn has_found_damage(&self) -> bool {
        self.turn.snapshots.damage().found() > 0
    }
}

#[test]
fn a_running_node_replaces_a_file_with_an_unreadable_block_before_it_ends() {
    for place in 0..3 {
        let mut leader = Leader::new();
        let (name, offset) = leader.blocks()[place].clone();
        leader.disk.make_unreadable(&name, offset, FOR_GOOD);
        leader.env.requests.push(TurnInput::Scrub);
        leader.run_until(|leader| leader.turn.scrub.has_suspect());
        leader.turn.finish(&mut leader.env).unwrap();
        assert!(leader.has_found_damage() && !leader.disk.is_unreadable(&name, offset), "{name}");
        leader.disk.crash();
        assert_all_there(&leader.disk);
    }
}

#[test]
fn a_running_node_gives_up_no_file_for_an_error_that_passes() {
    let mut leader = Leader::new();
    let files = leader.files();
    for (name, offset) in leader.blocks() {
        leader.disk.make_unreadable(&name, offset, 10);
        leader.scrub();
        assert!(!leader.disk.is_unreadable(&name, offset), "{name} was read often enough");
    }
    leader.disk.fail_all_reads(FOR_GOOD);
    leader.run_for(30);
    assert!(leader.turn.scrub.has_suspect());
    leader.disk.fail_all_reads(0);
    leader.scrub();
    assert_eq!((leader.files(), leader.has_found_damage()), (files, false));
}

#[test]
fn the_scrub_returns_to_what_it_skipped_for_an_error_that_passed() {
    let mut leader = Leader::new();
    leader.disk.flip_bit(SEGMENT, 4396, 2);
    leader.disk.make_unreadable(SEGMENT, 0, 3);
    leader.scrub();
    assert!(leader.has_found_damage());
}

#[test]
fn a_read_for_a_peer_or_a_backup_that_meets_an_unreadable_block_does_not_end_the_node() {
    for (place, reads) in [(0, 5), (0, FOR_GOOD), (1, 5), (1, FOR_GOOD)] {
        let mut leader = Leader::new();
        let (name, offset) = leader.blocks()[place].clone();
        let slot = leader.slot;
        leader.disk.make_unreadable(&name, offset, reads);
        let to = NodeId(2);
        let first = Slot(1);
        let last = slot;
        let bytes_max = 1 << 20;
        match place {
            0 => leader.turn.reads.push(0, Read::Chosen { to, first, last, bytes_max }),
            _ => leader.ask_for_piece(5, 7),
        }
        leader.run_for(5);
        assert_eq!(leader.turn.scrub.view().passes, 0, "the scrub has not found it");
        assert_eq!(leader.has_found_damage(), reads == FOR_GOOD, "{name}");
        assert!(!leader.disk.is_unreadable(&name, offset), "{name}");
        assert_eq!(leader.pieces_for(5), place, "a backup asks only once");
    }
}

#[test]
fn requests_of_a_backup_wait_in_order_for_an_outage_but_not_for_ever() {
    let mut leader = Leader::new();
    leader.disk.make_unreadable(&snapshot_name(leader.slot), 0, 2);
    leader.ask_for_piece(5, 7);
    leader.ask_for_piece(5, 8);
    leader.ask_for_piece(5, 9);
    leader.run_until(|leader| leader.pieces_for(5) > 0);
    assert_eq!(leader.pieces_for(5), 3, "none overtakes the first");

    leader.disk.fail_all_reads(FOR_GOOD);
    leader.ask_for_piece(6, 7);
    leader.run_for(40);
    leader.ask_for_piece(7, 7);
    leader.run_for(40);
    leader.disk.fail_all_reads(0);
    leader.run_for(1);
    assert_eq!((leader.pieces_for(6), leader.pieces_for(7)), (0, 1));
}

#[test]
fn an_acceptor_that_restarts_during_an_outage_reports_no_damage() {
    let mut leader = Leader::new();
    leader.disk.fail_all_reads(FOR_GOOD);
    let error = leader.turn.storage.wal_mut().reread(true).unwrap_err();
    assert!(matches!(error, StorageError::Failed(_)), "{error}");
    leader.disk.fail_all_reads(0);
    leader.disk.make_unreadable(SEGMENT, 4096, FOR_GOOD);
    let error = leader.turn.storage.wal_mut().reread(true).unwrap_err();
    assert!(matches!(error, StorageError::Damage(_)), "{error}");
}

#[test]
fn small_files_do_not_show_that_the_disk_works() {
    let Leader { disk, slot, .. } = Leader::new();
    let length = |name: &str| disk.contents(name).unwrap().len() as u64;
    assert!(length(&snapshot_name(slot)) < 4096 && length("IDENTITY") < 4096);
    let probe_first_block = || probe(&disk, &damage(&disk.path(SEGMENT), 0));
    disk.make_unreadable(SEGMENT, 0, FOR_GOOD);
    assert_eq!(probe_first_block(), Probe::Unreadable, "its other blocks do");
    for name in disk.list().unwrap().iter().filter(|name| length(name) > 4096) {
        for offset in (0..length(name)).step_by(4096) {
            disk.make_unreadable(name, offset, FOR_GOOD);
        }
    }
    assert_eq!(probe_first_block(), Probe::DiskDown);
}

/// Starts a node of three whose founding is not recorded, so that only its files matter.
fn start_with_peers(disk: &SimDisk, on_record: impl Fn()) -> Result<Turn<SimDisk>, RecoverError> {
    disk.kill();
    let options = Options { segment_bytes: 16 << 10, ..Options::new(NodeId(1), "test", 7) };
    let settings =
        Settings { cluster_name: "test".into(), ..Settings::new(NodeId(1), vec![NodeId(1), NodeId(2), NodeId(3)]) };
    recover(disk.clone(), &options, settings, |_| on_record()).map(|(turn, _)| turn)
}

/// The directory of that node, with promises in two blocks.
fn with_promises() -> SimDisk {
    let disk = SimDisk::new(1);
    let mut turn = start_with_peers(&disk, || {}).unwrap();
    for round in 1..100 {
        let promise = Record::Promised(Ballot { round, node: NodeId(2) });
        turn.storage.wal_mut().append(&[promise]).unwrap();
    }
    turn.storage.wal_mut().sync().unwrap();
    disk
}

#[test]
fn a_start_sets_an_unreadable_log_aside_and_knows_its_loss_after_any_crash_or_lack_of_space() {
    let disk = with_promises();
    disk.make_unreadable(SEGMENT, 8192, FOR_GOOD);
    disk.set_copy_on_write(true);
    let assert_lost = |disk: &SimDisk, case: &str| {
        disk.crash();
        disk.set_capacity(u64::MAX);
        let turn = start_with_peers(disk, || {}).unwrap_or_else(|error| panic!("{case}: {error}"));
        assert!(turn.machine().consensus().has_lost_memory(), "{case}");
        assert!(disk.contents("wal-0000000001.log.damaged").is_some(), "{case}");
    };
    for nth in 1..40 {
        let copy = disk.fork();
        // The power cut is armed when the first record is read back. By then, the node has recorded its start on the
        // disk.
        let is_armed = std::cell::Cell::new(false);
        let arm = || _ = (!is_armed.replace(true)).then(|| copy.cut_power_after(nth));
        let is_through = start_with_peers(&copy, arm).is_ok();
        assert!(is_through || nth < 39, "all operations are covered");
        assert_lost(&copy, &format!("operation {nth}"));
    }
    for free in (0..40_000).step_by(2_000) {
        let copy = disk.fork();
        copy.set_capacity(copy.used_bytes() + free);
        if let Err(error) = start_with_peers(&copy, || {}) {
            assert!(matches!(&error, RecoverError::Directory(error) if error.is_no_space()), "{error}");
        }
        assert_lost(&copy, &format!("{free} bytes free"));
    }
}

#[test]
fn a_start_gives_up_no_log_while_the_whole_disk_fails() {
    let disk = with_promises();
    let names = disk.list().unwrap();
    let Err(RecoverError::Directory(error)) = start_with_peers(&disk, || disk.fail_all_reads(FOR_GOOD)) else {
        panic!("it starts without a disk");
    };
    assert!(error.is_read_outage() && disk.list().unwrap() == names, "{error}");
    disk.fail_all_reads(0);
    assert!(!start_with_peers(&disk, || {}).unwrap().machine().consensus().has_lost_memory());
}

#[test]
fn a_start_sets_a_snapshot_aside_only_if_it_stays_unreadable_on_a_working_disk() {
    let Leader { disk, slot, .. } = Leader::new();
    disk.kill();
    let name = snapshot_name(slot);
    let options = Options::new(NodeId(1), "test", 7);
    let copy = disk.fork();
    let (storage, _) = Storage::open(copy.clone(), &options).unwrap();
    copy.fail_all_reads(FOR_GOOD);
    let error = storage.newest_snapshot(&crate::kv::State::new(), &mut || None).unwrap_err();
    assert!(error.is_read_outage(), "{error}");
    for reads in [10, FOR_GOOD] {
        let copy = disk.fork();
        copy.make_unreadable(&name, 0, reads);
        let settings = Settings { cluster_name: "test".into(), ..Settings::new(NodeId(1), vec![NodeId(1)]) };
        let (turn, _) = recover(copy.clone(), &options, settings, |_| {}).unwrap();
        assert_eq!(turn.machine().consensus().restored() == slot, reads != FOR_GOOD);
        assert_eq!(copy.contents(&format!("{name}.damaged")).is_some(), reads == FOR_GOOD);
    }
}

#[test]
fn a_running_node_on_a_full_copy_on_write_disk_waits_and_then_writes_and_repairs() {
    let mut leader = Leader::new();
    leader.disk.set_copy_on_write(true);
    leader.disk.set_capacity(0);
    leader.disk.flip_bit("IDENTITY", 20, 0);
    leader.scrub();
    let delete = RequestOp::Write(Op::Del { key: "absent".into(), want_previous: false });
    leader.env.lines.clear();
    leader.env.arrivals.push_back(vec![numbered(99, delete)]);
    leader.run_for(2);
    let is_done = |leader: &Leader| leader.turn.machine().state().applied() > leader.slot;
    assert!(!is_done(&leader) && leader.turn.records.retry_at().is_some());
    leader.disk.set_capacity(u64::MAX);
    leader.run_until(is_done);
    leader.scrub();
    leader.disk.crash();
    assert_all_there(&leader.disk);
}
