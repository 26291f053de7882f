//! One node's process, and the lines of its log.

use std::io::{self, Read};
use std::process::{Child, ChildStderr};

/// Longer log lines are split.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// A node's process, running or ended.
pub(super) struct NodeProcess {
    pub(super) child: Option<Child>,
    pub(super) log: Option<ChildStderr>,
    /// Log output that was not passed on yet, including that of the node's earlier process.
    pub(super) unread: Vec<u8>,
}

impl NodeProcess {
    /// Reads the available log output, and passes on complete lines.
    pub(super) fn read_log(&mut self, mut line: impl FnMut(&str)) {
        let Some(log) = &mut self.log else { return };
        let mut buffer = [0; 8192];
        loop {
            match log.read(&mut buffer) {
                Ok(0) => {
                    self.log = None; // the node has ended, and its output is complete
                    break;
                }
                Ok(count) => self.unread.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }

        while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
            let rest = self.unread.split_off(end + 1);
            line(String::from_utf8_lossy(&self.unread[..end]).trim_end());
            self.unread = rest;
        }

        // An unfinished line is passed on if it is too long, or if its end will never come.
        if self.unread.len() > LINE_BYTES_MAX || (self.log.is_none() && !self.unread.is_empty()) {
            line(&String::from_utf8_lossy(&self.unread));
            self.unread.clear();
        }
    }
}
