//! Instructions and system calls per operation, counted by callgrind and strace in a cluster that runs in lockstep.
//!
//! Start-up is not counted. Instructions are those of user space, in all threads.
//!
//! `make test-cost` fails if a count differs from `benches/instructions.txt` by more than 5%. `.ci/release` runs it on
//! the programs of `make release`, so a dearer command needs a new record, and a commit that says why. So does a
//! cheaper one, because its gain could otherwise be lost unnoticed. This command writes the record:
//!
//! ```sh
//! dist/release/compile && make test-cost BUILT=target/portable/bin RECORD=1
//! ```
//!
//! # The loads
//!
//! * `put-64`, `get-64`: 64 native clients at the leader of three nodes, whose requests form one batch.
//! * `http-put-64`, `http-get-64`: the same with the HTTP requests of the Python, Go and JavaScript libraries. A put is
//!   a transaction with a ticket.
//! * `SET-1`, `HSET-16` and so on: 50 Redis clients at a single node, each with 1 or 16 commands in flight. Collections
//!   begin with 10,000 elements.
//! * `EVALSHA-…`: a rate limiter of four commands.
//! * `MULTI-…`: a transaction of `HSET`, `LPUSH`, `SADD` and `INCR`.
//! * `DBSIZE@2000`, `RANDOMKEY@20000` and so on: that command, in a store with this many keys.
//! * `resume@50`, `resume@500`: one of this many watches that resume together, after twenty times as many changes of
//!   other keys.
//! * `XADD@20`, `XADD@200`: an entry, which one of this many blocked readers of a group takes.
//! * `DEL@200000`: 50 Redis clients at the leader of three nodes, each with 16 `DEL`s in flight, in a store with this
//!   many keys.
//! * `lone-GET`, `lone-HSET100` and so on: the only client of a single node, with one command in flight. Except for
//!   `GET` and `HSET`, each reads or writes a hundred elements, a million bits or a dense HyperLogLog.
//!
//! The other loads with `@` run at two sizes a factor of ten apart, to show that their cost does not follow the size.
//!
//! # Method
//!
//! Under callgrind, the nodes get clocks in which work takes no time, so other load on the machine matters little. They
//! also run without glibc's fast bins, whose cost depends on the layout of the heap. The counts depend on the compiler,
//! which the record names. A node's background work can add to a count, so a count that differs is taken up to three
//! times, and the lowest decides.
//!
//! `make bench TABLES=instructions` also counts system calls, and the requests of a lone native client, whose counts vary by
//! 15%. It leaves profiles in `target/figures/profiles`, for `callgrind_annotate --threshold=100`. The first rows there
//! are calls that were still open, such as `main`. The rest is flat: no function takes more than a tenth of a `GET`
//! with one in flight.

use crate::conditions::Wrapper;
use crate::counted_loads::{self, Load};
use crate::driver::{Driver, Row};
use crate::figure::Figures;
use crate::lockstep::Lockstep;
use crate::settings::{Settings, Tool};
use crate::support;
use std::collections::BTreeMap;
use std::fs;
use std::mem::discriminant;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// After the heading and the toolchain, each line has the name of a load and its instructions.
const RECORDED: &str = "benches/instructions.txt";
const HEADING: &str = "# Instructions per operation, on all nodes together. See docs/reference/performance.md.\n\
    # `make test-cost` compares with this file, and `make test-cost RECORD=1` writes it.\n";
/// A count may differ from the recorded one by this share. A gain must be recorded too, or it could be lost unnoticed.
const CHANGE_MAX: f64 = 0.05;
/// The tools make every sync look slow. Older builds ignore this variable.
const FAST_DISK: &str = "SYNOD_FAST_SYNC=10s";
/// glibc empties its fast bins whenever a freed block joins a large free one. Depending on the layout of the heap, that
/// happens in every batch or hardly ever, which changes a count by up to 6%.
const NO_FAST_BINS: &str = "GLIBC_TUNABLES=glibc.malloc.mxfast=0";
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
            // With compressed strings, only the first dump that has a function would name it.
            Tool::Callgrind => "valgrind -q --tool=callgrind --vgdb=no --dump-before=accept4 --compress-strings=no \
                --callgrind-out-file=DIR/profile.%p"
                .into(),
        };
        if self.tool == Tool::Callgrind && crashes_under_valgrind(synodd) {
            let refuse = "-e trace=prctl -e status=none -e signal=none -e inject=prctl:error=EINVAL:when=1";
            words = format!("strace -D -f -qq --seccomp-bpf {refuse} {words}");
        }
        let directory = self.directory.path().display().to_string();
        let words: Vec<String> = words.split(' ').map(|word| word.replace("DIR", &directory)).collect();
        let clock = (self.tool == Tool::Callgrind).then(|| format!("LD_PRELOAD={}", self.compile_clock().display()));
        let variables = Vec::from_iter([FAST_DISK, NO_FAST_BINS].into_iter().chain(clock.as_deref()));
        Wrapper::new(&words.iter().map(String::as_str).collect::<Vec<_>>(), &variables, synodd)
    }

    fn compile_clock(&self) -> PathBuf {
        let library = self.directory.path().join("clock.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-O2", "-std=c23", "-shared", "-fPIC", "-ftls-model=initial-exec", "-o"]).arg(&library);
        let status = compiler.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/benches/figures/clock.c")).status();
        assert!(status.is_ok_and(|status| status.success()), "this benchmark needs a C compiler named cc");
        library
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

    /// The counts of the leader and of each follower since the last call, each with the longest text that the tool
    /// wrote about that process.
    fn take(&mut self, cluster: &mut Lockstep) -> Vec<(Counts, String)> {
        if self.tool == Tool::Callgrind {
            cluster.knock();
        }
        let take = |pid| {
            let news = self.news(pid);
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
        };
        cluster.pids().into_iter().map(take).collect()
    }
}

/// Whether this is release 0.2.0. Its first `prctl`, `PR_GET_AUXV`, finds a vDSO that valgrind has unmapped. If that
/// call fails, it reads `/proc/self/auxv` instead, which valgrind emulates.
fn crashes_under_valgrind(synodd: &Path) -> bool {
    let version = Command::new(synodd).arg("--version").output();
    let version = version.unwrap_or_else(|error| panic!("{}: {error}", synodd.display()));
    String::from_utf8_lossy(&version.stdout).contains("protocol 1 to 2,")
}

/// For each load, the counts per operation of the leader and of the followers together.
fn count(settings: &Settings, tool: Tool, build: (&str, &Path), loads: &[Load]) -> Vec<[Counts; 2]> {
    let count_cluster = |loads| {
        let counts = (0..TRIES).find_map(|_| count_once(settings, tool, build, loads));
        counts.expect("the leader changed in every run: the machine is too busy")
    };
    // Each kind of load has a cluster of its own.
    loads.chunk_by(|a, b| discriminant(a) == discriminant(b)).flat_map(count_cluster).collect()
}

/// Runs loads on one cluster. `None`: the leader has changed, so that requests were forwarded.
fn count_once(settings: &Settings, tool: Tool, build: (&str, &Path), loads: &[Load]) -> Option<Vec<[Counts; 2]>> {
    let mut counter = Counter { tool, directory: support::directory(), read_bytes: BTreeMap::new() };
    let mut cluster = Lockstep::start(counter.wrapper(build.1), loads[0].nodes(), loads[0].port_flag(), settings);
    cluster.idle(IDLE); // until the protocol version has risen, and the next log segment is prepared
    let measure = |load: &Load| {
        let mut batch = counted_loads::prepare(&mut cluster, *load);
        let (rounds, operations) = load.size();
        cluster.repeat(&mut *batch, 1, Duration::ZERO);
        batch.flush(&mut cluster);
        counter.take(&mut cluster);
        cluster.repeat(&mut *batch, rounds, Duration::ZERO);
        batch.flush(&mut cluster);
        let nodes = counter.take(&mut cluster);
        if tool == Tool::Callgrind {
            let profiles = settings.figures.join("profiles");
            fs::create_dir_all(&profiles).expect("the directory can be made");
            for (role, (_, profile)) in ["leader", "follower"].iter().zip(&nodes) {
                let path = profiles.join(format!("{}-{}-{role}", build.0, load.name()));
                fs::write(path, profile).expect("the file can be written");
            }
        }
        let mut roles = [Counts::new(), Counts::new()];
        for (node, (counts, _)) in nodes.into_iter().enumerate() {
            assert!(node > 0 || !counts.is_empty(), "{}: nothing was counted", load.name());
            for (name, count) in counts {
                *roles[node.min(1)].entry(name).or_default() += count / (operations * rounds) as f64;
            }
        }
        roles
    };
    let counts = loads.iter().map(measure).collect();
    cluster.has_same_leader().then_some(counts)
}

fn total(roles: &[Counts]) -> f64 {
    roles.iter().flat_map(Counts::values).fold(0.0, |sum, count| sum + count) // an empty `sum` is -0
}

/// The compiler and the processor architecture, on which the counts depend.
fn toolchain() -> String {
    let version = Command::new("rustc").arg("--version").output().expect("rustc runs");
    let version = String::from_utf8_lossy(&version.stdout);
    format!("Rust {} on {}", version.split(' ').nth(1).unwrap_or_default(), std::env::consts::ARCH)
}

/// Counts the instructions of the loads, and fails unless they are as recorded. Or records them.
pub(crate) fn cost(settings: &Settings, driver: &mut Driver) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(RECORDED);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{RECORDED}: {error}"));
    let recorded: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(' ')).collect();
    let recorded = |name: &str| recorded.get(name).map_or("nothing", |value| value.trim());
    // A lone request to three nodes takes several turns, so its count depends on what else is due in them.
    let loads = Vec::from_iter(Load::all().filter(|load| !matches!(load, Load::Native(_, 1))));
    let mut least = vec![f64::INFINITY; loads.len()];
    let mut changed = String::new();
    // A node's background work can fall into a load, and only ever adds to its count.
    for _ in 0..TRIES {
        let counts = count(settings, Tool::Callgrind, ("this", &settings.synodd()), &loads);
        changed.clear();
        for ((load, least), counts) in loads.iter().zip(&mut least).zip(counts) {
            *least = least.min(total(&counts).round());
            let name = load.name();
            let before = recorded(&load.name());
            if !before.parse().is_ok_and(|before: f64| (*least / before - 1.0).abs() <= CHANGE_MAX) {
                changed += &format!("  {name}: {least} instead of {before}\n");
            }
        }
        if changed.is_empty() {
            break;
        }
        println!("these counts differ from the record:\n{changed}");
    }
    let mut record = format!("{HEADING}toolchain  {}\n", toolchain());
    for (name, count) in loads.iter().map(|load| load.name()).zip(least) {
        record += &format!("{name:16} {count:7}\n");
        driver.note(name, count);
    }
    if settings.record {
        return fs::write(path, record).expect("the file can be written");
    }
    assert!(
        changed.is_empty(),
        "these counts of instructions differ from {RECORDED} by more than {:.0}%:\n{changed}\
         The record is of {}, and this is {}. `make bench TABLES=instructions LOADS=…` writes profiles with the names of functions.\n\
         If the change is justified, run `make test-cost RECORD=1`, and say why in the commit.",
        CHANGE_MAX * 100.0,
        recorded("toolchain"),
        toolchain()
    );
}

/// `put-64`: 64 clients put in one batch. `SET-16`: each client has 16 in flight. The profiles are for `callgrind_annotate`.
pub(crate) fn instructions(settings: &Settings, driver: &mut Driver) {
    let loads = Vec::from_iter(Load::all().filter(|load| settings.selects(&load.name())));
    assert!(!loads.is_empty(), "LOADS names none of {:?}", Vec::from_iter(Load::all().map(Load::name)));
    let mut builds = vec![("this", settings.synodd())];
    builds.extend(settings.older_synodd().map(|synodd| ("older", synodd)));
    for &tool in &settings.tools {
        let counts = builds.iter().map(|(build, synodd)| (*build, count(settings, tool, (build, synodd), &loads)));
        let mut counts: Vec<_> = counts.collect();

        let what = if tool == Tool::Strace { "system calls" } else { "instructions" };
        let rows = Vec::from_iter((0..loads.len()).map(|load| Row { name: loads[load].name(), load, targets: &[] }));
        driver.rows(1, &mut counts, &rows, |counts, &load| {
            let (leader, followers) = counts[load].split_at(1);
            Figures::of(what, total(&counts[load])).and("leader", total(leader)).and("followers", total(followers))
        });

        if tool != Tool::Strace {
            continue;
        }
        for (build, counts) in &counts {
            for (load, roles) in loads.iter().map(|load| load.name()).zip(counts) {
                for (role, calls) in ["leader", "followers"].iter().zip(roles) {
                    let frequent = calls.iter().filter(|(_, count)| **count >= 0.01);
                    for (call, count) in frequent {
                        driver.note(format!("{build}, {load}, {role}: {call}"), *count);
                    }
                }
            }
        }
    }
}
