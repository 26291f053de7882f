//! A mistake that the archivers of Compose and of the chart must be able to undo.

use crate::container::Container;
use crate::tools::{attempt, programs, run, wait_until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Writes a key and overwrites it. Returns the revision before that mistake, once the archive in `folder` has both writes.
pub(crate) fn make_a_mistake(archiver: &Container, folder: &str) -> u64 {
    wait_until("the archive has a backup", || {
        attempt(&mut archiver.exec(&["sh", "-c", &format!("ls {folder}/*/*.snap")])).0 == 0
    });
    let put: Value = serde_json::from_str(&run(&mut archiver.synod("--output json put price correct"))).unwrap();
    run(&mut archiver.synod("put price wrong"));
    run(&mut archiver.synod("put last-write 1"));
    wait_until("the archive has the mistake", || {
        attempt(&mut archiver.synod(&format!("history --archive {folder} --prefix last"))).1.contains("last-write")
    });
    put["revision"].as_u64().unwrap_or_else(|| panic!("{put}"))
}

pub(crate) fn assert_precedes_the_mistake(backup: &Path) {
    let keys = run(Command::new(programs().join("synod")).args(["export", "--backup"]).arg(backup));
    assert!(keys.contains("correct") && !keys.contains("last-write"), "{keys}");
}
