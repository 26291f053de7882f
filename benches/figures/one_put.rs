//! One `synod put` for each process, as in a shell script, on slow disks: this build and an older one by turns.

use crate::figure::{Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::stores::{Delays, Synod};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The builds, and the number of processes.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Directory with `synod` and `synodd` of the older build
    #[arg(long, env = "SYNOD_RELEASE_DIR", value_name = "DIR")]
    release: PathBuf,
    /// How much longer every sync of every node takes
    #[arg(long, env = "SLOW_SYNC", default_value = "2ms", value_name = "TIME")]
    slow_sync: String,
    /// Rounds, each with both builds
    #[arg(long, env = "PAIRS", default_value_t = 10)]
    pairs: usize,
    /// Processes of each build in a round
    #[arg(long, env = "PUTS", default_value_t = 50)]
    puts: usize,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: the median time of this build as a share of the older one.
const SHARE_MAX: f64 = 0.5;

/// A running cluster of one build.
struct Build {
    name: &'static str,
    synod: PathBuf,
    nodes: Synod,
    /// Time of each process, in milliseconds.
    times: Vec<f64>,
    /// Log entries for each put.
    entries: Vec<f64>,
}

impl Build {
    fn start(name: &'static str, programs: &Path, slow_sync: &str) -> Build {
        let nodes = Synod::start(&programs.join("synodd"), Delays::default(), &["--allow-faults".into()]);
        for node in nodes.cluster.ids() {
            nodes.fault(node, &format!("slow-sync {slow_sync}"));
        }
        Build { name, synod: programs.join("synod"), nodes, times: Vec::new(), entries: Vec::new() }
    }

    /// Runs one process after the other.
    fn measure(&mut self, puts: usize) {
        let before = self.slot();
        for number in 0..puts {
            let mut put = Command::new(&self.synod);
            put.args(["--endpoints", &self.nodes.cluster.endpoints(), "put", "k", &number.to_string()]);
            let begun = now();
            let status = put.stdout(Stdio::null()).status().expect("the build has a synod");
            self.times.push(begun.elapsed().as_secs_f64() * 1e3);
            assert!(status.success(), "{}: {status}", self.name);
        }
        self.entries.push((self.slot() - before) / puts as f64);
        // A node blocks if nobody reads its log.
        self.nodes.cluster.pump(Duration::ZERO, |_, _| {}).expect("log lines can be read");
    }

    /// The last slot that the leader has applied.
    fn slot(&self) -> f64 {
        let status = self.nodes.cluster.leader().and_then(|leader| self.nodes.cluster.status(leader));
        let applied = status.and_then(|status| status["applied"].as_f64());
        applied.unwrap_or_else(|| panic!("{}: the leader does not answer", self.name))
    }

    fn print(&self) -> Value {
        let times: Spread = self.times.iter().copied().collect();
        let entries: Spread = self.entries.iter().copied().collect();
        let cells = [times.median(), times.at(0.1), times.at(0.9), times.at(0.99), entries.median()];
        println!("{}", row([self.name.to_owned()].into_iter().chain(cells.map(shown))));
        json!({ "build": self.name, "ms": times.json(), "entries": entries.json() })
    }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let own = Path::new(env!("CARGO_BIN_EXE_synod")).parent().expect("a program has a directory");
    let mut builds = [("this build", own), ("older build", args.release.as_path())]
        .map(|(name, programs)| Build::start(name, programs, &args.slow_sync));
    for build in &mut builds {
        build.measure(1); // the first connection to each node
        (build.times, build.entries) = (Vec::new(), Vec::new());
    }
    for _ in 0..args.pairs {
        builds.iter_mut().for_each(|build| build.measure(args.puts));
    }
    println!(
        "one process for each put, every sync {} slower\n\n{}",
        args.slow_sync,
        head(&["build", "ms, median", "p10", "p90", "p99", "log entries for a put"])
    );
    let rows: Vec<Value> = builds.iter().map(Build::print).collect();
    let [this, older] = builds.each_ref().map(|build| build.times.iter().copied().collect::<Spread>().median());
    let (share, is_met) = (this / older, this / older <= SHARE_MAX);
    let met = if is_met { "yes" } else { "no" };
    println!("\nthis build takes {} of the older one's time; wanted: <= {SHARE_MAX}; met: {met}", shown(share));
    args.json.write(&json!({ "builds": rows, "share": share, "met": is_met }));
}
