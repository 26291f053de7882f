//! Stands in for the scheduler, the kubelet and the cluster's DNS: runs the API server's pods, probes them and reports
//! their readiness. As in Kubernetes, each new pod has a new IP address, and its name resolves only while it exists.

use crate::container::{Container, Names, Spec, volume};
use crate::control_plane::{ControlPlane, NAMESPACE};
use crate::hosts::{Host, Network};
use crate::image::Image;
use crate::tools::{attempt, items, strings, text, wait_until, write};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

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
    pub(crate) starts: u8,
}

/// The pod's name in the DNS. Only a service with `publishNotReadyAddresses` would publish it this early.
fn dns_name(pod: &Value) -> Option<String> {
    let (host, service) = (pod["spec"]["hostname"].as_str()?, pod["spec"]["subdomain"].as_str()?);
    Some(format!("{host}.{service}.{NAMESPACE}.svc.cluster.local"))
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
        }
    }

    pub(crate) fn run_until(&mut self, what: &str, mut condition: impl FnMut(&mut Kubelet<'a>) -> bool) {
        wait_until(what, || {
            self.sync();
            condition(self)
        });
    }

    fn sync(&mut self) {
        for object in items(&self.plane.get("api/v1", "pods")["items"]) {
            let name = text(&object["metadata"]["name"]);
            if !object["metadata"]["deletionTimestamp"].is_null() {
                self.delete(name);
            } else if object["spec"]["nodeName"].is_null() {
                self.start(name, object);
            }
        }
        for (name, pod) in &mut self.pods {
            let is_ready = pod.probe(&self.plane.host);
            if std::mem::replace(&mut pod.is_ready, is_ready) != is_ready {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "the controller counts minReadySeconds from this"
                )]
                let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
                let status = if is_ready { "True" } else { "False" };
                let conditions = json!([{"type": "Ready", "status": status, "lastTransitionTime": now}]);
                let patch = json!({"status": {"phase": "Running", "conditions": conditions}});
                self.plane.call("PATCH", &(path_of(name) + "/status"), &patch);
            }
        }
    }

    fn start(&mut self, name: &str, object: &Value) {
        let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "machine"}});
        self.plane.call("POST", &(path_of(name) + "/binding"), &binding);
        self.starts += 1;
        let host = self.network.add_host(10 + self.starts);
        let container = Container::start(&host, self.spec_of(name, object));
        if let Some(dns_name) = dns_name(object) {
            let service = format!("services/{}", text(&object["spec"]["subdomain"]));
            let service = &self.plane.get("api/v1", &service)["spec"];
            assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
            self.names.set(&dns_name, Some(&host));
        }
        let pod = Pod {
            container,
            host,
            object: object.clone(),
            has_started: false,
            failed_liveness_probes: 0,
            is_ready: false,
        };
        assert!(self.pods.insert(name.into(), pod).is_none());
    }

    fn delete(&mut self, name: &str) {
        if let Some(mut pod) = self.pods.remove(name) {
            pod.container.stop();
            if let Some(dns_name) = dns_name(&pod.object) {
                self.names.set(&dns_name, None);
            }
        }
        self.plane
            .call("DELETE", &path_of(name), &json!({"gracePeriodSeconds": 0}));
    }

    fn spec_of(&self, name: &str, pod: &Value) -> Spec {
        let container = &pod["spec"]["containers"][0];
        let mut spec = self.image.spec(name);
        for key in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert_eq!(pod["spec"]["securityContext"][key], spec.user);
        }
        spec.command = [strings(&container["command"]), strings(&container["args"])].concat();
        for variable in items(&container["env"]) {
            let value = text(&variable["value"]).replace("$$", "$");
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
            self.plane.get("api/v1", &format!("persistentvolumeclaims/{claim}"));
            return volume(self.plane.directory().join("claims").join(claim), group);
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
    /// Returns whether the pod is ready. Panics where a kubelet would restart it.
    fn probe(&mut self, kubelet: &Host) -> bool {
        if let Some(code) = self.container.exit_code() {
            assert_eq!(
                self.object["spec"]["restartPolicy"], "Never",
                "a container exited with {code}"
            );
            return false;
        }
        let container = &self.object["spec"]["containers"][0];
        let passes = |kind: &str| {
            let Some(probe) = container.get(kind) else { return true };
            let request = &probe["httpGet"];
            let port = items(&container["ports"]).find(|port| port["name"] == request["port"]);
            let port = &port.unwrap()["containerPort"];
            let url = format!("http://{}:{port}{}", self.host.ip(), text(&request["path"]));
            let timeout = probe["timeoutSeconds"].to_string();
            attempt(
                kubelet
                    .command("curl")
                    .args(["-sf", "--noproxy", "*", "-m", &timeout, &url]),
            )
            .0 == 0
        };
        self.has_started = self.has_started || passes("startupProbe");
        if !self.has_started {
            return false;
        }
        if passes("livenessProbe") {
            self.failed_liveness_probes = 0;
        } else {
            self.failed_liveness_probes += 1;
            assert_ne!(
                container["livenessProbe"]["failureThreshold"],
                self.failed_liveness_probes
            );
        }
        passes("readinessProbe")
    }
}
