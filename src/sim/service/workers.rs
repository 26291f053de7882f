//! Workers that take jobs from a list.
//!
//! At a leader or a follower whose buffers hold only a few large jobs, they pop or read one each, and leave the replies unread.
//! * `write-that-ran-is-answered`: Nothing fails here, so each job reaches exactly one worker, or stays in its list.
//! * `large-replies-leave-space`: Meanwhile the node serves small commands.
//!
//! At two nodes, they wait for small jobs.
//! * `waiters-take-turns`: Both get some, although the leader learns of each job first.

use super::phase::{ORDINARY, Service, key, require};
use crate::node::env::Arrival;
use crate::report::Violation;
use std::ops::Range;
use std::time::Duration;
use synod_workload::redis::Reply;

/// The events that are counted if jobs had to wait for memory, and when two nodes have shared jobs.
pub(super) const EVENTS: [&str; 3] = ["slow readers at the leader", "slow readers at a follower", "waiters take turns"];
const ANSWERED: &str = "write-that-ran-is-answered";
const LEAVES_SPACE: &str = "large-replies-leave-space";
/// The node's `--buffer-bytes`.
const BUFFER_BYTES: usize = 12 << 10;
/// The number of jobs, and of the workers that pop them.
const JOBS: usize = 5;
/// The number of workers that only read a job. Their replies alone would fill the buffers.
const READERS: usize = 4;
/// Every job is a large reply, and some take more than half of the buffers.
const JOB_BYTES: Range<usize> = 4_200..6_500;
/// The time for which the workers do not read, milliseconds. It often exceeds `--redis-timeout`.
const UNREAD_MS: Range<u64> = 100..4_000;
/// The number of small jobs, and the time between two. In that time, all nodes learn of a job and of the claims that follow.
const TURNS: usize = 5;
const TURN_TIME: Duration = Duration::from_millis(150);

impl Service<'_> {
    /// Checks that workers which leave large jobs unread neither block small commands nor lose a job.
    pub(super) fn check_slow_workers(&mut self) -> Result<(), Violation> {
        let node = self.any_member();
        let list = key("jobs");
        let event = EVENTS[usize::from(self.world.cluster.leader() != Some(node))];
        let [producer, workers @ ..] = self.connect_to([node; 1 + JOBS + READERS])?;
        let jobs = Vec::from_iter((0..JOBS).map(|number| number.to_string().repeat(self.rng.usize(JOB_BYTES))));
        for job in &jobs {
            self.ask(producer, &["RPUSH", &list, job], ORDINARY)?;
        }

        self.world.cluster.arrive(node, Arrival::BufferBytes(Some(BUFFER_BYTES)))?;
        let [blocked, pop, read]: [&[&str]; 3] = [&["BLPOP", &list, "0"], &["LPOP", &list], &["LINDEX", &list, "-1"]];
        let mut commands = vec![read; READERS];
        commands.extend((0..JOBS).map(|_| self.rng.choice([blocked, blocked, pop]).unwrap_or(pop)));
        self.rng.shuffle(&mut commands);
        for (worker, words) in workers.into_iter().zip(&commands) {
            self.world.cluster.arrive(node, Arrival::Reads(worker, false))?;
            self.send(worker, words);
        }
        self.world.run_for(Duration::from_millis(self.rng.u64(UNREAD_MS)))?;

        self.ask_small_commands(producer, LEAVES_SPACE)?;
        if self.ask(producer, &["LLEN", &list], LEAVES_SPACE)? != Reply::Number(0) {
            self.mark(event);
        }

        for worker in workers {
            self.world.cluster.arrive(node, Arrival::Reads(worker, true))?;
        }
        let mut received = Vec::new();
        for (worker, words) in workers.into_iter().zip(commands) {
            received.extend(job_in(self.reply(worker, ANSWERED)?, words[0])?);
        }

        self.world.cluster.arrive(node, Arrival::BufferBytes(None))?;
        while let Some(job) = job_in(self.ask(producer, pop, ORDINARY)?, "LPOP")? {
            received.push(job);
        }

        received.sort();
        let numbers = || String::from_iter(received.iter().filter_map(|job| job.get(..1)));
        require(received == jobs, ANSWERED, || format!("of {JOBS} jobs, only these come out: {}", numbers()))
    }

    /// Checks that a worker at the leader and one at a follower both get some of the jobs for which they wait.
    pub(super) fn check_turns(&mut self) -> Result<(), Violation> {
        let (Some(leader), Some(follower)) = (self.world.cluster.leader(), self.any_follower()) else { return Ok(()) };
        let [producer, waiters @ ..] = self.connect_to([leader, leader, follower])?;
        let list = key("turns");
        let mut served = [0; 2];
        for waiter in waiters {
            self.send(waiter, &["BLPOP", &list, "0"]);
        }

        for _ in 0..TURNS {
            self.world.run_for(TURN_TIME)?;
            self.ask(producer, &["RPUSH", &list, "job"], ORDINARY)?;
            self.world.run_for(TURN_TIME)?;
            for (waiter, served) in waiters.into_iter().zip(&mut served) {
                if !self.world.cluster.sockets[&waiter].is_empty() {
                    *served += job_in(self.reply(waiter, ANSWERED)?, "BLPOP")?.iter().count();
                    self.send(waiter, &["BLPOP", &list, "0"]);
                }
            }
        }

        self.mark(EVENTS[2]);
        let text = || format!("of {TURNS} jobs, the waiters at the leader and at a follower get {served:?}");
        require(served[0] + served[1] == TURNS && !served.contains(&0), "waiters-take-turns", text)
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
