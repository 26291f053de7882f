//! Instructions and system calls per operation, counted by callgrind and strace in a cluster that runs in lockstep.
//!
//! Start-up is not counted, and the work of an idle node in the same time is subtracted. Instructions are those of user
//! space, in all threads.

use crate::conditions::Wrapper;
use crate::driver::{Driver, Row};
use crate::figure::Figures;
use crate::generator::Operation;
use crate::lockstep::Lockstep;
use crate::settings::{Settings, Tool};
use crate::support::{self, now};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const BATCH: usize = 64;
/// A name, the operation, the requests in a batch, and the number of batches.
const LOADS: [(&str, Operation, usize, usize); 4] = [
    ("put-64", Operation::Put, BATCH, 64),
    ("put-1", Operation::Put, 1, 256),
    ("get-64", Operation::Get, BATCH, 64),
    ("get-1", Operation::Get, 1, 256),
];
/// The tools make every sync look slow. Older builds ignore this variable.
const FAST_DISK: [&str; 1] = ["SYNOD_FAST_SYNC=1s"];
const TRIES: usize = 3;
const IDLE: Duration = Duration::from_secs(2);

/// Counts by name: of instructions, or of each system call.
type Counts = BTreeMap<String, f64>;

/// The output files of a tool, and how much of them was read.
struct Counter {
    tool: Tool,
    directory: tempfile::TempDir,
    read_bytes: BTreeMap<PathBuf, usize>,
}

impl Counter {
    fn wrapper(&self, synodd: &Path) -> Wrapper {
        let mut words = match self.tool {
            Tool::Strace => "strace -D -ff -qq -s 0 -e signal=none -o DIR/calls".to_owned(),
            Tool::Callgrind => {
                "valgrind -q --tool=callgrind --vgdb=no --dump-before=accept4 --callgrind-out-file=DIR/profile.%p"
                    .into()
            }
        };
        if self.tool == Tool::Callgrind && crashes_under_valgrind(synodd) {
            let refuse = "-e trace=prctl -e status=none -e signal=none -e inject=prctl:error=EINVAL:when=1";
            words = format!("strace -D -f -qq --seccomp-bpf {refuse} {words}");
        }
        let directory = self.directory.path().display().to_string();
        let words: Vec<String> = words.split(' ').map(|word| word.replace("DIR", &directory)).collect();
        Wrapper::new(&words.iter().map(String::as_str).collect::<Vec<_>>(), &FAST_DISK, synodd)
    }

    /// What the tool has written about a process since the last call, by file.
    fn news(&mut self, pid: u32) -> Vec<String> {
        let is_own = |name: &str| match name.split('.').collect::<Vec<_>>()[..] {
            ["calls", thread] => Path::new(&format!("/proc/{pid}/task/{thread}")).exists(),
            ["profile", process, _] => process == pid.to_string(),
            _ => false,
        };
        let files = fs::read_dir(self.directory.path()).expect("the directory exists").flatten();
        let read = |file: fs::DirEntry| {
            let mut text = fs::read_to_string(file.path()).expect("the tool writes text");
            let before = self.read_bytes.insert(file.path(), text.len());
            text.split_off(before.unwrap_or(0))
        };
        let files = files.filter(|file| is_own(&file.file_name().to_string_lossy()));
        files.map(read).collect()
    }

    /// The counts of the leader and of the two followers since the last call, each with its longest output.
    fn take(&mut self, cluster: &mut Lockstep) -> [(Counts, String); 3] {
        if self.tool == Tool::Callgrind {
            cluster.knock();
        }
        [2, 0, 1].map(|offset| {
            let news = self.news(cluster.pid((cluster.leader + offset) % 3 + 1));
            let mut counts = Counts::new();
            for line in news.iter().flat_map(|text| text.lines()) {
                let count = match self.tool {
                    Tool::Callgrind => (line.strip_prefix("totals: "))
                        .and_then(|total| Some(("instructions".to_owned(), total.parse::<f64>().ok()?))),
                    Tool::Strace => line.split_once('(').map(|(call, _)| (call.to_owned(), 1.0)),
                };
                // The rest of a call that was blocked at the last reading has no name.
                let is_name = |name: &str| name.starts_with(|first: char| first.is_ascii_lowercase());
                if let Some((name, count)) = count.filter(|(name, _)| is_name(name)) {
                    *counts.entry(name).or_default() += count;
                }
            }
            (counts, news.into_iter().max_by_key(String::len).unwrap_or_default())
        })
    }
}

/// Whether this is release 0.2.0. Its first `prctl`, `PR_GET_AUXV`, finds a vDSO that valgrind has unmapped. If that
/// call fails, it reads `/proc/self/auxv` instead, which valgrind emulates.
fn crashes_under_valgrind(synodd: &Path) -> bool {
    let version = Command::new(synodd).arg("--version").output();
    let version = version.unwrap_or_else(|error| panic!("{}: {error}", synodd.display()));
    String::from_utf8_lossy(&version.stdout).contains("protocol 1 to 2,")
}

/// For each load, the counts per operation of the leader and of both followers together.
fn count(settings: &Settings, tool: Tool, build: &str, synodd: &Path) -> Vec<[Counts; 2]> {
    let counts = (0..TRIES).find_map(|_| count_once(settings, tool, build, synodd));
    counts.expect("the leader changed in every run: the machine is too busy")
}

/// `None`: the leader has changed, so that requests were forwarded.
fn count_once(settings: &Settings, tool: Tool, build: &str, synodd: &Path) -> Option<Vec<[Counts; 2]>> {
    let mut counter = Counter { tool, directory: support::directory(), read_bytes: BTreeMap::new() };
    let mut cluster = Lockstep::start(counter.wrapper(synodd), settings);
    cluster.idle(IDLE); // until the protocol version has risen
    let mut clients = cluster.connect(BATCH);
    cluster.idle(IDLE); // until the next log segment is prepared
    counter.take(&mut cluster);
    cluster.idle(IDLE);
    let idle = counter.take(&mut cluster);
    let measure = |(load, operation, batch, rounds)| {
        let began = now();
        cluster.repeat(&mut clients, operation, batch, rounds);
        let idle_share = began.elapsed().div_duration_f64(IDLE);
        let busy = counter.take(&mut cluster);
        if tool == Tool::Callgrind {
            let profiles = settings.figures.join("profiles");
            fs::create_dir_all(&profiles).expect("the directory can be made");
            for (role, (_, profile)) in ["leader", "follower"].iter().zip(&busy) {
                fs::write(profiles.join(format!("{build}-{load}-{role}")), profile).expect("the file can be written");
            }
        }
        let mut roles = [Counts::new(), Counts::new()];
        for (node, ((busy, _), (idle, _))) in busy.into_iter().zip(&idle).enumerate() {
            for (name, count) in busy {
                let own = count - idle.get(&name).unwrap_or(&0.0) * idle_share;
                *roles[node.min(1)].entry(name).or_default() += own.max(0.0) / (batch * rounds) as f64;
            }
        }
        roles
    };
    let counts = LOADS.into_iter().map(measure).collect();
    cluster.has_same_leader().then_some(counts)
}

/// `put-64`: 64 clients put in one batch. The profiles are for `callgrind_annotate`.
pub(crate) fn instructions(settings: &Settings, driver: &mut Driver) {
    let mut builds = vec![("this", settings.synodd())];
    builds.extend(settings.older_synodd().map(|synodd| ("older", synodd)));
    for &tool in &settings.tools {
        let counts = builds.iter().map(|(build, synodd)| (*build, count(settings, tool, build, synodd)));
        let mut counts: Vec<_> = counts.collect();
        let what = if tool == Tool::Strace { "system calls" } else { "instructions" };
        let rows = Vec::from_iter((0..LOADS.len()).map(|load| Row { name: LOADS[load].0.into(), load, targets: &[] }));
        driver.rows(1, &mut counts, &rows, |counts, &load| {
            let [leader, followers] = counts[load].each_ref().map(|counts| counts.values().sum::<f64>());
            Figures::of(what, leader + followers).and("leader", leader).and("both followers", followers)
        });
        for (build, counts) in counts.iter().filter(|_| tool == Tool::Strace) {
            for ((load, ..), roles) in LOADS.iter().zip(counts) {
                for (role, calls) in ["leader", "followers"].iter().zip(roles) {
                    let frequent = calls.iter().filter(|(_, count)| **count >= 0.01);
                    frequent.for_each(|(call, count)| driver.note(format!("{build}, {load}, {role}: {call}"), *count));
                }
            }
        }
    }
}
