//! Clients that run throughout a test, and know only the endpoints of its beginning.

use super::operator::{PATIENCE, load};
use crate::support::TestCluster;
use crate::support::background::Background;
use crate::support::load::Load;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;
use synod::client::Options;
use synod::client::blocking::{Client, Lock, LockOptions, Watch};
use synod::kv::Range;

const COUNTER: &str = "members/counter";
/// Time between two operations of a client.
const PAUSE: Duration = Duration::from_millis(10);

/// A checked history, a counter with a watch, a held lock, and perhaps a Redis client.
pub(super) struct Clients {
    load: Load,
    threads: Vec<Background>,
    _directory: tempfile::TempDir,
}

impl Clients {
    pub(super) fn start(cluster: &TestCluster, has_redis: bool) -> Clients {
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        let load = load(cluster, directory.path());
        let options = Options { timeout: PATIENCE, ..Options::random().expect("randomness") };
        let security = cluster.security().expect("the certificates are there");
        let mut client = Client::connect_with(&cluster.addresses(), options, security).expect("a client");
        let watch = client.watch(Range::of_key(COUNTER), None).expect("a watch");
        let lock = client.lock("held", &LockOptions::default()).expect("writes are served");
        let holder = holder(lock.expect("nobody else holds it"));
        let mut threads =
            vec![Background::start(watcher(watch)), Background::start(holder), Background::start(counter(client))];
        let sentinels = cluster.ids().into_iter().map(|id| cluster.sentinel_address(id));
        threads.extend(has_redis.then(|| Background::start(redis(sentinels.collect()))));
        Clients { load, threads, _directory: directory }
    }

    /// Waits until every client is served again.
    pub(super) fn wait_for_progress(&self, cluster: &mut TestCluster) {
        for thread in &self.threads {
            thread.wait_for_more(cluster, 2);
        }
    }

    /// No operation has failed, and every client has seen what it must.
    pub(super) fn finish(self, cluster: &mut TestCluster) {
        self.wait_for_progress(cluster);
        for thread in self.threads {
            thread.finish();
        }
        self.load.finish();
    }
}

/// Each increment runs exactly once.
fn counter(mut client: Client) -> impl FnMut() -> bool {
    let mut expected = 0;
    move || {
        expected += 1;
        assert_eq!(client.incr(COUNTER, 1).expect("no write fails"), expected);
        thread::sleep(PAUSE);
        true
    }
}

/// The watch has no gap and no duplicate.
fn watcher(mut watch: Watch) -> impl FnMut() -> bool {
    let mut expected = 0;
    move || {
        let Some(change) = watch.next_within(10 * PAUSE).expect("the watch goes on") else {
            return false;
        };
        expected += 1;
        assert_eq!(change.value, Some(expected.to_string().into()));
        true
    }
}

/// The lock is never lost. A renewal counts as progress twice, because they are seconds apart.
fn holder(mut lock: Lock) -> impl FnMut() -> bool {
    let mut left = lock.time_left();
    let mut credit = 0_u32;
    move || {
        thread::sleep(PAUSE);
        lock.renew().expect("the lock is kept");
        let before = std::mem::replace(&mut left, lock.time_left());
        credit = if left > before { 2 } else { credit.saturating_sub(1) };
        credit > 0
    }
}

/// Increments at the node that the Sentinels name. A removed node refuses or closes the connection, as in a shutdown.
fn redis(sentinels: Vec<SocketAddr>) -> impl FnMut() -> bool {
    let mut connection = None;
    let mut last = 0;
    let mut in_doubt = 0;
    move || {
        thread::sleep(PAUSE);
        let connect = || sentinels.iter().find_map(|sentinel| open(master(*sentinel)?).ok());
        let Some(mut open) = connection.take().or_else(connect) else {
            return false;
        };
        let reply = ask(&mut open, "INCR members/redis", 1).unwrap_or_default().concat();
        let Some(value) = reply.strip_prefix(':').and_then(|value| value.parse::<u64>().ok()) else {
            let is_in_doubt = reply.is_empty() || reply.starts_with("-UNCERTAIN");
            assert!(is_in_doubt || reply.starts_with("-LOADING"), "{reply}");
            in_doubt += u64::from(is_in_doubt);
            return false;
        };
        assert!((last + 1..=last + 1 + in_doubt).contains(&value), "{value} follows {last}");
        connection = Some(open);
        in_doubt -= value - last - 1;
        last = value;
        true
    }
}

/// The address that a Sentinel port names.
pub(super) fn master(sentinel: SocketAddr) -> Option<SocketAddr> {
    let reply = ask(&mut open(sentinel).ok()?, "SENTINEL get-master-addr-by-name synod\r\nQUIT", 5).ok()?;
    format!("{}:{}", reply[2], reply[4]).parse().ok()
}

fn open(address: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(BufReader::new(stream))
}

/// Sends an inline command, and reads a number of lines. They are empty after the end of the connection.
fn ask(connection: &mut BufReader<TcpStream>, command: &str, lines: usize) -> io::Result<Vec<String>> {
    connection.get_mut().write_all(format!("{command}\r\n").as_bytes())?;
    let read = |_| {
        let mut line = String::new();
        connection.read_line(&mut line).map(|_| line.trim_end().to_owned())
    };
    (0..lines).map(read).collect()
}
