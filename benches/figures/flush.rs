//! How long `FLUSHDB` takes with millions of keys, and how long the writes of a client in another database wait meanwhile.

use crate::background::beside;
use crate::driver::Driver;
use crate::figure::Figures;
use crate::mass_expiry::{keep_writing, waits_during};
use crate::now;
use crate::redis::{Servers, ask, info};
use crate::redis_server::connect;
use crate::settings::Settings;
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::Duration;

const KEYS_PER_COMMAND: usize = 1_000;
/// The other client also writes for this long before the flush, and after its keys are gone.
const MARGIN: Duration = Duration::from_secs(1);
/// The end of the removal is noticed up to this late.
const POLL_EVERY: Duration = Duration::from_millis(50);
const REMOVAL_MAX: Duration = Duration::from_secs(600);

pub(crate) fn flush(settings: &Settings, driver: &mut Driver) {
    let mut counts = vec![settings.keys_or(1_000_000), settings.keys_or(5_000_000)];
    counts.dedup();

    for count in counts {
        let mut servers = Servers::with_flags(settings, settings.nodes[0], None, &["--redis-timeout", "30s"]);
        servers.cluster.wait_until_settled();
        let name = format!("{count} keys");
        driver.row(settings.rounds_or(3), &mut servers.subjects, (&name, &[]), |address| measure(*address, count));
    }
}

fn measure(address: SocketAddr, count: usize) -> Figures {
    let [flusher, other] = [(); 2].map(|()| connect(address));
    ask(&other, "SELECT 1");
    let empty_bytes = info(address, "used_memory");
    fill(&flusher, count);
    let freed_bytes = empty_bytes + (info(address, "used_memory") - empty_bytes) / 100.0;

    let flush_and_wait = || {
        sleep(MARGIN);
        let sent = now();
        ask(&flusher, "FLUSHDB");
        let replied = now();

        while info(address, "used_memory") > freed_bytes {
            assert!(sent.elapsed() < REMOVAL_MAX, "the flushed keys are not removed");
            sleep(POLL_EVERY);
        }
        let removed = now();
        sleep(MARGIN);
        (sent, replied, removed)
    };
    let (writes, (sent, replied, removed)) = beside(|work| keep_writing(&other, work), flush_and_wait);

    let waits = waits_during(&writes, sent..removed);
    Figures::of("reply, ms", (replied - sent).as_secs_f64() * 1_000.0)
        .and("median wait, ms", waits.at(0.5))
        .and("longest wait, ms", waits.at(1.0))
        .and("99% are freed after, s", (removed - sent).as_secs_f64())
}

fn fill(socket: &TcpStream, count: usize) {
    for first in (0..count).step_by(KEYS_PER_COMMAND) {
        let keys = first..count.min(first + KEYS_PER_COMMAND);
        let pairs = String::from_iter(keys.map(|key| format!(" key:{key:012} 0123456789abcdef")));
        ask(socket, &format!("MSET{pairs}"));
    }
}
