//! HTTP for probes, scrapers and the web UI: from the bytes of a request to the bytes of its response.
//!
//! Each connection carries one request, and closes after the response. Prometheus, probes, curl and the web UI need
//! no more, and nothing that follows a request has any effect.
//!
//! A web page can make the browser on an operator's machine send requests to this node. It must neither read a response
//! nor change anything:
//! * A page from a foreign site cannot read the responses, because no response has a CORS header.
//! * A page whose own host name resolves to this node (DNS rebinding) counts as the same site. So a request is answered
//!   only if its `Host` names this node ([`Hosts`]), and if its `Origin`, which browsers set, is that same host
//!   (`http-host-is-known`). Browsers always send a `Host`, so probes and `/metrics` may omit it in HTTP/1.0.
//! * GET and HEAD change nothing. The one POST needs a header that only this node's web UI sends. For a page from
//!   another site, the browser would first send a CORS preflight, which is refused (`page-sends-its-header`).
//! * No browser sends `Authorization: Bearer` by itself, unlike a cookie or a password.
//! * No response may be shown in a frame, and none may run a script, except those of the web UI.
//!
//! Not here: sockets with their limits and deadlines (`server`), the content of `/metrics`
//! (`monitor::metrics`) and of the web UI.

pub mod standalone;

pub use super::head::{HEAD_BYTES_MAX, Hosts};

use super::head::{Head, HeadError, NO_HEADERS, NOTHING_RUNS, ResponseHead};
use crate::access::Right;
use crate::limits::TRACE_EVENTS_DEFAULT;
use crate::monitor::event_log::EVENTS_MAX;
use httparse::Header;
use std::borrow::Cow;
use std::time::Duration;
use synod_proto::wire::Secret;
use synod_proto::wire::frame::DEBUG_LINE_BYTES_MAX;

/// Longest body of a request: the id of a node, and a command.
const BODY_BYTES_MAX: usize = DEBUG_LINE_BYTES_MAX;
/// The version of Prometheus' text format.
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What can be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// `/`: the web UI. On the port for probes and scrapers, a list of the other pages.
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
    /// `/livez?peers=SECONDS`, for a startup probe. It is no path of its own, so that older nodes answer it too.
    Started {
        /// How long after its start the node waits for connections with all voters.
        patience: Duration,
    },
}

impl Page {
    /// Whether the page is for probes and scrapers, and shows no keys or values.
    pub(super) fn is_for_monitoring(self) -> bool {
        matches!(self, Page::Live | Page::Ready | Page::Started { .. } | Page::Metrics)
    }

    /// The right that the page needs. `is_public`: the port serves only HTTP, to probes and scrapers without a user.
    pub fn right(self, is_public: bool) -> Right<'static> {
        match self {
            Page::Index | Page::Live | Page::Ready | Page::Started { .. } => Right::Nothing,
            Page::Metrics if is_public => Right::Nothing,
            Page::Metrics | Page::Trace { .. } => Right::Monitor,
            // A command of the web UI may name any key.
            Page::Command => Right::Admin,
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
    /// Whether the method is HEAD, so that the response has no body.
    pub is_head: bool,
    /// Only [`Page::Command`] has one.
    pub body: Vec<u8>,
}

/// The port that received a request.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// The host names that the port accepts.
    pub hosts: &'a Hosts,
    /// Whether it is the HTTP-only port, which serves probes and scrapers without asking for a user.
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
    headers: String,
    body: Cow<'static, str>,
}

/// The request that `input` begins with, or the refusal to send. `None`: the request is not complete. `has_ended`: no more
/// bytes will come.
pub fn parse(input: &[u8], has_ended: bool, site: Site<'_>) -> Option<Result<HttpRequest, String>> {
    read(input, has_ended, site.hosts, Response::from, |head, rest| ask(head, rest, site))
}

/// Parses a head, and passes it to `ask` with the bytes after it. `ask` returns `None` while the body is incomplete.
fn read<'a, T>(
    input: &'a [u8],
    has_ended: bool,
    hosts: &Hosts,
    refuse: fn(HeadError) -> Response,
    ask: impl FnOnce(&Head<'_, 'a>, &'a [u8]) -> Result<Option<T>, Response>,
) -> Option<Result<T, String>> {
    let mut headers = NO_HEADERS;
    let head = Head::parse(input, hosts, &mut headers).map_err(refuse);
    let found = match head.and_then(|head| head.map_or(Ok(None), |head| ask(&head, &input[head.bytes..]))) {
        Ok(None) if has_ended && !input.is_empty() => Err(Response::bad_request("the request is not complete")),
        found => found,
    };
    found.map_err(|refusal| refusal.encode(is_head(input))).transpose()
}

/// Whether the method is HEAD. This skips only what the parser skips, so bytes after a syntax error cannot change the answer.
fn is_head(input: &[u8]) -> bool {
    let mut rest = &input[..input.len().min(HEAD_BYTES_MAX)];
    while let [b'\r', b'\n', after @ ..] | [b'\n', after @ ..] = rest {
        rest = after;
    }
    rest.starts_with(b"HEAD ")
}

/// Finds the page that a request asks for, and takes its body from `rest`. `None`: the body is incomplete.
fn ask(head: &Head<'_, '_>, rest: &[u8], site: Site<'_>) -> Result<Option<HttpRequest>, Response> {
    let wrong_method = |header, words| Err(Response::text("405 Method Not Allowed", words).and_header(header));
    let page = match head.target.path {
        "/do" if !site.is_public && head.method == "POST" => Page::Command,
        "/do" if !site.is_public => return wrong_method("Allow: POST\r\n", "only POST"),
        _ if !matches!(head.method, "GET" | "HEAD") => {
            return wrong_method("Allow: GET, HEAD\r\n", "only GET and HEAD are allowed");
        }
        "/" => Page::Index,
        "/metrics" => Page::Metrics,
        "/livez" => live_page(head.target.query)?,
        "/readyz" => Page::Ready,
        "/trace.json" if !site.is_public => Page::Trace { events: events(head.target.query) },
        _ => return Err(Response::text("404 Not Found", "no such page; / lists them")),
    };

    let length = body_length(head)?;
    if length > BODY_BYTES_MAX {
        return Err(HeadError::TooLarge.into());
    }

    let secret = secret_of(head.headers);
    let is_head = head.method == "HEAD";
    Ok(rest.get(..length).map(|body| HttpRequest { page, secret, is_head, body: body.to_vec() }))
}

/// Only a POST has a body. Checks `page-sends-its-header`.
fn body_length(head: &Head<'_, '_>) -> Result<usize, Response> {
    if head.method != "POST" {
        return Ok(0);
    }
    if head.single("x-synod")? != Some("page") {
        return Err(Response::forbidden("this path is for the node's web UI, which sends the header X-Synod: page"));
    }
    let missing = || Response::text("411 Length Required", "the request has no Content-Length");
    head.single("content-length")?.ok_or_else(missing)?.parse().map_err(|_| HeadError::Header.into())
}

fn live_page(query: &str) -> Result<Page, Response> {
    match query.split('&').find_map(|part| part.strip_prefix("peers=")).map(str::parse) {
        None => Ok(Page::Live),
        Some(Ok(seconds)) => Ok(Page::Started { patience: Duration::from_secs(seconds) }),
        Some(Err(_)) => Err(Response::bad_request("peers must be a number of seconds, as in /livez?peers=40")),
    }
}

/// The number of events in a query such as `events=200`. A missing or invalid number gives the default.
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

impl From<HeadError> for Response {
    fn from(error: HeadError) -> Response {
        let status = match error {
            HeadError::Syntax(_) | HeadError::Header | HeadError::HostMissing => "400 Bad Request",
            HeadError::HostForeign | HeadError::OriginForeign => "403 Forbidden",
            HeadError::TooLarge => "431 Request Header Fields Too Large",
        };
        Response::text(status, error.message())
    }
}

impl Response {
    /// A page of text for `200 OK`.
    pub fn ok(words: &str) -> Response {
        Response::text("200 OK", words)
    }

    /// `503 Service Unavailable`: the node is not live or not ready, or cannot serve the request now.
    pub fn unavailable(words: &str) -> Response {
        Response::text("503 Service Unavailable", words)
    }

    /// Another node did not answer.
    pub fn timeout(words: &str) -> Response {
        Response::text("504 Gateway Timeout", words)
    }

    /// The request shows no user of this node.
    pub(crate) fn unauthorized(words: &str) -> Response {
        Response::text("401 Unauthorized", words).and_header("WWW-Authenticate: Bearer\r\n")
    }

    /// The response for a user who lacks the right to the page.
    pub(crate) fn forbidden(words: &str) -> Response {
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

    /// With one more header, which has its line end.
    pub(super) fn and_header(mut self, header: &str) -> Response {
        self.headers.push_str(header);
        self
    }

    fn text(status: &'static str, words: &str) -> Response {
        Response { status, ..Response::of_type("text/plain; charset=utf-8", format!("{words}\n")) }
    }

    fn of_type(content_type: &'static str, body: impl Into<Cow<'static, str>>) -> Response {
        Response {
            status: "200 OK",
            content_type,
            policy: NOTHING_RUNS.into(),
            headers: String::new(),
            body: body.into(),
        }
    }

    /// The bytes of the response, after which the connection closes. The response to a HEAD has no body.
    pub fn encode(self, is_head: bool) -> String {
        let head = ResponseHead {
            status: self.status,
            headers: &[&self.headers],
            content_type: Some(self.content_type),
            content_length: Some(self.body.len()),
            policy: &self.policy,
            is_last: true,
        };
        head.encode() + if is_head { "" } else { &self.body }
    }
}

#[cfg(test)]
mod tests;
