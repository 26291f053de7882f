//! The presets of `synod bench` beside the limits of this machine: an echo server, and a bare replication loop.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::{Driver, Measured};
use crate::reference::{Kind, References, Shape, measure_sync};
use crate::settings::{Settings, list_or};
use synod::client::ReadsFrom;

/// A preset, clients and their operations in flight, the reference, and the target as a share of its rate.
const TARGETS: [(&str, usize, usize, Kind, f64); 6] = [
    ("put", 64, 1, Kind::Durable, 0.75),
    ("put", 1, 1, Kind::Durable, 0.75),
    ("put", 256, 1, Kind::Durable, 1.0),
    ("put", 16, 16, Kind::Durable, 0.5),
    ("get", 64, 1, Kind::Echo, 0.6),
    ("get", 1, 1, Kind::Memory, 0.75),
];

/// A cluster, and the references that it alternates with.
struct Bench<'a> {
    settings: &'a Settings,
    cluster: Cluster,
    references: References,
    rounds: usize,
    /// What distinguishes the cluster in the names of rows.
    label: String,
}

impl Bench<'_> {
    fn start<'a>(settings: &'a Settings, nodes: u16, flags: &[&str], rounds: usize) -> Bench<'a> {
        let cluster = Cluster::start_build(&settings.synodd(), nodes, Delays::default(), &settings.flags(flags));
        let label = [&[format!("{nodes} nodes").as_str()], flags].concat().join(" ");
        Bench { settings, cluster, references: References::new(), rounds: settings.rounds_or(rounds), label }
    }

    fn row(&mut self, driver: &mut Driver, preset: &str, shape: Shape, kind: Kind, least: Option<f64>) -> Measured {
        let name = format!("{preset}, {shape}, {}", self.label);
        let targets = Vec::from_iter(least.map(|least| (kind.name(), AtLeast(least))));
        let (subjects, span) = (&mut [("Synod", None), (kind.name(), Some(kind))], self.settings.span_or(2.0));
        driver.row(self.rounds, subjects, (&name, &targets), |reference| match reference {
            None => self.cluster.measure(preset, shape, span),
            Some(kind) => self.references.measure(*kind, shape, span),
        })
    }
}

pub(crate) fn matrix(settings: &Settings, driver: &mut Driver) {
    for &nodes in &settings.nodes {
        // Each size needs a new cluster, because the previous one may have gigabytes of data.
        for &value_bytes in list_or(&settings.sizes, &[256]) {
            let mut bench = Bench::start(settings, nodes, &[], 1);
            bench.cluster.reads_from = if settings.read_anywhere { ReadsFrom::Any } else { ReadsFrom::Leader };
            for &pipeline in &settings.pipelines {
                for &clients in list_or(&settings.clients, &[1, 16, 64, 256]) {
                    for preset in &settings.mixes {
                        bench.row(driver, preset, Shape { clients, pipeline, value_bytes }, Kind::Durable, None);
                    }
                }
            }
        }
    }
}

pub(crate) fn references(settings: &Settings, driver: &mut Driver) {
    let mut bench = Bench::start(settings, 3, &[], 3);
    let [puts, ..] = TARGETS.map(|(preset, clients, pipeline, kind, least)| {
        bench.row(driver, preset, Shape::of(clients, pipeline), kind, Some(least))
    });
    let cpu = puts.ratio(Kind::Durable.name(), "servers' CPU, s/M");
    driver.check("servers' CPU per put with 64 clients: Synod / bare loop", cpu, AtMost(2.0));
    bench = Bench::start(settings, 3, &["--read-lease=500ms"], 3);
    bench.row(driver, "get", Shape::of(64, 1), Kind::Echo, Some(0.85));
}

pub(crate) fn limits(settings: &Settings, driver: &mut Driver) {
    let (mut references, rounds, span) = (References::new(), settings.rounds_or(1), settings.span_or(2.0));
    driver.row(rounds, &mut [("disk", ())], ("fdatasync of 4 KiB, preallocated", &[]), |()| measure_sync(span));
    let subjects = &mut [Kind::Durable, Kind::Memory, Kind::Echo].map(|kind| (kind.name(), kind));
    for shape in [(1, 1), (16, 1), (64, 1), (256, 1), (16, 16)].map(|(clients, pipeline)| Shape::of(clients, pipeline))
    {
        driver.row(rounds, subjects, (&shape.to_string(), &[]), |kind| references.measure(*kind, shape, span));
    }
}
