//! Responses and errors, and their bytes.
//!
//! `api-error-states-outcome`: every error says whether the request may have taken effect. Only status 504 means that it may.

use super::json::Object;
use crate::client::State;
use crate::context::Context;
use crate::limits::FRAME_TIMEOUT;
use crate::protocols::http::head::{HEAD_BYTES_MAX, HEADERS_MAX, NOTHING_RUNS, ResponseHead};
use bytes::Bytes;
use std::time::Duration;
use synod_client::{Cause, ClusterId};
use synod_proto::kv::{ActionError, FailedWrite};
use synod_proto::wire::Code;

pub(super) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// No page of another site may embed a response.
pub(super) const NO_EMBEDDING: &str = "Cross-Origin-Resource-Policy: same-origin\r\n";
const JSON: &str = "application/json";
const UNKNOWN: &str = "504 Gateway Timeout";

/// The response to every request of the API on a node without `--api-listen`.
pub(in crate::protocols) fn refusal_when_off() -> Bytes {
    let message = "the HTTP API is off: start the node with --api-listen HOST:PORT";
    Response::from(ApiError::new("404 Not Found", "api_off", message)).last_bytes()
}

/// How the response to a request is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    /// Without its body.
    pub(super) is_head: bool,
    /// The connection closes after it.
    pub(super) is_last: bool,
    /// The client understands chunks.
    pub(super) is_http_1_1: bool,
    /// `None`: the request is no watch, or does not ask for `text/event-stream`.
    pub(super) event_source: Option<EventSource>,
    /// The cluster that the response names. `None`: this node belongs to none yet.
    pub(super) cluster: Option<ClusterId>,
}

/// A client of server-sent events. It reconnects when a stream ends, but gives up for good after any status other than 200.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventSource {
    /// The client's `Last-Event-ID`.
    pub(super) last_id: Option<u64>,
}

impl Delivery {
    pub(super) const LAST: Delivery =
        Delivery { is_head: false, is_last: true, is_http_1_1: false, event_source: None, cluster: None };
}

#[derive(Debug)]
pub(super) struct Response {
    status: &'static str,
    /// `None`: it has no body, and announces none.
    content_type: Option<&'static str>,
    /// Further headers, each with its line end.
    headers: String,
    body: Bytes,
}

/// Why a request has failed.
#[derive(Debug)]
pub(super) struct ApiError {
    status: &'static str,
    code: &'static str,
    message: String,
    /// The store's revision, if its state is the reason.
    revision: Option<u64>,
    oldest_revision: Option<u64>,
    /// The action that has made a transaction fail.
    failed_write: Option<Box<FailedWrite>>,
    headers: Box<str>,
}

impl Response {
    fn new(content_type: &'static str, body: Bytes) -> Response {
        Response { status: "200 OK", content_type: Some(content_type), headers: String::new(), body }
    }

    /// An object with the fields that `fill` writes.
    pub(super) fn json(fill: impl FnOnce(&mut Object<'_>)) -> Response {
        let mut body = Vec::with_capacity(512);
        Object::write(&mut body, fill);
        body.push(b'\n');
        Response::new(JSON, body.into())
    }

    pub(super) fn document(json: impl Into<Bytes>) -> Response {
        Response::new(JSON, json.into())
    }

    /// A value as it is. Browsers only offer to save this type.
    pub(super) fn raw(value: Bytes) -> Response {
        Response::new("application/octet-stream", value)
    }

    pub(super) fn not_modified() -> Response {
        Response { status: "304 Not Modified", content_type: None, ..Response::raw(Bytes::new()) }
    }

    pub(super) fn created(self) -> Response {
        Response { status: "201 Created", ..self }
    }

    /// With the version of its key as the `ETag`.
    pub(super) fn with_version(self, version: u64) -> Response {
        self.with_headers(["ETag: \"", itoa::Buffer::new().format(version), "\"\r\n"].concat())
    }

    /// With further headers, each with its line end.
    pub(super) fn with_headers(self, headers: String) -> Response {
        Response { headers, ..self }
    }

    /// With one more header, which has its line end.
    pub(super) fn and_header(mut self, header: &str) -> Response {
        self.headers.push_str(header);
        self
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.body.len()
    }

    /// The parts that a channel carries.
    pub(super) fn into_status_and_body(self) -> (u16, Bytes) {
        (self.status[..3].parse().expect("a status begins with three digits"), self.body)
    }

    /// Queues the response, and ends the session if it is the last.
    pub(super) fn send(mut self, context: &mut Context<'_>, mut delivery: Delivery) {
        // An `EventSource` gives up after an error status, so a transient error is sent as an event.
        let is_transient = self.status.starts_with('5') && !self.status.starts_with("501");
        if let Some(source) = delivery.event_source
            && is_transient
        {
            self = self.into_end_event(source);
            delivery.is_last = true;
        }

        context.shared.monitor.metrics.http += 1;
        let unix_us = context.unix_us();
        let common_headers = context.shared.common_headers.at(unix_us, delivery.cluster);
        context.client.buffers.output.push_with(|out| self.write_head(out, delivery, common_headers));
        if !delivery.is_head {
            context.write_shared(self.body);
        }

        if delivery.is_last {
            context.client.state = State::Ending;
        }
    }

    /// An error as a stream that ends at once. An event without an id would make the client forget its position.
    fn into_end_event(self, source: EventSource) -> Response {
        let id = source.last_id.map(|id| format!("id: {id}\n")).unwrap_or_default();
        let event = [b"retry: 1000\nevent: end\n", id.as_bytes(), b"data: ", &self.body, b"\n"];
        Response::new("text/event-stream", event.concat().into())
    }

    /// The bytes of a response after which the connection closes.
    pub(super) fn last_bytes(self) -> Bytes {
        let mut out = Vec::new();
        self.write_head(&mut out, Delivery::LAST, "");
        out.extend_from_slice(&self.body);
        out.into()
    }

    fn write_head(&self, out: &mut Vec<u8>, delivery: Delivery, common_headers: &str) {
        let head = ResponseHead {
            status: self.status,
            headers: &[common_headers, &self.headers, NO_EMBEDDING],
            content_type: self.content_type,
            content_length: self.content_type.map(|_| self.body.len()),
            policy: NOTHING_RUNS,
            is_last: delivery.is_last,
        };
        head.write(out);
    }
}

impl From<ApiError> for Response {
    fn from(error: ApiError) -> Response {
        let body = Response::json(|object| error.write(object));
        Response { status: error.status, headers: error.headers.into(), ..body }
    }
}

impl ApiError {
    fn new(status: &'static str, code: &'static str, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            code,
            message: message.into(),
            revision: None,
            oldest_revision: None,
            failed_write: None,
            headers: Box::default(),
        }
    }

    fn with_header(self, name: &str, value: &str) -> ApiError {
        ApiError { headers: format!("{name}: {value}\r\n").into(), ..self }
    }

    /// The state at this revision is the reason.
    pub(super) fn at(self, revision: u64) -> ApiError {
        ApiError { revision: Some(revision), ..self }
    }

    pub(super) fn write(&self, object: &mut Object<'_>) {
        object.value("error", self.code);
        object.value("message", &self.message);
        object.value("outcome", self.outcome());
        object.optional("revision", self.revision);
        object.optional("oldest_revision", self.oldest_revision);
        if let Some(failed) = &self.failed_write {
            object.value("held", &failed.held);
            object.value("index", &(failed.index as u64));
        }
    }

    pub(super) fn is_unavailable(&self) -> bool {
        self.status.starts_with("503")
    }

    fn outcome(&self) -> &'static str {
        if self.status == UNKNOWN { "unknown" } else { "not_done" }
    }

    /// The error for an operation that was refused, or whose outcome is unknown.
    pub(super) fn of_code(code: Code, detail: String) -> ApiError {
        let message = if detail.is_empty() { Cause::Code(code).words().into() } else { detail };
        if code.is_unknown() {
            let advice = "the write may have run, or may still run; repeat it only under its Idempotency-Key";
            return ApiError::new(UNKNOWN, code.name(), format!("{message}: {advice}"));
        }

        let status = match code {
            Code::BadRequest => "400 Bad Request",
            Code::Forbidden => "403 Forbidden",
            Code::WrongType => "409 Conflict",
            Code::TooLarge => "413 Content Too Large",
            Code::NotSupported => "501 Not Implemented",
            Code::NoSpace => "507 Insufficient Storage",
            _ => return ApiError::new("503 Service Unavailable", code.name(), message).with_header("Retry-After", "1"),
        };
        ApiError::new(status, code.name(), message)
    }

    /// The request may have taken effect, or has done so in part.
    pub(super) fn unknown(code: Code, advice: &str) -> ApiError {
        ApiError::new(UNKNOWN, code.name(), format!("{}: {advice}", Cause::Code(code).words()))
    }

    pub(super) fn of_action(error: ActionError) -> ApiError {
        let status = match error {
            ActionError::NoLease => "404 Not Found",
            _ => "409 Conflict",
        };
        ApiError::new(status, error.name(), error.words())
    }

    pub(super) fn of_failed_write(failed: FailedWrite) -> ApiError {
        let of_action = ApiError::of_action(failed.error);
        ApiError { message: failed.to_string(), failed_write: Some(Box::new(failed)), ..of_action }
    }

    /// An answer does not fit its operation. If that was a write, it may have run.
    pub(super) fn unexpected() -> ApiError {
        ApiError::new(UNKNOWN, "internal", "the cluster sent an answer of the wrong kind")
    }

    pub(super) fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::of_code(Code::BadRequest, message.into())
    }

    pub(super) fn too_large(message: impl Into<String>) -> ApiError {
        ApiError::of_code(Code::TooLarge, message.into())
    }

    pub(super) fn too_many_connections() -> ApiError {
        let message = "this node has reached --max-connections";
        ApiError::new("503 Service Unavailable", "too_many_connections", message).with_header("Retry-After", "1")
    }

    pub(super) fn unauthorized(message: String) -> ApiError {
        ApiError::new("401 Unauthorized", "unauthorized", message).with_header("WWW-Authenticate", "Bearer")
    }

    pub(super) fn needs_tls(why: &str) -> ApiError {
        let message = format!("{why}; for curl: https://, --cacert, --cert and --key");
        ApiError::new("403 Forbidden", "tls_required", message)
    }

    pub(super) fn foreign_site(message: &str) -> ApiError {
        ApiError::new("403 Forbidden", "foreign_site", message)
    }

    pub(super) fn wrong_cluster(own: ClusterId, expected: ClusterId) -> ApiError {
        let message = format!(
            "this node belongs to cluster {own}, but the client uses {expected}: check its URLs; if the cluster was \
             restored, it has a new id, so update any pin and restart the client"
        );
        ApiError::new("421 Misdirected Request", "wrong_cluster", message)
    }

    pub(super) fn not_found() -> ApiError {
        ApiError::new("404 Not Found", "not_found", "the key does not exist")
    }

    pub(super) fn no_route(message: String) -> ApiError {
        ApiError::new("404 Not Found", "no_route", message)
    }

    pub(super) fn wrong_method(allowed: String) -> ApiError {
        let message = format!("this path takes only {allowed}");
        ApiError::new("405 Method Not Allowed", "wrong_method", message).with_header("Allow", &allowed)
    }

    pub(super) fn too_slow() -> ApiError {
        let message = format!("the request did not arrive within {FRAME_TIMEOUT:?}");
        ApiError::new("408 Request Timeout", "too_slow", message)
    }

    pub(super) fn compacted(message: &str) -> ApiError {
        let message = format!("{message}: read the keys again, and watch after the revision of that read");
        ApiError::new("410 Gone", "compacted", message)
    }

    /// A read at a revision before `oldest`.
    pub(super) fn too_old(oldest: u64) -> ApiError {
        let message = format!("this node has no revision before {oldest}; another node may");
        ApiError::new("410 Gone", "compacted", message).with_oldest(oldest)
    }

    /// This node does not have the version that a collection had at `revision`.
    pub(super) fn elements_gone(revision: u64) -> ApiError {
        let message = format!(
            "this node does not have the elements as of revision {revision}: the collection has been edited or has \
             expired since, or it did not fit --history-bytes"
        );
        ApiError::new("410 Gone", "compacted", message)
    }

    /// The request would have worked with this revision.
    pub(super) fn with_oldest(self, revision: u64) -> ApiError {
        ApiError { oldest_revision: Some(revision), ..self }
    }

    pub(super) fn precondition_failed() -> ApiError {
        let message =
            "the key does not meet the condition in If-Match, If-None-Match or if_version, or the lock is lost";
        ApiError::new("412 Precondition Failed", "precondition_failed", message)
    }

    pub(super) fn unsupported_type(message: &str) -> ApiError {
        ApiError::new("415 Unsupported Media Type", "unsupported_media_type", message)
    }

    pub(super) fn key_reused() -> ApiError {
        let message = "this Idempotency-Key was used for a different request";
        ApiError::new("422 Unprocessable Content", "idempotency_key_reused", message)
    }

    pub(super) fn too_many_keys(detail: &str) -> ApiError {
        let message = format!(
            "the cluster has no space for further idempotency keys until some expire, within about 80 s; programs that \
             write often should use tickets, as the libraries do since 0.7.0 ({detail})"
        );
        ApiError::of_code(Code::Busy, message)
    }

    pub(super) fn bad_ticket(why: &str) -> ApiError {
        let advice = "if no earlier attempt of this write may have run, send it again without valid_ms";
        ApiError::bad_request(format!("the Synod-Ticket {why}: {advice}"))
    }

    pub(super) fn stale_name(code: Code) -> ApiError {
        let message = format!("the cluster does not take the name of this write ({})", code.name());
        ApiError::new("503 Service Unavailable", "stale_name", message)
    }

    pub(super) fn never_ran() -> ApiError {
        ApiError::new("409 Conflict", "never_ran", "the write has not run, and never will")
    }

    pub(super) fn lost() -> ApiError {
        ApiError::new("409 Conflict", "lost", "the lock has expired or was deleted: stop the work that needs it")
    }

    pub(super) fn silent(span: Duration) -> ApiError {
        let message = format!("the client has sent nothing for {span:?}, so the node no longer renews its lease");
        ApiError::new("408 Request Timeout", "too_slow", message)
    }

    pub(super) fn upgrade_required() -> ApiError {
        let message = "a channel needs HTTP/1.1 and the header Upgrade: synod, which a proxy must pass on";
        ApiError::new("426 Upgrade Required", "upgrade_required", message)
    }

    pub(super) fn head_too_large() -> ApiError {
        let message = format!("a request's head is limited to {HEAD_BYTES_MAX} bytes and {HEADERS_MAX} headers");
        ApiError::new("431 Request Header Fields Too Large", "too_large", message)
    }
}
