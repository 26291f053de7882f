//! `synod cluster --run FILE`: runs a script against a temporary local cluster, whose nodes the script may kill and
//! start.

use super::{Global, exit, load};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;
use synod_client::ReadsFrom;
use synod_lab::cluster::LocalCluster;
use synod_lab::cluster::local::ClusterError;
use synod_lab::cluster::run::{ClusterArgs, LEADER_TIMEOUT, LogPrinter, options};
use synod_node::console::print_error;
use synod_paxos::NodeId;
use synod_workload::runner::NodeControl;

/// The nodes of a local cluster, as a script controls them.
struct Processes {
    cluster: LocalCluster,
    log: LogPrinter,
}

impl Processes {
    fn check(&self, node: NodeId) -> Result<u16, String> {
        match self.cluster.ids().contains(&node.0) {
            true => Ok(node.0),
            false => Err(format!("there is no node {}", node.0)),
        }
    }
}

impl NodeControl for Processes {
    fn kill(&mut self, node: NodeId) -> Result<(), String> {
        let id = self.check(node)?;
        match self.cluster.kill_node(id) {
            true => Ok(()),
            false => Err(format!("node {id} is not running")),
        }
    }

    fn start(&mut self, node: NodeId) -> Result<(), String> {
        let id = self.check(node)?;
        if self.cluster.is_running(id) {
            return Err(format!("node {id} runs"));
        }
        self.cluster.start_node(id).map_err(|error| format!("node {id} cannot be started: {error}"))
    }

    fn poll(&mut self) -> Result<(), String> {
        let log = &mut self.log;
        let ended = self.cluster.pump(Duration::ZERO, |id, line| log.print(id, line));
        for (id, status) in ended.map_err(|error| error.to_string())? {
            // The script may have crashed it with a fault: the other nodes continue.
            log.print(id, &format!("ended: {status}"));
        }
        Ok(())
    }
}

/// Starts the cluster, runs the script, stops the cluster; returns the exit code of the script.
pub(super) fn run(global: &Global, args: &ClusterArgs, file: &Path) -> io::Result<u8> {
    let program = match load::read(file, &BTreeMap::new()) {
        Ok(program) => program,
        Err(words) => {
            print_error(&words);
            return Ok(exit::USAGE);
        }
    };
    let mut log = LogPrinter::default();
    let started = options(args).and_then(LocalCluster::start).and_then(|mut cluster| {
        cluster.wait_for_leader(LEADER_TIMEOUT, |id, line| log.print(id, line))?;
        Ok(cluster)
    });
    let cluster = match started {
        Ok(cluster) => cluster,
        Err(error) => {
            print_error(&error.to_string());
            return Ok(match error {
                ClusterError::PortTaken { .. } | ClusterError::CannotRun { .. } | ClusterError::Certificates(_) => {
                    exit::USAGE
                }
                ClusterError::Interrupted => exit::INTERRUPTED,
                ClusterError::Ended { .. } | ClusterError::NoLeader | ClusterError::Io(_) => exit::UNREACHABLE,
            });
        }
    };
    let mut global = global.clone();
    global.endpoints = cluster.endpoints().split(',').map(str::to_owned).collect();
    global.tls = cluster.security()?.into();
    let mut processes = Processes { cluster, log };
    let flags = load::RunFlags {
        reads_from: ReadsFrom::Leader,
        seed: args.seed,
        history: args.history.clone(),
        check: args.check,
        check_time: args.check_time,
        series: false,
        histogram: false,
    };
    let code = load::run_program(&global, program, &flags, Some(&mut processes));
    let Processes { cluster, log } = &mut processes;
    if let Err(error) = cluster.stop(|| false, |id, line| log.print(id, line)) {
        print_error(&format!("the nodes cannot be stopped: {error}"));
    }
    code
}
