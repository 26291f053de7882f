//! `accepted-data-comes-out`: Whatever the run has left can be exported and imported, and popped at a full quota.
//!
//! DUMP and RESTORE stand for `synod export` and `synod import`, which read and build collections with the same code.

use super::calls::require;
use super::{MOMENT, REPLY_TIMEOUT, STEADY, Service, await_health, connect, disconnect};
use crate::checks::data_bytes;
use crate::network::Host;
use crate::node::StopCause;
use crate::operations::KEY_PREFIX;
use crate::report::Violation;
use synod_engine::machine::Quota;
use synod_gateway::Port;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// What a run counts when it has popped a large job at a full quota.
pub(super) const EVENT: &str = "drains a full quota";
const RULE: &str = "accepted-data-comes-out";
/// A job takes several entries, and more memory than a full quota would leave to a unit.
const ENTRY_BYTES: usize = 1 << 10;
const JOB_BYTES: usize = 6 << 10;
/// Space that the quota leaves for the copies and jobs, bytes.
const SPARE_BYTES: u64 = 4 << 20;

/// A reply in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Reply {
    /// A status, an error, a number or null, with its type byte.
    Line(String),
    Bulk(Vec<u8>),
    Array(Vec<Reply>),
}

impl Reply {
    /// Takes a reply from the start of `input`. `None`: it is not complete.
    fn take(input: &mut &[u8]) -> Option<Reply> {
        let end = input.windows(2).position(|pair| pair == b"\r\n")?;
        let line = String::from_utf8_lossy(&input[..end]).into_owned();
        *input = &input[end + 2..];
        match (line.as_bytes()[0], line[1..].parse::<usize>()) {
            (b'$', Ok(length)) => Some(Reply::Bulk(input.split_off(..length + 2)?[..length].into())),
            (b'*', Ok(count)) => (0..count).map(|_| Reply::take(input)).collect::<Option<_>>().map(Reply::Array),
            _ => Some(Reply::Line(line)),
        }
    }

    fn begins_with(&self, start: &str) -> bool {
        matches!(self, Reply::Line(line) if line.starts_with(start))
    }

    fn into_items(self) -> Vec<Vec<u8>> {
        match self {
            Reply::Line(_) => Vec::new(),
            Reply::Bulk(item) => vec![item],
            Reply::Array(items) => items.into_iter().flat_map(Reply::into_items).collect(),
        }
    }
}

impl Service<'_> {
    pub(super) fn drain(&mut self) -> Result<(), Violation> {
        let [copy, jobs] = ["copy", "jobs"].map(|name| format!("{KEY_PREFIX}-service/{name}").into_bytes());
        let client = self.restart_with_spare_quota(SPARE_BYTES)?;
        // The large job is the first, so that it is popped while the quota is full.
        let mut queue = vec![vec![b'j'; JOB_BYTES]];
        for key in self.ask(client, &[b"KEYS", format!("{KEY_PREFIX}*").as_bytes()])?.into_items() {
            let Reply::Bulk(dump) = self.ask(client, &[b"DUMP", &key])? else { continue }; // it has expired
            self.ask(client, &[b"RESTORE", &copy, b"0", &dump, b"REPLACE"])?;
            let is_same = self.ask(client, &[b"DUMP", &copy])? == Reply::Bulk(dump);
            require(is_same, RULE, || format!("{} differs from its imported copy", key.escape_ascii()))?;
            if self.ask(client, &[b"TYPE", &copy])?.begins_with("+list") {
                queue.extend(self.ask(client, &[b"LRANGE", &copy, b"0", b"-1"])?.into_items());
            }
        }
        for job in &queue {
            self.ask(client, &[b"RPUSH", &jobs, job])?;
        }
        disconnect(&mut self.world.cluster, self.host, client);

        let client = self.restart_with_spare_quota(0)?;
        for job in queue {
            let is_same = self.ask(client, &[b"LPOP", &jobs])? == Reply::Bulk(job);
            require(is_same, RULE, || "LPOP returns another job than was pushed".into())?;
        }
        disconnect(&mut self.world.cluster, self.host, client);
        self.world.cluster.shared.counts.borrow_mut().mark(EVENT);
        // The directories are checked next. A snapshot may just have replaced a much larger one, which is not removed yet.
        self.world.run_for(STEADY)
    }

    /// Returns a Redis connection to a random member. The restart also ends the neighbour's connections.
    fn restart_with_spare_quota(&mut self, spare_bytes: u64) -> Result<u64, Violation> {
        let cluster = &mut self.world.cluster;
        let machines = cluster.nodes.iter().filter_map(|node| node.machine());
        let bytes = machines.map(|machine| data_bytes(machine.state())).max().unwrap_or(0) + spare_bytes;
        for node in 0..cluster.nodes.len() {
            cluster.nodes[node].set_quota(Quota { bytes, is_explicit: true });
            cluster.nodes[node].entry_bytes = ENTRY_BYTES;
            cluster.stop_process(node, StopCause::Killed);
        }
        await_health(self.world, PROTOCOL_VERSION_MAX)?;
        let members = self.world.cluster.majority();
        let node = members[self.rng.usize(..members.len())];
        let client = connect(&mut self.world.cluster, self.host, node, Port::Redis);
        self.world.run_for(MOMENT).map(|()| client)
    }

    /// Runs a command that must succeed.
    fn ask(&mut self, client: u64, words: &[&[u8]]) -> Result<Reply, Violation> {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            request.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        let cluster = &mut self.world.cluster;
        cluster.sockets.insert(client, Vec::new());
        cluster.send(client, Host::Client(self.host), request.into(), cluster.now);
        let deadline = cluster.now + REPLY_TIMEOUT;
        loop {
            if let Some(reply) = Reply::take(&mut &self.world.cluster.sockets[&client][..]) {
                let text = || format!("{} {} gets {reply:?}", words[0].escape_ascii(), words[1].escape_ascii());
                return require(!reply.begins_with("-"), RULE, text).map(|()| reply);
            }
            let is_early = self.world.cluster.now <= deadline;
            require(is_early, RULE, || format!("{} gets no reply", words[0].escape_ascii()))?;
            self.world.step()?;
        }
    }
}
