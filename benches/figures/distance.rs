//! How close the commands that move much data come to what a long or thin link allows.
//!
//! Each task runs first without delay, and then over the link, on a new cluster. Its *limit* is the first time, plus ten round
//! trips, plus the time that the link needs for the bytes of the first run.

use crate::cluster::{BEHIND_PROXY, Cluster};
use crate::conditions::Wrapper;
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::Figures;
use crate::settings::Settings;
use crate::support::far_link::Link;
use crate::support::run::{Run, synod};
use crate::support::{directory, now};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const TIME: &str = "time / limit";
const BYTES: &str = "bytes / those without delay";

/// A link that all traffic crosses, also that between the nodes.
#[derive(Clone, Copy)]
struct Shape {
    round_trip: Duration,
    bits_per_second: u32,
    nodes: u16,
}

const LINKS: [(&str, Shape); 3] = [
    ("far", Shape { round_trip: Duration::from_millis(150), bits_per_second: 100_000_000, nodes: 1 }),
    ("thin", Shape { round_trip: Duration::from_millis(20), bits_per_second: 6_000_000, nodes: 1 }),
    ("spread", Shape { round_trip: Duration::from_millis(100), bits_per_second: 100_000_000, nodes: 3 }),
];

/// A name, the file that is imported beforehand, and the arguments.
type Task = (&'static str, Option<&'static str>, &'static str);

const TASKS: [Task; 15] = [
    ("import values", None, "import values"),
    ("import counters", None, "import counters"),
    ("import hashes", None, "import hashes"),
    ("import queue", None, "import queue"),
    ("export values", Some("values"), "export d/"),
    ("export counters", Some("counters"), "export d/"),
    ("export hashes", Some("hashes"), "export d/"),
    ("export queue", Some("queue"), "export d/"),
    ("backup", Some("values"), "backup --force copy.snap"),
    ("list", Some("counters"), "list d/ --values"),
    ("delete", Some("counters"), "del --prefix d/ --yes"),
    ("history", Some("counters"), "history --prefix d/"),
    ("undo", Some("counters"), "undo --to 1 --prefix d/ --yes"),
    ("du", Some("counters"), "du"),
    ("sync", None, "sync folder d/ --split --yes"),
];

pub(crate) fn distance(settings: &Settings, driver: &mut Driver) {
    let files = directory();
    write_files(files.path());

    for (link, shape) in LINKS {
        for task in TASKS {
            let name = format!("{link}, {}", task.0);
            let measured = driver.alone(settings.rounds_or(1), &name, || compare(settings, files.path(), shape, task));
            driver.check(format!("{name}: {TIME}"), measured.spread(TIME).median(), AtMost(2.0));
            driver.check(format!("{name}: {BYTES}"), measured.spread(BYTES).median(), AtMost(1.3));
        }
    }
}

fn compare(settings: &Settings, files: &Path, shape: Shape, task: Task) -> Figures {
    let near = Shape { round_trip: Duration::ZERO, bits_per_second: u32::MAX, ..shape };
    let (near_time, near_bytes) = measure(settings, files, near, task);
    let (time, bytes) = measure(settings, files, shape, task);

    let copy_time = Duration::from_secs(8 * near_bytes as u64) / shape.bits_per_second;
    let limit = near_time + 10 * shape.round_trip + copy_time;
    let figures = Figures::of(TIME, time.div_duration_f64(limit)).and(BYTES, bytes as f64 / near_bytes as f64);
    figures.and("seconds", time.as_secs_f64())
}

/// Returns the time of a task, and the bytes that have crossed the link.
fn measure(settings: &Settings, files: &Path, shape: Shape, (_, stored, arguments): Task) -> (Duration, usize) {
    let wrapper = Wrapper::new(&[], &[], &settings.synodd());
    let mut cluster = Cluster::launch(wrapper, (shape.nodes, shape.nodes), &settings.flags(&BEHIND_PROXY));
    let mut link = Link::between_all(shape.round_trip, shape.bits_per_second);
    for id in cluster.ids() {
        link.lead_from(&cluster.address(id).to_string(), &cluster.redis_address(id).to_string());
    }

    // The preparation takes the direct way to the leader.
    let leader = cluster.wait_for_leader();
    let direct = cluster.redis_address(leader).to_string();
    let prepare = |words: &[&str]| synod(words).args(["--endpoints", &direct]).current_dir(files).run().ok();
    prepare(&["put", "ready", "1"]);
    if let Some(file) = stored {
        prepare(&["import", file]);
    }

    link.take_carried_bytes();
    let began = now();
    cluster.synod(arguments.split(' ')).current_dir(files).run().ok();
    (now() - began, link.take_carried_bytes())
}

fn write_files(root: &Path) {
    let write = |name: &str, count: usize, line: &dyn Fn(String) -> Value| {
        let text: String = (0..count).map(|number| format!("{}\n", line(format!("d/{number}")))).collect();
        std::fs::write(root.join(name), text).expect("the file can be written");
    };

    let value = "x".repeat(2_000);
    let fields = Vec::from_iter((0..5).map(|number| [format!("field{number}"), "x".repeat(20)]));
    write("values", 4_000, &|key| json!({ "key": key, "value": value }));
    write("counters", 30_000, &|key| json!({ "key": key, "value": "12345" }));
    write("hashes", 3_000, &|key| json!({ "key": key, "type": "hash", "elements": fields }));
    write("queue", 1, &|key| json!({ "key": key, "type": "list", "elements": vec![&value[..1_000]; 6_000] }));

    let folder = root.join("folder");
    std::fs::create_dir(&folder).expect("the folder can be created");
    for number in 0..4_000 {
        std::fs::write(folder.join(number.to_string()), &value).expect("the file can be written");
    }
}
