//! What a reader meets first: the commands, the debug log, the script, and the size.

use crate::cluster::{ALL, Cluster, built, others, signal, wait_for};
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};

const PACKAGE: &str = env!("CARGO_MANIFEST_DIR");

#[test]
fn netcat_has_every_command() {
    let cluster = Cluster::started();
    for (line, answer) in [
        ("get color", "not found"),
        ("cas color blue green", "not found"),
        ("put color blue", "ok, chosen in slot "),
        ("get color\r", "value blue"),
        ("once 7 1 cas color red green", "mismatch, the value is blue"),
        ("once 7 2 cas color blue green", "ok"),
        ("get color", "value green"),
        ("once 7 3 del color", "ok"),
        ("del color", "not found"),
        ("put color", "commands: "),
        ("once 7 4 get color", "commands: "),
    ] {
        let got = cluster.answer(line);
        assert!(got.starts_with(answer), "{line}: {got}");
    }

    wait_for("a follower names the leader", || {
        let (leader, _) = cluster.ask(&ALL, "get color");
        let hint = format!("not done: the leader is n{leader} at {}", cluster.address(leader));
        cluster.connect(others(leader)[0]).ask("get color") == hint
    });
    assert_eq!(cluster.connect(1).ask("quit"), "");
}

#[test]
fn piped_lines_are_answered_in_order() {
    let cluster = Cluster::started();
    wait_for("one leader answers all", || {
        let mut session = cluster.connect(cluster.ask(&ALL, "get color").0);
        session.send("put color blue\nhelp\nget color");
        session.0.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
        let answers = [(); 4].map(|()| session.receive());
        answers[0].starts_with("ok") && answers[1].starts_with("commands") && answers[2..] == ["value blue", ""]
    });
}

/// The script `run`, which is told to end when this is dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        signal(&self.0, "TERM");
        self.0.wait().unwrap();
    }
}

#[test]
fn script_runs_three_nodes_that_show_both_phases() {
    let cluster = Cluster::prepare();
    let path = cluster.folder.join("script.txt");
    let output = File::options().create(true).append(true).open(&path).unwrap();
    let mut command = Command::new(Path::new(PACKAGE).join("run"));
    command.arg(built("small-node")).arg(&cluster.folder).arg(cluster.first_port.to_string()).env_remove("RUST_LOG");
    let script = Script(command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());

    let has_printed = |text: &str| fs::read_to_string(&path).unwrap().contains(text);
    wait_for("it says what to type", || has_printed("    nc 127.0.0.1 "));
    cluster.answer("put color blue");
    for message in [" PREPARE ballot=", " PROMISE ballot=", " ACCEPT ballot=", " ACCEPTED ballot="] {
        assert!(has_printed(message), "{message}");
    }
    assert!(!has_printed("HEARTBEAT"));

    drop(script);
    for id in ALL {
        assert!(TcpStream::connect(cluster.address(id)).is_err(), "n{id} still runs");
    }
}

#[test]
fn node_stays_small() {
    let sources = fs::read_dir(Path::new(PACKAGE).join("src")).unwrap();
    let lines: usize = sources.map(|file| fs::read_to_string(file.unwrap().path()).unwrap().lines().count()).sum();
    assert!(lines <= 1500, "{lines} lines. New features belong in synodd");

    let manifest = fs::read_to_string(Path::new(PACKAGE).join("Cargo.toml")).unwrap();
    let dependencies = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let names: Vec<&str> = dependencies.map_while(|line| Some(line.split_once(" = ")?.0)).collect();
    assert_eq!(names, ["synod-paxos", "synod-proto", "byteorder", "clap", "crc32fast", "env_logger", "log", "mio"]);
}
