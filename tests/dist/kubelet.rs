//! Stands in for the scheduler, the kubelet and the cluster's DNS: runs the API server's pods, probes them and reports
//! their readiness. As in Kubernetes, each new pod has a new IP address, and its name resolves only while it exists.
//! It also binds volume claims, and provides what `kubectl exec` runs.

use crate::container::{Container, Names, Spec, volume};
use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::hosts::{Host, Network};
use crate::image::Image;
use crate::server::Server;
use crate::tools::{items, strings, text, wait_until, write};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

/// The one image that can be pulled, with any tag.
pub(crate) const IMAGE: &str = "localhost/synod";

pub(crate) struct Pod {
    pub(crate) container: Container,
    pub(crate) host: Host,
    object: Value,
    has_started: bool,
    failed_liveness_probes: u64,
    is_ready: bool,
}

pub(crate) struct Kubelet<'a> {
    pub(crate) pods: BTreeMap<String, Pod>,
    plane: &'a ControlPlane,
    network: &'a Network,
    image: &'a Image,
    names: Names,
    /// The number of pods so far.
    starts: u8,
    /// The pods whose names begin with one of these stay pending, as if their machine were down.
    pub(crate) pending: BTreeSet<String>,
    /// The ids of the pods on dead machines. No kubelet confirms their deletion.
    dead: Vec<Value>,
    /// The output of the Job's pod that finished last, apart from those that apply users and settings.
    pub(crate) job_log: String,
    /// While this is `Some`, a Job's pod may fail, and leaves its output here.
    pub(crate) expected_failure: Option<String>,
}

/// The pod's names in the DNS: its own, and that of its service. Only a service with `publishNotReadyAddresses` would
/// publish them this early.
fn dns_names(pod: &Value) -> Option<String> {
    let host = pod["spec"]["hostname"].as_str()?;
    let service = pod["spec"]["subdomain"].as_str()?;
    let service = format!("{service}.{NAMESPACE}.svc.cluster.local");
    Some(format!("{host}.{service} {service}"))
}

/// A shell script that runs `command`, with the script's own arguments appended.
fn script_of(command: &Command) -> String {
    let variables = command.get_envs().map(|(name, value)| format!("{}={}", name.display(), value.unwrap().display()));
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words = variables.chain(words.map(|word| word.display().to_string()));
    let quoted: Vec<String> = words.map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    format!("exec env -i {} \"$@\"\n", quoted.join(" "))
}

/// Whether this Job or pod is the one that applies the users and settings.
pub(crate) fn applies_values(object: &Value) -> bool {
    object["metadata"]["labels"]["app.kubernetes.io/component"] == "apply"
}

fn path_of(name: &str) -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}")
}

impl<'a> Kubelet<'a> {
    pub(crate) fn new(plane: &'a ControlPlane, network: &'a Network, image: &'a Image) -> Kubelet<'a> {
        Kubelet {
            pods: BTreeMap::new(),
            plane,
            network,
            image,
            names: Names::new(plane.directory()),
            starts: 0,
            pending: BTreeSet::new(),
            dead: Vec::new(),
            job_log: String::new(),
            expected_failure: None,
        }
    }

    pub(crate) fn run_until(&mut self, what: &str, mut condition: impl FnMut(&mut Kubelet<'a>) -> bool) {
        wait_until(what, || {
            self.sync();
            condition(self)
        });
    }

    /// Kills a pod, as if its machine had died.
    pub(crate) fn lose_machine(&mut self, name: &str) {
        let pod = self.pods.remove(name).unwrap();
        fs::remove_file(self.plane.exec_script(name)).unwrap();
        self.dead.push(pod.object["metadata"]["uid"].clone());
        let patch = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
        self.plane.call("PATCH", &(path_of(name) + "/status"), &patch);
    }

    fn sync(&mut self) {
        for claim in items(&self.plane.get("api/v1", "persistentvolumeclaims")["items"]) {
            if claim["status"]["phase"] == "Pending" {
                let name = text(&claim["metadata"]["name"]);
                let path = format!("/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/{name}/status");
                self.plane.request("PATCH", &path, &json!({"status": {"phase": "Bound"}}));
            }
        }
        let listed = &self.plane.get("api/v1", "pods")["items"];
        self.stop_unlisted(listed);
        for object in items(listed) {
            let name = text(&object["metadata"]["name"]);
            if self.dead.contains(&object["metadata"]["uid"]) {
                continue;
            }
            if !object["metadata"]["deletionTimestamp"].is_null() {
                self.delete(name, object);
            } else if object["spec"]["nodeName"].is_null() && self.can_start(name, object) {
                self.start(name, object);
            }
        }
        self.pods.retain(|name, pod| {
            let Some(code) = pod.container.exit_code() else {
                return true;
            };
            assert!(pod.is_of_a_job(), "{name} exited with {code}");
            if code != 0 {
                assert!(self.expected_failure.is_some(), "{name} exited with {code}");
                self.expected_failure = Some(pod.container.log());
            } else if !applies_values(&pod.object) {
                self.job_log = pod.container.log();
            }
            let patch = json!({"status": {"phase": if code == 0 { "Succeeded" } else { "Failed" }}});
            self.plane.call("PATCH", &(path_of(name) + "/status"), &patch);
            false
        });
        for (name, pod) in &mut self.pods {
            let is_ready = pod.probe(&self.plane.host);
            if std::mem::replace(&mut pod.is_ready, is_ready) != is_ready {
                #[expect(clippy::disallowed_methods, reason = "the controller counts minReadySeconds from this")]
                let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
                let status = if is_ready { "True" } else { "False" };
                let conditions = json!([{"type": "Ready", "status": status, "lastTransitionTime": now}]);
                let patch = json!({"status": {"phase": "Running", "conditions": conditions}});
                self.plane.call("PATCH", &(path_of(name) + "/status"), &patch);
            }
        }
    }

    /// A pod whose deletion overlaps its binding gets no grace period, so it vanishes while its container runs.
    fn stop_unlisted(&mut self, listed: &Value) {
        let is_listed =
            |object: &Value| items(listed).any(|other| other["metadata"]["uid"] == object["metadata"]["uid"]);
        let running = self.pods.values().map(|pod| &pod.object);
        for object in Vec::from_iter(running.filter(|object| !is_listed(object)).cloned()) {
            self.delete(text(&object["metadata"]["name"]), &object);
        }
    }

    fn can_start(&self, name: &str, pod: &Value) -> bool {
        let image = text(&pod["spec"]["containers"][0]["image"]);
        let mut claims = items(&pod["spec"]["volumes"]).filter_map(|source| source.get("persistentVolumeClaim"));
        image.split(':').next() == Some(IMAGE)
            && !self.pending.iter().any(|prefix| name.starts_with(prefix))
            && claims.all(|claim| self.directory_of(text(&claim["claimName"])).is_some())
    }

    /// A claim that is created again gets an empty directory. `None`: it does not exist, or is being deleted.
    pub(crate) fn directory_of(&self, claim: &str) -> Option<PathBuf> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/{claim}");
        let metadata = &self.plane.request("GET", &path, &Value::Null).1["metadata"];
        if !metadata["deletionTimestamp"].is_null() {
            return None;
        }
        let id = metadata["uid"].as_str()?;
        Some(self.plane.directory().join("claims").join(id))
    }

    fn start(&mut self, name: &str, object: &Value) {
        let metadata = json!({"name": name, "uid": object["metadata"]["uid"]});
        let binding = json!({"metadata": metadata, "target": {"kind": "Node", "name": "machine"}});
        if self.plane.request("POST", &(path_of(name) + "/binding"), &binding).0 != 201 {
            return; // It was deleted meanwhile.
        }
        self.starts += 1;
        let host = self.network.add_host(10 + self.starts);
        let container = Container::start(&host, self.spec_of(name, object));
        if let Some(names) = dns_names(object) {
            let service = format!("services/{}", text(&object["spec"]["subdomain"]));
            let service = &self.plane.get("api/v1", &service)["spec"];
            assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
            self.names.set(&names, Some(&host));
        }
        let pod = Pod {
            container,
            host,
            object: object.clone(),
            has_started: false,
            failed_liveness_probes: 0,
            is_ready: false,
        };
        if !pod.is_of_a_job() {
            write(&self.plane.exec_script(name), script_of(&pod.container.exec(&[""; 0])));
        }
        assert!(self.pods.insert(name.into(), pod).is_none());
    }

    fn delete(&mut self, name: &str, object: &Value) {
        if let Some(mut pod) = self.pods.remove(name).filter(|pod| !pod.is_of_a_job()) {
            fs::remove_file(self.plane.exec_script(name)).unwrap();
            pod.container.stop();
            if let Some(names) = dns_names(&pod.object) {
                self.names.set(&names, None);
            }
        }
        // A pod that never ran goes away by itself, and its successor has the same name. The precondition keeps this
        // request from deleting the successor.
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": object["metadata"]["uid"]}});
        self.plane.request("DELETE", &path_of(name), &options);
    }

    /// `earlier`: the variables that it can refer to.
    fn value_of(&self, variable: &Value, pod: &str, earlier: &BTreeMap<String, String>) -> String {
        let source = &variable["valueFrom"];
        if let Some(reference) = source.get("configMapKeyRef") {
            let map = self.plane.get("api/v1", &format!("configmaps/{}", text(&reference["name"])));
            return text(&map["data"][text(&reference["key"])]).into();
        }
        if let Some(reference) = source.get("fieldRef") {
            assert_eq!(reference["fieldPath"], "metadata.name");
            return pod.into();
        }
        let expand = |part: &str| {
            let replace = |part: String, (name, value): (&String, &String)| part.replace(&format!("$({name})"), value);
            earlier.iter().fold(part.to_owned(), replace)
        };
        let parts: Vec<String> = text(&variable["value"]).split("$$").map(expand).collect();
        parts.join("$")
    }

    fn spec_of(&self, name: &str, pod: &Value) -> Spec {
        let container = &pod["spec"]["containers"][0];
        let mut spec = self.image.spec_of(text(&container["image"]), name);
        for key in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert_eq!(pod["spec"]["securityContext"][key], spec.user);
        }
        spec.command = [strings(&container["command"]), strings(&container["args"])].concat();
        // Otherwise a name in /etc/hosts has only its first address.
        spec.env.insert("RESOLV_MULTI".into(), "on".into());
        for variable in items(&container["env"]) {
            let value = self.value_of(variable, name, &spec.env);
            spec.env.insert(text(&variable["name"]).into(), value);
        }
        for mount in items(&container["volumeMounts"]) {
            let source = items(&pod["spec"]["volumes"]).find(|source| source["name"] == mount["name"]);
            let private = format!("pods/{}/{}", self.starts, text(&mount["name"]));
            let source = self.prepare(source.unwrap(), &private, spec.user);
            let mode = if mount["readOnly"] == true { "ro" } else { "rw" };
            spec.mounts.push((source, text(&mount["mountPath"]).into(), mode));
        }
        spec.mounts.push(self.names.mount());
        spec
    }

    /// The directory of a volume: that of its claim, or else `private`.
    fn prepare(&self, source: &Value, private: &str, group: u32) -> PathBuf {
        if let Some(claim) = source["persistentVolumeClaim"]["claimName"].as_str() {
            return volume(self.directory_of(claim).unwrap(), group);
        }
        let directory = volume(self.plane.directory().join(private), group);
        if let Some(name) = source["secret"]["secretName"].as_str() {
            let secret = self.plane.get("api/v1", &format!("secrets/{name}"));
            let decode = |value: &str| BASE64_STANDARD.decode(value).unwrap();
            project(&secret, &source["secret"], &directory, group, decode);
        } else if let Some(name) = source["configMap"]["name"].as_str() {
            let map = self.plane.get("api/v1", &format!("configmaps/{name}"));
            project(&map, &source["configMap"], &directory, group, |value| value.into());
        }
        directory
    }
}

/// Writes the keys of a Secret or ConfigMap as files, which belong to root and the pod's `fsGroup`.
fn project(object: &Value, source: &Value, directory: &Path, group: u32, decode: fn(&str) -> Vec<u8>) {
    let mode = u32::try_from(source["defaultMode"].as_u64().unwrap()).unwrap();
    let all = object["data"].as_object().unwrap().keys();
    let all: Value = all.map(|key| json!({"key": key, "path": key})).collect();
    for item in items(source.get("items").unwrap_or(&all)) {
        let file = directory.join(text(&item["path"]));
        write(&file, decode(text(&object["data"][text(&item["key"])])));
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        chown(file, None, Some(group)).unwrap();
    }
}

impl Pod {
    fn is_of_a_job(&self) -> bool {
        self.object["spec"]["restartPolicy"] == "Never"
    }

    /// Returns whether the pod is ready. Panics where a kubelet would restart it.
    fn probe(&mut self, kubelet: &Host) -> bool {
        let container = &self.object["spec"]["containers"][0];
        let passes = |kind: &str| {
            let Some(probe) = container.get(kind) else { return true };
            let request = &probe["httpGet"];
            let port = items(&container["ports"]).find(|port| port["name"] == request["port"]);
            let port = &port.unwrap()["containerPort"];
            let address = format!("{}:{port}", self.host.ip()).parse().unwrap();
            let timeout = Duration::from_secs(probe["timeoutSeconds"].as_u64().unwrap());
            Server { from: kubelet, address, timeout }.request("GET", text(&request["path"]), &Value::Null).0 == 200
        };
        self.has_started = self.has_started || passes("startupProbe");
        if !self.has_started {
            return false;
        }
        if passes("livenessProbe") {
            self.failed_liveness_probes = 0;
        } else {
            self.failed_liveness_probes += 1;
            assert_ne!(container["livenessProbe"]["failureThreshold"], self.failed_liveness_probes);
        }
        passes("readinessProbe")
    }
}
