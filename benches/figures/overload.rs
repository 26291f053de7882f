//! Offers a cluster twice the load that it can serve, and measures how much it still serves and what happens to the
//! rest.
//!
//! All nodes run on one core and the load generator on another, so that the generator cannot starve the nodes.

use crate::cluster::{self, Cluster};
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::RATE;
use crate::reference::Shape;
use crate::settings::Settings;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::time::Duration;

/// Most operations in flight per connection. It is below the limit at which a node stops reading.
const PIPELINE_MAX: usize = 250;

fn pin(pid: Option<Pid>, core: usize) {
    let mut cores = CpuSet::new();
    cores.set(core);
    sched_setaffinity(pid, &cores).expect("there are two cores");
}

pub(crate) fn overload(settings: &Settings, driver: &mut Driver) {
    let (mut cluster, own_cores) = (Cluster::start(settings, &[]), sched_getaffinity(None).expect("this process runs"));
    for node in cluster.ids() {
        pin(Some(cluster.pid(node).and_then(|pid| Pid::from_raw(pid.cast_signed())).expect("the node runs")), 0);
    }
    pin(None, 1);
    let span = settings.span_or(60.0);
    let best = cluster.best_rate(span.min(Duration::from_secs(2)));
    let (resident, ballot, rate) = (cluster.resident_mib(), cluster.ballot(), best * settings.times);
    // Enough operations in flight that each starts on time, even if all take as long as their deadline.
    let in_flight = (rate * settings.deadline.as_secs_f64()).ceil() as usize;
    let connections = settings.connections.unwrap_or(in_flight.div_ceil(PIPELINE_MAX));
    let shape = Shape::of(connections, in_flight.div_ceil(connections).min(PIPELINE_MAX));
    cluster.deadline = Some(settings.deadline);
    let report = cluster.offer("put", shape, rate as usize, span);
    sched_setaffinity(None, &own_cores).expect("this process had these cores");

    // Latencies are those of what was done, from the intended start.
    let done = driver.alone(1, &format!("put, {shape}"), || cluster::figures(&report)).spread(RATE).median();
    let (all, secs) = (report.summary.all(), report.summary.elapsed().as_secs_f64());
    let cause = report.summary.main_cause().map_or("none", |cause| cause.name());
    driver.note("best puts/s without overload", best);
    driver.note("offered puts/s", all.ops() as f64 / secs);
    driver.note("done, as a share of the best", done / best);
    driver.note(format!("certainly not done, puts/s; most frequent cause: {cause}"), all.not_done as f64 / secs);
    driver.note("unknown, puts/s", all.unknown as f64 / secs);
    driver.note("p99 of how late operations began, ms", report.summary.late_us(0.99) / 1e3);
    driver.note("the generator's share of its core", report.costs.map_or(f64::NAN, |costs| costs.generator.share()));
    driver.note("a node's memory before, MiB", resident);
    driver.note("a node's memory after, MiB", cluster.resident_mib());
    driver.check("elections", f64::from(cluster.ballot() != ballot), AtMost(0.0));
}
