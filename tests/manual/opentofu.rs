//! Runs the recipe for Terraform's state with the real OpenTofu, as a user who is no admin.
//!
//! The resource `terraform_data` is built in, so OpenTofu downloads no provider, and connects only to the cluster.

use super::recipes::files;
use crate::support::process::Process;
use crate::support::run::{Run, with_path};
use crate::support::secured::Secured;
use std::ffi::OsString;
use std::fs;
use std::process::{Command, Stdio};

const USER: &str = "infra write=state/ write=lock/state/ write=lock-queue/state/";
/// Creating a resource lasts until the file `go` exists.
const MAIN: &str = r#"
variable "servers" { type = number }
resource "terraform_data" "server" {
  count = var.servers
  provisioner "local-exec" {
    command = "touch creating; for i in $(seq 600); do [ -e go ] && exit; sleep 0.1; done; false"
  }
}
"#;

/// A cluster, and a directory with the recipe's files.
struct Project {
    secured: Secured,
    directory: tempfile::TempDir,
    variables: Vec<(OsString, OsString)>,
    /// The node whose HTTP API the backend uses.
    node: u16,
}

impl Project {
    fn new() -> Project {
        let secured = Secured::start(3, &[USER], &[]);
        let signed_in = secured.synod("infra", "status");
        let variables = signed_in.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into())));
        let variables: Vec<(OsString, OsString)> = variables.collect();
        let (_, secret) = variables.iter().find(|(name, _)| name == "SYNOD_SECRET").expect("the user has a secret");

        let directory = tempfile::tempdir().expect("a directory");
        let mut files = files();
        files.insert("secret.hcl".into(), files["secret.hcl"].replace("SECRET", &secret.to_string_lossy()));
        files.insert("main.tf".into(), MAIN.into());
        for (name, code) in files {
            fs::write(directory.path().join(name), code).expect("written");
        }
        Project { secured, directory, variables, node: 1 }
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = with_path("sh");
        shell.args(["-c", &format!("exec {line}")]).current_dir(self.directory.path()).stdin(Stdio::null());
        shell.envs(self.variables.iter().cloned()).env("HOME", self.directory.path());
        shell.env("SYNOD_URLS", format!("https://{}", self.secured.cluster.api_address(self.node)));
        shell.env("CHECKPOINT_DISABLE", "1").env("no_proxy", "*");
        shell
    }

    fn servers(&self) -> usize {
        self.shell("sh tofu.sh state list").run().ok().stdout.lines().count()
    }

    /// Applies the configuration, and kills a node while a server is being created. Returns whether the run succeeded.
    fn apply_through_kill(&mut self, servers: usize, victim: u16) -> bool {
        let mut apply = self.shell(&format!("sh tofu.sh apply -auto-approve -var servers={servers}"));
        let mut apply = Process::spawn(&mut apply);
        let creating = self.directory.path().join("creating");
        self.secured.cluster.wait_for("OpenTofu creates a server", |_| creating.exists());
        assert_eq!(self.shell("synod lock state/prod --wait 0s -- true").run().code, Some(1), "the run has the lock");

        assert!(self.secured.cluster.kill_node(victim), "the node runs");
        fs::write(self.directory.path().join("go"), "").expect("written");
        apply.0.wait().expect("it ends").success()
    }
}

#[test]
#[ignore = "needs OpenTofu: make test-opentofu"]
fn state_outlasts_the_leader_and_can_be_rewound() {
    let mut project = Project::new();
    let leader = project.secured.cluster.wait_for_leader();
    project.node = leader % 3 + 1;
    project.shell("sh tofu.sh init").run().reports(1, "requires auth");
    project.shell("sh tofu.sh init -reconfigure -backend-config=secret.hcl").run().ok();

    assert!(project.apply_through_kill(2, leader));
    assert_eq!(project.servers(), 2);

    let history = project.shell("synod history state/prod --long | cut -f 1-4").run().ok().stdout;
    let last = Vec::from_iter(history.lines().last().expect("the state was written").split('\t'));
    assert_eq!(last[2..], ["infra", "put"], "{history}");
    project.shell("sh tofu.sh state rm terraform_data.server").run().ok();
    assert_eq!(project.servers(), 0);

    project.shell(&format!("sh rewind.sh {}", last[0])).run().ok();
    project.shell("sh tofu.sh plan -detailed-exitcode -var servers=2").run().shows(0, "No changes");
}

#[test]
#[ignore = "needs OpenTofu: make test-opentofu"]
fn run_that_has_lost_its_lock_writes_no_state() {
    let mut project = Project::new();
    project.shell("sh tofu.sh init -backend-config=secret.hcl").run().ok();
    let mut apply = Process::spawn(&mut project.shell("sh tofu.sh apply -auto-approve -var servers=1"));
    let creating = project.directory.path().join("creating");
    project.secured.cluster.wait_for("OpenTofu creates a server", |_| creating.exists());

    // `synod lock` stops the run, which then tries to save its state.
    project.shell("synod del lock/state/prod").run().ok();
    assert!(!apply.0.wait().expect("it ends").success());
    assert_eq!(project.shell("synod list state/ --count").run().ok().stdout, "0\n");
    assert!(project.directory.path().join("errored.tfstate").exists());
}

#[test]
#[ignore = "needs OpenTofu: make test-opentofu"]
fn saved_plan_is_applied_under_a_later_token() {
    let project = Project::new();
    fs::write(project.directory.path().join("go"), "").expect("written");
    project.shell("sh tofu.sh init -backend-config=secret.hcl").run().ok();
    project.shell("sh tofu.sh plan -out saved -var servers=1").run().ok();
    project.shell("sh tofu.sh apply saved").run().ok();
    assert_eq!(project.servers(), 1);
}

#[test]
#[ignore = "needs OpenTofu: make test-opentofu"]
fn state_is_pushed_after_its_node_has_failed() {
    let mut project = Project::new();
    project.node = project.secured.cluster.wait_for_leader();
    project.shell("sh tofu.sh init -backend-config=secret.hcl").run().ok();
    assert!(!project.apply_through_kill(1, project.node));

    project.node = project.node % 3 + 1;
    project.shell("sh tofu.sh state push errored.tfstate").run().ok();
    assert_eq!(project.servers(), 1);
}
