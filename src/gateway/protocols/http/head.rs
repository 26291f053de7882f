//! The heads of requests and responses, for every port that speaks HTTP.
//!
//! Not here: routes, bodies, and the status and text of a refusal. Each port has its own.

use crate::config::split_port;
use httparse::{Header, Request, Status};
use std::collections::BTreeSet;
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Longest request line with all headers, bytes. Browsers send the cookies of all programs on a host, whatever their port.
pub const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of headers of a request.
pub(crate) const HEADERS_MAX: usize = 100;
/// The memory into which [`Head::parse`] puts the headers.
pub(crate) const NO_HEADERS: [MaybeUninit<Header<'static>>; HEADERS_MAX] = [MaybeUninit::uninit(); HEADERS_MAX];
/// The `Content-Security-Policy` of everything but the web UI.
pub(crate) const NOTHING_RUNS: &str = "default-src 'none'; frame-ancestors 'none'";

/// The complete head of a request that is addressed to this node (`http-host-is-known`).
pub(crate) struct Head<'h, 'a> {
    /// The length of the head, with the blank line.
    pub(crate) bytes: usize,
    pub(crate) method: &'a str,
    pub(crate) target: Target<'a>,
    pub(crate) is_http_1_1: bool,
    pub(crate) headers: &'h [Header<'a>],
}

/// Why a head is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeadError {
    Syntax(httparse::Error),
    /// A header that may occur once is repeated, or is not UTF-8.
    Header,
    TooLarge,
    HostMissing,
    HostForeign,
    OriginForeign,
}

/// The head of a response.
pub(crate) struct ResponseHead<'a> {
    /// `200 OK` and the like.
    pub(crate) status: &'a str,
    /// Further headers, each with its line end.
    pub(crate) headers: &'a [&'a str],
    /// `None`: it has no body.
    pub(crate) content_type: Option<&'a str>,
    /// `None`: it has no body, or is a stream.
    pub(crate) content_length: Option<usize>,
    /// `Content-Security-Policy`.
    pub(crate) policy: &'a str,
    /// The connection closes after the response.
    pub(crate) is_last: bool,
}

/// The host names under which a node answers HTTP. IP addresses and `localhost` always count: no name server of a
/// stranger can give them another meaning.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    names: BTreeSet<String>,
    accepts_all: bool,
}

/// The target in a request line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    /// Host and port of the absolute form, which proxies may pass on. They take the place of `Host`.
    authority: Option<&'a str>,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
}

impl<'a> Target<'a> {
    pub(crate) fn of(target: &'a str) -> Target<'a> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if path.starts_with('/') {
            return Target { authority: None, path, query };
        }

        let is_http = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
        let (authority, path) = match path.split_once("://") {
            Some((scheme, rest)) if is_http(scheme) => {
                let (authority, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
                (Some(authority), path)
            }
            _ => (None, path),
        };
        Target { authority, path, query }
    }
}

impl<'h, 'a> Head<'h, 'a> {
    /// Parses the head that `input` begins with, and refuses it if its host or origin is foreign. `None`: it is
    /// incomplete.
    pub(crate) fn parse(
        input: &'a [u8],
        hosts: &Hosts,
        headers: &'h mut [MaybeUninit<Header<'a>>],
    ) -> Result<Option<Self>, HeadError> {
        let visible = &input[..input.len().min(HEAD_BYTES_MAX)];
        let mut request = Request::new(&mut []);
        let bytes = match request.parse_with_uninit_headers(visible, headers) {
            Ok(Status::Complete(bytes)) => bytes,
            Ok(Status::Partial) if visible.len() < HEAD_BYTES_MAX => return Ok(None),
            Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => return Err(HeadError::TooLarge),
            Err(error) => return Err(HeadError::Syntax(error)),
        };

        let method = request.method.unwrap_or_default();
        let target = Target::of(request.path.unwrap_or_default());
        let head = Head { bytes, method, target, is_http_1_1: request.version == Some(1), headers: request.headers };

        let origin = head.single("origin")?;
        // HTTP/1.0 does not require a Host header. Only health checks and scrapes may leave it out here.
        let is_probe =
            !head.is_http_1_1 && origin.is_none() && matches!(target.path, "/livez" | "/readyz" | "/metrics");
        match target.authority.or(head.single("host")?) {
            None if !is_probe => Err(HeadError::HostMissing),
            Some(host) if !hosts.accepts_all && !hosts.contain(host) => Err(HeadError::HostForeign),
            Some(host) if origin.is_some_and(|origin| !is_same_site(origin, host)) => Err(HeadError::OriginForeign),
            _ => Ok(Some(head)),
        }
    }

    /// The value of a header that occurs once at most.
    pub(crate) fn single(&self, name: &str) -> Result<Option<&'a str>, HeadError> {
        let mut found = self.headers.iter().filter(|header| header.name.eq_ignore_ascii_case(name));
        match (found.next(), found.next()) {
            (None, _) => Ok(None),
            (Some(header), None) => str::from_utf8(header.value).map(Some).map_err(|_| HeadError::Header),
            (Some(_), Some(_)) => Err(HeadError::Header),
        }
    }
}

impl HeadError {
    pub(crate) fn message(self) -> &'static str {
        match self {
            HeadError::Syntax(_) | HeadError::Header => "this is not an HTTP/1.0 or HTTP/1.1 request",
            HeadError::TooLarge => "the request has too many bytes or headers",
            HeadError::HostMissing => "the request has no Host header",
            HeadError::HostForeign => {
                "this Host is not known here: use an IP address, or start the node with --http-host NAME"
            }
            HeadError::OriginForeign => "requests from other sites are not allowed",
        }
    }
}

impl ResponseHead<'_> {
    pub(crate) fn encode(&self) -> String {
        let mut out = Vec::new();
        self.write(&mut out);
        String::from_utf8(out).expect("all parts are text")
    }

    /// Appends the head, with the headers that keep browsers from caching or sniffing the response.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        push_line(out, "HTTP/1.1 ", self.status);
        for header in self.headers {
            out.extend_from_slice(header.as_bytes());
        }

        if let Some(content_type) = self.content_type {
            push_line(out, "Content-Type: ", content_type);
        }
        if let Some(length) = self.content_length {
            push_line(out, "Content-Length: ", itoa::Buffer::new().format(length));
        }

        push_line(out, "Content-Security-Policy: ", self.policy);
        out.extend_from_slice(b"Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n");
        if self.is_last {
            out.extend_from_slice(b"Connection: close\r\n");
        }
        out.extend_from_slice(b"\r\n");
    }
}

#[inline]
fn push_line(out: &mut Vec<u8>, start: &str, rest: &str) {
    out.extend_from_slice(start.as_bytes());
    out.extend_from_slice(rest.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Whether a page from `origin` belongs to the site `host`.
fn is_same_site(origin: &str, host: &str) -> bool {
    let site = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
    site == Some(host)
}

impl Hosts {
    /// Accepts the given host names, each without a port.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Hosts {
        Hosts { names: names.into_iter().chain(["localhost"]).map(normal).collect(), accepts_all: false }
    }

    /// Accepts every name. This is only for a port that serves nothing that a browser can ask for.
    pub(crate) fn all() -> Hosts {
        Hosts { names: BTreeSet::new(), accepts_all: true }
    }

    /// The names in these addresses `host:port`, and further `names`.
    pub(crate) fn of_addresses<'a>(
        addresses: impl IntoIterator<Item = &'a str>,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Hosts {
        let hosts = addresses.into_iter().filter_map(split_port).map(|(host, _)| host);
        Hosts::new(hosts.chain(names))
    }

    /// Whether the header `Host`, which may have a port, names this node.
    fn contain(&self, host: &str) -> bool {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
            _ => host,
        };
        let v6 = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
        match v6 {
            Some(v6) => v6.parse::<Ipv6Addr>().is_ok(),
            None => name.parse::<Ipv4Addr>().is_ok() || self.names.contains(&normal(name)),
        }
    }
}

/// Names have no case, and may end in the dot of the root.
fn normal(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}
