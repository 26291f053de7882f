//! `synod cluster --run FILE`: runs a script against a local cluster, whose nodes the script may kill and start.

use crate::{CliError, CliResult, Exit, Global, load};
use std::io;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use synod_client::ReadsFrom;
use synod_cluster::LocalCluster;
use synod_cluster::run::{ClusterArgs, LogPrinter, options, report, wait_quietly};
use synod_command::console::print_error;
use synod_paxos::NodeId;
use synod_workload::runner::NodeControl;
use synod_workload::script::Program;

/// The nodes of a local cluster, as a script controls them.
pub(super) struct Processes {
    pub(super) cluster: LocalCluster,
    pub(super) log: LogPrinter,
}

impl Processes {
    /// Runs a script, and returns its exit code. `stop`: as for [`load::run_program`].
    pub(super) fn run_script(
        &mut self,
        global: &Global,
        args: &ClusterArgs,
        program: Program,
        stop: Option<&AtomicBool>,
    ) -> io::Result<Exit> {
        let mut global = global.clone();
        global.endpoints = self.cluster.endpoints().split(',').map(str::to_owned).collect();
        global.tls = self.cluster.security()?.into();

        let flags = load::RunFlags {
            reads_from: ReadsFrom::Leader,
            seed: args.seed,
            history: args.history.clone(),
            check: args.check,
            check_time: args.check_time,
            series: false,
            histogram: false,
        };
        load::run_program(&global, program, &flags, Some(self), stop).or_else(CliError::report_unless_io)
    }

    /// Waits at most `wait` for log lines, and prints them.
    pub(super) fn pump(&mut self, wait: Duration) -> io::Result<()> {
        for (id, status) in self.cluster.pump(wait, |id, line| self.log.print(id, line))? {
            // A fault may have crashed it: the other nodes continue.
            self.log.print(id, &format!("ended: {status}"));
        }
        Ok(())
    }

    /// Stops the nodes. Their routine lines would push the results off the screen.
    pub(super) fn stop(mut self) {
        if let Err(error) = self.cluster.stop(|| false, |id, line| LogPrinter::quiet().print(id, line)) {
            print_error(&format!("the nodes cannot be stopped: {error}"));
        }
    }

    fn check(&self, node: NodeId) -> Result<u16, String> {
        if self.cluster.ids().contains(&node.0) {
            Ok(node.0)
        } else {
            Err(format!("there is no node {}", node.0))
        }
    }
}

impl NodeControl for Processes {
    fn kill(&mut self, node: NodeId) -> Result<(), String> {
        let id = self.check(node)?;
        if self.cluster.kill_node(id) {
            Ok(())
        } else {
            Err(format!("node {id} is not running"))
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
        self.pump(Duration::ZERO).map_err(|error| error.to_string())
    }
}

/// Starts the cluster, runs the script, stops the cluster; returns the exit code of the script.
pub(super) fn run(global: &Global, args: &ClusterArgs, program: Program) -> CliResult {
    let start = if args.temporary { LocalCluster::start_fixture } else { LocalCluster::start };
    let started = options(args).and_then(start).and_then(|mut cluster| {
        cluster.set_temporary(args.temporary);
        wait_quietly(&mut cluster, args.temporary, || false)?;
        Ok(cluster)
    });
    let mut processes = match started {
        Ok(cluster) => Processes { cluster, log: LogPrinter::default() },
        Err(error) => return Ok(report(&error).into()),
    };

    let code = processes.run_script(global, args, program, None);
    processes.stop();
    Ok(code?)
}
