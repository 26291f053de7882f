//! What becomes of the descendants of a command under `synod lock` and `synod watch`.

use super::{PATIENCE, pid_in, wait_for};
use crate::support::process::Process;
use crate::support::run::with_path;
use crate::support::signals::restore_defaults_for_children;
use crate::support::{TestCluster, client, start_cluster};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::fs;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use synod_platform as platform;

const LOCK: &str = "synod lock job --";
const WATCH: &str = "synod watch key --initial --";

/// A job with descendants that are hard to reach: in another process group, orphaned in another session, and stopped.
/// Like all processes here, they end by themselves if a test fails, though later than [`PATIENCE`].
const FAMILY: &str = r#"
    timeout 60 sh -c 'echo $$ >grouped; exec sleep 60' &
    (setsid sh -c 'echo $$ >orphan; exec sleep 60' &)
    timeout 60 sh -c 'echo $$ >stopped; kill -STOP $$' &
    echo $PPID >supervisor; echo $$ >command
    sleep 60; exit"#;

/// A node that has `key`, and a directory for the files of jobs.
struct Scene {
    cluster: TestCluster,
    directory: tempfile::TempDir,
}

impl Scene {
    fn new() -> Scene {
        restore_defaults_for_children();
        let cluster = start_cluster(1, &[]);
        client(&cluster.addresses(), PATIENCE).put("key", "value").expect("put");
        let directory = tempfile::tempdir().expect("a directory");
        Scene { cluster, directory }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// A program that finds `synod` and the node, and runs in the directory.
    fn command(&self, program: &str) -> Command {
        let mut command = with_path(program);
        command.env("SYNOD_ENDPOINTS", self.cluster.endpoints());
        command.current_dir(self.directory.path()).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// These words, with a shell script as the job.
    fn job(&self, words: &str, script: &str) -> Command {
        let mut words = words.split(' ');
        let mut command = self.command(words.next().expect("a program"));
        command.args(words).args(["sh", "-c", script]);
        command
    }

    /// Runs a line of bash at a terminal. What is written to its standard input is typed.
    fn at_terminal(&self, line: &str) -> Process {
        let mut script = self.command("script");
        script.args(["-qec", line, "/dev/null"]).env("SHELL", "/bin/bash");
        Process::spawn(script.stdin(Stdio::piped()))
    }

    /// Takes the process id that a script writes to this file.
    fn pid(&self, name: &str) -> Pid {
        let pid = pid_in(&self.file(name));
        fs::remove_file(self.file(name)).expect("it is there");
        pid
    }

    /// The processes of [`FAMILY`], once all have started. The supervisor is first.
    fn family(&self) -> [Pid; 5] {
        let family = ["supervisor", "command", "grouped", "orphan", "stopped"].map(|name| self.pid(name));
        wait_for("one has stopped", || state(family[4]) == Some('T'));
        family
    }

    fn remove_lock(&self) {
        client(&self.cluster.addresses(), PATIENCE).del("lock/job").expect("del");
    }
}

impl Process {
    fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it runs");
    }

    fn type_in(&mut self, keys: &str) {
        let terminal = self.0.stdin.as_mut().expect("a terminal");
        terminal.write_all(keys.as_bytes()).expect("it reads");
    }

    fn status(&mut self) -> ExitStatus {
        wait_for("it ends", || self.0.try_wait().expect("a child").is_some());
        self.0.wait().expect("a child")
    }
}

/// The letter that `ps` shows for the state of a process.
fn state(pid: Pid) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

fn have_ended(pids: &[Pid]) -> bool {
    pids.iter().all(|pid| state(*pid).is_none_or(|state| state == 'Z'))
}

/// A pipe on which the next write blocks.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    fcntl_setfl(&writer, OFlags::NONBLOCK).expect("a flag");
    while writer.write(&[0; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).expect("a flag");
    (reader, writer)
}

#[test]
fn a_signal_ends_all_descendants_before_synod_ends() {
    let scene = Scene::new();
    // `lock` passes on the end of its command, and dies only by SIGINT, which ends the loop of a shell.
    for (words, signal, code, died_by) in [
        (LOCK, Signal::TERM, Some(143), None),
        (LOCK, Signal::HUP, Some(129), None),
        (LOCK, Signal::INT, None, Some(Signal::INT.as_raw())),
        (WATCH, Signal::TERM, None, Some(Signal::TERM.as_raw())),
        (WATCH, Signal::HUP, None, Some(Signal::HUP.as_raw())),
    ] {
        let mut synod = Process::spawn(&mut scene.job(words, FAMILY));
        let family = scene.family();
        synod.signal(signal);
        let status = synod.status();
        assert_eq!((status.code(), status.signal()), (code, died_by), "{words} {signal:?}");
        assert!(have_ended(&family), "{words} {signal:?}");
    }
}

#[test]
fn the_lock_is_held_while_a_child_cleans_up_undisturbed() {
    let scene = Scene::new();
    let worker = "trap 'sleep 1 && synod get lock/job >owner; exit' TERM; sleep 60 & echo $$ >worker; wait";
    fs::write(scene.file("worker.sh"), worker).expect("written");
    let mut synod = Process::spawn(&mut scene.job(LOCK, "sh worker.sh; exit"));
    scene.pid("worker");
    synod.signal(Signal::TERM);
    assert_eq!(synod.status().code(), Some(143));
    assert!(scene.read("owner").starts_with("host="), "{}", scene.read("owner"));
}

/// A command that notes its signals, and its child, which notes SIGTERM. Both exit once the file `finish` exists.
const WORKER: &str = r#"
    work='for _ in $(seq 1200); do [ -e finish ] && break; sleep 0.05; done'
    trap 'echo term >>signals' TERM; trap 'echo usr1 >>signals' USR1
    sh -c "trap 'echo child >>signals; exit' TERM; echo \$\$ >child; $work" &
    eval "$work"; wait"#;

#[test]
fn single_child_signals_only_the_command() {
    for words in ["synod lock job --single-child --", "synod lease run 10s --single-child --"] {
        let scene = Scene::new();
        let mut synod = Process::spawn(&mut scene.job(words, WORKER));
        let child = scene.pid("child");
        for (signal, seen) in [(Signal::USR1, "usr1\n"), (Signal::TERM, "usr1\nterm\n")] {
            synod.signal(signal);
            wait_for(seen, || scene.read("signals") == seen);
        }
        assert!(!have_ended(&[child]), "{words}");

        fs::write(scene.file("finish"), "").expect("written");
        assert_eq!(synod.status().code(), Some(0), "{words}");
        assert_eq!(scene.read("signals"), "usr1\nterm\n", "{words}");
    }
}

#[test]
fn single_child_leaves_no_descendant_behind() {
    let scene = Scene::new();
    let words = "synod lock job --single-child --";
    let mut synod = Process::spawn(&mut scene.job(words, FAMILY));
    let family = scene.family();
    synod.signal(Signal::TERM);
    assert_eq!(synod.status().code(), Some(143));
    assert!(have_ended(&family));

    // After the loss of the lock, SIGKILL ends the child although the command does not stop it.
    let mut synod = Process::spawn(&mut scene.job(words, WORKER));
    let child = scene.pid("child");
    scene.remove_lock();
    assert_eq!(synod.status().code(), Some(4));
    assert!(have_ended(&[child]));
}

#[test]
fn loss_terminates_children_only_without_single_child() {
    for (words, seen) in [("synod lock job --ttl 10m --single-child --", 0), ("synod lock job --ttl 10m --", 1)] {
        let scene = Scene::new();
        let mut synod = Process::spawn(&mut scene.job(words, WORKER));
        scene.pid("child");
        scene.remove_lock();
        wait_for("the command gets SIGTERM", || scene.read("signals").contains("term"));

        fs::write(scene.file("finish"), "").expect("written");
        assert_eq!(synod.status().code(), Some(4), "{words}");
        assert_eq!(scene.read("signals").matches("child").count(), seen, "{words}");
    }
}

#[test]
fn processes_that_ignore_sigterm_are_killed_after_a_grace_period() {
    let scene = Scene::new();
    let deaf = "trap '' TERM; sleep 60 & echo $! >deaf";
    // `lock` would wait for a command that ignores the signal, but not for its child.
    let jobs = [(LOCK, format!("({deaf}); sleep 60")), (WATCH, format!("{deaf}; wait"))].map(|(words, script)| {
        let synod = Process::spawn(&mut scene.job(words, &script));
        let deaf = scene.pid("deaf");
        synod.signal(Signal::TERM);
        (synod, deaf)
    });
    for (mut synod, deaf) in jobs {
        synod.status();
        assert!(have_ended(&[deaf]));
    }
}

#[test]
fn sigkill_of_synod_its_group_or_its_supervisor_ends_all_descendants() {
    let scene = Scene::new();
    let deaf = format!("trap '' TERM; {FAMILY}");
    for words in [LOCK, WATCH] {
        for kill in [kill_process, kill_process_group] {
            let synod = Process::spawn(&mut scene.job(words, &deaf));
            let family = scene.family();
            kill(synod.pid(), Signal::KILL).expect("it runs");
            wait_for(words, || have_ended(&family));
            scene.remove_lock();
        }

        // The shell leaves `synod` a child that is no part of the job.
        let line = format!(r#"sleep 60 & echo $! >older; exec {words} sh -c "$0""#);
        let mut synod = Process::spawn(scene.command("sh").args(["-c", &line, &deaf]));
        let family = scene.family();
        let older = scene.pid("older");
        kill_process(family[0], Signal::KILL).expect("it runs");
        assert_eq!(synod.status().code(), Some(137), "{words}");
        assert!(have_ended(&family) && !have_ended(&[older]), "{words}");
        kill_process(older, Signal::KILL).expect("it runs");
    }
}

#[test]
fn sigkill_of_both_synod_and_its_supervisor_ends_the_command() {
    let scene = Scene::new();
    let script = "echo $PPID >supervisor; echo $$ >command; exec sleep 60";
    let synod = Process::spawn(&mut scene.job(LOCK, script));
    let supervisor = scene.pid("supervisor");
    let command = scene.pid("command");
    synod.signal(Signal::STOP);
    wait_for("it stops", || state(synod.pid()) == Some('T'));
    kill_process(supervisor, Signal::KILL).expect("it runs");
    synod.signal(Signal::KILL);
    wait_for("the command ends", || have_ended(&[command]));
}

#[test]
fn a_job_ends_before_the_next_holder_begins_although_synod_is_stopped() {
    let scene = Scene::new();
    // The job is killed a tenth of the TTL early, which leaves a busy machine a second.
    let mut synod = Process::spawn(&mut scene.job("synod lock job --ttl 10s --", &format!("trap '' TERM; {FAMILY}")));
    let family = scene.family();
    synod.signal(Signal::STOP);
    let alive = family[1..].iter().map(|pid| format!("kill -0 {} && exit 9;", pid.as_raw_nonzero()));
    let mut next = Process::spawn(&mut scene.job(LOCK, &(alive.collect::<String>() + "exit 0")));
    assert_eq!(next.status().code(), Some(0));
    synod.signal(Signal::CONT);
    assert_eq!(synod.status().code(), Some(4));
}

#[test]
fn neither_a_lost_lock_nor_a_signal_waits_for_standard_error() {
    let scene = Scene::new();
    let (_reader, stderr) = full_pipe();
    let mut synod = Process::spawn(scene.job("synod lock job --ttl 3s --", FAMILY).stderr(stderr));
    let family = scene.family();
    scene.remove_lock();
    wait_for("the job ends", || have_ended(&family));
    synod.signal(Signal::TERM);
    let status = synod.status();
    assert!(status.code() == Some(4) || status.signal() == Some(Signal::TERM.as_raw()));
}

#[test]
fn only_a_command_that_exits_by_itself_leaves_a_daemon_behind() {
    let scene = Scene::new();
    for words in [LOCK, WATCH] {
        for (end, code, stays) in [("exit 9", 9, true), ("kill -KILL $$", 137, false)] {
            let mut synod = Process::spawn(&mut scene.job(words, &format!("sleep 60 & echo $! >daemon; {end}")));
            assert_eq!(synod.status().code(), Some(code), "{words} {end}");
            let daemon = scene.pid("daemon");
            assert_eq!(!have_ended(&[daemon]), stays, "{words} {end}");
            if stays {
                kill_process(daemon, Signal::KILL).expect("it runs");
            }
        }
    }
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn a_command_runs_if_synod_was_started_through_the_dynamic_loader() {
    let maps = fs::read_to_string("/proc/self/maps").expect("the mappings of this process");
    let mut files = maps.split_whitespace();
    let loader = files.find(|file| file.contains("/ld-")).expect("a dynamic loader");
    let scene = Scene::new();
    for words in [LOCK, WATCH] {
        let words = words.replacen("synod", &format!("{loader} {}", env!("CARGO_BIN_EXE_synod")), 1);
        let status = Process::spawn(&mut scene.job(&words, "exit 9")).status();
        assert_eq!(status.code(), Some(9), "{words}");
    }
}

#[test]
fn a_command_inherits_what_it_would_without_a_supervisor() {
    let scene = Scene::new();
    let status = |words: &str, script| Process::spawn(&mut scene.job(words, script)).status();
    for words in [LOCK, WATCH] {
        assert_eq!(status(&format!("env --ignore-signal=CHLD {words}"), "exit 9").code(), Some(9));
        assert_eq!(status(&format!("nohup {words}"), "kill -HUP $$; exit 9").code(), Some(9));
        assert_eq!(status(&format!("{words} /"), "").code(), Some(126));
        assert_eq!(status(words, "ls -l /proc/$$/fd >files; exit 9").code(), Some(9));
        assert!(!scene.read("files").contains("socket:"), "{}", scene.read("files"));
    }
    assert_eq!(status(&format!("{LOCK} no-such-command"), "").code(), Some(127));

    let flags = format!("env -u SYNOD_ENDPOINTS synod --endpoints {}", scene.cluster.endpoints());
    let script = r#"test "$(cat) $(synod get key)" = "value value" && kill $PPID"#;
    let ended = status(&format!("{flags} watch key --initial --"), script);
    assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()), "a command can end its watch");
}

#[test]
fn at_a_terminal_a_command_reads_it_and_ctrl_c_ends_the_job_and_the_loop() {
    let scene = Scene::new();
    let job = format!("read line </dev/tty; echo $line >typed; {FAMILY}");
    fs::write(scene.file("job.sh"), job).expect("written");
    let line = format!("for round in 1 2; do {LOCK} sh job.sh </dev/null >/dev/null 2>&1; touch continued; done");
    let mut terminal = scene.at_terminal(&line);
    terminal.type_in("secret\n");
    let family = scene.family();
    assert_eq!(scene.read("typed"), "secret\n");
    terminal.type_in("\x03");
    terminal.status();
    assert!(have_ended(&family) && !scene.file("continued").exists());
}

#[test]
fn at_a_terminal_a_command_gets_each_signal_once() {
    count_signals_at_terminal(LOCK);
    count_signals_at_terminal("synod lock job --single-child --");
}

fn count_signals_at_terminal(words: &str) {
    let scene = Scene::new();
    let job = r#"
        trap 'echo int >>signals' INT; trap 'echo usr1 >>signals' USR1; trap exit TERM
        sleep 60 & echo $PPID >supervisor; while :; do wait; done"#;
    fs::write(scene.file("job.sh"), job).expect("written");
    let mut terminal = scene.at_terminal(&format!("{words} sh job.sh; exit"));
    let supervisor = platform::process(scene.pid("supervisor")).expect("it runs");
    let synod = supervisor.parent.expect("it has a parent");
    let expect = |lines: &str| wait_for(lines, || scene.read("signals") == lines);

    kill_process(synod, Signal::INT).expect("it runs");
    expect("int\n");
    // While `synod` is stopped, a copy that it forwards cannot merge with the terminal's signal.
    kill_process(synod, Signal::STOP).expect("it runs");
    wait_for("it stops", || state(synod) == Some('T'));
    terminal.type_in("\x03");
    expect("int\nint\n");
    kill_process(synod, Signal::CONT).expect("it runs");
    kill_process(synod, Signal::USR1).expect("it runs");
    expect("int\nint\nusr1\n");
    kill_process(synod, Signal::TERM).expect("it runs");
    terminal.status();
}
