//! `synod undo` before `finish-upgrade`.

use crate::released::stored::unpack;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::Run;
use crate::support::{directory, launch_in};
use std::path::Path;

#[test]
fn flush_without_a_record_is_not_taken_for_an_earlier_one() {
    let folder = directory();
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/fixtures/disk-10/1");
    unpack(&stored, &folder.path().join("1"));
    let mut cluster = launch_in(folder, 1, &REDIS_FLAGS);
    cluster.wait_for_leader();
    let mut redis = Redis::connect(cluster.redis_address(1));
    let undo = || cluster.synod(["undo", "--flush", "--dry-run"]).run();

    for command in ["SELECT 7", "SET session stolen", "FLUSHDB", "MSET order chair count 7 temp 1", "DEL temp"] {
        redis.must(command);
    }
    undo().reports(0, "would change 1 key");

    for command in ["MULTI", "FLUSHDB"] {
        redis.must(command);
    }
    redis.whole_reply(&["EXEC"]);
    let said = undo().reports(1, "may be a flush within a transaction").stderr;
    let revision = said.split_once("see `synod undo ").and_then(|(_, rest)| rest.split('`').next());
    cluster.synod(["undo", revision.expect("a command")]).run().reports(0, "changed 2 keys");
}
