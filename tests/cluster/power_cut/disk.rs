//! What a power cut can leave of a real directory, while a real program writes to it.
//!
//! The program stops before each sync, and the directory is read. As on the simulator's disk, a file's content is durable
//! only after its sync, and a created, renamed or removed name only after the sync of its directory. Until then, each such
//! change may survive or not, whatever becomes of the others.

use crate::support::process::Process;
use crate::support::run::Run;
use crate::support::{PATIENCE, directory, now};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The paths below a directory, with the contents of files. `None` is a directory.
pub(super) type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// A device and an inode number.
type Id = (u64, u64);

/// The content of a file, or one name in a directory.
type Change = (Id, Option<OsString>);

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    names: BTreeMap<OsString, Id>,
}

struct Inode {
    /// It keeps the inode readable after its removal, and its number from being reused.
    handle: File,
    is_directory: bool,
    synced: Content,
    cached: Content,
}

pub(super) struct Disk {
    root: Id,
    inodes: BTreeMap<Id, Inode>,
    /// Names that the trees leave out.
    ignored: &'static [&'static str],
    /// The directory of the compiled `stop_at_sync.c`.
    library: tempfile::TempDir,
}

/// What a run of a program could have left.
pub(super) struct Outcomes {
    pub(super) before: Tree,
    pub(super) after: Tree,
    /// Each result of a power cut or a kill, with the first moment that can have it.
    pub(super) cuts: BTreeMap<Tree, String>,
    /// Removed files that a power cut after the end can bring back.
    pub(super) may_return: Vec<PathBuf>,
}

fn id_of(metadata: &Metadata) -> Id {
    (metadata.dev(), metadata.ino())
}

impl Disk {
    /// All that `root` holds now counts as durable.
    pub(super) fn new(root: &Path, ignored: &'static [&'static str]) -> Disk {
        let library = directory();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/power_cut/stop_at_sync.c");
        Command::new("cc")
            .args(["-std=c23", "-shared", "-fPIC", "-o", "stop.so", source])
            .current_dir(&library)
            .run()
            .ok();
        let mut disk = Disk { root: id_of(&root.metadata().unwrap()), inodes: BTreeMap::new(), ignored, library };
        disk.add(root);
        disk.read();
        for inode in disk.inodes.values_mut() {
            inode.synced = inode.cached.clone();
        }
        disk
    }

    /// Runs a command, which must succeed and leave all that it has written durable. It gets SIGTERM once `should_end`, which is
    /// asked before each sync.
    pub(super) fn run(&mut self, command: &mut Command, mut should_end: impl FnMut() -> bool) -> Outcomes {
        let before = self.tree(|_| true);
        let errors = tempfile::NamedTempFile::new().unwrap();
        command.env("LD_PRELOAD", self.library.path().join("stop.so"));
        let mut process = Process::spawn(command.stdout(Stdio::null()).stderr(errors.reopen().unwrap()));
        let pid = Pid::from_child(&process.0);
        let began = now();
        let mut cuts = BTreeMap::new();
        let mut is_ending = false;
        let status = loop {
            assert!(began.elapsed() < 2 * PATIENCE, "{command:?}: {}", fs::read_to_string(&errors).unwrap());
            if let Some(status) = process.0.try_wait().unwrap() {
                break status;
            }
            if !matches!(waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG), Ok(Some(_))) {
                std::thread::sleep(Duration::from_millis(2));
                continue;
            }
            let file = PathBuf::from(format!("/proc/{pid}/fd/200"));
            self.read();
            for tree in self.cuts() {
                cuts.entry(tree)
                    .or_insert_with(|| format!("before the sync of {}", file.read_link().unwrap().display()));
            }
            if let Some(inode) = self.inodes.get_mut(&id_of(&file.metadata().unwrap())) {
                inode.synced = inode.cached.clone();
            }
            if !is_ending && should_end() {
                is_ending = true;
                kill_process(pid, Signal::TERM).unwrap();
            }
            kill_process(pid, Signal::CONT).unwrap();
        };
        assert!(status.success(), "{command:?}: {status}: {}", fs::read_to_string(&errors).unwrap());
        self.read();
        let after = self.tree(|_| true);
        let mut may_return = Vec::new();
        for cut in self.cuts() {
            let lost = after.keys().find(|path| cut.get(*path) != after.get(*path));
            assert_eq!(lost, None, "a power cut after the end undoes a change of {command:?}");
            may_return.extend(cut.keys().filter(|path| !after.contains_key(*path)).cloned());
            cuts.entry(cut).or_insert_with(|| "after the end".into());
        }
        Outcomes { before, after, cuts, may_return }
    }

    /// Returns the inode at this path, and whether it is new.
    fn add(&mut self, path: &Path) -> (Id, bool) {
        let metadata = path.metadata().unwrap();
        let id = id_of(&metadata);
        let is_new = !self.inodes.contains_key(&id);
        self.inodes.entry(id).or_insert_with(|| Inode {
            handle: File::open(path).unwrap(),
            is_directory: metadata.is_dir(),
            synced: Content::default(),
            cached: Content::default(),
        });
        (id, is_new)
    }

    /// Reads the current contents of all inodes, and finds the new ones.
    fn read(&mut self) {
        let mut unread = Vec::from_iter(self.inodes.keys().copied());
        while let Some(id) = unread.pop() {
            let path = format!("/proc/self/fd/{}", self.inodes[&id].handle.as_raw_fd());
            let mut content = Content::default();
            if !self.inodes[&id].is_directory {
                content.bytes = fs::read(&path).unwrap();
            }
            for entry in fs::read_dir(&path).into_iter().flatten().flatten() {
                let (child, is_new) = self.add(&entry.path());
                unread.extend(is_new.then_some(child));
                content.names.insert(entry.file_name(), child);
            }
            self.inodes.get_mut(&id).unwrap().cached = content;
        }
    }

    /// The trees in which no unsynced change survives, or one, or all but one, or all, as after a kill.
    fn cuts(&self) -> BTreeSet<Tree> {
        let mut changes = BTreeSet::<Change>::new();
        for (id, Inode { synced, cached, .. }) in &self.inodes {
            changes.extend((synced.bytes != cached.bytes).then_some((*id, None)));
            let names = synced.names.keys().chain(cached.names.keys());
            let changed = names.filter(|name| synced.names.get(*name) != cached.names.get(*name));
            changes.extend(changed.map(|name| (*id, Some(name.clone()))));
        }
        let mut trees = BTreeSet::from([self.tree(|_| false), self.tree(|_| true)]);
        for one in &changes {
            trees.extend([self.tree(|change| change == one), self.tree(|change| change != one)]);
        }
        trees
    }

    fn tree(&self, survives: impl Fn(&Change) -> bool) -> Tree {
        let mut tree = Tree::new();
        let mut open = vec![(PathBuf::new(), self.root)];
        while let Some((path, id)) = open.pop() {
            let Inode { is_directory, synced, cached, .. } = &self.inodes[&id];
            for name in BTreeSet::from_iter(synced.names.keys().chain(cached.names.keys())) {
                let content = if survives(&(id, Some(name.clone()))) { cached } else { synced };
                if !self.ignored.iter().any(|ignored| name == ignored) {
                    open.extend(content.names.get(name).map(|child| (path.join(name), *child)));
                }
            }
            let is_torn = synced.bytes != cached.bytes && !survives(&(id, None));
            let length = if is_torn { cached.bytes.len() / 2 } else { cached.bytes.len() };
            tree.insert(path, (!is_directory).then(|| cached.bytes[..length].to_vec()));
        }
        tree
    }
}

/// A new directory with the files of a tree.
pub(super) fn unpack(tree: &Tree) -> tempfile::TempDir {
    let place = directory();
    for (path, content) in tree {
        let path = place.path().join(path);
        content.as_ref().map_or_else(|| fs::create_dir_all(&path), |bytes| fs::write(&path, bytes)).unwrap();
    }
    place
}
