//! Real job libraries are flushed beside their producers, and `docs/history.md` brings their jobs back.

use crate::support::jobs::{Access, Application, Library, PROGRESS_MAX};
use crate::support::pages::blocks;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Run, with_path};
use crate::support::start_cluster;

/// The jobs that wait at the flush.
const BACKLOG: u64 = 30;
/// The producer sends this many more before the undo.
const LATER_JOBS: u64 = 10;

#[test]
#[ignore = "needs Celery, BullMQ and RQ: make test-clients"]
fn only_jobs_that_run_at_a_flush_may_repeat() {
    // The second number is that of the jobs that a worker runs at once.
    for (library, concurrency) in [(Library::Rq, 1), (Library::Celery, 2), (Library::BullMq, 5)] {
        let mut cluster = start_cluster(1, &[&REDIS_FLAGS[..], &["--history-bytes", "1MiB"]].concat());
        let mut redis = Redis::connect(cluster.redis_address(1));
        for number in 0..300 {
            redis.must_call(&["SET", &format!("result:{number}"), &"r".repeat(10_000)]);
        }

        // The worker is frozen in the middle of its work, so that jobs pile up.
        let mut application = Application::start(library, Access::Address(cluster.redis_address(1)));
        application.set_paused(false);
        assert!(cluster.wait_until(PROGRESS_MAX, |_| application.has_reached(10)));
        application.set_worker_frozen(true);
        let frozen_at = application.highest_run();
        let send_until = |application: &Application, job| {
            application.stop_waiting();
            application.future_job() > job
        };
        assert!(cluster.wait_until(PROGRESS_MAX, |_| send_until(&application, frozen_at + BACKLOG)));

        redis.must("FLUSHALL");
        let last = application.future_job() + LATER_JOBS;
        assert!(cluster.wait_until(PROGRESS_MAX, |_| send_until(&application, last)));

        let data = cluster.data_dir(1).display().to_string();
        let shell = |line: &str| {
            let line = line.replace("/var/lib/synod/1/data", &data);
            with_path("bash").args(["-c", &line]).envs(cluster.variables()).env("SYNOD_TIMEOUT", "30s").run()
        };
        let [apart, _] = blocks("Undo");
        shell("synod undo --flush").reports(1, "--data-dir");
        shell(apart.replace("--into db=5", "").trim()).reports(1, "--into db=N");
        application.set_worker_frozen(false);
        shell(&apart).ok();

        application.start_second_worker(5);
        let last = application.future_job() + LATER_JOBS;
        cluster.wait_until(PROGRESS_MAX, |_| {
            application.supervise();
            application.set_paused(send_until(&application, last));
            application.future_job() > last && application.missing() <= concurrency && application.is_done()
        });

        let outcome = application.finish();
        println!("{library:?}: frozen at job {frozen_at}, {outcome:?}");
        let was_running = |job: &u64| job.abs_diff(frozen_at) <= concurrency;
        assert!(outcome.lost.is_empty() && outcome.producer_errors.is_empty(), "{library:?}: {outcome:?}");
        assert!(outcome.repeated.iter().chain(&outcome.delayed).all(was_running), "{library:?}: {outcome:?}");
    }
}
