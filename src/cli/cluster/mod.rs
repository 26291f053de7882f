//! `synod cluster`: a local cluster, which can run a `script`, a shell command (`exec`), or both.
//!
//! Not here: the nodes' processes, the cluster that runs until Ctrl-C, and `--torture` ([`synod_cluster`]).

mod exec;
mod script;

use super::mistakes::CLUSTER_TIP;
use super::{CliError, CliResult, Global, load};
use std::collections::BTreeMap;
use synod_cluster::run::{self, ClusterArgs};
use synod_cluster::temporary::{Directory, Reservation, stop_when_abandoned};
use synod_command::render::quote;

pub(super) fn execute(global: &Global, args: &ClusterArgs) -> CliResult {
    let mut args = args.clone();
    if let Some(word) = args.flags.first().filter(|word| !word.starts_with("--")) {
        return Err(CliError::usage(format!("{} is not a flag of the nodes: {CLUSTER_TIP}", quote(word.as_bytes()))));
    }
    let program = args.run.as_deref().map(|file| load::read(file, &BTreeMap::new())).transpose()?;

    let needs_free_ports = args.temporary && !args.has_port_flag;
    let ports = needs_free_ports.then(|| Reservation::new(args.nodes)).transpose()?;
    if let Some(ports) = &ports {
        args.base_port = ports.base_port;
    }
    let directory = args.temporary.then(Directory::create).transpose()?;
    if let Some(directory) = &directory {
        args.data_dir = Some(directory.path().into());
        stop_when_abandoned()?;
    }

    match (&args.exec, program) {
        (Some(line), program) => exec::run(global, &args, line, program),
        (None, Some(program)) => script::run(global, &args, program),
        (None, None) => Ok(run::run(&args).into()),
    }
}
