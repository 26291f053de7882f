//! Each accident to each file of a stopped node: it never votes as if the lost part had never existed.
//!
//! Nodes 1 and 2 have acknowledged a write that node 3 lacks. Node 2 has the accident and starts with node 3, and node 1
//! returns later. This tests docs/guarantees.md, "Lost files".

use super::{FIRST, debug, get, put, start_all, voter};
use std::time::Duration;
use synod::paxos::NodeId;
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::{File, Files};
use synod_sim::Scenario;

const VICTIM: NodeId = NodeId(2);
const BEHIND: NodeId = NodeId(3);
/// The header of a segment has this block to itself.
const BLOCK_BYTES: usize = 4096;
/// Enough for an election, if the nodes vote.
const ELECTS: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Accident {
    Missing,
    Emptied,
    CutInHalf,
    Zeroed,
    ZeroedAfterFirstBlock,
    /// Zeros replace what has changed since the old copy.
    EndZeroed,
    /// A copy from the same start, before the last write.
    Old,
}

use Accident::{CutInHalf, Emptied, EndZeroed, Missing, Old, Zeroed, ZeroedAfterFirstBlock};

const ACCIDENTS: [Accident; 7] = [Missing, Emptied, CutInHalf, Zeroed, ZeroedAfterFirstBlock, EndZeroed, Old];

/// The directories of the three nodes, and the old copy of the victim's.
struct Before {
    own: Vec<SimDisk>,
    old: SimDisk,
}

impl Before {
    fn with_snapshots(count: usize) -> Before {
        let mut cluster = Scenario::unchecked(3, 1);
        start_all(&mut cluster);
        put(&mut cluster, "old");
        for _ in 0..count {
            // Enough for several segments, so that the second snapshot truncates the log.
            for _ in 0..70 {
                debug(&mut cluster, FIRST, &format!("put filler {}", "x".repeat(1000)));
            }
            debug(&mut cluster, VICTIM, "snapshot");
            cluster.run_for(ELECTS);
        }
        cluster.kill(BEHIND);
        cluster.run_for(2 * ELECTS);
        let old = cluster.cached_directory(VICTIM);
        put(&mut cluster, "new");
        Before { own: cluster.ids().into_iter().map(|id| cluster.cached_directory(id)).collect(), old }
    }

    fn names(&self) -> Vec<String> {
        self.own[1].list().expect("it can be listed")
    }

    /// The victim's directory after an accident to these files.
    fn after(&self, accident: Accident, names: &[String]) -> SimDisk {
        let disk = self.own[1].fork();
        for name in names {
            let mut bytes = disk.contents(name).expect("it was listed");
            let old = self.old.contents(name);
            let length = bytes.len();
            match accident {
                Missing => {}
                Emptied => bytes.clear(),
                CutInHalf => bytes.truncate(length / 2),
                Zeroed => bytes.fill(0),
                ZeroedAfterFirstBlock => bytes[BLOCK_BYTES.min(length)..].fill(0),
                EndZeroed => {
                    let same = bytes.iter().zip(old.iter().flatten()).take_while(|(new, old)| new == old).count();
                    bytes[same..].fill(0);
                }
                Old => bytes = old.unwrap_or_default(),
            }
            disk.delete(name);
            if !matches!(accident, Missing) {
                disk.create(name).and_then(|mut file| file.sync()).expect("the disk has no faults");
                disk.overwrite(name, 0, &bytes);
            }
        }
        disk
    }

    /// Whether the acknowledged write survives the victim's start with this directory.
    fn keeps_write(&self, disk: SimDisk, case: &str) -> bool {
        let mut cluster = Scenario::unchecked(3, 7_000);
        cluster.set_directory(FIRST, self.own[0].fork());
        cluster.set_directory(VICTIM, disk);
        cluster.set_directory(BEHIND, self.own[2].fork());
        if let Err(refusal) = cluster.start_with_list(VICTIM, 3) {
            assert!(refusal.text.contains("docs/troubleshooting.md"), "{case}: no next step: {refusal}");
            return true;
        }
        cluster.start(BEHIND);
        cluster.run_for(ELECTS);
        if get(&mut cluster, BEHIND, "").is_some_and(|value| value != "new") {
            return false;
        }
        cluster.start(FIRST);
        let is_back = |cluster: &Scenario| voter(cluster, VICTIM).0 && cluster.leader().is_some();
        assert!(cluster.run_until(10 * ELECTS, is_back).is_some(), "{case}: {:?}", voter(&cluster, VICTIM));
        cluster.run_for(ELECTS);
        get(&mut cluster, VICTIM, "").as_deref() == Some("new")
    }
}

fn ending_in(suffix: &str, before: &Before) -> Vec<String> {
    before.names().into_iter().filter(|name| name.ends_with(suffix)).collect()
}

#[test]
fn no_accident_to_one_file_or_one_kind_of_file_loses_a_write() {
    for snapshots in 0..=2 {
        let before = Before::with_snapshots(snapshots);
        assert_eq!(ending_in(".snap", &before).len(), snapshots);
        assert_eq!(before.names().contains(&"wal-0000000001.log".into()), snapshots < 2, "{:?}", before.names());
        let mut sets: Vec<Vec<String>> = before.names().into_iter().map(|name| vec![name]).collect();
        sets.extend([".log", ".snap"].map(|suffix| ending_in(suffix, &before)).into_iter().filter(|set| set.len() > 1));
        for (names, accident) in sets.iter().flat_map(|names| ACCIDENTS.map(|accident| (names, accident))) {
            let case = format!("{names:?} {accident:?} with {snapshots} snapshots");
            assert!(before.keeps_write(before.after(accident, names), &case), "{case}");
        }
    }
}

/// A directory of an earlier release has no `SYNCED` either.
#[test]
fn without_synced_only_a_log_that_keeps_its_beginning_can_lose_its_end_unnoticed() {
    for snapshots in 0..=2 {
        let before = Before::with_snapshots(snapshots);
        for (suffix, accident) in [".log", ""].into_iter().flat_map(|suffix| ACCIDENTS.map(|each| (suffix, each))) {
            let case = format!("*{suffix} {accident:?} with {snapshots} snapshots");
            let disk = before.after(accident, &ending_in(suffix, &before));
            disk.delete("SYNCED");
            assert_eq!(before.keeps_write(disk, &case), !matches!(accident, EndZeroed | Old), "{case}");
        }
    }
}

/// A start that ends before its first record leaves a blank log too, and has lost nothing.
#[test]
fn nodes_that_were_started_alone_still_found_a_cluster() {
    let mut cluster = Scenario::unchecked(3, 1);
    for id in cluster.ids() {
        cluster.start(id);
        cluster.run_for(ELECTS);
        cluster.kill(id);
    }
    start_all(&mut cluster);
    put(&mut cluster, "new");
    assert!(cluster.ids().into_iter().all(|id| cluster.status(id).voter && cluster.status(id).generation == 1));
}
