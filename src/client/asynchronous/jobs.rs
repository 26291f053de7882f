//! Futures that run on the client's thread, such as the renewals of a lock. They continue whatever the program's runtime
//! does, and can clean up after a guard was dropped.

use super::mailbox::{Command, Mailbox};
use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use synod_paxos::time::Time;

/// One such future.
pub(super) struct Job(pub(super) Pin<Box<dyn Future<Output = ()> + Send>>);

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// The running jobs, by token, and their timers.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    running: BTreeMap<u64, (Job, Waker)>,
    timers: BTreeMap<(Time, u64), Waker>,
}

struct JobWaker {
    token: u64,
    mailbox: Arc<Mailbox>,
}

impl Wake for JobWaker {
    fn wake(self: Arc<JobWaker>) {
        // After an error, the job is gone with its thread.
        let _ = self.mailbox.command(|_| Command::Poll { token: self.token });
    }
}

impl Jobs {
    pub(super) fn spawn(&mut self, token: u64, job: Job, mailbox: Arc<Mailbox>) {
        let waker = Waker::from(Arc::new(JobWaker { token, mailbox }));
        self.running.insert(token, (job, waker));
        self.poll(token);
    }

    pub(super) fn poll(&mut self, token: u64) {
        if let Some((job, waker)) = self.running.get_mut(&token)
            && job.0.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        {
            self.running.remove(&token);
        }
    }

    pub(super) fn wake_all(&self) {
        for (_, waker) in self.running.values() {
            waker.wake_by_ref();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn wake_at(&mut self, at: Time, token: u64, waker: Waker) {
        self.timers.insert((at, token), waker);
    }

    /// Wakes the jobs whose time has come, and returns the next such time.
    pub(super) fn fire_timers(&mut self, now: Time) -> Option<Time> {
        while let Some(due) = self.timers.first_entry().filter(|first| first.key().0 <= now) {
            due.remove().wake();
        }
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }
}
