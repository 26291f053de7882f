//! The quota counts what small keys really take, within a fifth.

use std::ops::Range;
use synod_engine::kv::field_ttls::{by_field, by_time};
use synod_engine::kv::testing::Programs;
use synod_engine::kv::typed::EXPIRING_HASH;
use synod_engine::kv::{Deadline, Effect};
use synod_engine::program::View;
use synod_paxos::LogTime;
use synod_proto::versions::Capability;
use synod_redis::layout::Kind;

const SHAPE: &str = "SYNOD_TEST_SHAPE";
/// The keys of two rounds. The first one fills the list of recent changes, and the second one is measured.
const ROUNDS: [Range<u64>; 2] = [0..50_000, 50_000..100_000];
const KEYS_PER_ENTRY: u64 = 200;

fn add(view: &mut dyn View, shape: &str, number: u64) {
    let name = format!("user:{number:09}");
    let key = name.as_bytes();
    let time = LogTime(1_000_000 + number.wrapping_mul(0x9e37_79b9) % 1_000_000);
    let mut emit = |effect: Effect<'_>| view.emit(effect).unwrap();
    match shape {
        "ttl" => emit(Effect::Put { key, value: b"1", deadline: Deadline::At(time) }),
        "set" => {
            emit(Effect::Create { key, kind: Kind::Set as u8 });
            emit(Effect::Insert { key, subkey: b"m", value: b"" });
        }
        _ => {
            emit(Effect::Create { key, kind: EXPIRING_HASH });
            emit(Effect::Insert { key, subkey: b"f", value: b"v" });
            emit(Effect::Insert { key, subkey: &by_field(b"f"), value: &time.0.to_be_bytes() });
            emit(Effect::Insert { key, subkey: &by_time(time, b"f"), value: b"" });
        }
    }
}

/// The real memory of keys of this shape, in percent of their count.
fn measure(shape: &str) -> u64 {
    let mut log = Programs::new();
    log.upgrade(Capability::CountedTtls.version());
    log.keep_little_history();

    let gauge = synod_platform::MemoryGauge::open().unwrap();
    let [before, after] = ROUNDS.map(|numbers| {
        for start in numbers.step_by(KEYS_PER_ENTRY as usize) {
            log.run(|view| {
                for number in start..start + KEYS_PER_ENTRY {
                    add(view, shape, number);
                }
            });
        }
        (gauge.read().unwrap().data, log.state.data_usage())
    });
    100 * (after.0 - before.0) / (after.1 - before.1)
}

#[test]
fn small_keys_take_what_the_quota_counts() {
    if let Ok(shape) = std::env::var(SHAPE) {
        let percent = measure(&shape);
        println!("{shape}: {percent}% of the count");
        assert!((80..=120).contains(&percent));
        return;
    }

    // Other tests would change the heap, so each shape is measured in a process of its own.
    for shape in ["ttl", "set", "expiring field"] {
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        alone.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
        let output = alone.env(SHAPE, shape).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        println!("{text}");
        assert!(text.contains("ok. 1 passed"), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
