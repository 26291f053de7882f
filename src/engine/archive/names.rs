//! The names in an archive. They are a released format (`docs/internals/file-formats.md`).
//!
//! Each *folder* has one backup, and the log from shortly before that backup until the next folder begins.
//!
//! Log files may overlap in a copy that has outlived some of its originals. Release 0.8.0 ignores `.keep` files.
//!
//! `backup.snap` is taken while the folder's log is already being copied, because the nodes' caches might not hold the
//! entries of that time. So its slot lies somewhat after the folder's beginning.

use crate::salvage::RestorePoint;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_paxos::Slot;
use synod_proto::kv::details::format_date;
use synod_proto::kv::{Moment, Point};
use synod_proto::wire::bytes::COUNT_MAX;

/// The backup in each folder.
pub const BACKUP_NAME: &str = "backup.snap";
/// The directory for all that is being written or deleted.
pub const UNFINISHED_NAME: &str = "unfinished.tmp";

/// How a folder relates to the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// There was none, or it belongs to another cluster.
    New,
    /// The log continues.
    Continued,
    /// No node had the next entry, or could prove that its log is the same.
    Gap,
    /// The cluster no longer has the last archived entry in its history.
    Rewound,
}

/// The name of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FolderName {
    /// When the folder was begun. It is later than that of the folder before it, whatever the clocks do.
    pub unix_ms: u64,
    /// The cluster whose log the folder has.
    pub cluster_id: u64,
    /// Whether the folder continues the one before it.
    pub link: Link,
}

/// The state of a node after a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The last slot that the node had applied.
    pub slot: Slot,
    /// `archive-time-is-proven`: Every write that was acknowledged before this Unix time is in the log up to `slot`.
    pub unix_ms: u64,
    /// The revision of the node's store.
    pub revision: u64,
    /// The digest of the log and its effects.
    pub digest: u64,
    /// The checksum of the slot's entry; 0: it is not known.
    pub crc: u32,
}

/// The name of a log file. A file without entries has `first` right after its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// The slot of the file's first entry.
    pub first: Slot,
    /// The state after the file's last entry.
    pub end: Position,
}

/// The name of an empty file, which records the `--keep` of a run. The one with the highest serial number counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeepName {
    /// One more than that of the record before it.
    pub serial: u32,
    /// The duration, in whole seconds.
    pub keep: Duration,
}

impl Link {
    fn name(self) -> &'static str {
        match self {
            Link::New => "new",
            Link::Continued => "continued",
            Link::Gap => "gap",
            Link::Rewound => "rewound",
        }
    }
}

impl FolderName {
    /// `None`: this is not exactly the name of a folder.
    pub fn parse(name: &str) -> Option<FolderName> {
        let [time, cluster_id, link] = Vec::from_iter(name.split('-'))[..] else { return None };
        let parsed = FolderName {
            unix_ms: parse_time(time)?,
            cluster_id: u64::from_str_radix(cluster_id, 16).ok()?,
            link: [Link::New, Link::Continued, Link::Gap, Link::Rewound].into_iter().find(|it| it.name() == link)?,
        };
        (parsed.to_string() == name).then_some(parsed)
    }

    /// The folder's path in the archive `root`.
    pub fn path(&self, root: &Path) -> PathBuf {
        root.join(self.to_string())
    }
}

impl Position {
    /// The revision and the time.
    pub fn point(&self) -> RestorePoint {
        RestorePoint { revision: self.revision, unix_ms: self.unix_ms }
    }
}

impl LogName {
    /// Parses the name of a log file. `None`: this is not exactly such a name.
    pub fn parse(name: &str) -> Option<LogName> {
        let fields = Vec::from_iter(name.strip_suffix(".log")?.split('-'));
        let [time, first, last, revision, digest, crc] = fields[..] else { return None };

        let count = |text: &str| text.parse().ok().filter(|count| *count <= COUNT_MAX);
        let end = Position {
            slot: Slot(count(last)?),
            unix_ms: parse_time(time)?,
            revision: count(revision)?,
            digest: u64::from_str_radix(digest, 16).ok()?,
            crc: u32::from_str_radix(crc, 16).ok()?,
        };
        let parsed = LogName { first: Slot(count(first)?), end };

        // Printing the name again rejects other spellings of the same numbers.
        let is_in_order = (1..=end.slot.0 + 1).contains(&parsed.first.0);
        (is_in_order && parsed.to_string() == name).then_some(parsed)
    }
}

impl KeepName {
    /// `None`: this is not the name of a record.
    pub fn parse(name: &str) -> Option<KeepName> {
        let (serial, seconds) = name.strip_suffix("s.keep")?.split_once('-')?;
        Some(KeepName { serial: serial.parse().ok()?, keep: Duration::from_secs(seconds.parse().ok()?) })
    }
}

impl fmt::Display for KeepName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{}s.keep", self.serial, self.keep.as_secs())
    }
}

impl fmt::Display for FolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}-{}", format_time(self.unix_ms), self.cluster_id, self.link.name())
    }
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { slot, unix_ms, revision, digest, crc } = self.end;
        write!(f, "{}-{}-{slot}-{revision}-{digest:016x}-{crc:08x}.log", format_time(unix_ms), self.first)
    }
}

/// Such as `20260131T120005.871Z`. Some file systems allow no colon.
fn format_time(unix_ms: u64) -> String {
    format_date(unix_ms).replace(['-', ':'], "")
}

fn parse_time(text: &str) -> Option<u64> {
    let date = format!(
        "{}-{}-{}:{}:{}",
        text.get(..4)?,
        text.get(4..6)?,
        text.get(6..11)?,
        text.get(11..13)?,
        text.get(13..)?
    );
    let Ok(Point::Time(Moment::Date(unix_ms))) = date.parse() else { return None };
    Some(unix_ms)
}
