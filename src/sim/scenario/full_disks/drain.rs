//! The ways to empty a full store, for `full-store-can-be-emptied`.

use super::shape::SEGMENT_BYTES;
use super::site::{Refusal, Site};
use super::{PIPELINE_MAX, Run, TTL_SECONDS, Workload, ballast_key, session_key, value};
use crate::report::Violation;
use std::time::Duration;
use synod_engine::limits::FREE_SPACE_EVERY;
use synod_redis::value::Value;

impl Run {
    /// Removes the items in the workload's way, while the ballast still takes its space. Then removes the rest, and writes again.
    pub(super) fn empty(&mut self) -> Result<(), Violation> {
        if let Err(violation) = self.remove_items() {
            let had_other_file = self.reached.has_late_file || self.shape.flood.is_some();
            let is_crowded = had_other_file && self.site.state().usage() > self.site.advised_usage();
            if violation.rule != Refusal::RULE || !is_crowded {
                return Err(violation);
            }
            self.follow_advice()?;
            self.must(vec!["FLUSHALL".into()])?;
        }

        self.for_each(self.ballast_keys, |_, number| format!("DEL {}", ballast_key(number)))?;
        self.must(vec![format!("DEL {}", session_key())])?;
        let left = self.count("DBSIZE")?;
        if left > 0 {
            return Err(Violation { rule: Refusal::RULE, text: format!("{left} keys are left in the end") });
        }

        self.must(vec![format!("SET report {}", value(SEGMENT_BYTES / 4))])?;
        Ok(())
    }

    fn remove_items(&mut self) -> Result<(), Violation> {
        if self.shape.has_renewals && self.shape.workload != Workload::Cache {
            self.renew()?;
        }

        let items = self.reached.items;
        match self.shape.workload {
            Workload::Deletes => self.for_each(items, |run, number| format!("DEL {}", run.key(number)))?,
            Workload::Flush | Workload::Cache => drop(self.must(vec!["FLUSHALL".into()])?),
            Workload::Expiry => self.site.wait(Duration::from_secs(TTL_SECONDS)),
            Workload::LateTtls => {
                self.for_each(items, |run, number| format!("EXPIRE {} 2", run.key(number)))?;
                self.site.wait(Duration::from_secs(3));
            }
            Workload::Pops | Workload::Moves | Workload::Group => {
                for queue in 0..self.queues {
                    self.consume(&format!("jobs{queue}"))?;
                }
            }
        }
        Ok(())
    }

    /// Deletes as much as `synod doctor` asks for, large keys first. Then new data must be accepted.
    fn follow_advice(&mut self) -> Result<(), Violation> {
        self.reached.has_followed_advice = true;
        let names = self.must(vec!["KEYS *".into()])?;
        let mut keys = Vec::from_iter(names[0].items().iter().map(text_of));
        keys.sort(); // the ballast, the queues, and then the small keys

        let is_enough = |site: &Site| site.state().usage() <= site.advised_usage();
        for key in keys {
            if is_enough(&self.site) {
                // The deletes take space too, so the operator asks again.
                self.site.wait(2 * FREE_SPACE_EVERY);
                if is_enough(&self.site) {
                    break;
                }
            }
            self.must(vec![format!("DEL {key}")])?;
        }

        self.must(vec!["SET report 1".into()])?;
        Ok(())
    }

    /// Takes the jobs of a list or stream, and acknowledges them.
    fn consume(&mut self, queue: &str) -> Result<(), Violation> {
        let is_stream = self.shape.workload == Workload::Group;
        let mut length = self.count(&format!("{} {queue}", if is_stream { "XLEN" } else { "LLEN" }))?;
        while length > 0 {
            let count = self.pipeline().min(length);
            length -= count;
            if is_stream {
                self.consume_stream(queue, count)?;
            } else {
                self.consume_list(queue, count as usize)?;
            }
        }

        if is_stream {
            self.must(vec![format!("DEL {queue}")])?;
        }
        Ok(())
    }

    fn consume_list(&mut self, queue: &str, count: usize) -> Result<(), Violation> {
        let moves = self.shape.workload == Workload::Moves;
        // A blocking command ends a program, so each would take a round trip of its own.
        let takes = (0..count).map(|number| match number {
            _ if !moves => format!("LPOP {queue}"),
            0 => format!("BLMOVE {queue} running LEFT RIGHT 0.01"),
            _ => format!("LMOVE {queue} running LEFT RIGHT"),
        });

        let acknowledgements = match self.site.ask(takes.collect()) {
            Ok(jobs) if moves => {
                self.reached.moved_jobs += jobs.len() as u64;
                Vec::from_iter(jobs.iter().map(|job| format!("LREM running 1 {}", text_of(job))))
            }
            Ok(jobs) => {
                self.reached.popped_jobs += jobs.len() as u64;
                return Ok(());
            }
            Err(refusal) => {
                let first = self.must(vec![format!("LINDEX {queue} 0")])?;
                self.excuse(refusal, &first[0])?;
                vec![format!("LTRIM {queue} 1 -1")]
            }
        };
        self.must(acknowledgements)?;
        Ok(())
    }

    fn consume_stream(&mut self, queue: &str, count: u64) -> Result<(), Violation> {
        let entries = match self.site.ask(vec![format!("XREADGROUP GROUP workers one COUNT {count} STREAMS {queue} >")])
        {
            Ok(replies) => replies[0].items()[0].items()[1].items().to_vec(),
            Err(refusal) => {
                let oldest = self.must(vec![format!("XRANGE {queue} - + COUNT 1")])?[0].items().to_vec();
                self.excuse(refusal, &oldest[0].items()[1].items()[1])?;
                oldest
            }
        };
        let ids = Vec::from_iter(entries.iter().map(|entry| text_of(&entry.items()[0]))).join(" ");
        self.must(vec![format!("XACK {queue} workers {ids}"), format!("XDEL {queue} {ids}")]).map(drop)
    }

    /// Taking a job writes it to the log again, and a cached reply to the next snapshot. No reserve can hold that for a job of
    /// any size, so one above an eighth of the reserve may have to be removed unread.
    fn excuse(&self, refusal: Refusal, job: &Value) -> Result<(), Violation> {
        let is_large = text_of(job).len() as u64 > self.shape.kept_bytes() / 8;
        if is_large && refusal.is_for_disk() { Ok(()) } else { Err(refusal.into()) }
    }

    /// The reply to a command that counts something.
    fn count(&mut self, command: &str) -> Result<u64, Violation> {
        let replies = self.must(vec![command.into()])?;
        Ok(replies[0].integer().expect("the reply is a number").cast_unsigned())
    }

    /// Sends a command for each number below `count`.
    fn for_each(&mut self, count: u64, command: impl Fn(&Run, u64) -> String) -> Result<(), Violation> {
        for numbers in Vec::from_iter(0..count).chunks(PIPELINE_MAX as usize) {
            self.must(numbers.iter().map(|number| command(self, *number)).collect())?;
        }
        Ok(())
    }
}

fn text_of(value: &Value) -> String {
    let Value::Bulk(_, bytes) = value else { panic!("{value:?} is no string") };
    String::from_utf8_lossy(bytes).into_owned()
}
