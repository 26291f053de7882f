//! A release that the last chart has installed, with the last release's programs, is upgraded while a client writes.

use super::release::{NODES, Release, UPGRADE, documented};
use super::writer::Writer;
use super::{has_setting, plain, prepare_certificates, uninstall, values, with_release};
use crate::image::RELEASED_TAG;
use crate::kubelet::IMAGE;
use crate::tools::run;

fn pass_a_bad_image(release: &mut Release<'_>) {
    let before = release.ids(&[0, 1]);
    for repair in [&format!("{UPGRADE} --set image={IMAGE}:2"), "helm rollback synod"] {
        release.upgrade("image=localhost/typo");
        release.wait_for_pods(3, 1, 2);
        release.shell(repair);
        release.roll_out(3);
    }
    assert_eq!(release.ids(&[0, 1]), before);
}

fn upgrade_while_a_pod_is_down(release: &mut Release<'_>) {
    release.take_pod_down();
    let before = release.ids(&[1, 2]);
    let reason = "another node is not ready (synod-0)";
    release.refused(&format!("{UPGRADE} --set memory=2Gi"), reason);
    release.upgrade("backup.keep=3");
    release.upgrade("updateStrategy=OnDelete,memory=2Gi");
    release.refused(&format!("{UPGRADE} --set updateStrategy=RollingUpdate"), reason);
    assert_eq!(release.ids(&[1, 2]), before);

    release.kubelet.pending.clear();
    release.shell(&documented("update the pod that is down first"));
    release.roll_out(3);
}

/// Helm has no part in this update.
fn restart_while_a_pod_is_down(release: &mut Release<'_>) {
    release.upgrade("admissionPolicy=true");
    release.take_pod_down();
    let before = release.ids(&[1, 2]);
    let denial = "grep 'the rolling update waits'";
    release.shell(&format!(
        "until kubectl delete pod synod-2 --dry-run=server --kubeconfig manager-kubeconfig 2>&1 | {denial}; do sleep 0.3; done
        kubectl rollout restart statefulset/synod
        until kubectl get events | {denial}; do sleep 0.3; done"
    ));
    assert_eq!(release.ids(&[1, 2]), before);
    release.kubelet.pending.clear();
    release.roll_out(3);
}

fn upgrade_and_roll_back(release: &mut Release<'_>) {
    release.upgrade(&format!("image={IMAGE}:2"));
    assert!(!release.shell("helm get manifest synod").contains("synod init"));
    release.roll_out(3);
    release.wait_for_jobs();
    release.wait_until_applied();

    release.shell("helm rollback synod");
    release.roll_out(3);
    assert!(release.synod("synod-0", "--version").contains("0.14.0"));
}

/// A new value of `settings` waits for `finish-upgrade`.
fn upgrade_and_finish(release: &mut Release<'_>) {
    release.upgrade(&format!("image={IMAGE}:2,settings.redis-scripts=off"));
    release.roll_out(3);
    release.synod("synod-0", "finish-upgrade");
    release.wait_until_applied();
    for setting in ["evict=db=1", "redis-flush=off", "redis-scripts=off"] {
        assert!(has_setting(release, setting), "{setting}");
    }
}

fn remove_a_user_from_the_file(release: &mut Release<'_>) {
    let has_guest = |release: &Release<'_>| release.synod("synod-0", "user list").contains("guest");
    assert!(has_guest(release));
    let before = release.ids(&[0, 1, 2]);
    let apply = format!("{UPGRADE} --set-file users=users");
    release.shell(&format!("synod user remove guest --users users; {apply}"));
    release.wait_until_applied();
    assert!(!has_guest(release));

    release.apply_fails("helm rollback synod", "guest");
    assert!(!has_guest(release));
    release.shell(&apply);
    release.wait_until_applied();
    assert_eq!(release.ids(&[0, 1, 2]), before, "no pod restarts");
}

/// These values reach the nodes as flags, which differ from the founding ones then.
fn change_the_old_values(release: &mut Release<'_>) {
    let upgrade = UPGRADE.replace("--reuse-values", "--reset-then-reuse-values");
    release.shell(&format!("{upgrade} --set evict={{db=2}},env.SYNOD_REDIS_FLUSH=null,users=null"));
    release.roll_out(3);
    release.wait_until_applied();
    assert!(has_setting(release, "evict=db=2") && has_setting(release, "redis-flush=on"));
    assert!(release.synod("synod-0", "user list").contains("shop"));
    assert!(!release.kubelet.pods["synod-0"].container.spec().env.contains_key("SYNOD_USERS"));
}

#[test]
fn released_chart_upgrades_in_place_and_no_upgrade_stops_a_second_node() {
    with_release(|release, network| {
        if !values::export_released_chart(release.plane.directory()) {
            return;
        }
        prepare_certificates(release);
        release.shell("synod user add admin admin --no-secret --users users; synod user add guest read --users users");
        let secret = run(&mut release.plane.shell("synod user add shop write=shop/ --users users"));
        let settings = "evict={db=1},env.SYNOD_REDIS_FLUSH=off";
        let values = format!("image={IMAGE}:{RELEASED_TAG},tls.secret=synod-tls,minReadySeconds=1,{settings}");
        release.shell(&format!("helm install synod ./released --wait --set {values} --set-file users=users"));
        release.synod("synod-1", "put shop/end end");
        release.wait_for_jobs();

        let writer = Writer::start(&release.kubelet, network, &secret);
        upgrade_and_roll_back(release);
        upgrade_and_finish(release);
        remove_a_user_from_the_file(release);
        change_the_old_values(release);
        pass_a_bad_image(release);
        upgrade_while_a_pod_is_down(release);
        restart_while_a_pod_is_down(release);
        assert!(writer.finish() > 0);
        release.synod("synod-0", "verify");

        // The released chart has marked the init volume. So a new installation on empty volumes must not initialize a
        // cluster.
        uninstall(release, &format!("-l {NODES}"));
        release.shell(&format!("helm install {}", plain(IMAGE)));
        release.assert_unfounded();
    });
}
