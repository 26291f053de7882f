//! A real etcd, `kube-apiserver` and `kube-controller-manager`, on the loopback of one host.

use crate::hosts::Host;
use crate::process::Process;
use crate::server::Server;
use crate::tools::{REPOSITORY, programs, run, wait_until, write};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};
use tempfile::TempDir;

/// Its pods must meet the "restricted" Pod Security Standard.
pub(crate) const NAMESPACE: &str = "store";
const SERVER: &str = "https://127.0.0.1:6443";
/// Where `kubectl proxy` serves the API without TLS.
const PROXY: &str = "127.0.0.1:8001";
const TOKEN: &str = "token-of-this-test";
const MANAGER_TOKEN: &str = "token-of-the-controller-manager";
const SERVERS: [&str; 3] = [
    "etcd --data-dir=etcd --unsafe-no-fsync --listen-client-urls=http://127.0.0.1:2379 \
     --advertise-client-urls=http://127.0.0.1:2379 --listen-peer-urls=http://127.0.0.1:2380",
    "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=10.0.0.1 \
     --cert-dir=apiserver --token-auth-file=tokens --service-cluster-ip-range=10.96.0.0/24 \
     --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=signing/ca/ca.crt \
     --service-account-signing-key-file=signing/ca/ca.key",
    "kube-controller-manager --kubeconfig=manager-kubeconfig --secure-port=0 --leader-elect=false \
     --controllers=statefulset,deployment,replicaset,disruption,job,serviceaccount,garbagecollector,pvc-protection",
];
/// The real `kubectl exec` needs a real kubelet. This one runs [`ControlPlane::exec_script`].
const KUBECTL: &str = r#"#!/bin/sh
[ "$1" = exec ] || PATH=${PATH#*:} exec kubectl "$@"
shift
if [ "$1" = -i ]; then shift; else exec </dev/null; fi
pod=${1#pod/}
shift 2
exec sh "$HOME/exec/$pod" "$@"
"#;

pub(crate) struct ControlPlane {
    servers: Vec<Process>,
    pub(crate) host: Host,
    directory: TempDir,
}

impl ControlPlane {
    /// `host` must be 10.0.0.1.
    pub(crate) fn start(host: Host) -> ControlPlane {
        let mut plane = ControlPlane { servers: Vec::new(), host, directory: tempfile::tempdir().unwrap() };
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": "apiserver/apiserver.crt"}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        });
        write(&plane.directory().join("kubeconfig"), config.to_string());
        let config = config.to_string().replace(TOKEN, MANAGER_TOKEN);
        write(&plane.directory().join("manager-kubeconfig"), config);
        write(
            &plane.directory().join("tokens"),
            format!("{TOKEN},test,1,system:masters\n{MANAGER_TOKEN},system:kube-controller-manager,2,system:masters\n"),
        );
        let kubectl = plane.directory().join("bin/kubectl");
        write(&kubectl, KUBECTL);
        fs::set_permissions(kubectl, fs::Permissions::from_mode(0o755)).unwrap();
        std::os::unix::fs::symlink(Path::new(REPOSITORY).join("dist"), plane.directory().join("dist")).unwrap();
        // The API server needs some key to sign tokens with.
        run(&mut plane.shell("synod certs init signing --nodes 1=localhost:1"));

        plane.spawn(SERVERS[0]);
        plane.spawn(SERVERS[1]);
        let certificate = plane.directory().join("apiserver/apiserver.crt");
        wait_until("the API server has a certificate", || certificate.metadata().is_ok_and(|file| file.len() > 0));
        plane.spawn("kubectl proxy");
        plane.wait_for("/readyz");
        plane.spawn(SERVERS[2]);
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        plane.call("POST", "/api/v1/namespaces", &json!({"metadata": {"name": NAMESPACE, "labels": labels}}));
        plane.wait_for(&format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default"));
        plane
    }

    fn wait_for(&mut self, path: &str) {
        wait_until(&format!("the API server has {path}"), || {
            for server in &mut self.servers {
                assert_eq!(server.0.try_wait().unwrap(), None, "a server has exited");
            }
            self.request("GET", path, &Value::Null).0 == 200
        });
    }

    fn spawn(&mut self, line: &str) {
        let log = self.servers.len();
        let server = Process::spawn(&mut self.shell(&format!("exec {line} >server-{log}.log 2>&1")));
        self.servers.push(server);
    }

    /// The working directory of [`ControlPlane::shell`].
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The shell script that runs its arguments in this pod. It exists while the pod runs.
    pub(crate) fn exec_script(&self, pod: &str) -> PathBuf {
        self.directory().join("exec").join(pod)
    }

    /// An administrator's shell, with `kubectl`, `helm`, `synod` and `dist/`.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut command = self.host.command("sh");
        command.args(["-ec", script]).current_dir(self.directory()).env_clear();
        let own = self.directory().display();
        let inherited = env::var("PATH").unwrap();
        command.env("PATH", format!("{own}/bin:{}:{inherited}", programs().display()));
        command.env("HOME", self.directory()).env("KUBECONFIG", "kubeconfig");
        command
    }

    /// The HTTP status, or 0, and the response.
    pub(crate) fn request(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let proxy = Server { from: &self.host, address: PROXY.parse().unwrap(), timeout: Duration::from_secs(60) };
        let (status, response) = proxy.request(method, path, body);
        (status, serde_json::from_str(&response).unwrap_or_default())
    }

    /// A request that must succeed.
    pub(crate) fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let (status, response) = self.request(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {response}");
        response
    }

    /// An object or list in [`NAMESPACE`]. `group` is `api/v1`, `apis/apps/v1` or the like.
    pub(crate) fn get(&self, group: &str, resource: &str) -> Value {
        self.call("GET", &format!("/{group}/namespaces/{NAMESPACE}/{resource}"), &Value::Null)
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for index in 0..self.servers.len() {
            let log = fs::read_to_string(self.directory().join(format!("server-{index}.log"))).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- server {index}\n{}", lines[lines.len().saturating_sub(8)..].join("\n"));
        }
    }
}
