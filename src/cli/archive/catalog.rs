//! What an archive holds and lacks, according to its names and the headers of its backups.

use super::files;
use crate::Exit;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};
use synod_engine::archive::{BACKUP_NAME, FolderName, Link, LogName, LogReader, Position};
use synod_engine::salvage::{RestorePoint, describe_gaps};
use synod_engine::storage::snapshot::{Header, SnapshotReader};
use synod_engine::storage::{OpenError, backup};
use synod_paxos::Slot;

/// A backup counts as missing once the log of its folder spans this time.
const OVERDUE_MS: u64 = 24 * 60 * 60 * 1000;

/// The histories of an archive, oldest first. There is at least one.
pub(crate) struct Catalog {
    pub(crate) histories: Vec<History>,
}

/// Folders that continue each other.
pub(crate) struct History {
    /// The name and the path of the first folder.
    pub(super) name: FolderName,
    pub(super) path: PathBuf,
    /// Both in the order of their slots.
    pub(super) backups: Vec<Backup>,
    pub(super) logs: Vec<LogFile>,
    /// The files that cannot be used, or are missing.
    unusable: Vec<Finding>,
}

pub(super) struct Backup {
    pub(super) path: PathBuf,
    pub(super) header: Header,
    pub(super) point: RestorePoint,
}

pub(super) struct LogFile {
    pub(super) path: PathBuf,
    pub(super) name: LogName,
}

/// Something that an archive lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(super) kind: Kind,
    pub(crate) words: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A folder has no backup yet, but an earlier backup leads to it.
    Pending,
    Gap,
    OtherCluster,
    Rewound,
    Missing,
    Damaged,
}

impl Catalog {
    /// Reads an archive. If `path` is one of its folders, the catalog has only the history of that folder.
    pub(crate) fn read(path: &Path) -> io::Result<Catalog> {
        let usage = |words: String| io::Error::new(ErrorKind::InvalidInput, words);
        let only = path.file_name().and_then(|name| FolderName::parse(name.to_str()?));
        let root = match only.and(path.parent()) {
            Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
            parent => parent.unwrap_or(path),
        };
        let folders = files::folders(root).map_err(|error| usage(error.to_string()))?;

        let continues =
            |one: &FolderName, next: &FolderName| next.link == Link::Continued && next.cluster_id == one.cluster_id;
        let groups = folders.chunk_by(continues).filter(|group| only.is_none_or(|only| group.contains(&only)));
        let histories = groups.map(|group| History::read(root, group)).collect::<io::Result<Vec<_>>>()?;
        if histories.is_empty() {
            return Err(usage(format!(
                "{} is not an archive: `synod archive` has stored nothing in it",
                path.display()
            )));
        }
        Ok(Catalog { histories })
    }

    /// All that can be found without reading the log files.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.histories[0].findings();
        for (old, new) in self.histories.iter().zip(&self.histories[1..]) {
            findings.push(Finding::of_break(&old.name, old.end(), &new.name, new.beginning()));
            findings.extend(new.findings());
        }
        findings
    }
}

impl History {
    fn read(root: &Path, folders: &[FolderName]) -> io::Result<History> {
        let name = folders[0];
        let mut history =
            History { name, path: name.path(root), backups: Vec::new(), logs: Vec::new(), unusable: Vec::new() };
        for folder in folders {
            history.add_logs(&folder.path(root))?;
            history.add_backup(root, folder, Some(folder) == folders.last());
        }
        history.logs.sort_by_key(|log| log.name);
        Ok(history)
    }

    /// Adds the backup of a folder, or a finding that says why it has no usable one. `is_last`: no later folder
    /// continues this one.
    fn add_backup(&mut self, root: &Path, folder: &FolderName, is_last: bool) {
        let path = folder.path(root).join(BACKUP_NAME);
        if path.exists() {
            return match Backup::open(root, folder) {
                Ok(backup) => self.backups.push(backup),
                Err(finding) => self.unusable.push(finding),
            };
        }

        let is_overdue = self.log_end().is_some_and(|end| end.unix_ms >= folder.unix_ms + OVERDUE_MS);
        // The archiver begins the next folder only once this one has its backup. So only the last folder may still be
        // waiting for it, and any other has lost it.
        let (kind, rest) = if !is_last {
            (Kind::Missing, "")
        } else if self.backups.is_empty() {
            (Kind::Gap, " or was not finished, so the log of its folder restores nothing")
        } else if is_overdue {
            (Kind::Missing, " or has failed for a day; an earlier backup serves instead")
        } else {
            (Kind::Pending, " or was not finished; an earlier backup serves instead")
        };

        self.unusable.push(Finding { kind, words: format!("{} is missing{rest}", path.display()) });
    }

    /// Adds the log files of a folder, and findings for invalid names and for a folder without any log.
    fn add_logs(&mut self, folder: &Path) -> io::Result<()> {
        let before = self.logs.len();
        // Copying tools and file managers leave hidden files.
        for file in files::names(folder)?.iter().filter(|file| !file.starts_with('.')) {
            let path = folder.join(file);
            match LogName::parse(file) {
                Some(name) => self.logs.push(LogFile { path, name }),
                None if file.contains(".log") && !file.ends_with(".partial") => {
                    let words = format!("{} is ignored: that is not a valid log file name", path.display());
                    self.unusable.push(Finding { kind: Kind::Damaged, words });
                }
                None => {}
            }
        }

        if self.logs.len() == before {
            let words = format!("all log files of {} are missing", folder.display());
            self.unusable.push(Finding { kind: Kind::Missing, words });
        }
        Ok(())
    }

    /// The first point that can be restored, or without a backup the beginning of the log.
    pub(crate) fn beginning(&self) -> RestorePoint {
        let point =
            self.backups.first().map(|backup| backup.point).or(self.logs.first().map(|log| log.name.end.point()));
        point.unwrap_or(RestorePoint { revision: 0, unix_ms: self.name.unix_ms })
    }

    fn log_end(&self) -> Option<Position> {
        self.logs.iter().map(|log| log.name.end).max()
    }

    /// The last point of which there is a file.
    pub(crate) fn end(&self) -> RestorePoint {
        match self.backups.last() {
            Some(backup) => self.end_from(backup),
            None => self.log_end().map_or(self.beginning(), |end| end.point()),
        }
    }

    /// The end of the log, or `backup` if that lies beyond it.
    pub(super) fn end_from(&self, backup: &Backup) -> RestorePoint {
        self.log_end().filter(|end| end.slot >= backup.slot()).map_or(backup.point, |end| end.point())
    }

    fn findings(&self) -> Vec<Finding> {
        let mut findings = self.unusable.clone();
        let (Some(first), Some(last)) = (self.backups.first(), self.backups.last()) else { return findings };

        let mut reached = first.slot();
        for log in &self.logs {
            findings.extend(log.check_follows(reached).err());
            reached = reached.max(log.name.end.slot);
        }

        if reached < last.slot() {
            let slots = describe_gaps(&[reached.next()..=last.slot()]);
            let words = format!("gap: the log ends before {}, and lacks {slots}", last.path.display());
            findings.push(Finding { kind: Kind::Gap, words });
        }
        findings
    }
}

impl Backup {
    pub(super) fn open(root: &Path, folder: &FolderName) -> Result<Backup, Finding> {
        let path = folder.path(root).join(BACKUP_NAME);
        let file = File::open(&path).map_err(|error| Finding::of_file(&path, &error))?;
        let header = SnapshotReader::over(file, &path.to_string_lossy())?.header().clone();

        if ![0, folder.cluster_id].contains(&header.cluster_id) {
            return Err(Finding {
                kind: Kind::Damaged,
                words: format!("{} belongs to another cluster", path.display()),
            });
        }

        let mut point = RestorePoint::of_snapshot(&header.summary);
        point.unix_ms = point.unix_ms.max(folder.unix_ms);
        Ok(Backup { path, header, point })
    }

    pub(super) fn slot(&self) -> Slot {
        self.header.summary.slot
    }

    pub(super) fn verify(&self) -> Result<(), Finding> {
        let file = File::open(&self.path).map_err(|error| Finding::of_file(&self.path, &error))?;
        backup::prove(file, &self.path.to_string_lossy())?;
        Ok(())
    }
}

impl LogFile {
    pub(super) fn open(&self) -> io::Result<LogReader<BufReader<File>>> {
        LogReader::new(BufReader::new(File::open(&self.path)?), &self.name)
    }

    /// Checks that no slot lies between `reached` and this file.
    pub(super) fn check_follows(&self, reached: Slot) -> Result<(), Finding> {
        if self.name.first <= reached.next() {
            return Ok(());
        }
        let slots = describe_gaps(&[reached.next()..=self.name.first.prev()]);
        Err(Finding {
            kind: Kind::Missing,
            words: format!("the file with {slots} is missing before {}", self.path.display()),
        })
    }
}

impl Finding {
    /// Why the folder `new` does not continue the history of `old`.
    pub(super) fn of_break(old: &FolderName, end: RestorePoint, new: &FolderName, beginning: RestorePoint) -> Finding {
        let (kind, words) = match new.link {
            _ if new.cluster_id != old.cluster_id => {
                let [old, new] = [old.cluster_id, new.cluster_id];
                (
                    Kind::OtherCluster,
                    format!(
                        "cluster {old:016x} ends at {end}; a restored or new cluster, {new:016x}, follows from {beginning}"
                    ),
                )
            }
            Link::Rewound => (
                Kind::Rewound,
                format!(
                    "the nodes have restarted from old copies: the cluster has lost writes that the archive has up to {end}, \
                 and goes on from {beginning}"
                ),
            ),
            Link::New | Link::Continued | Link::Gap => {
                (Kind::Gap, format!("gap: the log between {end} and {beginning} was not archived"))
            }
        };
        Finding { kind, words }
    }

    pub(super) fn of_file(path: &Path, error: &io::Error) -> Finding {
        let what = match error.kind() {
            ErrorKind::InvalidData => "is damaged",
            ErrorKind::NotFound => "has vanished (if it was older than --keep, run the command again)",
            _ => "cannot be read",
        };
        Finding { kind: Kind::Damaged, words: format!("{} {what}: {error}", path.display()) }
    }

    /// Adds this to a list, unless that has it.
    pub(super) fn add_to(self, findings: &mut Vec<Finding>) {
        if !findings.contains(&self) {
            findings.push(self);
        }
    }

    /// The exit code for the worst of these findings.
    pub(crate) fn code(findings: &[Finding]) -> Exit {
        let code = |finding: &Finding| match finding.kind {
            Kind::Pending => Exit::Done,
            Kind::Gap | Kind::OtherCluster | Kind::Rewound => Exit::No,
            Kind::Missing | Kind::Damaged => Exit::DAMAGED,
        };
        findings.iter().map(code).max().unwrap_or(Exit::Done)
    }

    pub(crate) fn as_json(&self) -> Value {
        let kind = match self.kind {
            Kind::Pending => "pending",
            Kind::Gap => "gap",
            Kind::OtherCluster => "other_cluster",
            Kind::Rewound => "rewound",
            Kind::Missing => "missing",
            Kind::Damaged => "damaged",
        };
        json!({ "kind": kind, "message": self.words })
    }
}

impl From<OpenError> for Finding {
    fn from(error: OpenError) -> Finding {
        Finding { kind: Kind::Damaged, words: error.finding().to_string() }
    }
}
