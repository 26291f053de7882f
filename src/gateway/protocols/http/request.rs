//! HTTP for machines and for the page: from the bytes of a request to the bytes of its response.
//!
//! Each connection carries one request, and the response announces its end. Prometheus, probes, curl and the page need
//! no more, and nothing that follows a request has any effect.
//!
//! A web page can make the browser on an operator's machine send requests to this node. It must neither read a response
//! nor change anything:
//! * A page from a foreign site cannot read the responses, because no response has a CORS header.
//! * A page whose own host name resolves to this node (DNS rebinding) counts as the same site. So a request is answered
//!   only if its `Host` names this node ([`Hosts`]), and if its `Origin`, which browsers set, is that same host
//!   (`http-host-is-known`). Browsers always send a `Host`, so probes and `/metrics` may omit it in HTTP/1.0.
//! * GET and HEAD change nothing. The one POST needs a header that only the page of this node sends. For a page from
//!   another site, the browser would first ask this node, which refuses (`page-sends-its-header`).
//! * No browser sends `Authorization: Bearer` by itself, unlike a cookie or a password.
//! * No response may be shown in a frame, and none may run a script, except those of the web UI.
//!
//! Not here: sockets with their limits and deadlines (`server`), the content of `/metrics`
//! ([`prometheus`](crate::monitor::metrics::prometheus)) and of the page.

pub mod standalone;

use crate::access::Right;
use crate::config::split_port;
use crate::limits::TRACE_EVENTS_DEFAULT;
use crate::monitor::event_log::EVENTS_MAX;
use httparse::{Header, Request, Status};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::{Ipv4Addr, Ipv6Addr};
use synod_proto::wire::Secret;
use synod_proto::wire::frame::DEBUG_LINE_BYTES_MAX;

/// Longest request line with all headers, bytes. Browsers send the cookies of all programs on a host, whatever their port.
pub const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of headers of a request.
pub(crate) const HEADERS_MAX: usize = 100;
/// Longest body of a request: the id of a node, and a command.
const BODY_BYTES_MAX: usize = DEBUG_LINE_BYTES_MAX;
/// The policy for everything but the page.
const NOTHING_RUNS: &str = "default-src 'none'; frame-ancestors 'none'";
const METHOD: &str = "405 Method Not Allowed";
/// The version of Prometheus' text format.
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What can be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// `/`: the page for browsers; on the port for machines, a list of the others.
    Index,
    /// `/metrics`.
    Metrics,
    /// `/livez`.
    Live,
    /// `/readyz`.
    Ready,
    /// `/trace.json`: what all nodes did lately.
    Trace {
        /// Number of events of each node.
        events: usize,
    },
    /// `/do`: a node is to carry out the command in the body.
    Command,
}

impl Page {
    /// The right that the page needs. `is_public`: the port serves only HTTP, to probes and scrapers without a user.
    pub fn right(self, is_public: bool) -> Right<'static> {
        match self {
            Page::Index | Page::Live | Page::Ready => Right::Nothing,
            Page::Metrics if is_public => Right::Nothing,
            // A command of the web UI may name any key.
            Page::Metrics | Page::Trace { .. } | Page::Command => Right::Admin,
        }
    }
}

/// A complete request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    /// What it asks for.
    pub page: Page,
    /// The secret of its user.
    pub secret: Option<Secret>,
    /// Its response has no body.
    pub is_head: bool,
    /// Only [`Page::Command`] has one.
    pub body: Vec<u8>,
}

/// The port that received a request.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// Its names.
    pub hosts: &'a Hosts,
    /// It serves only machines without a user.
    pub is_public: bool,
}

/// A response without the headers that all have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// `200 OK` and the like.
    status: &'static str,
    content_type: &'static str,
    /// `Content-Security-Policy`.
    policy: Cow<'static, str>,
    /// Further headers, each with its line end.
    headers: &'static str,
    body: Cow<'static, str>,
}

/// The host names under which a node answers HTTP. IP addresses and `localhost` always count: no name server of a
/// stranger can give them another meaning.
#[derive(Clone, Debug, Default)]
pub struct Hosts(BTreeSet<String>);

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

/// Why a request gets no page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Incomplete,
    Malformed,
    TooLarge,
    HostMissing,
    HostForeign,
    OriginForeign,
    Method,
    NoPost,
    NotThePage,
    LengthMissing,
    Path,
}

/// The request that `input` begins with, or the refusal to send. `None`: the request is not complete. `has_ended`: no more
/// bytes will come.
pub fn parse(input: &[u8], has_ended: bool, site: Site<'_>) -> Option<Result<HttpRequest, String>> {
    let head = &input[..input.len().min(HEAD_BYTES_MAX)];
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    let found = match request.parse(head) {
        Ok(Status::Complete(head_bytes)) => ask(&request, &input[head_bytes..], site),
        Ok(Status::Partial) if head.len() == HEAD_BYTES_MAX => Err(Refusal::TooLarge),
        Ok(Status::Partial) => Ok(None),
        Err(httparse::Error::TooManyHeaders) => Err(Refusal::TooLarge),
        Err(_) => Err(Refusal::Malformed),
    };
    let found = match found {
        Ok(None) if has_ended && !input.is_empty() => Err(Refusal::Incomplete),
        found => found,
    };
    let is_head = request.method == Some("HEAD");
    found.map_err(|refusal| refusal.response().encode(is_head)).transpose()
}

/// What a request with a complete head asks for. `Ok(None)`: its body is not complete.
fn ask(request: &Request<'_, '_>, rest: &[u8], site: Site<'_>) -> Result<Option<HttpRequest>, Refusal> {
    let Target { path, query, .. } = Target::of(request.path.unwrap_or_default());
    check_site(request, site.hosts)?;
    let page = match path {
        "/do" if !site.is_public => Page::Command,
        _ if !matches!(request.method, Some("GET" | "HEAD")) => return Err(Refusal::Method),
        "/" => Page::Index,
        "/metrics" => Page::Metrics,
        "/livez" => Page::Live,
        "/readyz" => Page::Ready,
        "/trace.json" if !site.is_public => Page::Trace { events: events(query) },
        _ => return Err(Refusal::Path),
    };
    let body = match page {
        Page::Command => command_body(request, rest)?,
        _ => Some(&[][..]),
    };
    Ok(body.map(|body| HttpRequest {
        page,
        secret: secret_of(request.headers),
        is_head: request.method == Some("HEAD"),
        body: body.to_vec(),
    }))
}

/// Checks `http-host-is-known`.
fn check_site(request: &Request<'_, '_>, hosts: &Hosts) -> Result<(), Refusal> {
    let Target { authority, path, .. } = Target::of(request.path.unwrap_or_default());
    let origin = single(request.headers, "origin")?;
    let is_probe = request.version == Some(0) && origin.is_none() && matches!(path, "/livez" | "/readyz" | "/metrics");
    match authority.or(single(request.headers, "host")?) {
        None if is_probe => Ok(()),
        None => Err(Refusal::HostMissing),
        Some(host) if !hosts.contain(host) => Err(Refusal::HostForeign),
        Some(host) if origin.is_some_and(|origin| !is_same_site(origin, host)) => Err(Refusal::OriginForeign),
        Some(_) => Ok(()),
    }
}

/// Why a request breaks `http-host-is-known`, and whether it is forbidden and not only malformed.
pub(crate) fn foreign_site(request: &Request<'_, '_>, hosts: &Hosts) -> Option<(bool, &'static str)> {
    let refusal = check_site(request, hosts).err()?;
    let (_, _, words) = refusal.parts();
    Some((matches!(refusal, Refusal::HostForeign | Refusal::OriginForeign), words))
}

/// The body of a POST of the page. `None`: it is not complete.
fn command_body<'a>(request: &Request<'_, '_>, rest: &'a [u8]) -> Result<Option<&'a [u8]>, Refusal> {
    if request.method != Some("POST") {
        return Err(Refusal::NoPost);
    }
    if single(request.headers, "x-synod")? != Some("page") {
        return Err(Refusal::NotThePage);
    }
    let length = single(request.headers, "content-length")?.ok_or(Refusal::LengthMissing)?;
    match length.parse() {
        Ok(length) if length <= BODY_BYTES_MAX => Ok(rest.get(..length)),
        Ok(_) => Err(Refusal::TooLarge),
        Err(_) => Err(Refusal::Malformed),
    }
}

/// The number of events in a query such as `events=200`. Everything else counts as none.
fn events(query: &str) -> usize {
    let value = query.split('&').find_map(|part| part.strip_prefix("events="));
    let count = value.and_then(|value| value.parse().ok());
    count.unwrap_or(TRACE_EVENTS_DEFAULT).min(EVENTS_MAX)
}

/// The secret in the header `Authorization`. Other kinds of authorization count as none.
fn secret_of(headers: &[Header<'_>]) -> Option<Secret> {
    let mut headers = headers.iter();
    let header = headers.find(|header| header.name.eq_ignore_ascii_case("authorization"))?;
    let (scheme, secret) = std::str::from_utf8(header.value).ok()?.split_once(' ')?;
    let secret = secret.trim().parse().ok()?;
    scheme.eq_ignore_ascii_case("bearer").then_some(secret)
}

/// The value of a header that occurs once at most.
fn single<'a>(headers: &[Header<'a>], name: &str) -> Result<Option<&'a str>, Refusal> {
    let mut values = headers.iter().filter(|header| header.name.eq_ignore_ascii_case(name));
    let first = values.next();
    if values.next().is_some() {
        return Err(Refusal::Malformed);
    }
    let text = first.map(|header| std::str::from_utf8(header.value));
    text.transpose().map_err(|_| Refusal::Malformed)
}

/// Whether a page from `origin` belongs to the site `host`.
fn is_same_site(origin: &str, host: &str) -> bool {
    let site = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
    site == Some(host)
}

impl Hosts {
    /// These names, each without a port.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Hosts {
        Hosts(names.into_iter().chain(["localhost"]).map(normal).collect())
    }

    /// The names in these addresses `host:port`, and further `names`.
    pub fn of_addresses<'a>(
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
            None => name.parse::<Ipv4Addr>().is_ok() || self.0.contains(&normal(name)),
        }
    }
}

/// Names have no case, and may end in the dot of the root.
fn normal(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

impl Refusal {
    fn response(self) -> Response {
        let (status, headers, words) = self.parts();
        Response { headers, ..Response::text(status, words) }
    }

    /// The status, further headers, and the message.
    fn parts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Refusal::Incomplete => ("400 Bad Request", "", "the request is not complete"),
            Refusal::Malformed => ("400 Bad Request", "", "this is no request of HTTP/1.0 or HTTP/1.1"),
            Refusal::TooLarge => {
                ("431 Request Header Fields Too Large", "", "the request has too many bytes or headers")
            }
            Refusal::HostMissing => ("400 Bad Request", "", "the request has no Host"),
            Refusal::HostForeign => (
                "403 Forbidden",
                "",
                "this Host is not known here: use an IP address, or start the node with --http-host NAME",
            ),
            Refusal::OriginForeign => ("403 Forbidden", "", "web pages of other sites get nothing here"),
            Refusal::Method => (METHOD, "Allow: GET, HEAD\r\n", "only GET and HEAD"),
            Refusal::NoPost => (METHOD, "Allow: POST\r\n", "only POST"),
            Refusal::NotThePage => {
                ("403 Forbidden", "", "this is for the page of this node, which sends the header X-Synod: page")
            }
            Refusal::LengthMissing => ("411 Length Required", "", "the request has no Content-Length"),
            Refusal::Path => ("404 Not Found", "", "no such page; / lists them"),
        }
    }
}

impl Response {
    /// A page of text for `200 OK`.
    pub fn ok(words: &str) -> Response {
        Response::text("200 OK", words)
    }

    /// The node cannot do what the page stands for.
    pub fn unavailable(words: &str) -> Response {
        Response::text("503 Service Unavailable", words)
    }

    /// Another node did not answer.
    pub fn timeout(words: &str) -> Response {
        Response::text("504 Gateway Timeout", words)
    }

    /// The request shows no user of this node.
    pub fn unauthorized(words: &str) -> Response {
        Response { headers: "WWW-Authenticate: Bearer\r\n", ..Response::text("401 Unauthorized", words) }
    }

    /// Its user may not have the page.
    pub fn forbidden(words: &str) -> Response {
        Response::text("403 Forbidden", words)
    }

    /// The request makes no sense at this port.
    pub fn bad_request(words: &str) -> Response {
        Response::text("400 Bad Request", words)
    }

    /// Measurements in Prometheus' text format.
    pub fn metrics(body: String) -> Response {
        Response::of_type(METRICS, body)
    }

    /// A JSON document.
    pub fn json(body: String) -> Response {
        Response::of_type("application/json", body)
    }

    /// A document for browsers, which do in it only what `policy` permits.
    pub fn html(body: &'static str, policy: String) -> Response {
        Response { policy: policy.into(), ..Response::of_type("text/html; charset=utf-8", body) }
    }

    fn text(status: &'static str, words: &str) -> Response {
        Response { status, ..Response::of_type("text/plain; charset=utf-8", format!("{words}\n")) }
    }

    fn of_type(content_type: &'static str, body: impl Into<Cow<'static, str>>) -> Response {
        Response { status: "200 OK", content_type, policy: NOTHING_RUNS.into(), headers: "", body: body.into() }
    }

    /// The bytes of the response, after which the connection closes. The response to a HEAD has no body.
    pub fn encode(self, is_head: bool) -> String {
        let Response { status, content_type, policy, headers, body } = self;
        let mut bytes = String::with_capacity(body.len() + policy.len() + 256);
        // Writing to a String cannot fail.
        let _ = write!(
            bytes,
            "HTTP/1.1 {status}\r\n{headers}Content-Type: {content_type}\r\nContent-Length: {}\r\nContent-Security-Policy: \
             {policy}\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n",
            body.len()
        );
        if !is_head {
            bytes.push_str(&body);
        }
        bytes
    }
}

#[cfg(test)]
mod tests;
