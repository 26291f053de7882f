//! `synod` as process 1 of a container, which the kernel protects from signals that have no handler.

mod slow {
    use crate::support::process::Process;
    use crate::support::run::{Run, SYNOD, read_to};
    use crate::support::{TestCluster, start_cluster, wait_for};
    use rustix::process::{Pid, Signal, kill_process};
    use std::process::Command;

    /// Sends SIGTERM once the command has printed `ready`, and returns its exit code.
    fn stop(cluster: &TestCluster, words: &[&str]) -> Option<i32> {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--pid", "--kill-child", "--mount-proc", SYNOD]).args(words);
        let mut container = Process(unshare.envs(cluster.variables()).env("SYNOD_TIMEOUT", "30s").start());
        read_to("ready", container.0.stdout.as_mut().expect("piped"));

        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.0.id()));
        let synod = children.expect("unshare runs").trim().parse().ok().and_then(Pid::from_raw);
        kill_process(synod.expect("it has one child"), Signal::TERM).expect("it runs");
        wait_for("the container stops", || container.0.try_wait().expect("it is a child").is_some());
        container.0.wait().expect("it has ended").code()
    }

    #[test]
    #[ignore = "make test-slow"]
    fn sigterm_ends_process_1() {
        let cluster = start_cluster(1, &[]);
        cluster.synod(["put", "k", "ready"]).run().ok();
        assert_eq!(stop(&cluster, &["watch", "k", "--initial"]), Some(143));
        assert_eq!(stop(&cluster, &["watch", "k", "--initial", "--", "cat"]), Some(143));

        let job = "trap 'exit 7' TERM; echo ready; for _ in $(seq 600); do sleep 0.1; done";
        assert_eq!(stop(&cluster, &["lock", "job", "--", "sh", "-c", job]), Some(7), "the job gets the signal");
    }
}
