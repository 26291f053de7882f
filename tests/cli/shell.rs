//! `synod shell`, without a terminal and at one.

use crate::support::far_link::Link;
use crate::support::process::Process;
use crate::support::run::{self, Run, SYNOD, at_terminal};
use crate::support::{start_cluster, wait_for};
use std::io::{Read, Write};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const PROMPT: &str = "synod> ";

#[test]
fn lines_of_standard_input_run_like_command_lines() {
    let cluster = start_cluster(1, &[]);
    let endpoints = cluster.addresses().join(",");
    let run = |flags: &[&str], lines: &str| {
        run::synod(["--endpoints", &endpoints, "--timeout", "1m500ms", "shell"]).args(flags).run_with(lines).parts()
    };
    let done = |stdout: &str| (Some(0), stdout.to_owned(), String::new());

    // With a byte-order mark, CR LF, a comment, and no end of the last line.
    let lines = "\u{feff}put 'a key' \"a  value\"\r\n\n# nothing\nsynod get 'a key' # all of it\nincr n 2\nincr n";
    assert_eq!(run(&[], lines), done("OK 1\na  value\n2\n3\n"));
    // A process of its own has the flags of the shell, and a line can override them.
    assert_eq!(run(&["--output", "json"], "list --output text\nget n --output text"), done("a key\nn\n3\n"));
    let (_, stdout, _) = run(&["--output", "json"], "list --count\nget n");
    assert!(stdout.lines().count() == 2 && stdout.lines().all(|line| line.starts_with('{')), "{stdout}");
    assert_eq!(run(&[], "put a 1\nexit\nput a 2\n").1.lines().count(), 1);
    assert_eq!(run(&[], "help ttl\n").0, Some(0));

    // The exit code is that of the last command that failed.
    for (lines, code, part) in [
        ("get none\nget n\n", 1, ""),
        ("get none\nget\nget n\n", 2, "line 2 ended with exit code 2"),
        ("get\nget none\n", 1, "line 1 ended"),
        ("put 'a b\n", 2, "quote"),
        ("put none -\nget n\n", 2, "name a file"),
        ("txn -\nget n\n", 2, "name a file"),
        ("--timeout 1s get n\n", 2, "a line begins with a command"),
        ("set a b\n", 2, "synod put KEY VALUE"),
        ("shell\n", 2, "cannot run in this shell"),
        ("cluster --nodes 1\n", 2, "cannot run in this shell"),
        ("del --prefix a\n", 2, "--yes"),
        ("--endpoints=127.0.0.1:1\nget n --endpoints 127.0.0.1:1 --timeout 100ms\n", 5, "are the nodes up?"),
    ] {
        let (ended, _, stderr) = run(&[], lines);
        assert_eq!(ended, Some(code), "{lines}{stderr}");
        assert!(stderr.contains(part) && stderr.is_empty() == part.is_empty(), "{lines}{stderr}");
    }
    assert_eq!(run(&[], "get none").0, Some(1), "nothing was written");

    // No part of a command runs by itself.
    assert_eq!(run(&[], "put precious 1\rput empty ''\r").0, Some(0));
    for (lines, code) in [
        ("txn - <<END\nif precious = 5\ndel precious\nEND\n", 1),
        ("txn - <<END\nif precious = 5\ndel precious\n", 2),
        ("txn <<END\ndel precious\nEND\n", 2),
        ("put note <<END\ndel precious\nEND\n", 2),
        ("txn -\nif precious = 5\ndel precious\n", 2),
        ("txn\ndel precious\nend\n", 2),
        ("if precious = 5\ndel precious\n", 2),
        ("MULTI\ndel precious\n", 2),
        ("put note “to do:\ndel precious\n”\n", 2),
        ("put note \"to do:\ndel precious\n\"\n", 0),
        ("del old; get precious\n", 2),
        ("del 'old'; get precious\n", 2),
        ("del --dry-run precious\n", 2),
    ] {
        let (ended, _, stderr) = run(&[], lines);
        assert_eq!(ended, Some(code), "{lines}{stderr}");
        assert_eq!(run(&[], "get precious"), done("1\n"), "{lines}");
    }
    let lines = "txn - <<END\nput t 1\nEND\nput v \"@a\\x0a\\x00\"\nget note t v";
    let (_, stdout, stderr) = run(&[], lines);
    let values = "note\t\"to do:\\x0adel precious\\x0a\"\nt\t1\nv\t\"@a\\x0a\\x00\"\n";
    assert!(stdout.ends_with(values), "{stdout}{stderr}");

    // `--literal` for the whole shell is about values, and leaves unknown flags an error.
    assert_eq!(run(&["--literal"], "del --dry-run precious").0, Some(2));
    assert_eq!(run(&["--literal"], "get precious"), done("1\n"));

    // Only an unquoted `@FILE` reads the file.
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "content").expect("written");
    let name = format!("@{}", file.path().display());
    for (line, value, message) in [
        (format!("put --literal f '{name}'"), &name[..], ""),
        (format!("put f \"{name}\""), &name, "add --literal"),
        (format!("put f @'{}'", &name[1..]), "content", ""),
        ("put f \"@\\x61\"".into(), "@a", ""),
        (format!("cas f --old=\"@\\x61\" {name}"), "content", ""),
        (format!("cas f --old {name} b"), "b", ""),
        (format!("put f --file {}", &name[1..]), "content", ""),
    ] {
        let (_, _, stderr) = run(&[], &line);
        assert!(stderr.contains(message) && stderr.is_empty() == message.is_empty(), "{line}: {stderr}");
        assert_eq!(run(&[], "get f --raw"), done(value), "{line}");
    }
}

/// A shell at a terminal. `script` provides the terminal, and passes on what is typed.
struct Terminal {
    process: Process,
    output: mpsc::Receiver<Vec<u8>>,
    /// Output after the last expected part.
    seen: String,
    directory: tempfile::TempDir,
}

impl Terminal {
    fn open(endpoints: &str) -> Terminal {
        Terminal::with_flags(&format!("--endpoints {endpoints} --timeout 30s"))
    }

    fn with_flags(flags: &str) -> Terminal {
        let directory = tempfile::tempdir().expect("a directory");
        let mut child = at_terminal(&format!("exec {SYNOD} {flags} shell"))
            .env("XDG_STATE_HOME", directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script runs");
        let mut stdout = child.stdout.take().expect("piped");
        let (sender, output) = mpsc::channel();
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = stdout.read(&mut bytes) {
                let _ = sender.send(bytes[..count].to_vec());
            }
        });
        let mut terminal = Terminal { process: Process(child), output, seen: String::new(), directory };
        terminal.expect(&[PROMPT]);
        terminal
    }

    /// Types the keys at once, and waits for these parts of the output, in their order.
    fn send(&mut self, keys: &str, parts: &[&str]) {
        let stdin = self.process.0.stdin.as_mut().expect("piped");
        stdin.write_all(keys.as_bytes()).expect("the terminal takes it");
        self.expect(parts);
    }

    fn expect(&mut self, parts: &[&str]) {
        for part in parts {
            self.expect_any(&[part]);
        }
    }

    /// Waits for one of these parts of the output, and returns it.
    fn expect_any<'a>(&mut self, parts: &[&'a str]) -> &'a str {
        loop {
            if let Some((start, part)) = parts.iter().find_map(|part| Some((self.seen.find(part)?, *part))) {
                self.seen.drain(..start + part.len());
                return part;
            }
            let bytes = self.output.recv_timeout(Duration::from_secs(30));
            let bytes = bytes.unwrap_or_else(|_| panic!("{parts:?} is missing: {}", self.seen));
            self.seen += &String::from_utf8_lossy(&bytes);
        }
    }

    /// Ends the shell, and returns its history.
    fn exit(mut self) -> String {
        self.send("exit\r", &[]);
        assert!(self.process.0.wait().expect("it ends").success());
        std::fs::read_to_string(self.directory.path().join("synod/history")).expect("a history")
    }
}

#[test]
fn the_prompt_completes_keys_and_survives_ctrl_c() {
    let cluster = start_cluster(1, &[]);
    let mut terminal = Terminal::open(&cluster.endpoints());
    terminal.send("put colour blue\r", &["OK 1", PROMPT]);
    terminal.send("get co\t\r", &["blue", PROMPT]);
    terminal.send("get none\r", &["the answer is no", PROMPT]);
    terminal.send(" put k secret\r", &["OK 2", PROMPT]);
    // Ctrl-C ends the input of a command, and a command that runs.
    terminal.send("put k -\r", &["...> "]);
    terminal.send("\x03", &[PROMPT]);
    terminal.send("watch colour --initial\r", &["blue"]);
    terminal.send("\x03", &[PROMPT]);
    terminal.send("get k\r", &["secret", PROMPT]);

    terminal.send("put colour red --if-absent\r", &["not written: the key exists, with version 1", PROMPT]);
    terminal.send("del --prefix co\r", &["\"colour\"", "[y/N]"]);
    terminal.send("n\r", &["nothing was removed", PROMPT]);
    let history = terminal.exit();
    assert!(history.contains("get colour") && !history.contains("secret"), "{history}");
}

#[test]
fn keys_of_a_distant_cluster_are_completed() {
    let cluster = start_cluster(1, &[]);
    cluster.synod(["put", "colour", "blue"]).run().ok();
    let mut link = Link::new(Duration::from_millis(300), 6_000_000);
    let mut terminal = Terminal::with_flags(&format!("--endpoints {}", link.lead_to(&cluster.endpoints())));

    // Meanwhile, the shell learns the distance.
    terminal.send("get none\r", &["the answer is no", PROMPT]);

    // Tab waits only briefly, which a busy machine can exceed.
    wait_for("the key is completed", || {
        terminal.send("get co\t\r", &[]);
        let answer = terminal.expect_any(&["blue", "the answer is no"]);
        terminal.expect(&[PROMPT]);
        answer == "blue"
    });
}

#[test]
fn pasted_lines_are_one_command_each_with_and_without_bracketed_paste() {
    let cluster = start_cluster(1, &[]);
    let mut terminal = Terminal::open(&cluster.endpoints());
    terminal.send("put precious kept\r", &["OK 1", PROMPT]);
    for (sum, begin, end) in [(700, "\x1b[200~", "\x1b[201~\r"), (1400, "", "\r")] {
        let paste = |lines: &str| format!("{begin}{lines}{end}");
        let lines = "del old\rget precious\r put k secret\rincr n 300\rput note 'a\rdel precious'\rincr n 400";
        terminal.send(&paste(lines), &["kept", &format!("{sum}\r\n"), PROMPT]);
        let lines = "txn - <<END\rif n = 5\rdel precious\rEND";
        terminal.send(&paste(lines), &["did not hold", PROMPT]);
        // Without <<END, the lines up to Ctrl-D are the input.
        terminal.send(&(paste("txn -\rif n = 5\rdel precious") + "\x04"), &["did not hold", PROMPT]);
        terminal.send(&paste("if n = 5\rdel precious"), &["unrecognized", PROMPT]);
        terminal.send("get precious\r", &["kept", PROMPT]);
    }
    let history = terminal.exit();
    assert!(history.contains("\nincr n 300\n") && !history.contains("secret"), "{history}");
}
