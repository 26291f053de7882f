//! The Helm chart, installed by `helm` into a real control plane, whose controllers create and replace the pods. The
//! procedures are those of the manual.

mod majority;
mod release;
mod upgrade;
mod values;
mod writer;

use crate::archive;
use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::hosts::Network;
use crate::image::Image;
use crate::kubelet::{IMAGE, Kubelet};
use crate::server::{check_password, redis};
use crate::tools::{items, run, wait_until, write};
use release::{NODES, Release, UPGRADE, documented};
use serde_json::json;
use std::fs;
use writer::Writer;

/// Runs a scenario on a control plane of its own.
fn with_release(scenario: impl FnOnce(&mut Release<'_>, &Network)) {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let plane = ControlPlane::start(network.add_host(1));
    let mut release = Release { plane: &plane, kubelet: Kubelet::new(&plane, &network, &image) };
    scenario(&mut release, &network);
}

/// Creates the certificates and their Secret.
fn prepare_certificates(release: &mut Release<'_>) {
    release.shell(&documented("certificates"));
    release.shell(&documented("create or update the Secret"));
}

/// Installs as the manual says, with further values and the user `guest`. Returns the secret of the user `shop`.
fn install_secured(release: &mut Release<'_>, values: &str) -> String {
    prepare_certificates(release);
    release.shell(&documented("install").replace("registry.example/synod:TAG", &format!("{IMAGE},{values}")));
    release.shell(&documented("add a user on Kubernetes"));
    release.synod("synod-1", "user add guest read");
    release.synod("synod-1", "put shop/end end");
    release.shell("cat shop.secret")
}

fn has_setting(release: &Release<'_>, setting: &str) -> bool {
    release.synod("synod-0", "settings").lines().any(|line| line == setting)
}

/// A Job applies a value, and takes it back in a rollback. It leaves alone what a command has changed.
fn change_a_setting_and_roll_back(release: &mut Release<'_>) {
    release.wait_until_applied();
    let before = release.ids(&[0, 1, 2]);
    release.synod("synod-0", "settings set redis-flush=off");
    release.shell(&documented("change a setting on Kubernetes"));
    assert!(has_setting(release, "limit=shop/:100MiB"));
    release.apply_fails(&format!("{UPGRADE} --set settings.redis-bytes=1"), "redis-bytes");

    release.shell("helm rollback synod 1");
    release.wait_until_applied();
    assert!(has_setting(release, "limit=") && has_setting(release, "redis-flush=off"));
    assert_eq!(release.ids(&[0, 1, 2]), before, "no pod restarts");
}

fn check_ports(release: &Release<'_>) {
    let log = release.kubelet.pods["synod-2"].container.log();
    for part in [" node 3 ", "127.0.0.1:7101 (debug)", ":7201 (Redis)", ":7301 (Sentinel)", "TLS required"] {
        assert!(log.contains(part), "{part}");
    }
    let service = release.plane.get("api/v1", "services/synod-client");
    let api = items(&service["spec"]["ports"]).find(|port| port["name"] == "api");
    let port = &api.unwrap()["targetPort"];
    let ip = release.kubelet.pods["synod-2"].host.ip();
    let admin = "certs/user-admin";
    let labels = ["synod-client", NAMESPACE, "svc", "cluster.local"];
    for length in 1..=labels.len() {
        let name = format!("{}:{port}", labels[..length].join("."));
        let reply = run(&mut release.plane.shell(&format!(
            "curl -sSf --noproxy '*' --cacert {admin}/ca.crt --cert {admin}/tls.crt --key {admin}/tls.key \
             --resolve {name}:{ip} https://{name}/v1/keys/shop/end"
        )));
        assert!(reply.contains(r#""value":"end""#), "{reply}");
    }
}

fn drain_and_replace_a_machine(release: &mut Release<'_>) {
    release.plane.call("POST", "/api/v1/nodes", &json!({"metadata": {"name": "machine"}}));
    let drain = documented("drain a machine").replace("MACHINE", "machine --dry-run=client");
    assert!(release.shell(&drain).contains("synod-0"));

    let volume = release.kubelet.directory_of("data-synod-1");
    release.kubelet.lose_machine("synod-1");
    release.wait_for_pods(3, 3, 2);
    release.shell(&documented("replace a pod whose machine is dead").replace("synod-N", "synod-1"));
    assert_ne!(release.kubelet.directory_of("data-synod-1"), volume);
    assert_eq!(release.synod("synod-1", "get shop/end"), "end");
}

fn restart(release: &mut Release<'_>) {
    let plane = release.plane;
    let before = release.ids(&[0, 1, 2]);
    let may_disrupt =
        |count: u8| plane.get("apis/policy/v1", "poddisruptionbudgets/synod")["status"]["disruptionsAllowed"] == count;
    let evict = || {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/synod-0/eviction?dryRun=All");
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "synod-0"}});
        plane.request("POST", &path, &eviction).0
    };
    release.kubelet.run_until("one pod may be evicted", |_| may_disrupt(1));
    assert_eq!(evict(), 201);
    // The kubelet pauses, so the first pod stays down.
    run(&mut plane.shell("kubectl rollout restart statefulset/synod"));
    wait_until("no further pod may be evicted", || may_disrupt(0));
    assert_eq!(evict(), 429);
    release.roll_out(3);
    assert!(release.ids(&[0, 1, 2]).iter().all(|id| !before.contains(id)));
}

fn grow_and_shrink(release: &mut Release<'_>) {
    let before = release.ids(&[0, 1, 2]);
    let member = |id: u8| format!("{id}=synod-{}.synod.{NAMESPACE}.svc.cluster.local:7001", id - 1);
    release.shell(&format!("synod certs node {} {}", member(4), member(5)));
    release.shell(&documented("create or update the Secret"));
    for (procedure, replicas) in [("grow", 5), ("shrink", 3)] {
        release.shell(&documented(procedure));
        release.roll_out(replicas);
        let members = release.synod("synod-0", "members");
        assert!(members.contains(&format!(" {replicas} voters")), "{members}");
    }
    release.refused(&format!("{UPGRADE} --set replicas=1"), "Run `synod members remove` first");
    assert_eq!(release.ids(&[0, 1, 2]), before, "scaling restarts no pod");
}

/// A mistyped file name stops the procedure before it changes anything.
fn restore_scheduled_backup(release: &mut Release<'_>) {
    release.upgrade("updateStrategy=OnDelete");
    release.shell(&documented("stop the nodes"));
    release.refused(&documented("fetch a backup").replace("FILE", "typo"), "No such file");
    release.refused(&documented("restore"), "backup.snap");
    assert_eq!(release.shell("kubectl exec synod-0 -- ls /var/lib/synod"), "data");
    let file = release.shell("kubectl exec synod-backup -- ls /backups");
    release.shell(&documented("fetch a backup").replace("FILE", &file));
    release.refused(&documented("restore"), "guest");
    restore(release, "users", 2);
}

/// `users`: the file with the users, or nothing.
fn restore(release: &mut Release<'_>, users: &str, keys: u8) {
    let output = release.shell(&format!("users={users}\n{}", documented("restore")));
    assert!(output.ends_with(&format!("the backup has {keys} keys, and the cluster has {keys}")));
    release.roll_out(3);
}

#[test]
fn a_release_with_tls_and_users_restarts_scales_and_is_restored_and_salvaged() {
    with_release(|release, network| {
        values::check_other_values(release.plane);
        let values = "redis.enabled=true,api.enabled=true,backup.schedule=@daily,minReadySeconds=1";
        let secret = install_secured(release, values);
        check_ports(release);

        let writer = Writer::start(&release.kubelet, network, &secret);
        change_a_setting_and_roll_back(release);
        restart(release);
        drain_and_replace_a_machine(release);
        grow_and_shrink(release);
        let writes = writer.finish();
        assert!(writes > 0);
        release.synod("synod-0", "verify");

        release.shell("kubectl create job backup-now --from=cronjob/synod-backup");
        release.wait_for_jobs();
        release.synod("synod-1", "del shop/count");
        release.synod("synod-1", "user remove guest");
        release.shell("kubectl exec synod-0 -- synod user list --file >users");
        restore_scheduled_backup(release);
        release.wait_until_applied();
        assert!(!release.synod("synod-2", "user list").contains("guest") && has_setting(release, "redis-flush=off"));
        assert_eq!(release.synod("synod-2", "get shop/count"), writes.to_string());
        release.refused(&documented("restore"), "stop the nodes first");

        release.synod("synod-1", "put shop/later 1");
        release.synod("synod-1", "verify");
        release.lose_volumes(&[0, 2]);
        release.shell("rm backup.snap");
        release.shell(&documented("stop the nodes"));
        release.shell(&documented("salvage"));
        release.shell("synod inspect --users synod-1 >surviving-users");
        restore(release, "surviving-users", 3);
    });
}

/// Turns the archiver on, and salvages the moment before a mistake, in maintenance mode.
fn archive_and_salvage(release: &mut Release<'_>) {
    let before = release.ids(&[0, 1, 2]);
    release.shell(&format!("{UPGRADE} --set archive.enabled=true; kubectl rollout status deploy/synod-archive"));
    assert_eq!(release.ids(&[0, 1, 2]), before, "no node restarts");
    let (name, pod) = release.kubelet.pods.iter().find(|(name, _)| name.starts_with("synod-archive")).unwrap();
    let moment = archive::make_a_mistake(&pod.container, "/archive");
    let salvage = documented("salvage a moment from the archive").replace("deploy/synod-archive", name);
    release.shell(&documented("stop the nodes"));
    release.shell(&format!("moment={moment}\n{salvage}"));
    archive::assert_precedes_the_mistake(&release.plane.directory().join("backup.snap"));
}

#[test]
fn release_with_a_redis_password_is_archived() {
    with_release(|release, _| {
        let password = "a \"long\" $(POD_NAME) pässword";
        write(&release.plane.directory().join("password"), format!("{password}\n"));
        prepare_certificates(release);
        release.shell(&documented("install with a Redis password").replace("registry.example/synod", IMAGE));
        release.roll_out(3);
        release.wait_for_jobs();
        let node = &release.kubelet.pods["synod-1"].host;
        check_password(&release.plane.host, node, password);
        assert_eq!(redis(&release.plane.host, node, 7301, &[&["AUTH", password], &["PING"]]), ["+OK", "+PONG"]);
        release.refused(&format!("synod --endpoints {}:7001 get color", node.ip()), "need TLS");

        // The chart's own users file takes no user away at a later upgrade.
        release.shell(&documented("add a user on Kubernetes"));
        release.shell(&documented("change a setting on Kubernetes"));
        assert!(release.synod("synod-0", "user list").contains("shop"));
        archive_and_salvage(release);
    });
}

/// The arguments of `helm install` or `helm template` for a release without TLS.
fn plain(image: &str) -> String {
    format!("synod dist/helm/synod --set insecure=true,minReadySeconds=0,image={image}")
}

/// Uninstalls the release, and deletes the volume claims that the `kubectl` arguments in `claims` select.
fn uninstall(release: &mut Release<'_>, claims: &str) {
    // The kubelet pauses, so that it starts no pod whose ConfigMaps are gone.
    let plane = release.plane;
    run(&mut plane.shell("helm uninstall synod"));
    wait_until("all pods are terminating", || {
        items(&plane.get("api/v1", "pods")["items"]).all(|pod| !pod["metadata"]["deletionTimestamp"].is_null())
    });
    release
        .shell(&format!("while kubectl get pods -o name | grep -q .; do sleep 0.3; done; kubectl delete pvc {claims}"));
}

/// Runs `sync` as if the Job had been interrupted right after `synod init`: its volume has the file of `--record`, but
/// not the file `done`. The new Job must refuse to initialize a second cluster.
fn sync_after_an_interrupted_job(release: &mut Release<'_>, sync: &str) {
    fs::remove_file(release.kubelet.directory_of("synod-init").unwrap().join("done")).unwrap();
    release.kubelet.job_log.clear();
    release.shell(&format!("kubectl delete jobs --all --cascade=foreground; {sync}"));
    release.kubelet.run_until("the Job refuses", |kubelet| {
        assert_eq!(kubelet.job_log, "", "the Job has finished");
        let mut pods = kubelet.pods.values();
        pods.any(|pod| pod.container.log().contains("records that cluster"))
    });
    release.assert_nodes_wait();
}

#[test]
fn a_blocked_job_founds_nothing_after_a_manual_founding() {
    with_release(|release, _| {
        release.kubelet.pending.insert("synod-init".into());
        release.shell(&format!("helm install {}", plain(IMAGE)));
        release.wait_for_pods(3, 3, 0);
        release.shell(&documented("initialize an empty cluster"));
        release.shell(UPGRADE);
        release.lose_volumes(&[0, 1, 2]);
        release.kubelet.pending.clear();
        release.assert_unfounded();
    });
}

#[test]
fn an_upgrade_does_not_renew_a_job_that_has_failed() {
    let Some(network) = Network::create() else { return };
    let plane = ControlPlane::start(network.add_host(1));
    let shell = |script: &str| run(&mut plane.shell(script));
    let founds_after_upgrade = |image: &str| {
        shell(&format!("{UPGRADE} --set image={image}; helm get manifest synod")).contains("synod init --timeout")
    };
    shell(&format!("helm install {}", plain("first")));
    assert!(founds_after_upgrade("second"));
    let deadline = shell("kubectl get jobs -o 'jsonpath={.items[*].spec.activeDeadlineSeconds}'");
    shell("kubectl delete jobs -l app.kubernetes.io/component=apply");
    shell(
        r#"kubectl patch $(kubectl get jobs -o name) -p '{"spec": {"activeDeadlineSeconds": 1}}'
        kubectl wait --for=condition=Failed --timeout=2m jobs --all"#,
    );
    assert!(!founds_after_upgrade("third"));
    assert_eq!(deadline, "3600");
}

#[test]
fn a_cluster_is_founded_only_once() {
    with_release(|release, _| {
        // The installation has a wrong image, so it initializes no cluster. The upgrade that corrects the image does.
        release.shell(&format!("helm install {}", plain("localhost/typo")));
        release.shell(&format!("{UPGRADE} --set image={IMAGE}; kubectl delete --wait=false pods -l {NODES}"));
        release.roll_out(3);
        release.wait_for_jobs();
        release.synod("synod-0", "put color blue");
        release.shell("kubectl exec synod-0 -- synod backup - >backup.snap");

        // The init volume is deleted, but the data stays. A new installation must keep the cluster that the nodes have.
        uninstall(release, "synod-init");
        release.shell(&format!("helm install --wait --wait-for-jobs {}", plain(IMAGE)));
        assert_eq!(release.synod("synod-1", "get color"), "blue");

        release.lose_volumes(&[0, 1, 2]);
        let sync = |image: &str| format!("helm template {} | kubectl apply -f -", plain(image));
        sync_after_an_interrupted_job(release, &sync(IMAGE));
        for step in [
            &format!("kubectl delete jobs --all; kubectl delete pvc synod-init; {UPGRADE}"),
            "helm rollback synod 1",
            &sync(&format!("{IMAGE}:2")),
            &format!("kubectl delete jobs --all; {}", sync(IMAGE)),
        ] {
            release.kubelet.job_log.clear();
            release.shell(step);
            release.assert_unfounded();
        }
        release.wait_for_pods(3, 3, 0);
        release.shell(&documented("initialize an empty cluster"));
        assert_eq!(release.synod("synod-0", "list --count"), "0");

        // `helm template` always renders an installation. After maintenance mode, even that must not initialize a
        // cluster.
        release.shell("kubectl delete jobs --all");
        uninstall(release, "--all");
        release.shell(&format!("helm install --wait --wait-for-jobs {},maintenance=true", plain(IMAGE)));
        release.shell(&format!("helm template -s templates/init.yaml {} | kubectl apply -f -", plain(IMAGE)));
        release.wait_for_jobs();
        restore(release, "", 1);
    });
}
