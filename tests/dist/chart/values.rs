//! What the chart renders from its values, and which values it refuses.

use crate::control_plane::ControlPlane;
use crate::tools::{RELEASED, REPOSITORY, attempt, run, write};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const PASSWORD: &str = "image=i,tls.secret=s,redis.enabled=true,redis.passwordSecret=p";

/// Writes the released chart to `directory/released`. In a shallow clone, which may lack that commit, it prints a
/// message and returns false.
pub(super) fn export_released_chart(directory: &Path) -> bool {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(REPOSITORY);
        git
    };
    if attempt(git().args(["rev-parse", "--is-shallow-repository"])).1.trim() != "false" {
        eprintln!("skipped: the released chart, which needs the history of the repository");
        return false;
    }
    let archive = directory.join("released.tar");
    let tree = format!("{RELEASED}:dist/helm/synod");
    run(git().args(["archive", "--prefix=released/", &tree, "-o"]).arg(&archive));
    run(Command::new("tar").arg("-xf").arg(archive).current_dir(directory));
    true
}

fn template(arguments: &[&str]) -> (i32, String) {
    let mut helm = Command::new("helm");
    helm.current_dir(REPOSITORY).args(["template", "synod", "dist/helm/synod"]);
    attempt(helm.args(arguments))
}

#[test]
fn mistakes_in_the_values_are_named() {
    for (values, named) in [
        ("replicas=3", "set image"),
        ("image=i", "set tls.secret, with tls.mode=require"),
        ("image=i", "--set insecure=true"),
        ("image=i,tls.secret=s,tls.mode=allow", "--set insecure=true"),
        ("image=i,insecure=true,usersSecret=u", "usersSecret needs tls.secret"),
        ("image=i,tls.secret=s,usersSecret=u,users=ops", "mutually exclusive"),
        ("image=i,tls.secret=s,usersSecret=u,users=false", "mutually exclusive"),
        ("image=i,replica=5", "replica"),
        ("image=i,replicas=0", "replicas"),
        ("image=i,userId=0", "userId"),
        ("image=i,users=true", "users"),
        ("image=i,memory=1GB", "memory"),
        ("image=i,backup.keep=0", "keep"),
        ("image=i,tls.secret=s,users=", "users file is empty"),
        ("image=i,users=ops", "users needs tls.secret"),
        ("image=i,users=ops,tls.secret=s,tls.mode=allow", "users needs tls.secret"),
        ("image=i,redis.passwordSecret=p,tls.secret=s", "needs redis.enabled"),
        ("image=i,redis.passwordSecret=p,redis.enabled=true", "needs tls.secret"),
        (&format!("{PASSWORD},tls.mode=allow"), "tls.mode=require"),
        (&format!("{PASSWORD},users=ops no-secret admin\n# default no-secret"), "needs the user default"),
        ("image=i,archive.keep=14", "keep"),
        ("image=i,insecure=true,evict={db=1},settings.evict={}", "settings.evict and evict"),
        ("image=i,insecure=true,redis.redeliver={a},settings.redis-redeliver={b}", "and redis.redeliver"),
        ("image=i,insecure=true,env.SYNOD_REDIS_FLUSH=off,settings.redis-flush=on", "and env.SYNOD_REDIS_FLUSH"),
        ("image=i,insecure=true,settings.evcit=db=1", "evcit"),
    ] {
        let (code, output) = template(&["--set", values]);
        assert!(code != 0 && output.contains(named), "{values}: {output}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    write(file.path(), b"shop no-secret write=caf\xe9/\n");
    let users = format!("users={}", file.path().display());
    let (code, output) = template(&["--set", "image=i,tls.secret=s", "--set-file", &users]);
    assert!(code != 0 && output.contains("not UTF-8"), "{output}");
}

#[test]
fn redis_values_reach_the_nodes() {
    let render = |values: &str| {
        let (code, output) = template(&["--set", PASSWORD, "--set", values]);
        assert_eq!(code, 0, "{output}");
        output
    };
    for (values, part) in [
        ("evict={cache:,db=1}", r#""SYNOD_EVICT", value: "cache:,db=1""#),
        ("evict=db=1", r#""SYNOD_EVICT", value: "db=1""#),
        ("redis.redeliver={celery,queue:}", r#""SYNOD_REDIS_REDELIVER", value: "celery,queue:""#),
        ("env.SYNOD_REDIS_PLAINTEXT=false", r#""SYNOD_REDIS_PLAINTEXT", value: "false""#),
        ("redis.passwordKey=redis-password", r#"key: "redis-password""#),
        ("users=admin no-secret admin\ndefault no-secret write=app:", "write=app:"),
        ("redis.enabled=true", "sessionAffinity: ClientIP"),
        ("redis.enabled=true", "clientIP: { timeoutSeconds: 86400 }"),
        ("redis.keyspaceEvents=Ex", r#""SYNOD_REDIS_KEYSPACE_EVENTS", value: "Ex""#),
        ("users=false", "default no-secret write monitor"),
    ] {
        assert!(render(values).contains(part), "{values}");
    }
    assert!(!render("evict=").contains("SYNOD_EVICT"));
}

#[test]
fn every_setting_in_the_values_reaches_the_job() {
    let render = |file: &str, values: &str| {
        let (code, output) = template(&["-s", file, "--set", "image=i,insecure=true", "--set", values]);
        assert_eq!(code, 0, "{output}");
        output
    };
    for (values, argument) in [
        ("evict={cache:,db=1}", "evict=cache:,db=1"),
        ("evict=,settings.evict={}", "evict="),
        ("redis.redeliver={none}", "redis-redeliver=none"),
        ("redis.keyspaceEvents=g$xE", "redis-keyspace-events=g$$xE"),
        ("env.SYNOD_COUNT_DOWNTIME=false", "count-downtime=false"),
        ("env.SYNOD_REDIS_STEPS=20000000", "redis-steps=20000000"),
        ("settings.redis-flush=false", "redis-flush=off"),
        ("settings.limit={a/:1GiB,db=2:1MiB}", "limit=a/:1GiB,db=2:1MiB"),
        ("init.enabled=false,settings.redis-bytes=8MiB", "redis-bytes=8MiB"),
    ] {
        assert!(render("templates/apply.yaml", values).contains(&format!("- \"{argument}\"\n")), "{values}");
    }
    let nodes = |values| render("templates/statefulset.yaml", values);
    assert_eq!(nodes("settings.evict=db=1"), nodes("replicas=3"), "no pod restarts");
}

#[test]
fn security_values_reach_the_nodes() {
    let insecure = r#""SYNOD_INSECURE", value: "true""#;
    let users_off = r#"SYNOD_USERS, value: "off""#;
    let own_users = "kind: ConfigMap\nmetadata:\n  name: synod-users";
    for (values, part, is_there) in [
        ("insecure=true", insecure, true),
        ("insecure=true,tls.secret=s,tls.mode=allow", insecure, true),
        ("insecure=true,tls.secret=s", insecure, false),
        ("tls.secret=s", "SYNOD_USERS", false),
        ("tls.secret=s,users=false", users_off, true),
        ("tls.secret=s,users=,usersSecret=u", r#"secretName: "u""#, true),
        (&format!("{PASSWORD},users=default no-secret"), own_users, true),
        (PASSWORD, own_users, false),
        (PASSWORD, "kind: ConfigMap\nmetadata:\n  name: synod-default-users", true),
        (PASSWORD, "configMap: { name: synod-default-users }", true),
        (&format!("{PASSWORD},usersSecret=u"), "default-users", false),
    ] {
        let (code, output) = template(&["--set", "image=i", "--set", values]);
        assert!(code == 0 && output.contains(part) == is_there, "{values}: {output}");
    }
}

#[test]
fn values_that_depend_on_the_platform() {
    let render = |arguments: &str| {
        let (code, output) = template(&arguments.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{output}");
        output
    };
    assert!(!render("--set image=i,insecure=true,userId=auto,backup.schedule=@daily").contains("65532"));
    // The output must not depend on the version of Kubernetes. Otherwise the first `helm upgrade` after an upgrade of
    // Kubernetes would restart all pods.
    let older = render("--set image=i,insecure=true --kube-version 1.25.0");
    assert!(older == render("--set image=i,insecure=true --kube-version 1.99.0"));
    assert!(!render("--set image=i,insecure=true,init.enabled=false").contains("synod-init"));
}

#[test]
fn a_pod_waits_for_its_peers_when_it_starts_and_for_the_service_when_it_stops() {
    let render = |values: &str| template(&["-s", "templates/statefulset.yaml", "--set", values]).1;
    let set = render("image=i,insecure=true");
    assert!(set.contains("/livez?peers=40"), "{set}");
    assert!(set.contains("preStop: { exec: { command: [sleep, "), "{set}");
    assert!(render("image=i,insecure=true,minReadySeconds=60").contains("/livez?peers=70"));
    let with_old_pause = render("image=i,insecure=true,minReadySeconds=30");
    assert_eq!(with_old_pause.replace("minReadySeconds: 30", "minReadySeconds: 5"), set, "no pod restarts");
}

#[test]
fn neither_helm_nor_argo_cd_deletes_a_claim() {
    let (_, objects) = template(&["--set", "image=i,insecure=true,backup.schedule=@daily,archive.enabled=true"]);
    let claims = objects.split("\n---\n").filter(|object| object.contains("\nkind: PersistentVolumeClaim\n"));
    let is_kept = |claim: &str| claim.contains("resource-policy: keep") && claim.contains("Prune=false,Delete=false");
    assert_eq!(claims.map(is_kept).collect::<Vec<_>>(), [true, true, true]);
}

#[test]
fn another_chart_can_depend_on_it() {
    let app = tempfile::tempdir().unwrap();
    let dependency = "{name: synod, version: '*', condition: synod.enabled}";
    let chart = format!("{{apiVersion: v2, name: app, version: 1.0.0, dependencies: [{dependency}]}}");
    write(&app.path().join("Chart.yaml"), chart);
    let script = r#"mkdir charts; cp -r "$0/dist/helm/synod" charts
        helm template shop . --set synod.enabled=true,synod.image=i,synod.insecure=true"#;
    let objects = run(Command::new("sh").args(["-ec", script, REPOSITORY]).current_dir(&app));
    assert!(objects.contains("kind: StatefulSet"));
}

/// `helm upgrade --reuse-values` renders the new templates with the old defaults.
#[test]
fn the_released_defaults_render_what_the_current_ones_do() {
    let directory = tempfile::tempdir().unwrap();
    if !export_released_chart(directory.path()) {
        return;
    }
    let render = |change: &str| {
        let helm = "helm template synod synod --set image=i,insecure=true,backup.schedule=@daily";
        let script = format!("{change}; {helm}; {helm},{PASSWORD},archive.enabled=true");
        run(Command::new("sh").args(["-ec", &script, REPOSITORY]).current_dir(&directory))
    };
    let current = render(r#"cp -r "$0/dist/helm/synod" ."#);
    assert_eq!(render("cp released/values.yaml synod"), current);
}

/// The API server accepts other values too, and text in them stays text.
pub(super) fn check_other_values(plane: &ControlPlane) {
    let awkward = "a: \"b\" # $(HOME) {{ c }}\\";
    let values = json!({
        "image": "i", "insecure": true, "replicas": 1, "clusterName": awkward, "antiAffinity": "preferred", "listenHost": "[::]", "cpu": 2,
        "storage": {"className": "fast"}, "backup": {"schedule": "*/5 * * * *", "existingClaim": "nfs"},
        "nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high",
        "imagePullSecrets": [{"name": "pull"}], "podAnnotations": {"note": awkward},
        "env": {"SYNOD_QUOTA": 500_000_000, "SYNOD_COUNT_DOWNTIME": false, "SYNOD_HTTP_HOST": "kv.example"},
        "podLabels": {"team": "7", "app.kubernetes.io/name": "other"}, "userId": 1_000_660_000,
        "api": {"enabled": true}, "admissionPolicy": true, "updateStrategy": "OnDelete",
        "archive": {"enabled": true, "existingClaim": "7", "keep": "36h"},
    });
    write(&plane.directory().join("values.json"), values.to_string());
    let accept = "kubectl create --dry-run=server --validate=strict --warnings-as-errors -o json -f -";
    run(&mut plane.shell(&format!("helm template plain dist/helm/synod --set image=i,insecure=true | {accept}")));
    let objects = run(&mut plane.shell(&format!("helm template 7 dist/helm/synod -f values.json | {accept}")));
    let mut objects = serde_json::Deserializer::from_str(&objects).into_iter::<Value>().flatten();
    let set = objects.find(|object| object["kind"] == "StatefulSet").unwrap();
    let pod = &set["spec"]["template"];
    assert_eq!(pod["metadata"]["labels"]["team"], "7");
    assert_eq!(pod["spec"]["securityContext"]["fsGroup"], 1_000_660_000);
    let container = &pod["spec"]["containers"][0];
    assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
    let hosts = "synod-7-client,synod-7-client.store,synod-7-client.store.svc,synod-7-client.store.svc.cluster.local,kv.example";
    for (name, value) in [
        ("SYNOD_CLUSTER_NAME", awkward.replace('$', "$$").as_str()),
        ("SYNOD_QUOTA", "500000000"),
        ("SYNOD_HTTP_HOST", hosts),
        ("SYNOD_COUNT_DOWNTIME", "false"),
    ] {
        let variable = json!({"name": name, "value": value});
        assert!(container["env"].as_array().unwrap().contains(&variable), "{variable}");
    }
}
