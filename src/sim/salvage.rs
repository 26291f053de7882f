//! Salvage under faults: a cluster runs as in any other simulation, and at random moments all of its disks are copied,
//! as if every process had been killed or every machine had lost power. Subsets of the copies are salvaged, and the
//! checker compares the results with what was acknowledged (`salvage-keeps-acknowledged`).

use super::checks::Replay;
use super::options::Options;
use super::report::transcript::Transcript;
use super::report::{Counts, Violation};
use super::world::World;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::kv::State;
use synod_engine::salvage::{self, AfterGap, SalvageError, Salvaged};
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::{Files, backup};
use synod_paxos::time::Time;
use synod_paxos::{Entry, NodeId, Slot};

/// Longest time between two stops, in microseconds.
const PAUSE_US_MAX: u64 = 2_000_000;

/// Runs the faults of one seed, and returns counts of what was checked.
pub fn run(options: &Options) -> Result<Counts, Violation> {
    let mut world = World::new(options, Transcript::default());
    let mut rng = Rng::with_seed(options.seed);
    let mut counts = Counts::default();
    let mut next_stop = Time::ZERO;
    let mut chosen_upto = Slot::ZERO;

    while world.cluster.now < Time::ZERO + options.fault_duration {
        world.step()?;

        // Right after a slot is chosen against another vote, only the ballots tell which of the two entries is right.
        let checks = world.cluster.shared.checks.borrow();
        let outvoted = checks.outvoted_after(std::mem::replace(&mut chosen_upto, checks.chosen_upto()));
        if world.cluster.now >= next_stop || outvoted.is_some() {
            counts.marks("stops with different votes", u64::from(outvoted.is_some()));
            stop(&world, outvoted, &mut rng, &mut counts).map_err(|text| Violation {
                rule: "salvage-keeps-acknowledged",
                text: format!("at {:?}: {text}", world.cluster.now.since(Time::ZERO)),
            })?;
            next_stop = world.cluster.now + Duration::from_micros(rng.u64(..PAUSE_US_MAX));
        }
    }
    Ok(counts)
}

/// Salvages each directory alone, and then a growing set of them until the result claims to be complete. The set begins
/// with the directory of `outvoted`, a node that voted for another entry than the chosen one.
fn stop(world: &World, outvoted: Option<NodeId>, rng: &mut Rng, counts: &mut Counts) -> Result<(), String> {
    let checks = world.cluster.shared.checks.borrow();
    if checks.last_acknowledged() == Slot::ZERO {
        return Ok(());
    }

    // Salvage cannot always tell an old copy, or a flipped bit in the last unit, from an intact directory.
    let intact = world.cluster.nodes.iter().filter(|node| {
        checks.is_founded(node.id)
            && !checks.has_lost_state(node.id)
            && node.has_whole_files()
            && !node.has_foreign_data
    });
    let mut copies: Vec<(NodeId, SimDisk)> = intact.map(|node| (node.id, node.disk.fork())).collect();
    for (_, disk) in &copies {
        if rng.bool() {
            disk.crash();
        }
    }
    rng.shuffle(&mut copies);
    copies.sort_by_key(|(node, _)| Some(*node) != outvoted);

    for copy in &copies {
        if let Some(mut replay) = replay(std::slice::from_ref(copy), AfterGap::Keep)? {
            if !replay.salvaged.gaps.is_empty() {
                check_backup(&mut replay.salvaged)?;
            }
            counts.marks("votes found in one directory", checks.check_own_votes(copy.0, &replay)?);
            counts.marks("salvages with a gap", u64::from(!replay.salvaged.gaps.is_empty()));
        }
    }

    for count in 1..=copies.len() {
        let nodes: Vec<NodeId> = copies[..count].iter().map(|(node, _)| *node).collect();
        let Some(mut replay) = replay(&copies[..count], AfterGap::Drop)? else {
            continue;
        };

        let coverage = &replay.salvaged.coverage;
        let voters = coverage.voters.iter().filter(|voter| nodes.contains(voter)).count();
        let quorum = coverage.voters.len() / 2 + 1;
        // The salvage must claim to be complete exactly if the voters that it lacks are too few to form a quorum.
        if coverage.is_complete() != (voters > coverage.voters.len() - quorum) {
            return Err(format!("the directories of {nodes:?} are intact, and count as {coverage:?}"));
        }

        if coverage.is_complete() {
            let name_sources = |text: String| format!("from {nodes:?}: {text}");
            checks.check_salvaged(&replay).map_err(name_sources)?;
            check_backup(&mut replay.salvaged).map_err(name_sources)?;
            counts.marks("complete salvages", 1);
            counts.marks("salvages after a change of members", u64::from(replay.salvaged.coverage.config > 1));
            return Ok(());
        }
    }
    Ok(())
}

/// `None`: the directories have no entry yet.
fn replay(copies: &[(NodeId, SimDisk)], after_gap: AfterGap) -> Result<Option<Replay>, String> {
    let disks: Vec<SimDisk> = copies.iter().map(|(_, disk)| disk.clone()).collect();
    let options = salvage::Options { after_gap: Some(after_gap), ..salvage::Options::default() };
    let mut slots = BTreeMap::new();
    let note = &mut |entry: &Entry, state: &State| _ = slots.insert(state.applied(), (entry.crc, state.digest()));
    match salvage::salvage(&disks, &options, note) {
        Ok(salvaged) => Ok(Some(Replay { salvaged, slots })),
        Err(SalvageError::NoData) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

fn check_backup(salvaged: &mut Salvaged) -> Result<(), String> {
    let shelf = SimDisk::new(0);
    let name = "saved.snap";
    let file = shelf.create(name).map_err(|error| error.to_string())?;
    salvaged.write(file, name).map_err(|error| error.to_string())?;
    let file = shelf.open(name).map_err(|error| error.to_string())?;
    let proven = backup::prove(file, name).map_err(|error| error.to_string())?;
    if proven.header.summary == salvaged.state.summary() {
        Ok(())
    } else {
        Err("the backup differs from the salvaged state".into())
    }
}
