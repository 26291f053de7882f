//! What an archiver costs the writers, whether it keeps up with them, and how a replay grows with the log.

use crate::cluster::{Cluster, Shape};
use crate::driver::{Bound, Driver};
use crate::figure::Figures;
use crate::settings::Settings;
use crate::support::archiver::{self, Archiver};
use crate::support::directory;
use std::path::Path;
use std::time::Duration;

const MEMORY: &str = "peak memory, MB";

pub(crate) fn archive(settings: &Settings, driver: &mut Driver) {
    let mut cluster = Cluster::start(settings, &[]);
    let shape = Shape { clients: settings.clients_or(64), pipeline: 1, value_bytes: 256 };
    let load = format!("{} writers", shape.clients);
    let subjects = &mut [("with an archiver", true), ("without", false)];
    driver.row(settings.rounds_or(7), subjects, (&load, &[("without", Bound::AtLeast(0.9))]), |&mut is_archived| {
        let root = directory();
        let _archiver = is_archived.then(|| Archiver::start(&mut cluster, root.path(), &[]));
        cluster.measure("put", shape, settings.span_or(4.0))
    });

    let root = directory();
    let archiver = Archiver::start(&mut cluster, root.path(), &[]);
    let span = Duration::from_secs(settings.long_secs);
    driver.alone(1, &format!("{load} for {span:?}"), || cluster.measure("put", shape, span));
    let written = cluster.client().revision().expect("the cluster answers");
    eprint!("{}", archiver.stop());
    drop(cluster);

    let checked = archiver::check(root.path()).json();
    let ranges = checked["ranges"].as_array().expect("a list");
    let [first, last] = ["from", "to"].map(|end| ranges[ranges.len() - 1][end]["revision"].as_u64().expect("a number"));
    let gaps = checked["findings"].as_array().expect("a list").len() + usize::from(last < written);
    driver.check(format!("gaps in {span:?}"), gaps as f64, Bound::AtMost(0.0));
    let sizes = archiver::files(root.path(), "log").into_iter().map(|file| file.metadata().expect("it exists").len());
    driver.note("log files, MB", sizes.sum::<u64>() as f64 / 1e6);

    let subjects = &mut [("the whole log", last), ("a tenth", first + (last - first) / 10)];
    let row = ("replay", &[("a tenth", Bound::AtMost(12.0))][..]);
    let replays = driver.row(settings.rounds_or(3), subjects, row, |&mut at| replay(root.path(), first, at));
    // The pages of the program that are resident differ by a few percent between equal runs.
    let memory = replays.ratio("a tenth", MEMORY);
    driver.check("memory of the replay: the whole log / a tenth", memory, Bound::AtMost(1.05));
}

fn replay(root: &Path, first: u64, revision: u64) -> Figures {
    let (took, bytes) = archiver::measure_salvage(root, revision);
    let figures = Figures::of("seconds", took.as_secs_f64()).and(MEMORY, bytes / 1e6);
    figures.and("writes per second", (revision - first) as f64 / took.as_secs_f64())
}
