//! Runs the code of `docs/recipes.md` while the cluster's leader is killed, and checks what each recipe promises.
//!
//! Both languages have programs with the same names and arguments, so each scenario runs once for each. Those in Python
//! belong to `make test-recipes`.

use crate::support::run::with_path;
use crate::support::{PATIENCE, TestCluster, client, now, start_cluster};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::Duration;
use synod_lab::cluster::local::API_ADDRESS;

const PAGE: &str = include_str!("../docs/recipes.md");
/// The TTL in the recipes for discovery and elections.
const TTL: Duration = Duration::from_secs(5);
/// The user's own programs, which the recipes call. The first report fails.
const PROGRAMS: [(&str, &str); 3] = [
    ("reload", "echo $(cat config.tsv)"),
    ("serve", "exec sleep 120"),
    ("report", "echo run >>runs; until [ -e finish ]; do sleep 0.1; done; [ $(wc -l <runs) -gt 1 ]"),
];

#[derive(Clone, Copy)]
enum Language {
    Shell,
    Python,
}

/// The code blocks of the page, by the file name in the comment that begins each.
fn blocks() -> BTreeMap<&'static str, &'static str> {
    let fenced = PAGE.split("\n```").skip(1).step_by(2);
    let named = fenced.map(|block| {
        let (_language, code) = block.split_once('\n').expect("a fence ends its line");
        let name = code.strip_prefix("# ").and_then(|rest| rest.split_whitespace().next());
        (name.expect("a block begins with its file name"), code)
    });
    named.collect()
}

/// A cluster, and a directory with the page's files. Dropping it kills the programs that it has started.
struct Scene {
    language: Language,
    cluster: TestCluster,
    directory: tempfile::TempDir,
    programs: Vec<Child>,
}

impl Scene {
    fn new(language: Language) -> Scene {
        let directory = tempfile::tempdir().expect("a directory");
        for (name, code) in blocks() {
            fs::write(directory.path().join(name), format!("{code}\n")).expect("written");
        }
        for (name, code) in PROGRAMS {
            let path = directory.path().join(name);
            fs::write(&path, format!("#!/bin/sh\n{code}\n")).expect("written");
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("executable");
        }
        Scene { language, cluster: start_cluster(3, &["--api-listen", API_ADDRESS]), directory, programs: Vec::new() }
    }

    /// Starts a recipe's program with its arguments, and returns its number.
    fn start(&mut self, line: &str) -> usize {
        self.start_with(line, &[])
    }

    fn start_with(&mut self, line: &str, variables: &[(&str, &str)]) -> usize {
        let (interpreter, extension) = match self.language {
            Language::Shell => ("sh".into(), "sh"),
            Language::Python => (std::env::var("PYTHON").unwrap_or("python3".into()), "py"),
        };
        let url = |id| format!("http://{}", self.cluster.api_address(id));
        let mut words = line.split(' ');
        let number = self.programs.len();
        let output = |name| File::create(self.directory.path().join(format!("{number}.{name}"))).expect("created");
        // Every program begins at the leader, so that it loses its connection, too.
        let mut ids = self.cluster.ids();
        let leader = self.cluster.leader();
        ids.sort_by_key(|id| Some(*id) != leader);
        let program = with_path(interpreter)
            .arg(format!("{}.{extension}", words.next().expect("a name")))
            .args(words)
            .current_dir(self.directory.path())
            .envs(self.cluster.variables())
            .env("SYNOD_URLS", ids.into_iter().map(url).collect::<Vec<_>>().join(","))
            .env("no_proxy", "*")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(output("out"))
            .stderr(output("err"))
            .process_group(0)
            .spawn();
        self.programs.push(program.expect("the interpreter runs"));
        number
    }

    /// Runs a program to a successful end, and returns its output.
    fn run(&mut self, line: &str) -> String {
        let program = self.start(line);
        assert_eq!(self.wait_for_exit(program), Some(0), "{line}");
        self.output(program)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// The complete lines that a program has printed.
    fn output(&self, program: usize) -> String {
        let mut text = self.read(&format!("{program}.out"));
        text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
        text
    }

    /// The numbers in each line of a program's output.
    fn numbers(&self, program: usize) -> Vec<Vec<u64>> {
        let of_line = |line: &str| {
            let digits = line.split(|c: char| !c.is_ascii_digit());
            digits.filter_map(|digits| digits.parse().ok()).collect()
        };
        self.output(program).lines().map(of_line).collect()
    }

    fn is_running(&mut self, program: usize) -> bool {
        self.programs[program].try_wait().expect("a child").is_none()
    }

    fn signal(&self, program: usize, signal: Signal) {
        kill_process(Pid::from_child(&self.programs[program]), signal).expect("it runs");
    }

    fn wait_for_exit(&mut self, program: usize) -> Option<i32> {
        self.wait_until("the program exits", |scene| !scene.is_running(program));
        self.programs[program].wait().expect("a child").code()
    }

    fn wait_until(&mut self, what: &str, mut is_so: impl FnMut(&mut Scene) -> bool) {
        let until = now() + PATIENCE;
        while !is_so(self) {
            assert!(now() < until, "timed out: {what}");
            self.cluster.rest(Duration::from_millis(20));
        }
    }

    fn kill_leader(&mut self) {
        let leader = self.cluster.wait_for_leader();
        assert!(self.cluster.kill_node(leader), "the leader runs");
    }

    fn client(&self) -> synod::client::blocking::Client {
        client(&self.cluster.addresses(), PATIENCE)
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        for program in 0..self.programs.len() {
            if self.is_running(program) {
                let _ = kill_process_group(Pid::from_child(&self.programs[program]), Signal::KILL);
                let _ = self.programs[program].wait();
            }
            if std::thread::panicking() {
                let errors = self.read(&format!("{program}.err"));
                eprintln!("program {program}:\n{}{errors}", self.output(program));
            }
        }
    }
}

fn configuration(language: Language) {
    let mut scene = Scene::new(language);
    scene.run("publish db1 1");
    let reader = scene.start("configure");
    let has_seen = |version| move |scene: &mut Scene| scene.numbers(reader).last() == Some(&vec![version; 2]);
    scene.wait_until("the reader starts with the current settings", has_seen(1));
    for version in 2..=6 {
        let publisher = scene.start(&format!("publish db{version} {version}"));
        if version == 4 {
            scene.kill_leader();
        }
        assert_eq!(scene.wait_for_exit(publisher), Some(0));
    }
    scene.wait_until("the reader has the last change", has_seen(6));
    let seen = scene.numbers(reader);
    let is_whole = |settings: &Vec<u64>| matches!(settings[..], [host, port] if host == port);
    assert!(seen.iter().all(is_whole) && seen.is_sorted(), "{seen:?}");
    assert!(scene.is_running(reader));
}

fn discovery(language: Language) {
    let mut scene = Scene::new(language);
    let names = ["stays", "stops", "dies"];
    let [stays, stops, dies] = names.map(|name| scene.start(&format!("register {name} {name}:80")));
    let mut client = scene.client();
    let mut version = |name: &str| {
        let found = client.get(format!("services/web/{name}")).expect("the cluster answers");
        found.map(|found| found.version)
    };
    scene.wait_until("all register", |_| names.iter().all(|name| version(name).is_some()));
    let registered = version("stays");

    scene.kill_leader();
    let killed = now();
    assert_eq!(scene.run("discover").lines().count(), 3);
    scene.signal(dies, Signal::KILL);
    scene.signal(stops, Signal::TERM);
    scene.wait_for_exit(stops);
    assert_eq!(version("stops"), None, "an instance that exits revokes its lease");
    scene.cluster.rest(TTL.saturating_sub(killed.elapsed()));
    scene.wait_until("the dead instance expires", |_| version("dies").is_none());

    assert_eq!(scene.run("discover"), "services/web/stays\tstays:80\n");
    assert_eq!(version("stays"), registered, "neither the failover nor a renewal changes the key");
    assert!(scene.is_running(stays));
}

fn election(language: Language) {
    let mut scene = Scene::new(language);
    let candidates = ["a", "b", "c"].map(|name| scene.start(&format!("campaign {name}:5432")));
    let leaders = |scene: &Scene| -> Vec<usize> {
        let mut leaders = candidates.to_vec();
        leaders.retain(|candidate| !scene.output(*candidate).is_empty());
        leaders.sort_by_key(|leader| scene.numbers(*leader).swap_remove(0));
        leaders
    };
    let wait_for_leader = |scene: &mut Scene, count: usize| {
        scene.wait_until("the next candidate leads", |scene| leaders(scene).len() >= count);
        leaders(scene)[count - 1]
    };
    let first = wait_for_leader(&mut scene, 1);

    scene.kill_leader();
    let written = scene.numbers(first).len();
    scene.wait_until("the leader goes on", |scene| scene.numbers(first).len() > written + 1);
    assert_eq!(leaders(&scene), [first], "a failover of Synod elects nobody else");

    // The first leader does not know of this until its next write or renewal.
    scene.client().del("lock/primary").expect("the cluster answers");
    let second = wait_for_leader(&mut scene, 2);
    assert_ne!(scene.wait_for_exit(first), Some(0), "a deposed leader stops");

    if matches!(language, Language::Shell) {
        // `synod lock` may have ended the job before its next write. A job that was suspended would still try.
        let token = scene.numbers(first)[0][0].to_string();
        let resumed = scene.start_with("lead", &[("SYNOD_TOKEN", &token)]);
        assert_eq!((scene.wait_for_exit(resumed), scene.output(resumed)), (Some(1), String::new()));
    }

    scene.signal(second, Signal::KILL);
    wait_for_leader(&mut scene, 3);

    // Each line is a token and an invoice number.
    let mut invoices: Vec<_> = candidates.iter().flat_map(|leader| scene.numbers(*leader)).collect();
    invoices.sort_by_key(|line| line[1]);
    let is_fenced = |pair: &[Vec<u64>]| pair[0][0] <= pair[1][0] && pair[0][1] < pair[1][1];
    assert!(invoices.windows(2).all(is_fenced), "{invoices:?}");
}

fn job_that_runs_once(language: Language) {
    let mut scene = Scene::new(language);
    let machines = [(); 3].map(|()| scene.start("nightly"));
    let runs = |scene: &Scene| scene.read("runs").lines().count();
    scene.wait_until("one machine begins", |scene| runs(scene) > 0);
    scene.kill_leader();
    scene.cluster.wait_for_leader();
    scene.cluster.rest(Duration::from_millis(500));
    assert_eq!(runs(&scene), 1, "the others wait");

    fs::write(scene.directory.path().join("finish"), "").expect("written");
    let mut codes = machines.map(|machine| scene.wait_for_exit(machine));
    codes.sort_unstable();
    assert_eq!(codes, [Some(0), Some(0), Some(1)]);
    scene.run("nightly");
    assert_eq!(runs(&scene), 2, "one run has failed and one has succeeded; a late machine adds none");
}

#[test]
fn the_scenarios_run_every_block_of_the_page() {
    let started = ["publish", "configure", "register", "discover", "campaign", "nightly"];
    let started = started.iter().flat_map(|name| [format!("{name}.sh"), format!("{name}.py")]);
    let mut expected: Vec<String> = started.chain(["lead.sh".into(), "synod.py".into()]).collect();
    expected.sort();
    assert_eq!(blocks().into_keys().collect::<Vec<_>>(), expected);
}

macro_rules! in_both_languages {
    ($($scenario:ident),*) => {$(
        mod $scenario {
            #[test]
            fn in_the_shell() {
                super::$scenario(super::Language::Shell);
            }

            #[test]
            #[ignore = "needs Python: make test-recipes"]
            fn in_python() {
                super::$scenario(super::Language::Python);
            }
        }
    )*};
}

in_both_languages!(configuration, discovery, election, job_that_runs_once);
