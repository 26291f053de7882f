//! Follows `docs/setup.md` on five separate machines. `make test-hosts` runs this.
//!
//! Every block of commands runs as it is written, with two exceptions: IP addresses stand for the host names, and `scp`
//! copies between the machines' directories.

use crate::support::hosts::{Host, Network};
use crate::support::process::Process;
use crate::support::run::{Run, with_path};
use crate::support::{PATIENCE, directory, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const PAGE: &str = include_str!("../../docs/setup.md");
const NODES: [&str; 3] = ["db1", "db2", "db3"];
const SCP: &str = r#"scp() { local to=${!#}; cp -r "${@:1:$#-1}" "../${to/://}"; }"#;

struct Machine {
    host: Host,
    home: PathBuf,
    /// The earlier lines that have changed the state of its shell.
    settings: String,
}

impl Machine {
    fn shell(&self, script: &str) -> Command {
        let mut script = format!("{SCP}\n{}{script}", self.settings);
        for (number, name) in (1..).zip(NODES) {
            script = script.replace(&format!("{name}:7"), &format!("10.0.0.{number}:7"));
        }
        let mut shell = self.host.command("bash");
        shell.args(["-euo", "pipefail", "-c", &script]).current_dir(&self.home).stdin(Stdio::null());
        shell.envs(with_path("bash").get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python/src"));
        shell.env("PYTHONDONTWRITEBYTECODE", "1").env("no_proxy", "*").env("SYNOD_TIMEOUT", "20s");
        shell
    }

    fn run(&mut self, script: &str) -> String {
        let shown = self.shell(script).run().ok().text();
        println!("{script}\n{shown}");
        for line in script.lines().filter(|line| line.starts_with("export ") || line.starts_with("umask ")) {
            self.settings += &format!("{line}\n");
        }
        shown
    }

    /// Runs each `$` line. Its output must have the words that the page shows, apart from those with digits.
    fn run_session(&mut self, session: &str) {
        for step in session.split("$ ").skip(1) {
            let (command, expected) = step.split_once('\n').expect("a whole line");
            let shown = self.run(command);
            for word in expected.split_whitespace().filter(|word| !word.contains(char::is_numeric)) {
                assert!(shown.contains(word), "`{command}` does not print {word:?}: {shown}");
            }
        }
    }
}

/// The language and the unindented text of each block.
fn blocks() -> impl Iterator<Item = (&'static str, String)> {
    PAGE.split("```").skip(1).step_by(2).map(|block| {
        let (language, text) = block.split_once('\n').expect("a block has lines");
        (language, text.lines().map(|line| format!("{}\n", line.strip_prefix("   ").unwrap_or(line))).collect())
    })
}

/// The ports in the page's table.
fn ports() -> Vec<u16> {
    PAGE.lines().filter_map(|line| line.strip_prefix("| ")?.split(' ').next()?.parse().ok()).collect()
}

#[test]
#[ignore = "needs network namespaces: make test-hosts"]
fn the_setup_guide_leads_to_a_working_application() {
    let Some(network) = Network::create() else { return };
    let root = directory();
    let mut machines = BTreeMap::new();
    for (number, name) in (1..).zip(NODES.into_iter().chain(["own", "app"])) {
        let home = root.path().join(name);
        fs::create_dir(&home).expect("a directory");
        machines.insert(name, Machine { host: network.add_host(number), home, settings: String::new() });
    }

    let mut services = Vec::new();
    for (language, text) in blocks() {
        let name = text.lines().next().and_then(|line| line.strip_prefix("# on ")).unwrap_or("own");
        match language {
            "sh" if name == "db1" => {
                for (id, name) in (1..).zip(NODES) {
                    let script = text.replace("synodd --id 1", &format!("exec synodd --id {id}"));
                    services.push(Process::spawn(machines[name].shell(&script).stderr(Stdio::null())));
                }
            }
            "sh" if text.starts_with("synod archive ") => {
                let mut archiver = machines[name].shell(&format!("exec {text}"));
                services.push(Process::spawn(archiver.stdout(Stdio::null()).stderr(Stdio::null())));
                let check = || machines[name].shell("synod archive archive --check").run();
                wait_for("the archive has its first backup", || check().stdout.contains("restores revision"));
            }
            "console" if text.contains("--archive") => {
                let history = || machines[name].shell("synod history shop/color --archive archive").run();
                wait_for("the archive has the write", || history().stdout.contains("blue"));
                machines.get_mut(name).expect(name).run_session(&text);
            }
            "sh" => drop(machines.get_mut(name).expect(name).run(&text)),
            "console" => machines.get_mut(name).expect(name).run_session(&text),
            "python" => fs::write(machines["app"].home.join("shop.py"), &text).expect("it can be written"),
            _ => assert_eq!(language, "text"),
        }
    }

    assert_eq!(machines["own"].shell("synod get shop/color").run().ok().stdout, "blue\n");
    machines["own"].shell("synod inspect --check first.snap").run().shows(0, "clean");
    let outside = machines["app"].shell("sed s,shop/,blog/, shop.py | python3 -").run();
    outside.reports(1, "forbidden");
    let as_blog = |words: &str| machines["own"].shell(&format!("SYNOD_SECRET_FILE=blog.secret synod {words}")).run();
    as_blog("put blog/color red").ok();
    as_blog("get shop/color").reports(3, "forbidden");

    assert_eq!(ports().len(), 6);
    for port in ports() {
        let connects = |from: &str, ip: [u8; 4]| machines[from].host.connect((ip, port).into(), PATIENCE).is_ok();
        let is_debug_port = port == 7101;
        assert_eq!(connects("app", [10, 0, 0, 1]), !is_debug_port, "port {port}");
        assert!(!is_debug_port || connects("db1", [127, 0, 0, 1]));
    }
}
