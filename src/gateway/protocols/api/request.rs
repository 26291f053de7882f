//! The head of a request: its line, and the headers that the API knows.
//!
//! Not here: the body (`body`), and what paths and parameters mean (`routes`).

use super::arguments::decimal;
use super::body::Framing;
use super::response::{ApiError, Delivery, EventSource};
use crate::access::{Identity, SecretHash};
use crate::protocols::http::head::{self, HeadError, Hosts, NO_HEADERS, Target};
use httparse::Header;
use std::borrow::Cow;
use synod_client::ClusterId;
use synod_proto::wire::Code;

/// A complete head.
#[derive(Debug)]
pub(super) struct Head<'a> {
    /// The length of the head, with the blank line.
    pub(super) bytes: usize,
    pub(super) method: &'a str,
    /// Still percent-encoded, like the query.
    pub(super) path: &'a str,
    pub(super) query: &'a str,
    pub(super) headers: Headers<'a>,
    pub(super) framing: Framing,
    pub(super) delivery: Delivery,
    /// The client waits for `100 Continue` before it sends the body.
    pub(super) expects_continue: bool,
}

/// The headers that the API reads. Each may occur once, except those that are lists.
#[derive(Debug, Default)]
pub(super) struct Headers<'a> {
    authorization: Option<&'a str>,
    content_length: Option<&'a str>,
    transfer_encoding: Option<&'a str>,
    expect: Option<&'a str>,
    fetch_site: Option<&'a str>,
    content_range: Option<&'a str>,
    upload_complete: Option<&'a str>,
    cluster: Option<&'a str>,
    wants_close: bool,
    wants_channel: bool,
    accepts_events: bool,
    pub(super) content_type: Option<&'a str>,
    pub(super) content_encoding: Option<&'a str>,
    pub(super) if_match: Option<Cow<'a, str>>,
    pub(super) if_none_match: Option<Cow<'a, str>>,
    pub(super) idempotency_key: Option<&'a str>,
    pub(super) ticket: Option<&'a str>,
    pub(super) last_event_id: Option<&'a str>,
    pub(super) emptied: Option<&'a str>,
}

/// Whether `input` begins with the request line for a path of the API.
pub(in crate::protocols) fn is_for_api(input: &[u8]) -> bool {
    let target = input.splitn(3, |byte| *byte == b' ').nth(1).unwrap_or_default();
    let target = String::from_utf8_lossy(target);
    let rest = Target::of(&target).path.strip_prefix("/v1");
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The head that `input` begins with. `None`: it is incomplete. After a refusal, the connection must close.
pub(super) fn parse<'a>(input: &'a [u8], hosts: &Hosts) -> Result<Option<Head<'a>>, ApiError> {
    let mut header_space = NO_HEADERS;
    let parsed = head::Head::parse(input, hosts, &mut header_space).map_err(|error| match error {
        HeadError::Syntax(_) if crate::first_line::is_tls(input) => {
            ApiError::bad_request("this node has no TLS: use http://")
        }
        HeadError::Syntax(error) => {
            ApiError::bad_request(format!("this is the HTTP API port, and this is not an HTTP/1.1 request: {error}"))
        }
        HeadError::TooLarge => ApiError::head_too_large(),
        HeadError::Header | HeadError::HostMissing => ApiError::bad_request(error.message()),
        HeadError::HostForeign | HeadError::OriginForeign => ApiError::foreign_site(error.message()),
    });
    let Some(head::Head { bytes, method, target: Target { path, query, .. }, is_http_1_1, headers }) = parsed? else {
        return Ok(None);
    };

    let headers = Headers::of(headers)?;
    // A foreign page sends no Origin for an image or a script, and could learn from the status whether a key exists.
    if headers.fetch_site.is_some_and(|site| !matches!(site, "same-origin" | "none")) {
        return Err(ApiError::foreign_site(HeadError::OriginForeign.message()));
    }

    let expects_continue = headers.expect.is_some_and(|value| value.eq_ignore_ascii_case("100-continue"));
    Ok(Some(Head {
        bytes,
        method,
        path,
        query,
        framing: headers.framing()?,
        delivery: Delivery {
            is_head: method == "HEAD",
            is_last: headers.wants_close || !is_http_1_1,
            is_http_1_1,
            event_source: (headers.accepts_events && path == "/v1/watch")
                .then(|| EventSource { last_id: headers.last_event_id.and_then(|id| decimal(id.as_bytes())) }),
            cluster: None,
        },
        expects_continue: expects_continue && is_http_1_1,
        headers,
    }))
}

impl<'a> Headers<'a> {
    /// What the flags of a call on a channel stand for.
    pub(super) fn of_call(reports_emptied: bool) -> Headers<'a> {
        Headers { emptied: reports_emptied.then_some("true"), ..Headers::default() }
    }

    /// Picks out the headers that the API knows. Only those that are lists may be repeated.
    fn of(received: &[Header<'a>]) -> Result<Headers<'a>, ApiError> {
        let mut headers = Headers::default();
        for Header { name, value } in received {
            let is = |known: &str| name.eq_ignore_ascii_case(known);
            let text = || match std::str::from_utf8(value) {
                Ok(text) => Ok(text.trim_ascii()),
                Err(_) => Err(ApiError::bad_request(format!("the header {name} is not UTF-8"))),
            };

            let place = match () {
                () if is("authorization") => &mut headers.authorization,
                () if is("content-length") => &mut headers.content_length,
                () if is("content-type") => &mut headers.content_type,
                () if is("content-encoding") => &mut headers.content_encoding,
                () if is("content-range") => &mut headers.content_range,
                () if is("upload-complete") => &mut headers.upload_complete,
                () if is("transfer-encoding") => &mut headers.transfer_encoding,
                () if is("expect") => &mut headers.expect,
                () if is("sec-fetch-site") => &mut headers.fetch_site,
                () if is("if-match") || is("if-none-match") => {
                    let list = if is("if-match") { &mut headers.if_match } else { &mut headers.if_none_match };
                    let tags = text()?;
                    *list = Some(list.take().map_or(tags.into(), |before| format!("{before}, {tags}").into()));
                    continue;
                }
                () if is("idempotency-key") => &mut headers.idempotency_key,
                () if is("synod-ticket") => &mut headers.ticket,
                () if is("synod-cluster") => &mut headers.cluster,
                () if is("last-event-id") => &mut headers.last_event_id,
                () if is("synod-emptied") => &mut headers.emptied,
                () if is("connection") => {
                    let mut options = value.split(|byte| *byte == b',');
                    headers.wants_close |= options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"));
                    continue;
                }
                () if is("upgrade") => {
                    headers.wants_channel |= value.trim_ascii().eq_ignore_ascii_case(b"synod");
                    continue;
                }
                () if is("accept") => {
                    let mut parts = value.split(|byte| matches!(byte, b',' | b';'));
                    headers.accepts_events |=
                        parts.any(|part| part.trim_ascii().eq_ignore_ascii_case(b"text/event-stream"));
                    continue;
                }
                () => continue,
            };

            if place.replace(text()?).is_some() {
                return Err(ApiError::bad_request(format!("the header {name} is repeated")));
            }
        }
        Ok(headers)
    }

    /// Accepts only forms that no proxy can read differently, because a disagreement would smuggle a request past it.
    fn framing(&self) -> Result<Framing, ApiError> {
        match (self.content_length, self.transfer_encoding) {
            (None, None) => Ok(Framing::Length(0)),
            (Some(length), None) => decimal(length.as_bytes())
                .map(Framing::Length)
                .ok_or_else(|| ApiError::bad_request("Content-Length is not a number")),
            (None, Some(coding)) if coding.eq_ignore_ascii_case("chunked") => Ok(Framing::Chunked),
            (None, Some(_)) => Err(ApiError::bad_request("the only supported Transfer-Encoding is chunked")),
            (Some(_), Some(_)) => {
                Err(ApiError::bad_request("the request has both Content-Length and Transfer-Encoding"))
            }
        }
    }
}

impl Head<'_> {
    pub(super) fn has_body(&self) -> bool {
        self.framing != Framing::Length(0)
    }

    /// Refuses a request that names another cluster than `own`. A node without a cluster might still join any.
    pub(super) fn check_cluster(&self, own: Option<ClusterId>) -> Result<(), ApiError> {
        let Some(text) = self.headers.cluster else { return Ok(()) };
        let expected = text.parse().map_err(|why| ApiError::bad_request(format!("Synod-Cluster is wrong: {why}")))?;
        match own {
            Some(own) if own == expected => Ok(()),
            Some(own) => Err(ApiError::wrong_cluster(own, expected)),
            None => Err(ApiError::of_code(Code::NotFounded, String::new())),
        }
    }

    /// Whether the body is only a part of what its client uploads.
    pub(super) fn is_partial(&self) -> bool {
        let is_whole = |range: &str| match self.framing {
            Framing::Length(length @ 1..) => range == format!("bytes 0-{}/{length}", length - 1),
            Framing::Length(0) | Framing::Chunked => false,
        };
        self.headers.content_range.is_some_and(|range| !is_whole(range))
            || self.headers.upload_complete.is_some_and(|complete| complete != "?1")
    }

    /// Whether the request is a valid upgrade to a channel.
    pub(super) fn is_upgrade(&self) -> bool {
        self.method == "GET" && self.delivery.is_http_1_1 && self.headers.wants_channel && !self.has_body()
    }

    /// Whether it is a health check, which load balancers send to the port that they forward to.
    pub(super) fn is_probe(&self) -> bool {
        matches!(self.path, "/livez" | "/readyz")
    }

    /// The bearer token's user. Other schemes, such as a login proxy's, name no user. `None`: the token is malformed.
    pub(super) fn identity(&self) -> Option<Identity> {
        let authorization = self.headers.authorization.unwrap_or_default();
        let (scheme, token) = authorization.split_once(' ').unwrap_or((authorization, ""));
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Some(Identity::Nobody);
        }
        Some(Identity::Secret(SecretHash::of(&token.trim().parse().ok()?)))
    }
}
