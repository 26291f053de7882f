//! The cluster that is measured: new nodes on free ports, and what tables do with them.

use crate::conditions::{Delays, Link, Wrapper};
use crate::driver::INTERRUPT;
use crate::figure::Figures;
use crate::settings::Settings;
use crate::support::{self, TestCluster, now};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::Duration;
use synod::client::blocking::Client;
use synod::client::{ClientMachine, Options, Pool, ReadsFrom};
use synod_cluster::local::REDIS_ADDRESS;
use synod_workload::presets::Preset;
use synod_workload::runner::{self, Report};
use synod_workload::script;

/// Time limit of an operation that must succeed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// Load before a measurement, which is not counted.
pub(crate) const WARMUP: Duration = Duration::from_millis(500);
/// Number of keys of a preset, unless values are large.
pub(crate) const KEYS: usize = 10_000;
/// Maximum bytes of values in all keys of a preset, so that loading them is fast.
const LOADED_BYTES_MAX: usize = 64 << 20;
/// Time limit for a restarted node to catch up, also with an empty disk.
const RETURN_MAX: Duration = Duration::from_secs(600);
/// Time limit for a snapshot of a large store.
pub(crate) const SNAPSHOT_MAX: Duration = Duration::from_secs(600);
/// A node has caught up if it lags by at most this number of slots, which a load produces within milliseconds.
const LAG_MAX: u64 = 200;

/// The shape of a load.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) clients: usize,
    pub(crate) pipeline: usize,
    pub(crate) value_bytes: usize,
}

/// Running nodes.
pub(crate) struct Cluster {
    nodes: TestCluster,
    /// The proxies between the nodes, if they are distant.
    pub(crate) links: Vec<Link>,
    /// The nodes from which workloads read.
    pub(crate) reads_from: ReadsFrom,
    _wrapper: Wrapper,
}

impl Deref for Cluster {
    type Target = TestCluster;
    fn deref(&self) -> &TestCluster {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.nodes
    }
}

/// With these flags, a node leaves its address in `--cluster` to a proxy, and listens on its unused Redis port instead.
pub(crate) const BEHIND_PROXY: [&str; 2] = ["--listen", REDIS_ADDRESS];

impl Cluster {
    /// Starts three nodes with additional flags, and waits for a leader.
    pub(crate) fn start(settings: &Settings, flags: &[&str]) -> Cluster {
        Cluster::start_build(&settings.synodd(), 3, Delays::default(), &settings.flags(flags))
    }

    pub(crate) fn start_build(synodd: &Path, nodes: u16, delays: Delays, flags: &[&str]) -> Cluster {
        let is_distant = !delays.round_trip.is_zero();
        let flags = [flags, if is_distant { &BEHIND_PROXY } else { &[] }].concat();
        let mut cluster = Cluster::launch(Wrapper::slow_syncs(synodd, delays.sync), (nodes, nodes), &flags);

        if is_distant {
            let link = |id| Link::open(cluster.address(id), cluster.redis_address(id), delays.round_trip);
            cluster.links = cluster.ids().into_iter().map(link).collect();
        }

        cluster.wait_for_leader();
        cluster
    }

    /// Starts the founders, and reserves ports for all nodes. Does not wait for a leader.
    pub(crate) fn launch(wrapper: Wrapper, (founders, all): (u16, u16), flags: &[&str]) -> Cluster {
        let nodes = support::launch_build(&wrapper.path, support::directory(), (founders, all), flags);
        Cluster { nodes, links: Vec::new(), reads_from: ReadsFrom::Leader, _wrapper: wrapper }
    }

    pub(crate) fn follower(&mut self) -> u16 {
        self.wait_for_leader() % 3 + 1
    }

    pub(crate) fn client(&self) -> Client {
        let options = Options { timeout: TIMEOUT, ..random_options() };
        let security = self.security().expect("the certificates exist");
        Client::connect_with(&self.addresses(), options, security).expect("a client")
    }

    /// Clients that share an event loop, each with its own connection.
    pub(crate) fn pool(&self, clients: usize) -> Pool {
        let security = self.security().expect("the certificates exist");
        let mut pool = Pool::with_security(security).expect("the system gives a poll");
        for _ in 0..clients {
            pool.add(ClientMachine::new(self.addresses(), random_options()));
        }
        pool
    }

    /// Runs a workload script, in which something must succeed.
    pub(crate) fn run(&self, text: &str, parameters: &[(&str, usize)], span: Option<Duration>) -> Report {
        let mut values: BTreeMap<_, _> = parameters.iter().map(|(name, n)| (name.to_string(), n.to_string())).collect();
        let times = span.into_iter().flat_map(|span| [("warmup", WARMUP), ("duration", WARMUP + span)]);
        values.extend(times.map(|(name, time)| (name.into(), format!("{}ms", time.as_millis()))));
        let program = script::parse(text.as_bytes(), &values).unwrap_or_else(|error| panic!("{error} in\n{text}"));
        let options = Options { reads_from: self.reads_from, ..random_options() };
        let settings = runner::Settings {
            endpoints: self.addresses(),
            seed: options.seed,
            options,
            security: self.security().expect("the certificates exist"),
            history: None,
            is_checked: false,
            is_progress_shown: false,
        };
        let report = runner::run(program, &settings, None, &INTERRUPT).expect("the load runs");
        assert!(!report.is_interrupted, "interrupted");
        let stop = &report.stop;
        let summary = &report.summary;
        assert!(stop.is_none() && summary.all().done > 0, "nothing was done: {stop:?}\n{}", summary.text());
        report
    }

    /// Runs a preset of `synod bench` at `rate` operations per second, or with 0 as fast as answers come.
    pub(crate) fn offer(&self, preset: &str, shape: Shape, rate: usize, span: Duration) -> Report {
        let preset = Preset::named(preset).unwrap_or_else(|| panic!("`synod bench` has no preset {preset}"));
        let parameters = [
            ("clients", shape.clients),
            ("pipeline", shape.pipeline),
            ("value_size", shape.value_bytes),
            ("keys", KEYS.min(LOADED_BYTES_MAX / shape.value_bytes.max(1))),
            ("rate", rate),
        ];
        self.run(&preset.script(), &parameters, Some(span))
    }

    /// The figures of a preset at full speed.
    pub(crate) fn measure(&self, preset: &str, shape: Shape, span: Duration) -> Figures {
        figures(&self.offer(preset, shape, 0, span))
    }

    /// The highest value of a number in the status of the running nodes.
    pub(crate) fn highest(&self, name: &str) -> f64 {
        self.ids().into_iter().filter_map(|id| self.status(id)?[name].as_f64()).fold(f64::NAN, f64::max)
    }

    /// Waits until no node writes a snapshot, which would slow another subject down.
    pub(crate) fn wait_for_snapshots(&mut self) {
        let is_quiet = self.wait_until(SNAPSHOT_MAX, |nodes| {
            nodes.ids().into_iter().all(|id| nodes.status(id).is_some_and(|status| status["snapshot_taking"].is_null()))
        });
        assert!(is_quiet, "a snapshot does not end");
    }

    pub(crate) fn kill(&mut self, node: u16) {
        assert!(self.kill_node(node), "node {node} runs");
    }

    /// Waits until a started node has caught up according to the leader, and votes. Calls `meanwhile` between looks.
    pub(crate) fn catch_up(&mut self, node: u16, mut meanwhile: impl FnMut(&Cluster)) {
        let started = now();
        while !self.is_current(node).unwrap_or(false) {
            assert!(started.elapsed() < RETURN_MAX, "node {node} does not come back");
            self.rest(Duration::from_millis(50));
            meanwhile(self);
        }
    }

    fn is_current(&self, node: u16) -> Option<bool> {
        let leading = self.status(self.leader()?)?;
        let own = self.status(node)?;
        Some(own["voter"] == true && leading["applied"].as_u64()? <= own["applied"].as_u64()? + LAG_MAX)
    }
}

fn random_options() -> Options {
    Options::random().expect("the system gives random numbers")
}

/// The rate, latencies and CPU times of a workload.
pub(crate) fn figures(report: &Report) -> Figures {
    let all = report.summary.all();
    let costs = report.costs.as_ref().expect("something was counted");
    let figures = Figures::of_load(all.ops_per_s(report.summary.elapsed()), |quantile| all.quantile_us(quantile) / 1e3);
    figures.and_cpu(costs.nodes_share().unwrap_or(f64::NAN), costs.generator.share())
}
