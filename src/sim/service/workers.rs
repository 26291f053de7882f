//! Workers take large jobs and do not read them for a while, at a leader or a follower whose buffers hold only a few.
//! * `write-that-ran-is-answered`: Nothing fails here, so each job reaches exactly one worker, or stays in its list.
//! * `large-replies-leave-space`: Meanwhile the node serves small commands.

use super::calls::require;
use super::dialect::resp;
use super::{MOMENT, Service, connect, disconnect};
use crate::env::Arrival;
use crate::network::Host;
use crate::operations::KEY_PREFIX;
use crate::redis::{ParseError, Reply};
use crate::report::Violation;
use std::ops::Range;
use std::time::Duration;
use synod_gateway::Port;

/// What a run counts if jobs had to wait for memory.
pub(super) const EVENTS: [&str; 2] = ["slow readers at the leader", "slow readers at a follower"];
const ANSWERED: &str = "write-that-ran-is-answered";
/// The node's `--buffer-bytes`.
const BUFFER_BYTES: usize = 12 << 10;
/// The number of jobs, and of workers.
const JOBS: usize = 7;
/// Every job is a large reply, and some take more than half of the buffers. The smallest segment must hold their entries.
const JOB_BYTES: Range<usize> = 4_200..6_500;
/// Longest time for which the workers do not read, milliseconds. It often exceeds `--redis-timeout`.
const UNREAD_MS: u64 = 4_000;

impl Service<'_> {
    pub(super) fn check_workers(&mut self) -> Result<(), Violation> {
        let cluster = &mut self.world.cluster;
        // The neighbour's commands would take the memory.
        for connection in Vec::from_iter(cluster.clients[self.host + 1].connections.values().copied()) {
            disconnect(cluster, self.host + 1, connection);
        }
        let members = cluster.majority();
        let node = members[self.rng.usize(..members.len())];
        let event = EVENTS[usize::from(cluster.leader() != Some(node))];
        let [producer, workers @ ..] = [(); 1 + JOBS].map(|()| connect(cluster, self.host, node, Port::Redis));
        self.world.run_for(MOMENT)?;

        let list = format!("{KEY_PREFIX}-service/jobs");
        let jobs = Vec::from_iter((0..JOBS).map(|number| number.to_string().repeat(self.rng.usize(JOB_BYTES))));
        for job in &jobs {
            let reply = self.command(producer, &["RPUSH", &list, job])?;
            require(matches!(reply, Reply::Number(_)), "ordinary-requests-succeed", || format!("RPUSH gets {reply}"))?;
        }
        self.world.cluster.arrive(node, Arrival::BufferBytes(Some(BUFFER_BYTES)))?;
        let commands: [&[&str]; 3] = [&["BLPOP", &list, "0"], &["LPOP", &list], &["LINDEX", &list, "-1"]];
        let names = workers.map(|worker| (worker, commands[[0, 0, 0, 1, 1, 2][self.rng.usize(..6)]]));
        for (worker, words) in names {
            self.world.cluster.arrive(node, Arrival::Reads(worker, false))?;
            self.send(worker, words);
        }
        self.world.run_for(Duration::from_millis(self.rng.u64(100..UNREAD_MS)))?;
        let left_before = self.check_small_commands(producer, &list)?;

        workers.iter().try_for_each(|worker| self.world.cluster.arrive(node, Arrival::Reads(*worker, true)))?;
        let mut received = Vec::new();
        for (worker, words) in names {
            received.extend(job_in(self.reply(worker)?, words[0])?);
        }
        self.world.cluster.arrive(node, Arrival::BufferBytes(None))?;
        if received.len() + left_before > JOBS {
            self.world.cluster.shared.counts.borrow_mut().mark(event);
        }
        while let Some(job) = job_in(self.command(producer, &["LPOP", &list])?, "LPOP")? {
            received.push(job);
        }
        received.sort();
        let numbers = || String::from_iter(received.iter().filter_map(|job| job.get(..1)));
        require(received == jobs, ANSWERED, || format!("of {JOBS} jobs, only these come out: {}", numbers()))
    }

    /// Returns the length of the list.
    fn check_small_commands(&mut self, connection: u64, list: &str) -> Result<usize, Violation> {
        let (counter, rule) = (format!("{list}-count"), "large-replies-leave-space");
        let commands: [&[&str]; 4] = [&["PING"], &["INCR", &counter], &["GET", &counter], &["LLEN", list]];
        let mut length = 0;
        for words in commands {
            let reply = self.command(connection, words).map_err(|violation| match violation.rule {
                "ordinary-requests-succeed" => Violation { rule, ..violation },
                _ => violation,
            })?;
            require(reply.code().is_none(), rule, || format!("beside slow readers, {} gets {reply}", words[0]))?;
            if let Reply::Number(number) = reply {
                length = number as usize;
            }
        }
        Ok(length)
    }

    pub(super) fn command(&mut self, connection: u64, words: &[&str]) -> Result<Reply, Violation> {
        self.send(connection, words);
        self.reply(connection)
    }

    pub(super) fn send(&mut self, connection: u64, words: &[&str]) {
        let cluster = &mut self.world.cluster;
        cluster.send(connection, Host::Client(self.host), resp(words).into(), cluster.now);
    }

    fn reply(&mut self, connection: u64) -> Result<Reply, Violation> {
        let text = self.read_until(connection, |text| Reply::parse(text) != Err(ParseError::Incomplete))?;
        self.world.cluster.sockets.insert(connection, Vec::new());
        let reply = Reply::parse(&text).map(|(reply, _)| reply);
        reply.map_err(|_| Violation { rule: "redis-linearizable", text: format!("{text:?} is no reply") })
    }
}

/// The job that a command has removed. Only a blocked pop must wait for memory; the others may say that nothing was done.
fn job_in(reply: Reply, command: &str) -> Result<Option<String>, Violation> {
    match (command, &reply) {
        ("BLPOP", Reply::Array(items)) if items.len() == 2 => job_in(items[1].clone(), "LPOP"),
        ("LPOP", Reply::Bulk(job)) => Ok(Some(job.clone())),
        ("LINDEX", Reply::Bulk(_)) | ("LPOP" | "LINDEX", Reply::Null) => Ok(None),
        ("LPOP" | "LINDEX", _) if reply.code() == Some("TRYAGAIN") => Ok(None),
        _ => Err(Violation { rule: ANSWERED, text: format!("nothing has failed, but {command} gets {reply}") }),
    }
}
