//! `synod cluster --temporary` as a test fixture, with a command and with faults.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, SYNOD, read_to, synod};
use crate::support::{self, exchange};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The working and temporary directory of the clusters of one test.
struct Place(TempDir);

impl Place {
    fn new() -> Place {
        Place(support::directory())
    }

    fn cluster(&self, nodes: &str, flags: &[&str]) -> Command {
        let mut command = synod(["cluster", "--temporary", "--nodes", nodes]);
        command.args(flags).current_dir(&self.0).env("TMPDIR", self.0.path()).env("SYNOD_TIMEOUT", "30s");
        command
    }

    fn run(&self, nodes: &str, script: &str, line: &str) -> Ran {
        let ran = self.cluster(nodes, &["--run", "-", "--exec", line]).run_with(script);
        assert!(self.is_empty(), "{ran:?}");
        ran
    }

    fn is_empty(&self) -> bool {
        fs::read_dir(&self.0).expect("the folder exists").next().is_none()
    }
}

fn exported(welcome: &str, start: &str) -> SocketAddr {
    welcome.lines().find_map(|line| line.strip_prefix("  export ")?.strip_prefix(start)?.parse().ok()).expect(welcome)
}

#[test]
fn command_gets_only_its_own_cluster() {
    let place = Place::new();
    let line = r#"synod put k v >&2 && echo "${SYNOD_URLS%%:*} ${REDIS_URL%%:*} $SYNOD_SECRET$SYNOD_USERS"; exit 42"#;
    for (flags, printed) in [(&[][..], "http redis \n"), (&["--tls"], "https rediss \n")] {
        let foreign = [("SYNOD_CLUSTER_ID", "00000000000000ab"), ("SYNOD_TLS_CA", "absent"), ("SYNOD_SECRET", "x")];
        let ran = place.cluster("1", &["--exec", line]).args(flags).envs(foreign).env("SYNOD_USERS", "users").run();
        assert_eq!(ran.shows(42, "OK 1").stdout, printed);
        assert!(place.is_empty());
    }
}

#[test]
fn nodes_ignore_inherited_addresses() {
    let other_node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other_node.local_addr().unwrap().to_string();
    let variables = ["SYNOD_LISTEN", "SYNOD_HTTP_LISTEN", "SYNOD_JOIN"].map(|name| (name, &taken));
    Place::new().cluster("1", &["--exec", "synod put k v"]).envs(variables).run().shows(0, "OK 1");
}

#[test]
fn printed_variables_reach_the_node() {
    let place = Place::new();
    let mut launcher = Process(place.cluster("1", &[]).start());
    let welcome = read_to("deleted", launcher.0.stdout.as_mut().unwrap());
    assert_eq!(Redis::connect(exported(&welcome, "REDIS_URL=redis://")).ask("SET k v"), "+OK");
    let request = "GET /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    assert!(exchange(exported(&welcome, "SYNOD_URLS=http://"), request).starts_with("HTTP/1.1 200"));
    assert!(welcome.contains(r"printf 'status\nquit\n' | nc 127.0.0.1 "), "{welcome}");
    kill_process(Pid::from_child(&launcher.0), Signal::TERM).unwrap();
    assert!(launcher.0.wait().unwrap().success() && place.is_empty());
    let said = std::io::read_to_string(launcher.0.stderr.take().unwrap()).unwrap();
    assert!(!said.contains("INFO") && !said.contains("Ctrl-C"), "{said}");
}

#[test]
fn unquoted_command_gets_a_tip() {
    for flags in [&["--exec", "pytest", "-x"][..], &["pytest"], &["--", "pytest"], &["--exec", "pytest", "--", "-x"]] {
        Place::new().cluster("1", flags).run().shows(2, "--exec 'pytest -x'");
    }
}

#[test]
fn background_processes_end() {
    let ran = Place::new().cluster("1", &["--exec", "sleep 60 >&- 2>&- & echo $!"]).run().ok();
    assert!(test_kill_process(Pid::from_raw(ran.stdout.trim().parse().unwrap()).unwrap()).is_err());
}

#[test]
fn signal_reaches_the_command_before_the_nodes() {
    let place = Place::new();
    let line = "trap 'synod put k v && exit 7' TERM; echo up; for _ in $(seq 600); do sleep 0.1; done";
    let mut launcher = Process(place.cluster("1", &["--exec", line]).start());
    read_to("up", launcher.0.stdout.as_mut().unwrap());
    kill_process(Pid::from_child(&launcher.0), Signal::TERM).unwrap();
    assert_eq!(launcher.0.wait().unwrap().code(), Some(7));
    assert!(place.is_empty());
}

#[test]
fn first_failure_decides_the_exit_code() {
    let place = Place::new();
    place.run("1", "sleep 60s\nexpect ops > 0", "exit 9").shows(9, "skipped");
    place.run("1", "start leader", "sleep 60").shows(3, "needs an earlier `kill leader`");
}

#[test]
fn script_outlasts_the_command_only_for_expectations() {
    let place = Place::new();
    assert_eq!(place.run("1", "sleep 60s", "true").shows(0, "skipped").stdout, "");
    place.run("1", "sleep 500ms\nget k\nexpect found", "true").shows(1, "expected found");
}

#[test]
fn failed_start_leaves_nothing() {
    let place = Place::new();
    let ran = place.cluster("1", &["--exec", "echo ran", "--", "--no-such-flag"]).run();
    assert_eq!(ran.shows(5, "--no-such-flag").stdout, "");
    place.cluster("1", &["--data-dir", "mine"]).run().shows(2, "cannot be used with");
    assert!(place.is_empty());
}

mod slow {
    use super::*;

    const ROOT: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    #[ignore = "make test-slow"]
    fn eight_clusters_at_once() {
        let place = Place::new();
        let ignored = Ports::reserve();
        let line = r#"synod put k v --if-absent >&2 && echo "$SYNOD_ENDPOINTS" && cat"#;
        let mut command = place.cluster("3", &["--exec", line]);
        command.env("SYNOD_BASE_PORT", ignored.base.to_string()).stdin(Stdio::piped());
        let mut launchers: [Process; 8] = std::array::from_fn(|_| Process(command.start()));
        let endpoints = launchers.iter_mut().map(|it| read_to("\n", it.0.stdout.as_mut().unwrap()));
        assert_eq!(BTreeSet::from_iter(endpoints).len(), 8);
        assert!(launchers.iter_mut().all(|it| it.0.wait().unwrap().success()));
        assert!(place.is_empty());
    }

    #[test]
    #[ignore = "make test-slow"]
    fn sigkill_leaves_nothing() {
        let place = Place::new();
        let mut launcher = Process(place.cluster("3", &["--exec", "echo up; sleep 60"]).start());
        read_to("up", launcher.0.stdout.as_mut().unwrap());
        assert!(!place.is_empty());
        drop(launcher);
        support::wait_for("the directory is removed", || place.is_empty());
    }

    #[test]
    #[ignore = "make test-slow"]
    fn abandoned_cluster_stops() {
        let kill_parent: fn(&mut Process) = |parent| parent.0.kill().unwrap();
        let close_output: fn(&mut Process) = |parent| drop(parent.0.stdout.take());
        for (flags, first, second) in
            [("", kill_parent, close_output), ("--exec 'echo deleted; sleep 600'", close_output, kill_parent)]
        {
            let place = Place::new();
            let line = format!(r#""$0" cluster --temporary --nodes 1 {flags} & wait"#);
            let mut shell = Command::new("sh");
            let mut parent = Process(shell.args(["-c", &line, SYNOD]).env("TMPDIR", place.0.path()).start());
            read_to("deleted", parent.0.stdout.as_mut().unwrap());
            first(&mut parent);
            std::thread::sleep(std::time::Duration::from_secs(1));
            assert!(!place.is_empty(), "a cluster with a parent or a reader keeps running");
            second(&mut parent);
            support::wait_for("the directory is removed", || place.is_empty());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "make test-slow"]
    fn session_leader_outlives_its_parent() {
        let place = Place::new();
        let line = r#"setsid "$0" cluster --temporary --nodes 1 & echo $! >"$1"; wait"#;
        let noted = support::directory();
        let file = noted.path().join("pid");
        let mut shell = Command::new("sh");
        let mut parent = Process(shell.args(["-c", line, SYNOD]).arg(&file).env("TMPDIR", place.0.path()).start());
        read_to("deleted", parent.0.stdout.as_mut().unwrap());
        let cluster = Pid::from_raw(fs::read_to_string(file).unwrap().trim().parse().unwrap()).unwrap();
        drop(parent.0.stdout.take());
        parent.0.kill().unwrap();
        std::thread::sleep(std::time::Duration::from_secs(3));
        assert!(!place.is_empty(), "the cluster has stopped");
        kill_process(cluster, Signal::TERM).unwrap();
        support::wait_for("the directory is removed", || place.is_empty());
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "make test-slow"]
    fn lock_runs_in_a_group_from_outside_its_pid_namespace() {
        let cluster = support::start_cluster(1, &[]);
        let place = Place::new();
        let take_terminal = "perl -MPOSIX -e '$SIG{TTOU} = q(IGNORE); setpgid(0, 0); tcsetpgrp(0, $$) or die'";
        fs::write(place.0.path().join("job"), format!("{take_terminal} && synod lock job -- echo ran")).unwrap();
        let mut terminal = support::run::at_terminal("unshare --map-root-user --pid --kill-child --mount-proc sh job");
        terminal.current_dir(&place.0).envs(cluster.variables()).env("SYNOD_TIMEOUT", "30s").run().shows(0, "ran");
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "make test-slow"]
    fn cluster_runs_in_a_pid_namespace() {
        let place = Place::new();
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--pid", "--kill-child", "--mount-proc", SYNOD]);
        unshare.args(["cluster", "--temporary", "--nodes", "1", "--exec", "true"]);
        let output = unshare.env("TMPDIR", place.0.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "make test-slow"]
    fn only_lasting_data_gets_the_tmpfs_warning() {
        let place = Place::new();
        let ports = Ports::reserve();
        for (flags, warns) in [("--temporary", false), (r#"--data-dir "$TMPDIR""#, true)] {
            let cluster = format!("cluster --nodes 1 --base-port {} --exec true {flags}", ports.base);
            let line = format!(r#"mount -t tmpfs none "$TMPDIR" && exec "$0" {cluster}"#);
            let mut unshare = Command::new("unshare");
            unshare.args(["--map-root-user", "--mount", "sh", "-c", &line, SYNOD]);
            let ran = unshare.env("TMPDIR", place.0.path()).run().ok();
            assert_eq!(ran.stderr.contains("tmpfs"), warns, "{ran:?}");
        }
    }

    #[test]
    #[ignore = "make test-slow"]
    fn leader_names_the_current_leader() {
        let script = "fault leader drop leader:in\nfault 1 delay leader 1ms\nfault 2 delay leader 1ms\n\
                      kill leader\nkill leader\nstart leader\nstart leader\nput done 1\nexpect ok";
        let line = "until synod get done; do sleep 0.1; done; synod ready --all";
        let ran = Place::new().run("3", script, line).shows(0, "is the leader itself");
        let killed = BTreeSet::from_iter(ran.stderr.lines().filter(|line| line.starts_with("kill: the leader is")));
        assert_eq!(killed.len(), 2, "{ran:?}");
    }

    /// The exit codes in `synod cluster --help`, with each way in which the other side can end.
    #[test]
    #[ignore = "make test-slow"]
    fn exit_code_for_every_order_and_outcome() {
        let outlasts =
            |code| format!("until synod get done; do sleep 0.1; done; sleep 0.5; echo outlasted; exit {code}");
        let traps = |code| format!("trap 'exit {code}' TERM; for _ in $(seq 600); do sleep 0.1; done; echo outlasted");
        let exits = |code| format!("exit {code}");
        // The script, the command, the exit code, and which of the two is cut short.
        let table = [
            ("put done 1", outlasts(0), 0, ""),
            ("put done 1", outlasts(9), 9, ""),
            ("put done 1\nexpect ok", outlasts(0), 0, ""),
            ("put done 1\nexpect ok", outlasts(9), 9, ""),
            ("sleep 500ms\nget k\nexpect found", traps(0), 1, "command"),
            ("sleep 500ms\nget k\nexpect found", traps(9), 1, "command"),
            ("sleep 500ms\nstart leader", traps(0), 3, "command"),
            ("sleep 500ms\nstart leader", traps(9), 3, "command"),
            ("sleep 60s", exits(9), 9, "script"),
            ("sleep 60s\nget k\nexpect found", exits(9), 9, "script"),
            ("sleep 60s\nstart leader", exits(0), 0, "script"),
            ("sleep 500ms\nput k v\nexpect ok", exits(0), 0, ""),
            ("sleep 500ms\nget k\nexpect found", exits(0), 1, ""),
            ("sleep 500ms\nput k v\nexpect ops > 1", exits(0), 1, ""),
            ("sleep 500ms\nput k v\nexpect ok\nstart leader", exits(0), 3, ""),
        ];
        for (script, line, code, stopped) in table {
            println!("{script:?} beside {line:?}");
            let ran = Place::new().run("1", script, &line).shows(code, "");
            assert_eq!(ran.stdout.contains("outlasted"), line.contains("outlasted") && stopped != "command", "{ran:?}");
            // On a slow machine, a script may still be printing its results when the command ends.
            assert!(line.contains("until") || ran.stderr.contains("skipped") == (stopped == "script"), "{ran:?}");
        }
    }

    #[test]
    #[ignore = "make test-slow"]
    fn undecided_check_is_no_success() {
        let place = Place::new();
        fs::write(place.0.path().join("script"), "repeat 200\nincr a\nend\nprint ran-all\nsleep 1h").unwrap();
        for (line, code) in [("cat", 4), ("cat; exit 9", 9)] {
            let flags = ["--run", "script", "--check", "--check-time", "1us", "--exec", line];
            let mut launcher = Process(place.cluster("1", &flags).stdin(Stdio::piped()).start());
            read_to("ran-all", launcher.0.stderr.as_mut().unwrap());
            drop(launcher.0.stdin.take());
            assert_eq!(launcher.0.wait().unwrap().code(), Some(code));
        }
    }

    #[test]
    #[ignore = "make test-slow"]
    fn example_survives_outages() {
        let flags = ["--run", "workloads/outages.workload", "--exec", "python3 -B examples/transfers.py"];
        let ran = Place::new().cluster("3", &flags).current_dir(ROOT).env("PYTHONPATH", "clients/python/src").run();
        ran.shows(0, "transfers ran once").reports(0, "kill: the leader is");
    }
}
