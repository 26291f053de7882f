//! The Helm chart, installed by `helm` into a real control plane, whose controllers create and replace the pods.

use crate::container::Container;
use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::hosts::{Network, Process};
use crate::image::Image;
use crate::kubelet::Kubelet;
use crate::tools::{REPOSITORY, attempt, now, run, wait_until, write};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const DOCUMENT: &str = include_str!("../../docs/deployment.md");
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// The block of commands in `docs/deployment.md` that begins with this comment.
fn documented(comment: &str) -> &'static str {
    let (_, rest) = DOCUMENT.split_once(&format!("```sh\n# {comment}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// `4=HOST:PORT 5=HOST:PORT`
fn new_members() -> String {
    let member = |id: u8| format!("{id}=synod-{}.synod.{NAMESPACE}.svc.cluster.local:7001", id - 1);
    [4, 5].map(member).join(" ")
}

fn template(arguments: &[&str]) -> (i32, String) {
    let mut helm = Command::new("helm");
    helm.current_dir(REPOSITORY)
        .args(["template", "synod", "dist/helm/synod"]);
    attempt(helm.args(arguments))
}

#[test]
fn mistakes_in_the_values_are_named() {
    for (values, named) in [
        ("replicas=3", "set image"),
        ("image=i,replica=5", "replica"),
        ("image=i,replicas=0", "replicas"),
        ("image=i,memory=1GB", "memory"),
        ("image=i,backup.keep=0", "keep"),
        ("image=i,tls.secret=s,users=", "users file is empty"),
        ("image=i,users=ops", "users needs tls.secret"),
        (
            "image=i,users=ops,tls.secret=s,tls.mode=allow",
            "users needs tls.secret",
        ),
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

/// One client that increments a counter throughout, as a user with a secret. Each write must succeed, exactly once.
struct Writer {
    /// Dropping it stops the thread.
    running: mpsc::Sender<()>,
    thread: JoinHandle<u64>,
    _container: Container,
}

impl Writer {
    fn start(kubelet: &Kubelet<'_>, network: &Network, secret: &str) -> Writer {
        let mut spec = kubelet.pods["synod-0"].container.spec().clone();
        spec.host_name = "writer".into();
        spec.command = vec!["cat".into()];
        spec.env
            .retain(|name, _| ["PATH", "SYNOD_ENDPOINTS", "SYNOD_TLS_CA"].contains(&name.as_str()));
        spec.env.insert("SYNOD_SECRET".into(), secret.into());
        // `synod` must not mind the variables of a node, which it sees in a container that has them.
        spec.env
            .insert("SYNOD_TLS_CERT".into(), "/etc/synod/tls/node-{id}.crt".into());
        spec.env
            .insert("SYNOD_TLS_KEY".into(), "/etc/synod/tls/node-{id}.key".into());
        let container = Container::start(&network.add_host(2), spec);
        assert_eq!(attempt(&mut container.synod("put other 1")).0, 3, "users are enforced");
        let mut shell = container.synod("--timeout 30s shell");
        let mut shell = Process::spawn(shell.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let (running, stop) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut replies = BufReader::new(shell.0.stdout.take().unwrap()).lines();
            let (mut count, mut longest) = (0, Duration::ZERO);
            while stop.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                count += 1;
                let start = now();
                // A failed `incr` prints nothing here. The `get` then keeps the test from waiting forever.
                writeln!(shell.0.stdin.as_mut().unwrap(), "incr cart/count\nget cart/end").unwrap();
                let mut reply = || replies.next().unwrap().unwrap();
                assert_eq!(reply(), count.to_string());
                assert_eq!(reply(), "end");
                longest = longest.max(now() - start);
            }
            println!("{count} writes; the longest took {longest:.1?}");
            count
        });
        Writer {
            running,
            thread,
            _container: container,
        }
    }

    /// Returns the number of writes.
    fn finish(self) -> u64 {
        drop(self.running);
        self.thread.join().expect("every write succeeds")
    }
}

/// A release of the chart, and the steps of `docs/deployment.md`.
struct Release<'a> {
    plane: &'a ControlPlane,
    kubelet: Kubelet<'a>,
}

impl Release<'_> {
    fn shell(&self, script: &str) -> String {
        run(&mut self.plane.shell(script))
    }

    /// `kubectl exec POD -- synod ARGUMENTS`
    fn synod(&self, pod: &str, arguments: &str) -> String {
        run(&mut self.kubelet.pods[pod].container.synod(arguments))
    }

    fn upgrade(&self, values: &str) {
        self.shell(&format!(
            "helm upgrade synod dist/helm/synod --reuse-values --set {values}"
        ));
    }

    /// `kubectl rollout status`
    fn roll_out(&mut self, replicas: usize) {
        let plane = self.plane;
        self.kubelet.run_until(&format!("{replicas} pods are up to date"), |_| {
            let set = plane.get("apis/apps/v1", "statefulsets/synod");
            let counts = ["replicas", "updatedReplicas", "availableReplicas"];
            set["status"]["observedGeneration"] == set["metadata"]["generation"]
                && counts.iter().all(|count| set["status"][count] == replicas)
        });
    }

    /// Returns the secret of the user `shop`.
    fn install(&mut self) -> String {
        self.shell(&documented("certificates and users").replace("NAMESPACE", NAMESPACE));
        let secret = self.shell("synod user add shop write=cart/ --users users");
        self.shell(documented("create or update the Secret"));
        let values =
            "image=localhost/synod,tls.secret=synod-tls,redis.enabled=true,backup.schedule=@daily,minReadySeconds=1";
        self.shell(&format!(
            "helm install synod dist/helm/synod --set {values} --set-file users=users"
        ));
        self.roll_out(3);
        let log = self.kubelet.pods["synod-2"].container.log();
        for part in [
            " node 3 ",
            "127.0.0.1:7101 (debug)",
            ":7201 (Redis)",
            ":7301 (Sentinel)",
            "TLS required; users from",
        ] {
            assert!(log.contains(part), "{part}");
        }
        secret
    }

    fn evict(&self, pod: &str) -> u16 {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/eviction");
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        self.plane.request("POST", &(path + "?dryRun=All"), &eviction).0
    }

    fn restart(&mut self) {
        let (plane, before) = (self.plane, self.kubelet.starts);
        let may_disrupt = |count: u8| {
            plane.get("apis/policy/v1", "poddisruptionbudgets/synod")["status"]["disruptionsAllowed"] == count
        };
        self.kubelet.run_until("one pod may be evicted", |_| may_disrupt(1));
        assert_eq!(self.evict("synod-0"), 201);
        self.shell("kubectl rollout restart statefulset/synod");
        wait_until("no further pod may be evicted", || may_disrupt(0));
        assert_eq!(self.evict("synod-0"), 429);
        self.roll_out(3);
        assert_eq!(self.kubelet.starts, before + 3);
    }

    /// Runs `synod members` in a pod. The rollout may replace that pod, and the command is then repeated.
    fn members(&mut self, arguments: &str) {
        let mut command: Option<(Process, u8)> = None;
        self.kubelet
            .run_until(&format!("members {arguments} is done"), |kubelet| {
                let Some((process, starts)) = &mut command else {
                    let pod = kubelet.pods.get("synod-0");
                    let process =
                        pod.map(|pod| Process::spawn(&mut pod.container.synod(&format!("members {arguments}"))));
                    command = process.map(|process| (process, kubelet.starts));
                    return false;
                };
                let Some(status) = process.0.try_wait().unwrap() else {
                    return false;
                };
                let was_replaced = kubelet.starts != *starts || !kubelet.pods.contains_key("synod-0");
                assert!(status.success() || status.code().is_none() && was_replaced, "{status}");
                command = None;
                status.success()
            });
    }

    fn assert_voters(&self, count: usize) {
        let members = self.synod("synod-0", "members");
        assert!(members.contains(&format!(" {count} voters")), "{members}");
    }

    fn grow(&mut self) {
        self.shell(&format!("synod certs node {}", new_members()));
        self.shell(documented("create or update the Secret"));
        self.upgrade("replicas=5");
        self.members(&format!("add {}", new_members()));
        self.roll_out(5);
        self.assert_voters(5);
    }

    fn shrink(&mut self) {
        self.members("remove 4 5");
        self.upgrade("replicas=3");
        self.roll_out(3);
        self.assert_voters(3);
    }

    fn back_up(&mut self) {
        self.shell("kubectl create job backup-now --from=cronjob/synod-backup");
        self.kubelet.run_until("the backup job is done", |kubelet| {
            let pod = kubelet.pods.iter_mut().find(|(name, _)| name.starts_with("backup-now"));
            let code = pod.and_then(|(_, pod)| pod.container.exit_code());
            code.inspect(|code| assert_eq!(*code, 0)).is_some()
        });
    }

    fn set_maintenance(&mut self, is_on: bool) {
        self.upgrade(&format!("maintenance={is_on}"));
        self.shell(
            "kubectl delete pods --wait=false -l app.kubernetes.io/instance=synod,app.kubernetes.io/component=node",
        );
        self.roll_out(3);
    }

    fn restore(&mut self) {
        self.set_maintenance(true);
        let reader = &self.kubelet.pods["synod-backup"].container;
        let file = format!("/backups/{}", run(&mut reader.exec(&["ls", "/backups"])));
        for pod in ["synod-0", "synod-1", "synod-2"] {
            let node = &self.kubelet.pods[pod].container;
            run(&mut node.exec(&["mv", "/var/lib/synod/data", "/var/lib/synod/old"]));
            let mut cat = Process::spawn(reader.exec(&["cat", &file]).stdout(Stdio::piped()));
            let backup = cat.0.stdout.take().unwrap();
            run(node.synod("restore - --data-dir /var/lib/synod/data").stdin(backup));
        }
        self.set_maintenance(false);
    }

    /// The API server accepts other values too, and text in them stays text.
    fn check_other_values(&self) {
        let awkward = "a: \"b\" # $(HOME) {{ c }}\\";
        let values = json!({
            "image": "i", "replicas": 1, "clusterName": awkward, "antiAffinity": "preferred", "listenHost": "[::]", "cpu": 2,
            "storage": {"className": "fast"}, "backup": {"schedule": "*/5 * * * *", "existingClaim": "nfs"},
            "nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high",
            "imagePullSecrets": [{"name": "pull"}], "podAnnotations": {"note": awkward},
            "env": {"SYNOD_QUOTA": 500_000_000, "SYNOD_COUNT_DOWNTIME": false},
        });
        write(&self.plane.directory().join("values.json"), values.to_string());
        let accept = "kubectl create --dry-run=server --validate=strict --warnings-as-errors -o json -f -";
        self.shell(&format!("helm template plain dist/helm/synod --set image=i | {accept}"));
        let objects = self.shell(&format!("helm template 7 dist/helm/synod -f values.json | {accept}"));
        let mut objects = serde_json::Deserializer::from_str(&objects)
            .into_iter::<Value>()
            .flatten();
        let set = objects.find(|object| object["kind"] == "StatefulSet").unwrap();
        let container = &set["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
        for (name, value) in [
            ("SYNOD_CLUSTER_NAME", awkward.replace('$', "$$").as_str()),
            ("SYNOD_QUOTA", "500000000"),
            ("SYNOD_COUNT_DOWNTIME", "false"),
        ] {
            let variable = json!({"name": name, "value": value});
            assert!(container["env"].as_array().unwrap().contains(&variable), "{variable}");
        }
    }
}

#[test]
fn a_release_with_tls_and_users_restarts_grows_shrinks_and_is_restored() {
    let Some(network) = Network::create() else { return };
    let (image, plane) = (Image::get(), ControlPlane::start(network.add_host(1)));
    let mut release = Release {
        plane: &plane,
        kubelet: Kubelet::new(&plane, &network, &image),
    };
    release.check_other_values();
    let secret = release.install();
    release.synod("synod-1", "put cart/end end");

    let writer = Writer::start(&release.kubelet, &network, &secret);
    release.restart();
    release.grow();
    release.shrink();
    let writes = writer.finish();
    assert!(writes > 0);
    release.synod("synod-0", "verify");

    release.back_up();
    release.synod("synod-1", "del cart/count");
    release.restore();
    assert_eq!(release.synod("synod-2", "get cart/count"), writes.to_string());
}
