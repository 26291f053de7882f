//! The cluster that is measured: new nodes on free ports, under the loads of `synod bench`.

use crate::figure::Figure;
use crate::support::{self, TestCluster};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod::client::{Options, ReadsFrom};
use synod::paxos::NodeId;
use synod_node::console::signals;
use synod_workload::presets::Preset;
use synod_workload::runner::{self, NodeControl, Report, Settings};
use synod_workload::script;

/// The default of a node. Tests use smaller segments.
pub(crate) const SEGMENT: [&str; 2] = ["--segment-bytes", "64MiB"];
/// Number of keys, unless values are large.
const KEYS: usize = 10_000;
/// Most bytes of values in all keys, so that loading them is fast.
const LOADED_BYTES_MAX: usize = 64 << 20;

/// A load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) preset: &'static str,
    pub(crate) clients: usize,
    pub(crate) pipeline: usize,
    pub(crate) value_bytes: usize,
}

/// The duration of a measurement.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Spans {
    /// Duration of one measurement, seconds
    #[arg(long, env = "SECS", default_value_t = 2.0)]
    pub(crate) secs: f64,
    /// Load before the measurement that is not counted, seconds
    #[arg(long, env = "WARMUP", default_value_t = 0.5)]
    pub(crate) warmup: f64,
}

impl Spans {
    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs_f64(self.secs)
    }
}

/// Flags of nodes in addition to those of the benchmark.
#[derive(clap::Args)]
pub(crate) struct NodeFlags {
    /// Further flags of every node; `--tls` encrypts all connections
    #[arg(long, env = "FLAGS", default_value = "", allow_hyphen_values = true)]
    flags: String,
}

impl NodeFlags {
    pub(crate) fn list(&self) -> Vec<String> {
        self.flags.split_whitespace().map(str::to_owned).collect()
    }
}

/// The builds that are measured.
#[derive(clap::Args)]
pub(crate) struct Programs {
    /// Directory with the `synodd` to measure [default: this build]
    #[arg(long, env = "BUILT", value_name = "DIR")]
    built: Option<PathBuf>,
    /// Directory with `synodd` of an older build
    #[arg(long, env = "SYNOD_RELEASE_DIR", value_name = "DIR")]
    release: Option<PathBuf>,
}

impl Programs {
    pub(crate) fn synodd(&self) -> PathBuf {
        let built = self.built.as_ref();
        built.map_or(support::SYNODD.into(), |built| built.join("synodd"))
    }

    pub(crate) fn older_synodd(&self) -> Option<PathBuf> {
        self.release.as_ref().map(|release| release.join("synodd"))
    }
}

/// A running cluster.
pub(crate) struct Subject {
    pub(crate) cluster: TestCluster,
    /// The nodes from which clients read.
    pub(crate) reads_from: ReadsFrom,
    interrupt: Arc<AtomicBool>,
}

/// Reads the nodes' logs during a load, because a node blocks if its log pipe is full.
struct Listening<'c>(&'c mut TestCluster);

impl NodeControl for Listening<'_> {
    fn kill(&mut self, _: NodeId) -> Result<(), String> {
        Err("a benchmark kills nobody".into())
    }

    fn start(&mut self, _: NodeId) -> Result<(), String> {
        Err("a benchmark starts nobody".into())
    }

    fn poll(&mut self) -> Result<(), String> {
        self.0.rest(Duration::ZERO);
        Ok(())
    }
}

impl Subject {
    /// Starts `nodes` nodes with additional flags, and waits for a leader.
    pub(crate) fn start(nodes: u16, flags: &[String]) -> Subject {
        Subject::start_build(Path::new(support::SYNODD), nodes, flags)
    }

    /// The same with this `synodd`.
    pub(crate) fn start_build(synodd: &Path, nodes: u16, flags: &[String]) -> Subject {
        let flags: Vec<&str> = SEGMENT.into_iter().chain(flags.iter().map(String::as_str)).collect();
        Subject {
            cluster: support::start_cluster_of(synodd, nodes, &flags),
            reads_from: ReadsFrom::Leader,
            interrupt: signals::interrupt_flag().expect("the system takes a handler of signals"),
        }
    }

    /// Runs a load and returns its figures.
    ///
    /// # Panics
    /// The cluster ended or refused everything, or the run was interrupted.
    pub(crate) fn measure(&mut self, load: Load, spans: Spans) -> Figure {
        let keys = KEYS.min(LOADED_BYTES_MAX / load.value_bytes.max(1));
        let preset = Preset::named(load.preset).expect("presets are named in this program");
        let parameters = [
            ("clients", load.clients.to_string()),
            ("pipeline", load.pipeline.to_string()),
            ("value_size", load.value_bytes.to_string()),
            ("keys", keys.to_string()),
            ("warmup", format!("{}ms", (spans.warmup * 1e3) as u64)),
            ("duration", format!("{}ms", ((spans.warmup + spans.secs) * 1e3) as u64)),
        ];
        self.run(&preset.script(), &parameters)
    }

    /// Runs a script.
    ///
    /// # Panics
    /// As [`Subject::measure`].
    pub(crate) fn run(&mut self, text: &str, parameters: &[(&str, String)]) -> Figure {
        let report = self.report(text, parameters, None);
        let (all, elapsed) = (report.summary.all(), report.summary.elapsed());
        let ops_per_s = all.ops_per_s(elapsed);
        let costs = report.costs.expect("something counted");
        Figure {
            ops_per_s,
            p50_us: all.quantile_us(0.5),
            p99_us: all.quantile_us(0.99),
            p999_us: all.quantile_us(0.999),
            max_us: all.max_us(),
            servers_cpu: costs.nodes_share().unwrap_or(f64::NAN) / ops_per_s * 1e6,
            client_cpu: costs.generator.share() / ops_per_s * 1e6,
            client_share: costs.generator.share(),
        }
    }

    /// Runs a script. `deadline`: timeout of each operation, or `None` for the client's default.
    ///
    /// # Panics
    /// As [`Subject::measure`].
    pub(crate) fn report(&mut self, text: &str, parameters: &[(&str, String)], deadline: Option<Duration>) -> Report {
        let parameters: BTreeMap<String, String> =
            parameters.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        let program = script::parse(text.as_bytes(), &parameters).unwrap_or_else(|error| panic!("{error} in\n{text}"));
        let mut options = Options::random().expect("the system gives random numbers");
        options.timeout = deadline.unwrap_or(options.timeout);
        options.reads_from = self.reads_from;
        let settings = Settings {
            endpoints: self.cluster.addresses(),
            seed: options.seed,
            options,
            security: self.cluster.security().expect("the certificates are there"),
            history: None,
            is_checked: false,
            is_progress_shown: false,
        };
        let mut listening = Listening(&mut self.cluster);
        let report = runner::run(program, &settings, Some(&mut listening), &self.interrupt).expect("the load runs");
        assert!(!self.interrupt.load(Ordering::Relaxed), "interrupted");
        assert!(
            report.stop.is_none() && report.summary.all().done > 0,
            "nothing was done: {:?}\n{}",
            report.stop,
            report.summary.text()
        );
        report
    }
}
