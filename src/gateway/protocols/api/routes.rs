//! The table of all requests. A test compares it with `openapi.json`.

use super::arguments::{Arguments, shown};
use super::body::{Body, Framing};
use super::call::{Call, CallStep, Facts};
use super::idempotency::PartialName;
use super::request::{self, Head, Headers};
use super::response::{ApiError, Response};
use super::{elements, holds, keys, leases, list, locks, members, removal, sizes, txn, watch};
use crate::access::Grant;
use crate::protocols::http::request::Hosts;
use bytes::{Bytes, BytesMut};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::TXN_BYTES_MAX;
use synod_proto::wire::channel;

pub(super) const OPENAPI: &str = include_str!("openapi.json");
/// Maximum bytes of a JSON body: the largest transaction, with space for base64 and field names.
const JSON_BYTES_MAX: usize = 2 * TXN_BYTES_MAX;

/// One method on one path.
pub(super) struct Route {
    pub(super) method: &'static str,
    /// A last segment in braces stands for the rest of the path, with its slashes.
    pub(super) path: &'static str,
    pub(super) parameters: &'static [&'static str],
    pub(super) content: Content,
    /// Whether it takes `If-Match` and `If-None-Match`.
    pub(super) is_conditional: bool,
    new: NewCall,
}

type NewCall = fn(&Arguments<'_>) -> Result<Box<dyn Call>, ApiError>;

/// What the body of a request holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Nothing,
    Value,
    Json,
}

/// The most frequent requests come first.
pub(super) const ROUTES: &[Route] = &[
    Route::new("GET", "/v1/keys/{key}", &["raw", "stale", "at", "lock", "token"], keys::get).conditional(),
    Route::new(
        "PUT",
        "/v1/keys/{key}",
        &["ttl_ms", "keep_ttl", "lease", "if_version", "raw", "lock", "token"],
        keys::put,
    )
    .conditional()
    .with(Content::Value),
    Route::new("DELETE", "/v1/keys/{key}", &["if_version", "raw", "lock", "token"], keys::delete).conditional(),
    Route::new("GET", "/v1/keys", list::PARAMETERS, list::list),
    Route::new("POST", "/v1/txn", &["valid_ms"], txn::txn).with(Content::Json),
    Route::new("GET", "/v1/watch", &["key", "prefix", "after", "initial", "keys_only", "prev"], watch::watch),
    Route::new("POST", "/v1/leases", &[], leases::grant).with(Content::Json),
    Route::new("GET", "/v1/leases", &["prefix", "start", "limit"], leases::list),
    Route::new("GET", "/v1/leases/{id}", &["start"], leases::show),
    Route::new("PUT", "/v1/leases/{id}", &[], leases::keep_alive),
    Route::new("DELETE", "/v1/leases/{id}", &[], leases::revoke),
    Route::new("POST", "/v1/locks/{name}", &[], locks::lock).with(Content::Json),
    Route::new("POST", "/v1/renewals", &[], holds::renew_all).with(Content::Json),
    Route::new("GET", "/v1/holds/{hold}", &["wait_ms"], holds::guard),
    Route::new("PUT", "/v1/holds/{hold}", &[], holds::renew),
    Route::new("DELETE", "/v1/holds/{hold}", &[], holds::release),
    Route::new("DELETE", "/v1/keys", &["prefix", "all", "valid_ms"], removal::delete),
    Route::new("GET", "/v1/members", &[], members::list),
    Route::new("GET", "/v1/elements", &["key", "start", "limit", "at"], elements::elements),
    Route::new("GET", "/v1/sizes", &["prefix", "start", "limit"], sizes::sizes),
    Route::new("GET", "/v1", &[], |_| Ok(Box::new(About::Node))),
    Route::new("GET", "/v1/openapi.json", &[], |_| Ok(Box::new(About::Api))),
];

impl Route {
    const fn new(method: &'static str, path: &'static str, parameters: &'static [&'static str], new: NewCall) -> Route {
        Route { method, path, parameters, content: Content::Nothing, is_conditional: false, new }
    }

    const fn with(self, content: Content) -> Route {
        Route { content, ..self }
    }

    const fn conditional(self) -> Route {
        Route { is_conditional: true, ..self }
    }

    /// The key or id in `path`, if that is the path of this route.
    pub(super) fn subject<'a>(&self, path: &'a str) -> Option<&'a str> {
        match self.path.split_once('{') {
            Some((fixed, _)) => path.strip_prefix(fixed),
            None => (path == self.path).then_some(""),
        }
    }

    fn body_bytes_max(&self) -> usize {
        match self.content {
            Content::Nothing => 0,
            Content::Value => VALUE_BYTES_MAX,
            Content::Json => JSON_BYTES_MAX,
        }
    }

    /// Refuses headers that this route cannot honour, and a JSON body without its content type.
    fn check_headers(&self, head: &Head<'_>) -> Result<(), ApiError> {
        let headers = &head.headers;
        let has_condition = headers.if_match.is_some() || headers.if_none_match.is_some();
        if has_condition && !self.is_conditional && self.method != "GET" {
            let message = "If-Match and If-None-Match apply only to /v1/keys/KEY: use the conditions of a transaction";
            return Err(ApiError::bad_request(message));
        }

        if self.content != Content::Nothing && head.is_partial() {
            let message = "an upload cannot be sent in parts or resumed: send the whole body, without Content-Range";
            return Err(ApiError::bad_request(message));
        }
        if headers.content_encoding.is_some_and(|coding| !coding.eq_ignore_ascii_case("identity")) {
            return Err(ApiError::unsupported_type("the body must not have a Content-Encoding"));
        }

        let media_type = || headers.content_type?.split(';').next().map(str::trim);
        let is_json = |media_type: &str| media_type.eq_ignore_ascii_case("application/json");
        if self.content == Content::Json && !media_type().is_some_and(is_json) {
            return Err(ApiError::unsupported_type(
                "send the header Content-Type: application/json, as `curl --json` does",
            ));
        }
        Ok(())
    }
}

/// A request whose head was accepted.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) call: Box<dyn Call>,
    pub(super) head_bytes: usize,
    pub(super) body: Body,
    pub(super) name: Option<PartialName>,
}

/// Finds the call that a request asks for.
pub(super) fn resolve(head: &Head<'_>) -> Result<Received, ApiError> {
    let method = if head.method == "HEAD" { "GET" } else { head.method };
    let (route, subject) = find(method, head.path)?;
    route.check_headers(head)?;

    let arguments = Arguments::new(subject, head.query, &head.headers, route.parameters)?;
    Ok(Received {
        call: (route.new)(&arguments)?,
        head_bytes: head.bytes,
        body: Body::new(head.framing, route.body_bytes_max())?,
        name: PartialName::of(head, arguments.number("valid_ms")?)?,
    })
}

/// The same for a call on a channel.
pub(super) fn resolve_call(call: &channel::Call) -> Result<Box<dyn Call>, ApiError> {
    let target = str::from_utf8(&call.target).map_err(|_| ApiError::bad_request("the path is not UTF-8"))?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (route, subject) = find(call.method, path)?;
    if !subject.is_empty() || !(call.subject.is_empty() || route.path.ends_with('}')) {
        return Err(ApiError::bad_request("the subject must have what would end the path, and nothing else"));
    }
    if call.name.is_some() && call.method == "GET" {
        return Err(ApiError::bad_request("only a write can have a name"));
    }
    Body::new(Framing::Length(call.body.len() as u64), route.body_bytes_max())?;

    let headers = Headers::of_call(call.reports_emptied);
    let mut arguments = Arguments::new("", query, &headers, route.parameters)?;
    if arguments.bytes("valid_ms").is_some() {
        return Err(ApiError::bad_request("a channel has no valid_ms: the name of a write has its time limit"));
    }
    arguments.subject = call.subject.clone();
    arguments.is_on_channel = true;
    (route.new)(&arguments)
}

/// The route of a request, and the key or id in its path.
#[inline]
fn find<'a>(method: &str, path: &'a str) -> Result<(&'static Route, &'a str), ApiError> {
    let mut routes = ROUTES.iter().filter(|route| route.method == method);
    routes.find_map(|route| Some((route, route.subject(path)?))).ok_or_else(|| no_route(path))
}

fn no_route(path: &str) -> ApiError {
    let on_path = ROUTES.iter().filter(|route| route.subject(path).is_some());
    let methods: Vec<&str> =
        on_path.map(|route| if route.method == "GET" { "GET, HEAD" } else { route.method }).collect();
    if methods.is_empty() {
        let path = shown(path);
        return ApiError::no_route(format!(
            "there is no {path}: keys are at /v1/keys/KEY, and /v1/openapi.json describes all paths"
        ));
    }
    ApiError::wrong_method(methods.join(", "))
}

/// Parses the request that `input` begins with, and its JSON body, as a connection would. For fuzzers. Returns its length,
/// or `None` if it is incomplete.
///
/// # Errors
/// The bytes of the refusal.
pub fn check_request(input: &[u8]) -> Result<Option<usize>, Bytes> {
    let check = || {
        let Some(head) = request::parse(input, &Hosts::new([]))? else {
            return Ok(None);
        };

        let mut body = resolve(&head)?.body;
        let mut rest = BytesMut::from(input);
        // The result is not needed. The call only lets the fuzzer reach the parsing of the credentials.
        head.identity();
        let Some(body) = body.take(&mut rest, head.bytes)? else {
            return Ok(None);
        };

        if head.path == "/v1/txn" {
            txn::parse(&body)?;
        } else if let Some(name) = head.path.strip_prefix("/v1/locks/") {
            locks::parse(&synod_client::lock::key_of(name), &body, false)?;
        } else if head.path == "/v1/renewals" {
            holds::parse_renewals(&body)?;
        }
        Ok(Some(input.len() - rest.len()))
    };
    check().map_err(|error: ApiError| Response::from(error).last_bytes())
}

/// The requests that a node answers by itself.
#[derive(Debug)]
enum About {
    Node,
    Api,
}

impl Call for About {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let shared = &facts.context.shared;
        let user = facts.context.user();

        Ok(CallStep::Respond(match self {
            About::Api => Response::document(OPENAPI),
            About::Node => Response::json(|object| {
                object.value("node", &shared.config.node.0);
                object.value("cluster", &shared.config.cluster_name);
                object.value("protocol", &facts.version);
                object.value("user", &user.map(|user| &user.name));
                // Without a user, the node has no users file, and the client may do everything.
                let grants = user.map_or(&[Grant::Admin][..], |user| &user.grants);
                let readable = grants.iter().flat_map(|grant| {
                    let may_write = !grant.writable().is_empty();
                    let everything = (*grant == Grant::Admin).then_some((&[][..], true));
                    grant.readable().iter().map(move |keys| (&keys.start[..], may_write)).chain(everything)
                });
                object.array("readable", readable, |object, (prefix, may_write)| {
                    object.bytes("prefix", prefix);
                    object.value("write", &may_write);
                });
            }),
        }))
    }
}
