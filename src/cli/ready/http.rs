//! Asks a node for `/readyz` or `/livez`, which need no certificate and no user.

use crate::{CliError, CliResult, Exit, Global};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;
use synod_client::probe::DEBUG_PORT_OFFSET;
use synod_command::console::{print_error, report};

/// A node's response has a few headers and one line.
const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// Asks the default debug port of the node with this client address. Returns the exit code if a node answers there.
pub(super) fn check_debug_port(global: &Global, endpoint: &str, path: &str) -> Option<Exit> {
    let mut address = endpoint.to_socket_addrs().ok()?.next()?;
    address.set_port(address.port().checked_add(DEBUG_PORT_OFFSET)?);
    // The default debug port listens only on loopback, whichever address of this machine the node has.
    if UdpSocket::bind((address.ip(), 0)).is_ok() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    print_error(&format!("asking the debug port {address} instead"));
    let code = check(global, &address.to_string(), path).unwrap_or_else(CliError::report);
    Some(code).filter(|code| matches!(*code, Exit::Done | Exit::No))
}

/// Requests `path` from the node at `address`, prints its answer, and returns the exit code.
pub(super) fn check(global: &Global, address: &str, path: &str) -> CliResult {
    let stream = connect(address, global.timeout)
        .map_err(|error| CliError::new(Exit::Unreachable, format!("{address}: {error}")))?;
    let mut response = Vec::new();
    let ended = request(stream, path, global.timeout, &mut response);

    match (parse(&String::from_utf8_lossy(&response)), ended) {
        (Some((code, reason)), _) => {
            report(format!("{reason}\n").as_bytes());
            Ok(code)
        }
        (None, Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(CliError::new(Exit::Unreachable, format!("{address} did not answer within {:?}", global.timeout)))
        }
        (None, _) => Err(CliError::new(
            Exit::Protocol,
            format!("{address} does not serve {path}: give a node's --http-listen address or its debug port"),
        )),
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
fn parse(response: &str) -> Option<(Exit, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let reason = body.lines().next()?.replace(char::is_control, " ");
    match head.strip_prefix("HTTP/")?.split(' ').nth(1)? {
        "200" if reason.starts_with("ok: ") => Some((Exit::Done, reason)),
        "503" => Some((Exit::No, format!("not ready: {reason}"))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_nodes_response_counts_as_ready() {
        let code = |response: &str| parse(response).map(|(code, _)| code);
        assert_eq!(code("HTTP/1.1 200 OK\r\n\r\nok: it leads\n"), Some(Exit::Done));
        assert_eq!(code("HTTP/1.1 503 Unavailable\r\n\r\nno leader\n"), Some(Exit::No));
        for other in ["", "HTTP/1.1 200 OK\r\n\r\n<html>", "HTTP/1.1 404 Not Found\r\n\r\nok: x"] {
            assert_eq!(code(other), None, "{other:?}");
        }
    }
}
