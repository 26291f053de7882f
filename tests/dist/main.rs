//! The files in `dist/`, with the tools that read them: buildah, dpkg, Compose, Helm and a Kubernetes control plane.
//!
//! `make test-dist` runs this, as root. The package runs on booted machines with systemd. There is no container engine or
//! kubelet: those tests start each program in namespaces, with the command, variables, user and mounts that the files give
//! it. `BUILT` may name a directory with other builds of `synod` and `synodd`.

mod archive;
mod chart;
mod compose;
mod container;
mod control_plane;
mod deb;
mod engine;
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest")]
#[path = "../support/hosts.rs"]
mod hosts;
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest")]
#[path = "../support/http.rs"]
mod http;
mod image;
mod kubelet;
mod machine;
mod notices;
mod procedure;
#[path = "../support/process.rs"]
mod process;
mod release;
mod server;
mod systemd;
mod tools;
