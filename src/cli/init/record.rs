//! The file of `synod init --record`, which holds the id of the cluster that was founded.
//!
//! `record-founds-once`: While the file exists, the command does not initialize a second empty cluster. The file is
//! written when all founders but one hold the roster. The cluster cannot start without the last one, so the file always
//! exists before the cluster does. If the command is interrupted after writing it, the nodes that hold the roster prove
//! that the recorded cluster has never served, so another attempt is allowed. Nodes that are merely empty prove
//! nothing: their volumes may be copies from before the founding.
//!
//! So if the file exists, the command goes on only while half of the recorded founders hold that roster and are not
//! founded. That cluster has never had a quorum, so nothing is lost if another takes its place. A single founder must
//! instead have the recorded id, which proves that it has not restarted since.
//!
//! A single founder that restarts just after the file was written therefore looks like one that has lost its store. The
//! operator must then remove the file, and repeat the command.

use super::plan::Cluster;
use crate::{CliError, CliResult};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use synod_node::file_replace::{Replacement, directory_of};
use synod_proto::wire::hello::{Hello, HelloKind};

/// The path of the file.
pub(super) struct Record(pub(super) PathBuf);

impl Record {
    /// Checks that the unfounded nodes with these HELLOs may found the cluster `id`, and that it can be recorded.
    pub(super) fn check_founding(&self, id: u64, hellos: &[Hello], is_restored: bool) -> CliResult<()> {
        match self.read()? {
            Some(recorded) if !is_restored && !has_never_served(&recorded, id, hellos) => {
                Err(CliError::not_done(format!(
                    "{} records that cluster {} was initialized, but no node knows it, so no new one is initialized: start \
                     the nodes with their data, or restore a backup and run `synod init --restored`; to begin with an empty store, \
                     remove that file",
                    self.0.display(),
                    recorded.escape_debug()
                )))
            }
            Some(recorded) if recorded == text(id) => Ok(()),
            _ => self.prepare(id).map(drop).map_err(|error| self.cannot_write(&error)),
        }
    }

    /// Records `id` if at most one of the founders lacks its roster. Otherwise returns the index of one that must not get it
    /// yet.
    pub(super) fn write_or_hold_back(&self, id: u64, hellos: &[Hello]) -> CliResult<Option<usize>> {
        let index = held_back(id, hellos);
        if index.is_none() {
            self.write(id)?;
        } else {
            self.forget_failed_founding(id, hellos)?;
        }
        Ok(index)
    }

    /// Removes the file if it records an earlier, interrupted founding. The old rosters are the only proof that this
    /// cluster never served, and the new roster is about to replace them.
    fn forget_failed_founding(&self, id: u64, hellos: &[Hello]) -> CliResult<()> {
        if !self.read()?.is_some_and(|recorded| recorded != text(id) && has_never_served(&recorded, id, hellos)) {
            return Ok(());
        }

        let failed = |error: io::Error| self.cannot_write(&error);
        let path = fs::canonicalize(&self.0).map_err(failed)?;
        fs::remove_file(&path).map_err(failed)?;
        File::open(directory_of(&path)).and_then(|directory| directory.sync_all()).map_err(failed)
    }

    /// Records a cluster that exists. Only a restored one may take the place of another.
    pub(super) fn note_existing(&self, cluster: &Cluster) -> CliResult<()> {
        match self.read()? {
            Some(recorded) if recorded != text(cluster.id) && cluster.restored_slot() == 0 => {
                Err(CliError::not_done(format!(
                    "{} records cluster {}, but the nodes serve cluster {}, which began empty: check their data directories, or \
                     restore a backup; if that store is the right one, remove the file",
                    self.0.display(),
                    recorded.escape_debug(),
                    text(cluster.id)
                )))
            }
            _ => self.write(cluster.id),
        }
    }

    /// `None`: there is no file.
    fn read(&self) -> CliResult<Option<String>> {
        match fs::read(&self.0) {
            Ok(bytes) => {
                // A damaged file reads as the id of another cluster.
                let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
                Ok(Some(text.trim().chars().take(32).collect()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::not_done(format!("cannot read {}: {error}", self.0.display()))),
        }
    }

    fn write(&self, id: u64) -> CliResult<()> {
        if self.read()? == Some(text(id)) {
            return Ok(());
        }
        self.prepare(id).and_then(Replacement::commit).map_err(|error| self.cannot_write(&error))
    }

    fn prepare(&self, id: u64) -> io::Result<Replacement> {
        Replacement::prepare(&self.0, format!("{}\n", text(id)).as_bytes(), 0o644)
    }

    fn cannot_write(&self, error: &io::Error) -> CliError {
        CliError::not_done(format!("cannot write {}: {error}", self.0.display()))
    }
}

fn text(id: u64) -> String {
    format!("{id:016x}")
}

/// A node shows the id of a roster in its HELLO once that is durable.
fn held_back(id: u64, hellos: &[Hello]) -> Option<usize> {
    let lacking = (0..hellos.len()).filter(|index| hellos[*index].cluster_id != id);
    lacking.skip(1).last()
}

/// Whether the recorded cluster has certainly never served. That is so if at least half of its founders still wait for
/// its founding, because it then never had a quorum.
///
/// A single founder gets the roster only after the file is written, so it is recognised by `id` instead. It would found
/// a cluster with the same id only until it restarts (`one-id-one-store`).
fn has_never_served(recorded: &str, id: u64, unfounded: &[Hello]) -> bool {
    let holders = Vec::from_iter(unfounded.iter().filter(|hello| text(hello.cluster_id) == recorded));
    match holders.first().map(|hello| &hello.kind) {
        Some(HelloKind::Node(holder)) => 2 * holders.len() >= holder.roster.len() && !holder.roster.is_empty(),
        _ => unfounded.len() == 1 && recorded == text(id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::machine::{Machine, Settings};
    use synod_paxos::NodeId;
    use synod_proto::wire::RosterEntry;

    const FIRST: u64 = 0xa;
    const SECOND: u64 = 0xb;

    /// Unfounded nodes that hold the rosters with these ids; 0: none.
    fn holding(ids: &[u64]) -> Vec<Hello> {
        let hello = |cluster_id: &u64| {
            let mut hello = Machine::new(Settings::new(NodeId(1), Vec::new())).identity().hello_to(None);
            if let (HelloKind::Node(own), 1..) = (&mut hello.kind, cluster_id) {
                own.roster =
                    vec![RosterEntry { node: own.node, incarnation: own.incarnation, base: own.base }; ids.len()];
            }
            Hello { cluster_id: *cluster_id, ..hello }
        };
        ids.iter().map(hello).collect()
    }

    #[test]
    fn a_record_allows_only_a_founding_that_it_has_interrupted() {
        let directory = tempfile::tempdir().unwrap();
        let record = Record(directory.path().join("record"));
        record.write(FIRST).unwrap();
        // The rosters that the nodes hold, the id that they would found, and whether they may.
        let table: [(&[u64], u64, bool); 9] = [
            (&[0, 0, 0], FIRST, false),
            (&[0, 0, 0], SECOND, false),
            (&[FIRST, 0, 0], SECOND, false),
            (&[FIRST, FIRST, 0], FIRST, true),
            (&[FIRST, FIRST, 0], SECOND, true),
            (&[FIRST, 0], SECOND, true),
            (&[0, 0], FIRST, false),
            (&[0], FIRST, true),
            (&[0], SECOND, false),
        ];
        for (held, id, is_allowed) in table {
            assert_eq!(record.check_founding(id, &holding(held), false).is_ok(), is_allowed, "{held:?} for {id}");
            record.check_founding(id, &holding(held), true).expect("a restore replaces any cluster");
        }
        assert_eq!(record.read().unwrap(), Some(text(FIRST)));
        // A restore keeps the record of a cluster that may have served. A second attempt at a founding does not.
        for (held, left) in [([0, 0, 0], Some(text(FIRST))), ([FIRST, FIRST, 0], None)] {
            assert_eq!(record.write_or_hold_back(SECOND, &holding(&held)).unwrap(), Some(2));
            assert_eq!(record.read().unwrap(), left);
        }
    }

    #[test]
    fn the_last_founder_gets_the_roster_only_after_the_record_is_written() {
        let table: [(&[u64], Option<usize>); 6] = [
            (&[0, 0, 0], Some(2)),
            (&[FIRST, 0, 0], Some(2)),
            (&[SECOND, 0, FIRST], Some(1)),
            (&[FIRST, FIRST, 0], None),
            (&[FIRST, FIRST, FIRST], None),
            (&[0], None),
        ];
        for (held, index) in table {
            let directory = tempfile::tempdir().unwrap();
            let record = Record(directory.path().join("record"));
            assert_eq!(record.write_or_hold_back(FIRST, &holding(held)).unwrap(), index, "{held:?}");
            assert_eq!(record.read().unwrap(), index.is_none().then(|| text(FIRST)), "{held:?}");
        }
    }
}
