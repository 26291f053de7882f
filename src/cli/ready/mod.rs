//! `synod ready`: the health check of the container image, which has no `curl`, and the check of the whole cluster
//! before a restart.

mod all;
mod http;
mod node;

use super::global::parse_endpoint;
use super::{CliResult, Global};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use synod_node::environment;
use synod_paxos::NodeId;

/// Check whether one node can serve requests; if not, print the reason and exit with 1
///
/// This requests /readyz, so it needs no certificate and no user. If you give --endpoints instead of HOST:PORT, it asks
/// at that client port, with the usual TLS flags, and at the node's default debug port if it is refused. Of several
/// endpoints, one must be ready. SYNOD_ENDPOINTS counts only with --all.
#[derive(Args, Clone, Debug)]
#[command(mut_args(environment::clean))]
pub(super) struct ReadyArgs {
    /// The node's --http-listen address, or its debug port on this machine
    #[arg(env = "SYNOD_HTTP_LISTEN", value_name = "HOST:PORT", default_value = "127.0.0.1:7101", value_parser = parse_endpoint)]
    address: String,
    /// Request /livez instead: only check that the node runs, whatever its peers do
    #[arg(long)]
    live: bool,
    /// Instead, wait up to --timeout until every voter of the cluster at --endpoints is ready, and every read replica
    /// that answers. This takes the usual TLS flags, and the admin right
    #[arg(long, conflicts_with = "live")]
    all: bool,
    /// With --all, leave out these members, such as the one that you are about to restart, and all read replicas. Also
    /// waits while writes depend on those members, because another voter is below its --disk-reserve
    #[arg(long, requires = "all", value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    except: Vec<u16>,
    /// With --all, wait for these members even if they are silent read replicas, such as one that you have restarted
    #[arg(long, requires = "all", value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    require: Vec<u16>,
    /// Whether `--endpoints` names the node to ask.
    #[arg(skip)]
    asks_endpoints: bool,
}

impl ReadyArgs {
    /// Only the flag `--endpoints` names a node. A container's health check inherits the variable, which lists the cluster.
    pub(super) fn choose_node(&mut self, matches: &ArgMatches) {
        let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        self.asks_endpoints = is_given("endpoints") && !is_given("address");
    }
}

pub(super) fn execute(global: &Global, args: &ReadyArgs) -> CliResult {
    let nodes = |ids: &[u16]| Vec::from_iter(ids.iter().copied().map(NodeId));
    let (property, path) = if args.live { ("alive", "/livez") } else { ("ready", "/readyz") };
    if args.all {
        all::wait(global, &nodes(&args.except), &nodes(&args.require))
    } else if args.asks_endpoints {
        node::check_endpoints(global, property, path)
    } else {
        http::check(global, &args.address, path)
    }
}
