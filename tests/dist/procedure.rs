//! Runs a block of commands from the manual. The test plays the programs that need a daemon, such as `docker`.
//!
//! A block is found by the comment in its first line.

use crate::process::Process;
use crate::tools::{poll, write};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const DOCUMENT: &str = concat!(
    include_str!("../../docs/deployment.md"),
    include_str!("../../docs/systemd.md"),
    include_str!("../../docs/kubernetes.md"),
    include_str!("../../docs/reference/kubernetes.md"),
    include_str!("../../docs/reference/platforms.md"),
    include_str!("../../docs/redis.md"),
);

/// Passes its command line to the test, and runs the shell code that the test replies.
const STAND_IN: &str = r#"#!/bin/sh
here=${0%/*}
printf '%s\0' "${0##*/}" "$@" >"$here/new"
mv "$here/new" "$here/call"
until [ -e "$here/reply" ]; do sleep 0.1; done
reply=$(cat "$here/reply")
rm "$here/reply"
eval "$reply"
"#;

/// The block of code that begins with this comment.
pub(crate) fn documented(comment: &str) -> &'static str {
    let found = DOCUMENT.split_once(&format!("# {comment}\n"));
    let (_, rest) = found.unwrap_or_else(|| panic!("no block begins with {comment:?}"));
    rest.split_once("```").unwrap().0
}

/// A running shell. It has no `-e`, like the one into which a reader pastes the commands.
pub(crate) struct Procedure {
    shell: Process,
    directory: TempDir,
}

impl Procedure {
    /// `shell` takes the script as its last argument.
    pub(crate) fn start(mut shell: Command, stand_ins: &[&str], script: &str) -> Procedure {
        let directory = tempfile::tempdir().unwrap();
        for name in stand_ins {
            let file = directory.path().join(name);
            write(&file, STAND_IN);
            fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        shell.arg(format!("PATH={}:$PATH\n{script}", directory.path().display()));
        let log = fs::File::create(directory.path().join("log")).unwrap();
        shell.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let shell = Process::spawn(&mut shell);
        Procedure { shell, directory }
    }

    /// Answers the call of a stand-in, if there is one. Returns the exit code once the shell has ended.
    fn step(&mut self, answer: impl FnOnce(&[&str]) -> String) -> Option<i32> {
        let file = |name| self.directory.path().join(name);
        if let Ok(call) = fs::read_to_string(file("call")) {
            fs::remove_file(file("call")).unwrap();
            write(&file("new"), answer(&call.split_terminator('\0').collect::<Vec<_>>()));
            fs::rename(file("new"), file("reply")).unwrap();
        }
        self.shell.0.try_wait().unwrap().map(|status| status.code().unwrap())
    }

    /// The exit code and the output.
    pub(crate) fn finish(mut self, mut answer: impl FnMut(&[&str]) -> String) -> (i32, String) {
        let mut code = None;
        poll("the procedure ends", || {
            code = self.step(&mut answer);
            code.is_some()
        });
        (code.unwrap(), self.output())
    }

    /// The same for a procedure without stand-ins.
    pub(crate) fn wait(self) -> (i32, String) {
        self.finish(|call| unreachable!("{call:?}"))
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap()
    }
}

impl Drop for Procedure {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the output of a procedure\n{}", self.output());
        }
    }
}

/// The output of a procedure that must have succeeded.
#[track_caller]
pub(crate) fn succeeds((code, output): (i32, String)) -> String {
    assert_eq!(code, 0, "{output}");
    output
}

/// Asserts that a procedure has failed with these words.
#[track_caller]
pub(crate) fn fails((code, output): (i32, String), words: &str) {
    assert!(code != 0 && output.contains(words), "{code}: {output}");
}
