//! Running `synod` and other programs, and what they print.

use serde_json::Value;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};

/// The command line of this build.
pub const SYNOD: &str = env!("CARGO_BIN_EXE_synod");

/// `synod` with these arguments, and without standard input.
pub fn synod(words: impl IntoIterator<Item: AsRef<OsStr>>) -> Command {
    let mut command = Command::new(SYNOD);
    command.args(words).stdin(Stdio::null());
    command
}

/// A program that finds `synod` and `synodd` in its `PATH`.
pub fn with_path(program: impl AsRef<OsStr>) -> Command {
    let built = Path::new(SYNOD).parent().expect("a directory").display();
    let mut command = Command::new(program);
    command.env("PATH", format!("{built}:{}", std::env::var("PATH").unwrap_or_default()));
    command
}

/// A shell line with a terminal, to which `script` passes on its standard input.
///
/// Ctrl-C also reaches the shell, unless the line begins with `exec`.
pub fn at_terminal(line: &str) -> Command {
    let mut command = with_path("script");
    if cfg!(target_os = "linux") {
        command.args(["--quiet", "--return", "--command", line, "/dev/null"])
    } else {
        command.args(["-q", "/dev/null", "sh", "-c", line])
    };
    command.env("SHELL", "/bin/sh").env("TERM", "xterm");
    command
}

/// Ways to run a command, which fail the test if it cannot start.
pub trait Run {
    /// Starts it with pipes for both outputs.
    fn start(&mut self) -> Child;

    /// Runs it to its end.
    fn run(&mut self) -> Ran;

    /// The same with this standard input.
    fn run_with(&mut self, input: impl AsRef<[u8]>) -> Ran;
}

impl Run for Command {
    fn start(&mut self) -> Child {
        self.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }

    fn run(&mut self) -> Ran {
        Ran::of(format!("{self:?}"), self.output().unwrap_or_else(|error| panic!("{self:?}: {error}")))
    }

    fn run_with(&mut self, input: impl AsRef<[u8]>) -> Ran {
        let mut child = self.stdin(Stdio::piped()).start();
        let _ = child.stdin.take().expect("it is piped").write_all(input.as_ref()); // it may refuse the input early
        Ran { command: format!("{self:?}"), ..Ran::end_of(child) }
    }
}

/// How a command has ended.
#[derive(Debug)]
pub struct Ran {
    command: String,
    /// `None`: a signal has ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    fn of(command: String, Output { status, stdout, stderr }: Output) -> Ran {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ran { command, code: status.code(), stdout: text(&stdout), stderr: text(&stderr) }
    }

    /// Waits for the end of a command that was started.
    pub fn end_of(child: Child) -> Ran {
        Ran::of(String::new(), child.wait_with_output().expect("it is a child"))
    }

    /// Both outputs.
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// The exit code, and both outputs.
    pub fn merged(self) -> (Option<i32>, String) {
        (self.code, self.text())
    }

    /// The exit code, the standard output and the error output.
    pub fn parts(self) -> (Option<i32>, String, String) {
        (self.code, self.stdout, self.stderr)
    }

    /// Asserts exit code 0.
    #[track_caller]
    pub fn ok(self) -> Ran {
        self.shows(0, "")
    }

    /// Asserts the exit code, and a part of either output.
    #[track_caller]
    pub fn shows(self, code: i32, part: &str) -> Ran {
        assert!(self.code == Some(code) && self.text().contains(part), "not {code} with {part:?}: {self:#?}");
        self
    }

    /// Asserts the exit code, and a part of the error output.
    #[track_caller]
    pub fn reports(self, code: i32, part: &str) -> Ran {
        assert!(self.stderr.contains(part), "no error with {part:?}: {self:#?}");
        self.shows(code, "")
    }

    /// The standard output, which must be one line of JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.stdout.lines().count(), 1, "{self:#?}");
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }
}

/// The lines of a stream, as they arrive.
pub fn lines_of(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        BufReader::new(stream).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

/// Reads up to the end of `part`, and returns all that it has read.
pub fn read_to(part: &str, from: &mut impl Read) -> String {
    let mut seen = Vec::new();
    let mut byte = [0];
    while !seen.ends_with(part.as_bytes()) {
        let read = from.read_exact(&mut byte);
        read.unwrap_or_else(|_| panic!("{part:?} is missing: {}", String::from_utf8_lossy(&seen)));
        seen.extend(byte);
    }
    String::from_utf8_lossy(&seen).into_owned()
}

/// Sets the wall clock of a command back by an hour, on Linux. The library that does it is compiled into `place`.
pub fn with_slow_clock<'a>(command: &'a mut Command, place: &Path) -> &'a mut Command {
    let library = place.join("slow.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/slow_clock.c");
    Command::new("cc").args(["-std=c23", "-shared", "-fPIC", source, "-o"]).arg(&library).run().ok();
    command.env("LD_PRELOAD", library)
}
