//! What `helm upgrade` and the admission policy refuse. No pod runs: the test sets their readiness.

use super::plain;
use super::release::{UPGRADE, documented};
use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::hosts::Network;
use crate::tools::{attempt, run, wait_until, write};
use serde_json::json;

/// Makes the first `ready` of five pods ready, and the others not.
fn set_ready(plane: &ControlPlane, ready: u8) {
    for ordinal in 0..5 {
        let status = if ordinal < ready { "True" } else { "False" };
        let patch = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": status}]}});
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/synod-{ordinal}/status");
        wait_until(&format!("pod {ordinal} has its status"), || plane.request("PATCH", &path, &patch).0 == 200);
    }
}

/// Checks that the policy works again after it was turned off or uninstalled. If the chart deleted it, it would not: an
/// API server stops following StatefulSets once the last policy that reads them is gone.
fn check_the_policy_after_it_was_off(plane: &ControlPlane) {
    let shell = |script: &str| run(&mut plane.shell(script));
    let wait_for_policy = |is_denied: bool| {
        let delete = "kubectl delete pod synod-0 --dry-run=server --kubeconfig manager-kubeconfig";
        wait_until(&format!("the policy denies a restart: {is_denied}"), || {
            let (code, output) = attempt(&mut plane.shell(delete));
            if is_denied { output.contains("the rolling update waits") } else { code == 0 }
        });
    };
    set_ready(plane, 4);
    for is_on in [true, false] {
        shell(&format!("{UPGRADE} --set admissionPolicy={is_on}"));
        wait_for_policy(is_on);
    }
    // A rollback to 0.4.0 removes the annotation before it restores the policy. The policy must apply meanwhile.
    shell("kubectl annotate statefulset synod synod-admission-policy-");
    wait_for_policy(true);
    shell(&format!("{UPGRADE} --set admissionPolicy=true"));
    set_ready(plane, 5);
    wait_for_policy(false);

    shell("helm uninstall synod");
    wait_until("the pods are gone", || shell("kubectl get pods -o name").is_empty());
    shell(&format!("helm install {},replicas=5,admissionPolicy=true,init.enabled=false", plain("old")));
    set_ready(plane, 4);
    wait_for_policy(true);
}

#[test]
fn neither_lowering_replicas_nor_a_rolling_update_stops_a_needed_node() {
    let Some(network) = Network::create() else { return };
    let plane = ControlPlane::start(network.add_host(1));
    run(&mut plane.shell(&format!("helm install {},replicas=5", plain("old"))));
    check_the_policy_after_it_was_off(&plane);

    let mut wrong = Vec::new();
    for (ready, values, refusal) in [
        (5, "replicas=4", Some("would stop members (synod-4)")),
        (5, "replicas=3", Some("would stop members (synod-3, synod-4)")),
        (3, "replicas=2", Some("would stop members (synod-2)")),
        (3, "replicas=3,image=new", Some("lower replicas and restart")),
        (3, "replicas=3,image=new,updateStrategy=OnDelete", None),
        (3, "replicas=3", None),
    ] {
        set_ready(&plane, ready);
        let (code, output) = attempt(&mut plane.shell(&format!("{UPGRADE} --dry-run=server --set {values}")));
        if !refusal.map_or(code == 0, |reason| code != 0 && output.contains(reason)) {
            wrong.push(format!("{ready} ready, {values}: {:?}", output.lines().next()));
        }
    }

    // The probes take some seconds to notice a removal, so the procedure must wait for them.
    write(&plane.exec_script("synod-0"), "exit 0");
    set_ready(&plane, 5);
    let shrink = documented("shrink");
    let (_, output) = attempt(&mut plane.shell(&shrink.replace("--timeout=2m", "--timeout=1s")));
    if !output.contains("pods/synod-3") || output.contains("UPGRADE FAILED") {
        wrong.push(format!("the procedure does not wait: {:?}", output.lines().next()));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    set_ready(&plane, 3);
    run(&mut plane.shell(&shrink));
}
