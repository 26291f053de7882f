//! `synod cluster`: a local cluster, which can run a `script`, a shell command (`exec`), or both.
//!
//! Not here: the nodes' processes, the cluster that runs until Ctrl-C, and `--torture` ([`synod_lab::cluster`]).

mod exec;
mod script;

use super::mistakes::CLUSTER_TIP;
use super::{CliError, CliResult, Global, load};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use std::collections::BTreeMap;
use synod_command::render::quote;
use synod_lab::cluster::run::{self, ClusterArgs};
use synod_lab::cluster::temporary::{Directory, Reservation, stop_when_abandoned};

/// Run a local cluster: until Ctrl-C, or for a command or script
///
/// The command of --exec runs in /bin/sh, without the secrets and certificates of your other clusters. If the cluster
/// does not start, the command does not run, and the exit code is not 0.
///
/// With --run and --exec, the exit code is normally the command's. If the script fails, it is the script's, and the
/// command gets SIGTERM, and SIGKILL after 10 s. If the command ends first, the rest of the script is skipped, unless
/// the command has succeeded and the script has an `expect`. A --check that fails or is undecided also fails the run.
// `ClusterArgs` is released with all its fields, so new flags go here.
#[derive(Args, Clone, Debug)]
pub(super) struct ClusterCommand {
    /// Start an empty cluster on free ports, and delete its data at the end
    #[arg(long, conflicts_with_all = ["data_dir", "torture"])]
    temporary: bool,
    /// Run this shell command once all nodes are ready, and exit with its code. It gets SYNOD_ENDPOINTS, SYNOD_URLS and
    /// REDIS_URL. With --run, the script runs at the same time
    #[arg(long, value_name = "COMMAND", conflicts_with = "torture", value_parser = NonEmptyStringValueParser::new())]
    exec: Option<String>,
    #[command(flatten)]
    args: ClusterArgs,
    /// Whether `--base-port` is on the command line. A temporary cluster ignores the flag's variable.
    #[arg(skip)]
    pub(super) has_port_flag: bool,
}

impl ClusterCommand {
    /// Whether standard output gets the statistics of a script.
    pub(super) fn prints_statistics(&self) -> bool {
        self.args.run.is_some() && self.exec.is_none()
    }
}

pub(super) fn execute(global: &Global, command: &ClusterCommand) -> CliResult {
    let mut args = command.args.clone();
    if let Some(word) = args.flags.first().filter(|word| !word.starts_with("--")) {
        return Err(CliError::usage(format!("{} is not a flag of the nodes: {CLUSTER_TIP}", quote(word.as_bytes()))));
    }
    let program = args.run.as_deref().map(|file| load::read(file, &BTreeMap::new())).transpose()?;

    let needs_free_ports = command.temporary && !command.has_port_flag;
    let ports = needs_free_ports.then(|| Reservation::new(args.nodes)).transpose()?;
    if let Some(ports) = &ports {
        args.base_port = ports.base_port;
    }
    let directory = command.temporary.then(Directory::create).transpose()?;
    if let Some(directory) = &directory {
        args.data_dir = Some(directory.path().into());
        stop_when_abandoned()?;
    }

    match (&command.exec, program) {
        (Some(line), program) => exec::run(global, &args, line, program, command.temporary),
        (None, Some(program)) => script::run(global, &args, program, command.temporary),
        (None, None) if command.temporary => Ok(run::run_temporary(&args).into()),
        (None, None) => Ok(run::run(&args).into()),
    }
}
