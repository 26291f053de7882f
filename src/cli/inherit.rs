//! Keeps a process and its children with one cluster when the user has pinned none.
//!
//! The parent exports the id that it has found like a pin, and marks it with its endpoints. A child with other endpoints,
//! such as a command that copies changes to a second cluster, ignores a marked id. In the other direction, a child of the
//! shell reports the cluster that has answered it through a pipe.

use super::Global;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{FdFlags, fcntl_setfd};
use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::parent_id;
use std::process::{self, Command};
use std::{env, fs};
use synod_client::ClusterId;

const ID: &str = "SYNOD_CLUSTER_ID";
/// `ID@ENDPOINTS`, or empty if the user has pinned the id.
const MARK: &str = "SYNOD_CLUSTER_FOUND";
/// `PID:FD` of the shell and its pipe.
const PIPE: &str = "SYNOD_SHELL_PIPE";

/// The variables that give a child the cluster of `global`, if it has one.
pub(super) fn variables(global: &Global) -> Vec<(&'static str, OsString)> {
    let (id, mark) = match (global.tls.cluster_id, global.tls.found_cluster()) {
        (Some(pin), _) => (pin, String::new()),
        (None, Some(found)) => (found, format!("{found}@{}", global.endpoints.join(","))),
        (None, None) => return Vec::new(),
    };
    vec![(ID, id.to_string().into()), (MARK, mark.into())]
}

/// Distinguishes an inherited cluster id from one that the user has pinned. `words`: the command line.
pub(super) fn apply(global: &mut Global, words: &[OsString]) {
    let is_flag = |word: &OsString| word == "--cluster-id" || word.as_encoded_bytes().starts_with(b"--cluster-id=");
    let mark = env::var(MARK).unwrap_or_default();
    if let Some((id, endpoints)) = mark.split_once('@')
        && global.tls.cluster_id == id.parse().ok()
        && !words.iter().take_while(|word| *word != "--").any(is_flag)
    {
        let id = global.tls.cluster_id.take();
        let has_same_endpoints = endpoints == global.endpoints.join(",");
        global.tls.inherited = if has_same_endpoints { id } else { None };
    }
}

/// If the parent is a shell that has no cluster yet, tells it which one has answered.
pub(super) fn report(global: &Global) {
    if let Some(found) = global.tls.found_cluster()
        && let Ok(pipe) = env::var(PIPE)
        && let Some(descriptor) = pipe.strip_prefix(&format!("{}:", parent_id()))
        && let Ok(mut pipe) = fs::OpenOptions::new().append(true).open(format!("/dev/fd/{descriptor}"))
    {
        let _ = pipe.write_all(&found.get().to_le_bytes()); // the command itself has succeeded
    }
}

/// The shell's side of [`report`].
pub(super) struct Report {
    reader: PipeReader,
    _writer: PipeWriter,
}

impl Report {
    pub(super) fn expect_from(child: &mut Command) -> io::Result<Report> {
        let (reader, writer) = io::pipe()?;
        fcntl_setfl(&reader, OFlags::NONBLOCK)?;
        fcntl_setfd(&writer, FdFlags::empty())?;
        child.env(PIPE, format!("{}:{}", process::id(), writer.as_raw_fd()));
        Ok(Report { reader, _writer: writer })
    }

    /// The cluster of the child, after its end.
    pub(super) fn cluster(mut self) -> Option<ClusterId> {
        let mut id = [0; 8];
        self.reader.read_exact(&mut id).ok()?;
        ClusterId::new(u64::from_le_bytes(id))
    }
}
