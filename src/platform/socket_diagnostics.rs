//! Asks Linux about one TCP connection, through `sock_diag(7)`, as `ss` does. `TCP_INFO` has the same figures, but
//! needs unsafe code.

#![expect(clippy::host_endian_bytes, reason = "netlink uses the byte order of the machine")]

use crate::SendQueue;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_msg`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;
const ANSWER_BYTES: usize = 72;
/// The offsets of `nlmsg_type` in the header, and of `idiag_state`, `idiag_retrans` and `idiag_wqueue` in the answer.
const TYPE_AT: usize = 4;
const STATE_AT: usize = 1;
const RETRANS_AT: usize = 3;
const WQUEUE_AT: usize = 60;

/// The send queue of the TCP connection between two addresses. It takes one lookup in the kernel, and never blocks.
/// `None`: the connection has ended, or the system does not tell, as in some sandboxes.
pub fn send_queue(local: SocketAddr, remote: SocketAddr) -> Option<SendQueue> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG)).ok()?;
    send(&kernel, &request(local, remote), SendFlags::empty()).ok()?;

    // The kernel answers within the call that sends. The optional attributes after the answer are cut off.
    let mut message = [0; HEADER_BYTES + ANSWER_BYTES];
    let (length, _) = recv(&kernel, &mut message, RecvFlags::empty()).ok()?;
    let (header, answer) = message.split_at(HEADER_BYTES);
    let is_answer = length == message.len() && header[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());

    // If the connection has ended, the lookup finds the listener of its port.
    if !is_answer || answer[STATE_AT] == TCP_LISTEN {
        return None;
    }
    Some(SendQueue { bytes: u32::from_ne_bytes(*answer[WQUEUE_AT..].first_chunk()?), unanswered: answer[RETRANS_AT] })
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let (family, interface) = match remote {
        SocketAddr::V4(_) => (AddressFamily::INET, 0),
        SocketAddr::V6(remote) => (AddressFamily::INET6, remote.scope_id()),
    };

    let mut message = Vec::with_capacity(HEADER_BYTES + REQUEST_BYTES);
    message.extend(((HEADER_BYTES + REQUEST_BYTES) as u32).to_ne_bytes());
    message.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    message.extend(NLM_F_REQUEST.to_ne_bytes());
    message.extend([0; 8]); // no sequence number, and no port

    message.extend([family.as_raw() as u8, IPPROTO_TCP, 0, 0]);
    message.extend([0xff; 4]); // in any state
    message.extend(local.port().to_be_bytes());
    message.extend(remote.port().to_be_bytes());
    message.extend(padded(local.ip()));
    message.extend(padded(remote.ip()));
    message.extend(interface.to_ne_bytes());
    message.extend([0xff; 8]); // with any cookie
    message
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn send_queue_holds_what_the_receiver_has_no_space_for() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.1]:0"] {
            let Ok(listener) = TcpListener::bind(address) else {
                assert!(address.starts_with('['), "only IPv6 may be missing");
                continue;
            };
            let local = listener.local_addr().unwrap();
            let _receiver = TcpStream::connect(local).unwrap();
            let (mut sender, remote) = listener.accept().unwrap();
            assert_eq!(send_queue(local, remote), Some(SendQueue { bytes: 0, unanswered: 0 }), "{address}");

            sender.set_nonblocking(true).unwrap();
            while sender.write(&[0; 1 << 16]).is_ok() {}
            assert!(send_queue(local, remote).unwrap().bytes > 0, "{address}");
            assert_eq!(send_queue(local, SocketAddr::new(remote.ip(), 1)), None, "{address}");
        }
    }
}
