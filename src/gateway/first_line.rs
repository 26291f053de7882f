//! Detects by the first line of a connection that the client speaks another protocol.
//!
//! A web page can make a browser connect to any port of its machine and send text, part of which the page chooses. So
//! the first line decides for the whole connection (`first-line-decides`): unless it may be a command, no later line runs
//! as one. The first line of a browser is an HTTP request, which ends with the HTTP version, or it begins with bytes
//! that begin no command (TLS, STUN).

/// How many bytes of another protocol's first line are awaited.
const FOREIGN_LINE_BYTES_MAX: usize = 4 * 1024;
/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The protocol of a client that connected to the wrong port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// A TLS handshake.
    Tls,
    /// An HTTP request.
    Http {
        /// Whether the method is HEAD, whose response has no body.
        is_head: bool,
    },
    /// A command of a Redis client.
    Redis,
    /// Anything else that cannot be a command.
    Other,
}

/// Whether a connection to the binary port begins with another protocol: no frame has such first bytes.
pub fn is_no_frame(first: &[u8]) -> bool {
    is_tls(first) || synod_proto::wire::frame::looks_like_text(first)
}

/// The protocol of such a connection. `None`: the rest of its first line will show whether it is HTTP.
pub fn foreign_on_binary_port(input: &[u8], has_ended: bool) -> Option<Foreign> {
    let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_whole = line.len() < input.len() || line.len() > FOREIGN_LINE_BYTES_MAX || has_ended;
    (is_whole || is_tls(line)).then(|| foreign(line).unwrap_or(Foreign::Other))
}

/// Whether a connection begins with the request for a channel, which the binary port serves too.
pub fn asks_for_channel(input: &[u8]) -> bool {
    input.starts_with(b"GET /v1/channel ")
}

/// Whether the first bytes begin a TLS handshake.
pub fn is_tls(first: &[u8]) -> bool {
    first.first() == Some(&TLS_HANDSHAKE)
}

/// Whether the first bytes begin a Redis command, which is an array: `*2\r\n`.
pub(crate) fn is_redis(first: &[u8]) -> bool {
    matches!(first, [b'*', b'0'..=b'9', ..])
}

/// The protocol of `line`, the first line of a connection. `None`: the line may be a command, or is blank.
pub(crate) fn foreign(line: &[u8]) -> Option<Foreign> {
    if is_tls(line) {
        return Some(Foreign::Tls);
    }

    let line = line.trim_ascii();
    if line.ends_with(b"HTTP/1.1") || line.ends_with(b"HTTP/1.0") {
        let is_head = line.starts_with(b"HEAD ");
        return Some(Foreign::Http { is_head });
    }
    if is_redis(line) {
        return Some(Foreign::Redis);
    }

    let is_header = line.split(|byte| *byte == b' ').next().is_some_and(|word| word.ends_with(b":"));
    (is_header || !may_begin_command(line)).then_some(Foreign::Other)
}

/// Like [`foreign`], for the beginning of a first line. Also `None` while only the rest of the line can decide.
pub(crate) fn foreign_beginning(part: &[u8]) -> Option<Foreign> {
    if is_tls(part) {
        return Some(Foreign::Tls);
    }

    let line = part.trim_ascii_start();
    if may_begin_command(line) || part == b"*" {
        return None;
    }
    if is_redis(line) {
        return Some(Foreign::Redis);
    }

    // A line that begins with a capital letter may be an HTTP request. Wait for its end, or until it is too long to
    // wait for.
    if !line.first().is_some_and(u8::is_ascii_uppercase) {
        return Some(Foreign::Other);
    }
    let is_head = line.starts_with(b"HEAD ");
    (part.len() > FOREIGN_LINE_BYTES_MAX).then_some(Foreign::Http { is_head })
}

/// Commands are words in lower case, and may be quoted as in a shell. `#` begins a comment.
fn may_begin_command(line: &[u8]) -> bool {
    let first = line.first();
    first.is_none_or(|byte| byte.is_ascii_lowercase() || matches!(byte, b'#' | b'"' | b'\'' | b'\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_line_is_a_command_or_the_connection_is_none_of_ours() {
        let http = Some(Foreign::Http { is_head: false });
        for (line, expected) in [
            ("status", None),
            ("  json status\r", None),
            ("\"put\" k v", None),
            ("# a comment", None),
            ("", None),
            ("\r", None),
            ("POST / HTTP/1.1\r", http),
            ("GET /?a=put+k+v HTTP/1.0", http),
            // A web page may choose the method.
            ("put /k HTTP/1.1\r", http),
            ("# / HTTP/1.1\r", http),
            ("HEAD / HTTP/1.1\r", Some(Foreign::Http { is_head: true })),
            ("PRI * HTTP/2.0\r", Some(Foreign::Other)),
            ("Host: 127.0.0.1", Some(Foreign::Other)),
            ("host: 127.0.0.1", Some(Foreign::Other)),
            ("{\"put\": 1}", Some(Foreign::Other)),
            ("*1\r", Some(Foreign::Redis)),
            ("\x16\x03\x01", Some(Foreign::Tls)),
            // TURN, which WebRTC uses.
            ("\0\x03\0\x08", Some(Foreign::Other)),
        ] {
            assert_eq!(foreign(line.as_bytes()), expected, "{line:?}");
        }
    }

    #[test]
    fn the_beginning_of_a_line_decides_as_soon_as_it_can() {
        for part in ["", "p", "POST /long", " ", "\n", "*"] {
            assert_eq!(foreign_beginning(part.as_bytes()), None, "{part:?}");
        }
        assert_eq!(foreign_beginning(b"\x16"), Some(Foreign::Tls));
        assert_eq!(foreign_beginning(b"\0\x03"), Some(Foreign::Other));
        assert_eq!(foreign_beginning(b"*2"), Some(Foreign::Redis));
        let endless = [b"GET /", &[b'a'; FOREIGN_LINE_BYTES_MAX][..]].concat();
        assert_eq!(foreign_beginning(&endless), Some(Foreign::Http { is_head: false }));
    }
}
