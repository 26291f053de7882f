//! An administrator who works on the release `synod`, while the kubelet runs its pods.

use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::kubelet::{Kubelet, applies_values};
use crate::procedure;
use crate::process::Process;
use crate::tools::{items, run, text};
use std::fs;
use tempfile::NamedTempFile;

pub(super) const UPGRADE: &str = "helm upgrade synod dist/helm/synod --reuse-values";
pub(super) const NODES: &str = "app.kubernetes.io/instance=synod,app.kubernetes.io/component=node";

/// The block of commands in the manual that begins with this comment. As in a terminal, an error does not end
/// the shell.
pub(super) fn documented(comment: &str) -> String {
    let commands = procedure::documented(comment);
    format!("set +e\n{}", commands.replace("NAMESPACE", NAMESPACE))
}

/// The output of a script, which is printed if the script does not end.
struct Log(NamedTempFile);

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let output = fs::read_to_string(self.0.path()).unwrap_or_default();
            eprintln!("--- the output of the script\n{output}");
        }
    }
}

pub(super) struct Release<'a> {
    pub(super) plane: &'a ControlPlane,
    pub(super) kubelet: Kubelet<'a>,
}

impl Release<'_> {
    /// Whether the script succeeded, and its output.
    fn attempt(&mut self, script: &str) -> (bool, String) {
        let log = Log(NamedTempFile::new().unwrap());
        let output = || log.0.as_file().try_clone().unwrap();
        let mut shell = Process::spawn(self.plane.shell(script).stdout(output()).stderr(output()));
        let what = script.trim_start_matches("set +e\n").split_whitespace().take(10);
        let what = format!("`{}` ends", what.collect::<Vec<_>>().join(" "));
        self.kubelet.run_until(&what, |_| shell.0.try_wait().unwrap().is_some());
        let output = fs::read_to_string(log.0.path()).unwrap();
        (shell.0.wait().unwrap().success(), output.trim_end().to_owned())
    }

    pub(super) fn shell(&mut self, script: &str) -> String {
        let (has_succeeded, output) = self.attempt(script);
        assert!(has_succeeded, "{script}\n{output}");
        output
    }

    /// Runs a script that must fail for this reason, and returns its output.
    pub(super) fn refused(&mut self, script: &str, reason: &str) -> String {
        let (has_succeeded, output) = self.attempt(script);
        assert!(!has_succeeded && output.contains(reason), "{script}\n{output}");
        output
    }

    /// `kubectl exec POD -- synod ARGUMENTS`
    pub(super) fn synod(&self, pod: &str, arguments: &str) -> String {
        run(&mut self.kubelet.pods[pod].container.synod(arguments))
    }

    pub(super) fn upgrade(&mut self, values: &str) {
        self.shell(&format!("{UPGRADE} --set {values}"));
    }

    /// Waits until the controller has seen the latest change of the StatefulSet, and reports these numbers of pods.
    pub(super) fn wait_for_pods(&mut self, all: u64, updated: u64, available: u64) {
        let plane = self.plane;
        let what = format!("{updated} of {all} pods are up to date, and {available} available");
        self.kubelet.run_until(&what, |_| {
            let set = plane.get("apis/apps/v1", "statefulsets/synod");
            let counts = ["replicas", "updatedReplicas", "availableReplicas"];
            set["status"]["observedGeneration"] == set["metadata"]["generation"]
                && counts.map(|count| set["status"][count].as_u64().unwrap_or(0)) == [all, updated, available]
        });
    }

    /// `kubectl rollout status`
    pub(super) fn roll_out(&mut self, replicas: u64) {
        self.wait_for_pods(replicas, replicas, replicas);
    }

    /// Waits for all Jobs but the one that applies users and settings, which never ends without a cluster.
    pub(super) fn wait_for_jobs(&mut self) {
        let plane = self.plane;
        self.kubelet.run_until("all Jobs have succeeded", |_| {
            let jobs = plane.get("apis/batch/v1", "jobs");
            items(&jobs["items"]).all(|job| applies_values(job) || job["status"]["succeeded"] == 1)
        });
    }

    pub(super) fn wait_until_applied(&mut self) {
        self.shell("kubectl wait --for=condition=Complete --timeout=2m job -l app.kubernetes.io/component=apply");
    }

    /// Runs a script that starts a Job, which must fail for this reason. Then deletes that Job.
    pub(super) fn apply_fails(&mut self, script: &str, reason: &str) {
        self.kubelet.expected_failure = Some(String::new());
        self.shell(script);
        self.kubelet.run_until("the Job fails", |kubelet| kubelet.expected_failure.as_deref() != Some(""));
        self.shell("kubectl delete jobs --cascade=foreground -l app.kubernetes.io/component=apply");
        let log = self.kubelet.expected_failure.take().unwrap();
        assert!(log.contains(reason), "{log}");
    }

    /// The ids of these pods, which change when a pod is replaced. None of them may be terminating.
    pub(super) fn ids(&self, ordinals: &[u8]) -> Vec<String> {
        let id = |ordinal: &u8| {
            let metadata = &self.plane.get("api/v1", &format!("pods/synod-{ordinal}"))["metadata"];
            assert!(metadata["deletionTimestamp"].is_null(), "pod {ordinal} is terminating");
            text(&metadata["uid"]).to_owned()
        };
        ordinals.iter().map(id).collect()
    }

    /// Keeps pod 0 of three down until its name is taken out of `kubelet.pending`.
    pub(super) fn take_pod_down(&mut self) {
        self.kubelet.pending.insert("synod-0".into());
        self.shell("kubectl delete --wait=false pod synod-0");
        self.wait_for_pods(3, 3, 2);
    }

    /// Replaces the volumes of these pods with empty ones, all at once.
    pub(super) fn lose_volumes(&mut self, ordinals: &[u8]) {
        // The pods are deleted one by one. A successor that started early would recover from those that still run.
        let successors: Vec<String> = ordinals.iter().map(|n| format!("synod-{n}")).collect();
        self.kubelet.pending.extend(successors.iter().cloned());
        // `kubectl delete` can wait forever for an object that is created again at once.
        let objects = ordinals.iter().map(|n| format!(" pvc/data-synod-{n} pod/synod-{n}"));
        let plane = self.plane;
        let before = self.ids(ordinals);
        self.shell(&format!("kubectl delete --wait=false{}", objects.collect::<String>()));
        self.kubelet.run_until("the pods are gone", |_| {
            let pods = plane.get("api/v1", "pods").to_string();
            before.iter().all(|id| !pods.contains(id))
        });
        self.kubelet.pending.retain(|name| !successors.contains(name));
    }

    /// Checks that all Jobs have ended without initializing a cluster, and that all three nodes wait for one.
    pub(super) fn assert_unfounded(&mut self) {
        self.wait_for_jobs();
        assert!(self.kubelet.job_log.contains("wait for a restore"));
        self.assert_nodes_wait();
    }

    pub(super) fn assert_nodes_wait(&mut self) {
        for pod in ["synod-0", "synod-1", "synod-2"] {
            self.kubelet.run_until(&format!("{pod} waits"), |kubelet| {
                let log = kubelet.pods.get(pod).map(|pod| pod.container.log());
                log.is_some_and(|log| log.contains("waits for a cluster"))
            });
            assert!(!self.kubelet.pods[pod].container.log().contains("cluster id is"));
        }
    }
}
