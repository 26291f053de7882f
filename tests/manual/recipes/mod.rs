//! Runs the scripts of `docs/recipes.md` and the programs in `examples/recipes` while the cluster's leader is killed, and
//! checks what each recipe promises.
//!
//! All languages have programs with the same names and arguments, so each scenario runs once for each. Those in Python, Go
//! and Node.js belong to `make test-recipes`.

mod proxy;

use crate::support::run::{Run, with_path};
use crate::support::{PATIENCE, TestCluster, client, now, start_cluster};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;
use synod_cluster::local::API_ADDRESS;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The TTL in the recipes for discovery and elections.
const TTL: Duration = Duration::from_secs(5);
/// The commands that the tests give to the recipes. The first report fails, and so does the first run of the job `fails`.
/// The first run of the job `hangs` never ends.
const COMMANDS: [(&str, &str); 2] = [
    ("report", "echo run >>runs; until [ -e finish ]; do sleep 0.1; done; [ $(wc -l <runs) -gt 1 ]"),
    ("job", r#"echo "$1"; mkdir "$1" 2>/dev/null || exit 0; case $1 in fails) exit 1 ;; hangs) sleep 120 ;; esac"#),
];

#[derive(Clone, Copy)]
enum Language {
    Shell,
    Python,
    Go,
    Node,
}

impl Language {
    /// The command that runs the program of this name.
    fn command(self, name: &str) -> Command {
        let (interpreter, file) = match self {
            Language::Shell => ("sh".into(), format!("{name}.sh").into()),
            Language::Python => (std::env::var("PYTHON").unwrap_or("python3".into()), example(&format!("{name}.py"))),
            Language::Go => return Command::new(GO_PROGRAMS.join(name)),
            Language::Node => ("node".into(), example(&format!("{name}.mjs"))),
        };
        let mut command = with_path(interpreter);
        command.arg(file).env("PYTHONPATH", format!("{ROOT}/clients/python/src")).env("PYTHONDONTWRITEBYTECODE", "1");
        command
    }
}

/// The directory of the compiled recipes.
static GO_PROGRAMS: LazyLock<PathBuf> = LazyLock::new(|| {
    let directory = concat!(env!("CARGO_TARGET_TMPDIR"), "/go-recipes/");
    Command::new("go")
        .args(["build", "-buildvcs=false", "-o", directory, "./..."])
        .current_dir(example("go"))
        .run()
        .ok();
    directory.into()
});

/// The checkout that the recipes come from. `make test-upgrade` names that of the last release.
fn recipes_root() -> PathBuf {
    std::env::var_os("RECIPES_ROOT").unwrap_or(ROOT.into()).into()
}

fn example(name: &str) -> PathBuf {
    recipes_root().join("examples/recipes").join(name)
}

fn page(name: &str) -> String {
    fs::read_to_string(recipes_root().join("docs").join(name)).expect("the page exists")
}

/// The shell scripts of `examples/recipes` and of the page, by name. A code block has its name in its first comment.
pub(super) fn files() -> BTreeMap<String, String> {
    let page = page("recipes.md");
    let blocks = page.split("\n```").skip(1).step_by(2).map(|block| {
        let (_language, code) = block.split_once('\n').expect("a fence ends its line");
        let name = code.strip_prefix("# ").and_then(|rest| rest.split_whitespace().next());
        (name.expect("a block begins with its file name").into(), format!("{code}\n"))
    });
    let entries = fs::read_dir(example("")).expect("the folder exists");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    let scripts = names.filter(|name| name.ends_with(".sh")).map(|name| {
        let code = fs::read_to_string(example(&name)).expect("a script is text");
        (name, code)
    });
    blocks.chain(scripts).collect()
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
        for (name, code) in files().into_iter().chain(COMMANDS.map(|(name, code)| (name.into(), code.into()))) {
            fs::write(directory.path().join(name), code).expect("written");
        }
        Scene { language, cluster: start_cluster(3, &["--api-listen", API_ADDRESS]), directory, programs: Vec::new() }
    }

    /// Starts a recipe's program with its arguments, and returns its number.
    fn start(&mut self, line: &str) -> usize {
        self.start_with(line, &[])
    }

    fn start_with(&mut self, line: &str, variables: &[(&str, &str)]) -> usize {
        let url = |id| format!("http://{}", self.cluster.api_address(id));
        let mut words = line.split(' ');
        let number = self.programs.len();
        let output = |name| File::create(self.directory.path().join(format!("{number}.{name}"))).expect("created");
        // Every program begins at the leader, so that it loses its connection, too.
        let mut ids = self.cluster.ids();
        let leader = self.cluster.leader();
        ids.sort_by_key(|id| Some(*id) != leader);
        let program = self
            .language
            .command(words.next().expect("a name"))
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

    /// Kills a program with its children, as if its machine had died.
    fn kill(&mut self, program: usize) {
        let _ = kill_process_group(Pid::from_child(&self.programs[program]), Signal::KILL);
        let _ = self.programs[program].wait();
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
                self.kill(program);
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

/// Registers a server with `register.sh`. After SIGTERM, the server runs until the file `drained` exists, and exits with 7.
fn start_draining_server(scene: &mut Scene) -> usize {
    let server = "trap 'touch draining; until [ -e drained ]; do sleep 0.1; done; exit 7' TERM
        touch serving; while :; do sleep 0.1; done";
    let recipe = scene.read("register.sh").replace("sleep 86400", "sh server");
    for (name, code) in [("server", server), ("register.sh", &recipe)] {
        fs::write(scene.directory.path().join(name), code).expect("written");
    }

    let program = scene.start("register web old:80");
    scene.wait_until("the server runs", |scene| scene.directory.path().join("serving").exists());
    program
}

#[test]
fn a_server_is_withdrawn_when_its_stop_begins() {
    let mut scene = Scene::new(Language::Shell);
    let server = start_draining_server(&mut scene);
    assert_eq!(scene.run("discover"), "services/web/web\told:80\n");

    scene.signal(server, Signal::TERM);
    let mut client = scene.client();
    scene.wait_until("the key is gone", |_| client.get("services/web/web").expect("the cluster answers").is_none());
    assert!(scene.is_running(server));

    fs::write(scene.directory.path().join("drained"), "").expect("written");
    assert_eq!(scene.wait_for_exit(server), Some(7));
}

#[test]
fn a_stopping_server_leaves_its_successor_registered() {
    let mut scene = Scene::new(Language::Shell);
    let server = start_draining_server(&mut scene);
    scene.client().put("services/web/web", "new:80").expect("the cluster answers");

    fs::write(scene.directory.path().join("drained"), "").expect("written");
    scene.signal(server, Signal::TERM);
    scene.wait_for_exit(server);
    assert_eq!(scene.run("discover"), "services/web/web\tnew:80\n");
}

fn election(language: Language) {
    let mut scene = Scene::new(language);
    let names = ["a", "b", "c"];
    let candidates = names.map(|name| scene.start(&format!("campaign {name}:5432")));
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
    let mut client = scene.client();
    let queue = || synod::kv::Range::of_prefix("lock-queue/primary/");
    scene.wait_until("the others wait", |_| client.count(queue()).expect("the cluster answers") == 2);

    scene.kill_leader();
    let written = scene.numbers(first).len();
    scene.wait_until("the leader goes on", |scene| scene.numbers(first).len() > written + 1);
    assert_eq!(leaders(&scene), [first], "a failover of Synod elects nobody else");

    // The first leader does not know of this until its next write or renewal.
    scene.client().del("lock/primary").expect("the cluster answers");
    let second = wait_for_leader(&mut scene, 2);

    if matches!(language, Language::Shell) {
        assert_ne!(scene.wait_for_exit(first), Some(0), "a deposed leader stops");
        // `synod lock` may have ended the job before its next write. A job that was suspended would still try.
        let token = scene.numbers(first)[0][0].to_string();
        let resumed = scene.start_with("lead", &[("SYNOD_TOKEN", &token)]);
        assert_eq!((scene.wait_for_exit(resumed), scene.output(resumed)), (Some(1), String::new()));
    }

    scene.signal(second, Signal::KILL);
    let third = wait_for_leader(&mut scene, 3);
    scene.signal(third, Signal::TERM);
    scene.wait_for_exit(third);
    let holder = scene.client().get("lock/primary").expect("the cluster answers");
    assert!(holder.is_none_or(|it| it.value.starts_with(names[first].as_bytes())), "a stopped leader resigns");
    if !matches!(language, Language::Shell) {
        let token = scene.numbers(third)[0][0];
        let leads_again = |scene: &mut Scene| scene.numbers(first).iter().any(|line| line[0] > token);
        scene.wait_until("the deposed leader has joined the queue again", leads_again);
        scene.signal(first, Signal::TERM);
        scene.wait_for_exit(first);
        assert_eq!(scene.client().get("lock/primary").expect("the cluster answers"), None);
    }

    // Each line is a token and an invoice number.
    let mut invoices: Vec<_> = candidates.iter().flat_map(|leader| scene.numbers(*leader)).collect();
    invoices.sort_by_key(|line| line[1]);
    let is_fenced = |pair: &[Vec<u64>]| pair[0][0] <= pair[1][0] && pair[0][1] < pair[1][1];
    assert!(invoices.windows(2).all(is_fenced), "{invoices:?}");
}

fn job_that_runs_once(language: Language) {
    let mut scene = Scene::new(language);
    let machines: [_; 3] = std::array::from_fn(|_| scene.start("nightly sh report"));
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
    assert_eq!(runs(&scene), 2, "one run has failed and one has succeeded");
    assert_eq!(scene.run("nightly"), "", "a late machine runs nothing");
    let mut client = scene.client();
    for mark in ["lock/nightly", "done/nightly"] {
        client.del(mark).expect("the cluster answers");
    }
    assert_eq!(scene.run("nightly").lines().count(), 1, "the next night, it prints the date");
}

fn job_queue(language: Language) {
    let mut scene = Scene::new(language);
    let mut client = scene.client();
    let mut has_done = |count: &str| client.get("jobs-done").expect("it answers").is_some_and(|it| it.value == count);
    for job in ["hangs", "fails", "@$(text)"] {
        scene.run(&format!("enqueue {job}"));
    }
    let dies = scene.start("work sh job");
    scene.wait_until("the oldest job begins", |scene| scene.directory.path().join("hangs").exists());
    let workers: [_; 2] = std::array::from_fn(|_| scene.start("work sh job"));
    let runs = |scene: &Scene| {
        let mut runs = Vec::from_iter(workers.map(|worker| scene.output(worker)).concat().lines().map(String::from));
        runs.sort();
        runs
    };
    scene.wait_until("the other jobs are done", |_| has_done("2"));
    assert_eq!(runs(&scene), ["@$(text)", "fails", "fails"]);

    scene.kill(dies);
    scene.kill_leader();
    scene.wait_until("another worker takes over", |_| has_done("3"));
    assert_eq!(runs(&scene), ["@$(text)", "fails", "fails", "hangs"]);
    assert_eq!(scene.client().count(synod::kv::Range::of_prefix("jobs/")).expect("the cluster answers"), 0);
}

/// The outage is longer than the libraries' timeout, and than every TTL.
#[test]
#[ignore = "needs Python, Go and Node.js: make test-recipes"]
fn the_services_outlast_an_outage() {
    let mut scene = Scene::new(Language::Python);
    let services = [Language::Python, Language::Go, Language::Node].map(|language| {
        scene.language = language;
        let register = format!("register {} address", language as u8);
        ["configure", "campaign a", &register, "work"].map(|line| scene.start(line))
    });
    let has_instances = |scene: &mut Scene| scene.run("discover").lines().count() == services.len();
    scene.wait_until("all register", has_instances);
    let registrations = |scene: &Scene| {
        let found =
            services.iter().enumerate().map(|(index, _)| scene.client().get(format!("services/web/{}", index + 1)));
        Vec::from_iter(found.map(|found| found.expect("the cluster answers").expect("the address is listed")))
    };
    let registered = registrations(&scene);
    scene.cluster.kill_all();
    scene.cluster.rest(Duration::from_secs(16));
    for node in 1..=3 {
        scene.cluster.start_node(node).expect("it starts");
    }
    scene.cluster.wait_for_leader();

    let invoices = |scene: &Scene| services.iter().map(|[_, leader, ..]| scene.numbers(*leader).len()).sum::<usize>();
    let before = invoices(&scene);
    scene.run("publish db7 7");
    scene.wait_until("a leader goes on", |scene| invoices(scene) > before + 1);
    scene.wait_until("all register again", |scene| {
        registrations(scene).iter().zip(&registered).all(|(now, before)| {
            assert_eq!(now.created, before.created, "the address has never left the list");
            now.version > before.version
        })
    });
    for [reader, ..] in services {
        scene.wait_until("a reader goes on", |scene| scene.numbers(reader).last() == Some(&vec![7, 7]));
    }
    assert!(services.concat().into_iter().all(|service| scene.is_running(service)));
}

#[test]
fn the_audit_file_resumes_within_a_revision_and_reports_a_gap() {
    let mut scene = Scene::new(Language::Shell);
    let mut client = scene.client();
    let file = scene.directory.path().join("log");
    client.put("a", "1").expect("the cluster answers");
    let first = scene.start("audit log");
    scene.wait_until("the present key is written", |scene| scene.read("log").ends_with('\n'));
    let both = synod::kv::Txn::default().then(["b", "c"].map(|key| synod::kv::Action::put(key, "1")));
    client.txn(both).expect("the cluster answers");
    scene.wait_until("both changes are written", |scene| scene.read("log").matches("}\n").count() == 3);
    scene.kill(first);

    let whole = scene.read("log");
    fs::write(&file, &whole[..whole.len() - 10]).expect("written");
    client.del("a").expect("the cluster answers");
    let second = scene.start("audit log");
    scene.wait_until("the deletion is written", |scene| scene.read("log").contains("\"del\""));
    scene.kill(second);
    let log = scene.read("log");
    let lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let keys = lines.filter(|line| line["time"].is_string()).map(|line| line["key"].clone());
    assert_eq!(Vec::from_iter(keys), ["a", "b", "c", "a"], "{log}");

    // These values exceed what the nodes remember.
    for number in 0..40 {
        client.put("large", vec![number; 1_000_000]).expect("the cluster answers");
    }
    let third = scene.start("audit log");
    assert_eq!(scene.wait_for_exit(third), Some(1));
    assert!(scene.read(&format!("{third}.err")).contains("compacted"));
}

/// Only `traefik.sh` has no scenario. `make test-libraries` tests `synod.mjs`, and `make test-opentofu` the files for OpenTofu.
#[test]
fn the_scenarios_know_every_file() {
    let started = ["publish", "configure", "register", "discover", "campaign", "nightly", "enqueue", "work"];
    let named = |extension: &str| started.map(|name| format!("{name}{extension}")).to_vec();
    let sorted = |names: Vec<String>, others: &[&str]| {
        BTreeSet::from_iter(names.into_iter().chain(others.iter().map(|name| name.to_string())))
    };
    let listed = |folder| {
        let entries = fs::read_dir(example(folder)).expect("the folder exists");
        BTreeSet::from_iter(entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()))
    };
    let unnamed = ["lead.sh", "audit.sh", "traefik.sh", "backend.tf", "tofu.sh", "secret.hcl", "rewind.sh"];
    let scripts = sorted(named(".sh"), &unnamed);
    assert_eq!(BTreeSet::from_iter(files().into_keys()), scripts);
    let others = ["go", "synod.mjs", "nightly.sh", "enqueue.sh", "work.sh", "audit.sh", "traefik.sh"];
    assert_eq!(listed(""), sorted([named(".py"), named(".mjs")].concat(), &others));
    assert_eq!(listed("go"), sorted(named(""), &["go.mod"]));
}

macro_rules! in_all_languages {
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

            #[test]
            #[ignore = "needs Go: make test-recipes"]
            fn in_go() {
                super::$scenario(super::Language::Go);
            }

            #[test]
            #[ignore = "needs Node.js: make test-recipes"]
            fn in_node() {
                super::$scenario(super::Language::Node);
            }
        }
    )*};
}

in_all_languages!(configuration, discovery, election, job_that_runs_once, job_queue);

#[test]
fn the_audit_file_resumes_where_a_snapshot_ends() {
    let mut scene = Scene::new(Language::Shell);
    scene.client().put("a", "1").expect("the cluster answers");
    let first = scene.start("audit log");
    scene.wait_until("the present key is written", |scene| scene.read("log").ends_with('\n'));
    scene.kill(first);
    for (node, address) in scene.cluster.addresses().iter().enumerate() {
        let mut backup = scene.cluster.synod(["--endpoints", &address.to_string(), "backup"]);
        backup.arg(scene.directory.path().join(format!("{node}.snap"))).run().ok();
    }
    scene.cluster.kill_all();
    for node in 1..=3 {
        scene.cluster.start_node(node).expect("it starts");
    }
    scene.client().put("b", "1").expect("the cluster answers");
    scene.start("audit log");
    scene.wait_until("the next change is written", |scene| scene.read("log").contains(r#""key":"b""#));
    assert!(scene.read("log").contains("compacted"), "the nodes had forgotten the first revision");
}

#[test]
fn state_address_has_no_double_slash() {
    let mut scene = Scene::new(Language::Shell);
    let script = files()["tofu.sh"].replace(r#"tofu "$@""#, "printenv TF_HTTP_ADDRESS");
    fs::write(scene.directory.path().join("tofu.sh"), script).expect("written");

    for urls in ["http://a:1", "http://a:1/", "http://a:1/,http://b:2/", " http://a:1// , http://b:2"] {
        let program = scene.start_with("tofu", &[("SYNOD_URLS", urls)]);
        assert_eq!(scene.wait_for_exit(program), Some(0), "{urls}");
        let output = scene.output(program);
        let (address, token) = output.trim_end().split_once("&token=").expect("the address has a token");
        assert_eq!(address, "http://a:1/v1/keys/state/prod?raw&lock=state/prod", "{urls}");
        assert!(token.parse::<u64>().is_ok(), "{output}");
    }
}
