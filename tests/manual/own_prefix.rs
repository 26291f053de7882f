//! A team needs only `own=PREFIX`: the commands of `docs/locks.md` work for such a user, with their names below its prefix.
//! `clients/tests/test_own_prefix.py` does the same for the libraries' guide.

use crate::support::process::Process;
use crate::support::run::{Run, read_to, with_path};
use crate::support::{TLS, TestCluster, directory, start_cluster, wait_for};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

const PAGE: &str = include_str!("../../docs/locks.md");

/// The user `shop`, in a directory with stand-ins for the programs that the page runs.
struct Team {
    cluster: TestCluster,
    secret: String,
    home: tempfile::TempDir,
    /// The commands of the page that have not run yet.
    remaining: Vec<String>,
}

/// The `synod` commands in the page's blocks. A line that ends with a quote continues in the next one.
fn commands_in_blocks() -> Vec<String> {
    let blocks = String::from_iter(PAGE.split("```").skip(1).step_by(2)).replace("-c '\n", "-c '");
    let lines =
        blocks.lines().map(|line| line.trim().trim_start_matches("$ ").replace("ExecStart=/usr/local/bin/", ""));
    lines.filter(|line| line.starts_with("synod ")).collect()
}

impl Team {
    fn start() -> Team {
        let cluster = start_cluster(1, &[TLS]);
        let secret = cluster.synod(["user", "add", "shop", "own=shop/"]).run().ok().stdout.trim().to_owned();
        let home = directory();
        // A server runs until the test creates the file `stop`, or removes the directory.
        let server = r#"until [ -e stop ] || [ ! -e serve ]; do sleep 0.1; done"#;
        for (name, script) in [("serve", server), ("systemctl", "./serve"), ("curl", "true"), ("celery", "true")] {
            let file = home.path().join(name);
            fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        Team { cluster, secret, home, remaining: commands_in_blocks() }
    }

    /// The command with the team's prefix before its names.
    fn shell(&self, command: &str) -> Command {
        let mut script = command.replace("/opt/shop/bin/", "").replace(" svc/", " shop/svc/");
        script = script.replace(" lock/", " lock/shop/").replace("synod lock ", "synod lock shop/");
        let mut shell = with_path("sh");
        shell.args(["-c", &format!("PATH=$PWD:$PATH; exec {script}")]).current_dir(&self.home).stdin(Stdio::null());
        shell.envs(self.cluster.variables()).env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY");
        shell.env("SYNOD_SECRET", &self.secret).env("SYNOD_TIMEOUT", "20s");
        shell
    }

    /// The next command in a block that begins with these words.
    fn block(&mut self, start: &str) -> Command {
        let index = self.remaining.iter().position(|command| command.starts_with(start)).expect(start);
        let command = self.remaining.remove(index);
        self.shell(&command)
    }

    /// A command in the page's text.
    fn quoted(&self, command: &str) -> Command {
        assert!(PAGE.contains(&format!("`{command}`")), "the page lacks {command}");
        self.shell(command)
    }

    fn wait_for_output(&self, command: &str, part: &str) {
        wait_for(command, || self.shell(command).run().stdout.contains(part));
    }
}

#[test]
fn lock_examples_work_below_an_own_prefix() {
    let mut team = Team::start();
    team.shell("synod put other 1").run().shows(3, "");
    team.block("synod lock deploy").run().shows(0, "deploying with token");
    team.block("synod lock worker").run().ok();
    team.block("synod lock nightly").run().shows(0, "report");
    team.block("synod lock nightly").run().shows(0, "the command did not run");

    let mut seats = [(); 2].map(|()| Process::spawn(&mut team.shell("synod lock restart --holders 3 -- ./serve")));
    team.wait_for_output("synod list lock/restart", "seat=2");
    let mut last_seat = Process::spawn(&mut team.block("synod lock restart"));
    team.wait_for_output("synod list lock/restart", "seat=3");
    team.quoted("synod list lock/restart --values").run().shows(0, "seat=2");
    team.quoted("synod del lock/restart,seat=2").run().ok();
    wait_for("the holder of that seat stops", || seats.iter_mut().any(|seat| seat.0.try_wait().unwrap().is_some()));

    // The second candidate waits in the queue.
    let mut winner = Process::spawn(&mut team.block("synod lock primary"));
    let mut watch = Process::spawn(team.block("synod watch").stdout(Stdio::piped()));
    read_to("db1:5432", watch.0.stdout.as_mut().unwrap());
    let mut standby = Process::spawn(&mut team.shell("synod lock primary --holder db2:5432 -- true"));
    team.wait_for_output("synod list lock-queue/shop/", "primary");

    let mut registered = Process::spawn(&mut team.block("synod lease run"));
    team.wait_for_output("synod list svc/", "web-1");
    team.block("synod list svc/").run().shows(0, "10.0.0.7");

    fs::write(team.home.path().join("stop"), "").unwrap();
    for process in [&mut last_seat, &mut winner, &mut standby, &mut registered] {
        assert!(process.0.wait().unwrap().success());
    }
    assert_eq!(team.remaining, [""; 0], "these examples have not run");
}

#[test]
fn managed_lease_works_below_an_own_prefix() {
    let team = Team::start();
    let id = team.quoted("synod lease grant 10s").run().ok().stdout.trim().to_owned();
    assert!(id.starts_with("shop/"), "{id}");
    team.shell(&format!("synod put svc/web-1 10.0.0.7 --lease {id}")).run().ok();

    let mut keeper = Process::spawn(&mut team.shell(&format!("synod lease keep-alive {id}")));
    team.shell(&format!("synod lease revoke {id}")).run().ok();
    assert_eq!(keeper.0.wait().unwrap().code(), Some(1));
    assert_eq!(team.shell("synod list svc/").run().stdout, "");
}
