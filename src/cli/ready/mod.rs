//! `synod ready`: asks one node for `/readyz` or `/livez`. These are the health checks of the container image, which has
//! no `curl`. Not here: the check of the whole cluster before a restart (`all.rs`).

mod all;
mod node;

use super::global::parse_endpoint;
use super::{Global, exit};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;
use synod_command::console::{print_error, report};
use synod_node::environment;
use synod_paxos::NodeId;

/// A node's response has a few headers and one line.
const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// Check whether one node can serve requests; if not, print the reason and exit with 1
///
/// This requests /readyz, so it needs no certificate and no user. If you give --endpoints instead of HOST:PORT, it asks
/// at that client port, with the usual TLS flags. Of several endpoints, one must be ready. SYNOD_ENDPOINTS counts only
/// with --all.
#[derive(Args, Clone, Debug)]
#[command(mut_args(environment::clean))]
pub struct ReadyArgs {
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

/// Runs the command and returns the exit code.
pub fn run(global: &Global, args: &ReadyArgs) -> u8 {
    let nodes = |ids: &[u16]| Vec::from_iter(ids.iter().copied().map(NodeId));
    let checked = if args.all {
        all::wait(global, &nodes(&args.except), &nodes(&args.require))
    } else if args.asks_endpoints {
        node::check_endpoints(global, if args.live { "alive" } else { "ready" })
    } else {
        Ok(check_one(global, &args.address, if args.live { "/livez" } else { "/readyz" }))
    };
    checked.unwrap_or_else(|error| {
        print_error(&error.to_string());
        exit::of_error(&error)
    })
}

fn check_one(global: &Global, address: &str, path: &str) -> u8 {
    let stream = match connect(address, global.timeout) {
        Ok(stream) => stream,
        Err(error) => {
            print_error(&format!("{address}: {error}"));
            return exit::UNREACHABLE;
        }
    };
    let mut response = Vec::new();
    let ended = request(stream, path, global.timeout, &mut response);
    match (parse(&String::from_utf8_lossy(&response)), ended) {
        (Some((code, reason)), _) => {
            report(format!("{reason}\n").as_bytes());
            code
        }
        (None, Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {
            print_error(&format!("{address} did not answer within {:?}", global.timeout));
            exit::UNREACHABLE
        }
        (None, _) => {
            print_error(&format!(
                "{address} does not serve {path}: give a node's --http-listen address or its debug port"
            ));
            exit::PROTOCOL
        }
    }
}

/// Connects to the first address of the name that accepts. A wildcard address, as in `--http-listen`, means this machine.
fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = Err(io::ErrorKind::NotFound.into());
    for mut remote in address.to_socket_addrs()? {
        if remote.ip().is_unspecified() {
            remote.set_ip(match remote {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        last = last.or_else(|_: io::Error| TcpStream::connect_timeout(&remote, timeout));
    }
    last
}

/// HTTP/1.0 needs no `Host`, so this works under any name of the node.
fn request(mut stream: TcpStream, path: &str, timeout: Duration, response: &mut Vec<u8>) -> io::Result<()> {
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.take(RESPONSE_BYTES_MAX).read_to_end(response).map(drop)
}

/// The exit code and the reason. `None`: this is not a node's response.
fn parse(response: &str) -> Option<(u8, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let reason = body.lines().next()?.replace(char::is_control, " ");
    match head.strip_prefix("HTTP/")?.split(' ').nth(1)? {
        "200" if reason.starts_with("ok: ") => Some((exit::DONE, reason)),
        "503" => Some((exit::NO, format!("not ready: {reason}"))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_nodes_response_counts_as_ready() {
        let code = |response: &str| parse(response).map(|(code, _)| code);
        assert_eq!(code("HTTP/1.1 200 OK\r\n\r\nok: it leads\n"), Some(exit::DONE));
        assert_eq!(code("HTTP/1.1 503 Unavailable\r\n\r\nno leader\n"), Some(exit::NO));
        for other in ["", "HTTP/1.1 200 OK\r\n\r\n<html>", "HTTP/1.1 404 Not Found\r\n\r\nok: x"] {
            assert_eq!(code(other), None, "{other:?}");
        }
    }
}
