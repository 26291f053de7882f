//! HTTP for probes, scrapers and the web UI: one request on each connection, and one response.
//!
//! * `head`: what all ports that speak HTTP share.
//! * [`request`]: from the bytes of a request to those of its response, with the rules for browsers.

pub(super) mod head;
pub mod request;

use super::debug;
use super::wrong_port::dismiss_redis_client;
use crate::access::{Identity, SecretHash};
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::cluster::TOO_MANY_QUESTIONS;
use crate::cluster::collector::{Answer, Purpose};
use crate::cluster::trace::{PAGE_SLOTS, TraceForm, split_reply};
use crate::config::{Config, split_port};
use crate::context::Context;
use crate::host::Node;
use crate::limits::{HTTP_TIMEOUT, PAGE_COMMAND_TIMEOUT, SMALL_READ_BYTES};
use crate::monitor::drops::DropReason;
use crate::monitor::metrics::{Observation, prometheus};
use crate::monitor::readiness::missing_link;
use crate::page;
use crate::port::Port;
use crate::redactor::Redactor;
use crate::session::{ProtocolSession, Step};
use crate::trace::words;
use bytes::Bytes;
use request::{Hosts, HttpRequest, Page, Response, Site};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use synod_client::probe::ReplyEnd;
use synod_command::parse_node;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::nodes::NodeRecord;

/// One request.
#[derive(Debug)]
pub(super) struct HttpSession {
    /// The port serves only HTTP, to probes and scrapers without a user.
    is_public: bool,
    /// The host names of this node, from the first read on.
    hosts: Option<Hosts>,
    /// The connection closes then, unless the response is queued.
    until: Time,
    /// The complete request, while its response waits for other nodes.
    waiting: Option<HttpRequest>,
}

impl ProtocolSession for HttpSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        if self.waiting.is_some() {
            context.client.buffers.discard_input();
        } else if !dismiss_redis_client(context, Port::Http) {
            self.read_request(context, node, context.client.has_input_ended);
        }
        Step::NeedsInput
    }

    fn must_pause(&self, _: &Client, _: Pressure) -> bool {
        false
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.waiting.is_some()
    }

    fn refusal(&self, _: ErrorCode, detail: &str) -> Bytes {
        Response::unavailable(detail).encode(false).into()
    }

    fn on_answers(&mut self, context: &mut Context<'_>, node: &Node<'_>, answers: BTreeMap<NodeId, Answer>) {
        let is_command = self.waiting.as_ref().is_some_and(|request| request.page == Page::Command);
        let command_answer = if is_command { answers.first_key_value() } else { None };
        let response = match command_answer {
            Some((id, Ok(text))) => Response::json(command_json(*id, text)),
            Some((id, Err(reason))) => Response::timeout(&format!("node {}: {reason}", id.0)),
            None => {
                let redactor = context.redactor();
                let form = trace_form(context, node, redactor.as_ref());
                if context.shared.queries.joiner.begin(context.client.id, answers, form, redactor) {
                    return;
                }
                Response::unavailable(TOO_MANY_QUESTIONS)
            }
        };
        self.respond(context, response);
    }

    fn on_trace(&mut self, context: &mut Context<'_>, trace: String) {
        self.respond(context, Response::json(trace));
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.until)
    }

    /// The sender of an incomplete request learns why it gets no page.
    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        if self.waiting.is_some() || !self.read_request(context, node, true) {
            if self.waiting.is_some() {
                context.note_drop(DropReason::Unavailable, "its response was not ready in time");
            }
            context.close();
        }
    }

    fn limits(&self) -> Limits {
        Limits {
            // Probes must be answered even at the memory limit.
            reserved_read_bytes: Some(SMALL_READ_BYTES),
            linger: HTTP_TIMEOUT,
            counts_while_lingering: true,
            ..Limits::TEXT
        }
    }
}

impl HttpSession {
    pub(super) fn new(is_public: bool, now: Time) -> HttpSession {
        HttpSession { is_public, hosts: None, until: now + HTTP_TIMEOUT, waiting: None }
    }

    /// Parses the request, and answers it or begins to. Returns whether the request is complete, or refused.
    /// `has_ended`: no more bytes will come.
    fn read_request(&mut self, context: &mut Context<'_>, node: &Node<'_>, has_ended: bool) -> bool {
        let site =
            Site { hosts: self.hosts.get_or_insert_with(|| known_hosts(context, node)), is_public: self.is_public };
        let Some(parsed) = request::parse(&context.client.buffers.input, has_ended, site) else {
            return false;
        };

        context.shared.monitor.metrics.http += 1;
        context.client.buffers.discard_input();
        match parsed {
            Err(refusal) => finish_with_date(context, refusal),
            Ok(request) => {
                let response = self.deny(context, &request).or_else(|| self.answer(context, node, &request));
                self.waiting = Some(request);
                self.until = context.now + HTTP_TIMEOUT;
                if let Some(response) = response {
                    self.respond(context, response);
                }
            }
        }
        true
    }

    fn respond(&mut self, context: &mut Context<'_>, mut response: Response) {
        if !self.is_public {
            response = response.and_header(&user_header(context));
        }
        if let Some(request) = self.waiting.take() {
            finish_with_date(context, response.encode(request.is_head));
        }
    }

    /// The response to a request whose client lacks the certificate or the right for it.
    fn deny(&self, context: &mut Context<'_>, request: &HttpRequest) -> Option<Response> {
        if !self.is_public
            && !request.page.is_for_monitoring()
            && let Err(why) = context.check_debug_channel()
        {
            context.log_denial(&format!("HTTP: {why}"));
            return Some(Response::forbidden(&why));
        }

        if let Some(secret) = &request.secret {
            context.client.identity = Identity::Secret(SecretHash::of(secret));
        }

        let denied = context.authorize(request.page.right(self.is_public)).err()?;
        context.log_denial(&format!("HTTP: {denied}"));
        Some(match context.user() {
            _ if !denied.is_final() => Response::unavailable(&denied.reason),
            Some(_) => Response::forbidden(&denied.reason),
            None if context.client.identity == Identity::Nobody => {
                Response::unauthorized("this needs a user: write Authorization: Bearer, and the secret")
            }
            None => Response::unauthorized(&denied.reason),
        })
    }

    /// The response. `None`: other nodes were asked.
    fn answer(&self, context: &mut Context<'_>, node: &Node<'_>, request: &HttpRequest) -> Option<Response> {
        let is_asked = match request.page {
            Page::Index if self.is_public => return Some(index(&context.shared.config)),
            Page::Index => return Some(Response::html(&page::LIVE.html, page::LIVE.security_policy.clone())),
            Page::Live | Page::Started { .. } | Page::Ready | Page::Metrics => {
                return Some(observe(context, node, request.page));
            }
            Page::Trace { events } => context.ask_for_reports(node, events, true),
            Page::Command => match parse_command(context, node, &request.body) {
                Ok((id, line)) => context.ask_nodes(node, &[id], &line, Purpose::Debug, PAGE_COMMAND_TIMEOUT),
                Err(response) => return Some(response),
            },
        };
        (!is_asked).then(|| Response::unavailable(TOO_MANY_QUESTIONS))
    }
}

/// The headers by which the web UI notices a change of its user or of their rights (`page-has-one-user`), with their line
/// ends. The name is empty in a cluster without users. In one with users, an unknown client gets no header.
pub(super) fn user_header(context: &Context<'_>) -> String {
    match context.user() {
        Some(user) => {
            let grants = Vec::from_iter(user.grants.iter().map(ToString::to_string));
            let checksum = crc32fast::hash(grants.join(" ").as_bytes());
            format!("Synod-User: {}\r\nSynod-Rights: {checksum:08x}\r\n", user.name)
        }
        None if context.shared.access.is_open() => "Synod-User: \r\n".into(),
        None => String::new(),
    }
}

/// The host names by which requests may address this node.
pub(super) fn known_hosts(context: &Context<'_>, node: &Node<'_>) -> Hosts {
    let config = &context.shared.config;
    let members = node.machine.node_list(context.now).nodes;
    let listed = config.members.iter().map(|member| member.address.as_str());
    let listed = listed.chain(config.join.iter().map(String::as_str));
    let members = members.iter().map(|member| member.advertise.as_str());
    Hosts::of_addresses(
        listed.chain(members).chain([&config.advertise[..]]),
        config.http_hosts.iter().map(String::as_str),
    )
}

/// Parses the body of a POST, which is the id of a node or `leader`, and then a command. Returns that node, and the
/// debug command to send to it.
fn parse_command(context: &Context<'_>, node: &Node<'_>, body: &[u8]) -> Result<(NodeId, Vec<u8>), Response> {
    if !context.shared.config.allow_faults {
        let message = "this page is read-only: start the node with --allow-faults to run commands";
        return Err(Response::forbidden(message));
    }

    let body = body.trim_ascii();
    let (id, command) = body.split_at(body.iter().position(|byte| *byte == b' ').unwrap_or(body.len()));
    let id = match std::str::from_utf8(id).unwrap_or_default() {
        "leader" => {
            let leader = node.machine.status(context.now).leader;
            leader.ok_or_else(|| Response::unavailable("no leader is known now"))?
        }
        id => parse_node(id).ok_or_else(|| Response::bad_request("write NODE COMMAND, such as: 2 put color blue"))?,
    };

    debug::parse_for_page(command).map_err(|error| Response::bad_request(&error.to_string()))?;
    Ok((id, [b"json", command].concat()))
}

/// What the web UI needs besides the trace: the addresses of the other nodes' UIs, what each kind of message means,
/// whether this node allows faults, and what the entries hold. Values are shown only if the page could also read them.
fn trace_form(context: &Context<'_>, node: &Node<'_>, redactor: Option<&Redactor>) -> TraceForm {
    let config = &context.shared.config;
    let members = node.machine.node_list(context.now).nodes;
    let own = members.iter().find(|member| member.node == config.node);
    let address = |member: &NodeRecord| Some((member.node, page_address(member, own?)?.to_string()));

    let shows_values = config.allow_faults || config.api_listen.is_some();
    let entries = if redactor.is_none_or(Redactor::reads_all_keys) {
        page::entries::newest(node.machine, PAGE_SLOTS, shows_values)
    } else {
        Value::Null
    };

    TraceForm::Page {
        pages: members.iter().filter_map(address).collect(),
        more: vec![
            ("cluster_name", config.cluster_name.as_str().into()),
            ("allow_faults", (config.allow_faults && redactor.is_none()).into()),
            ("words", words::to_json()),
            ("entries", entries),
        ],
    }
}

/// The response to a probe, or to `/metrics`.
fn observe(context: &Context<'_>, node: &Node<'_>, page: Page) -> Response {
    let shared = &context.shared;
    let status = node.machine.status(context.now);
    let readiness = context.readiness(node, &status);
    if page == Page::Metrics {
        return Response::metrics(prometheus::render(&Observation {
            config: &shared.config,
            status: &status,
            storage: &shared.monitor.storage,
            metrics: &shared.monitor.metrics,
            gauges: &shared.gauges(node, context.front),
            security: &shared.security_status(node),
            is_ready: readiness.is_ready(),
            started_unix_ms: shared.started_unix_ms,
            machine: node.machine,
            usage: node.host.usage(),
        }));
    }

    // For the first `patience` after its start, a node fails the startup probe until it is connected to all voters.
    // This keeps a rolling restart from stopping the next node too early.
    if let Page::Started { patience } = page
        && status.uptime < patience
        && let Some(reason) = missing_link(status.id, &status.voters, node.host.peers())
    {
        return Response::unavailable(&reason);
    }

    let (is_ok, part) = match page {
        Page::Live | Page::Started { .. } => (readiness.alive.holds, &readiness.alive),
        _ => (readiness.is_ready(), readiness.decisive()),
    };
    if is_ok {
        Response::ok(&format!("ok: {}", part.reason))
    } else {
        Response::unavailable(&part.reason)
    }
}

fn index(config: &Config) -> Response {
    Response::ok(&format!(
        "node {} of the Synod cluster {:?}\n\n\
         /metrics  measurements in Prometheus' text format\n\
         /livez    200 while the node runs, 503 while it shuts down\n\
         /readyz   200 while it serves all that the cluster can, else 503 with the reason",
        config.node.0, config.cluster_name
    ))
}

/// The address of a node's web UI, for a browser that shows the UI of the node `own`. Returns `None` for a loopback
/// address, or one such as 0.0.0.0, on another host, because that would lead the browser to its own machine.
fn page_address<'a>(member: &'a NodeRecord, own: &NodeRecord) -> Option<&'a str> {
    let host = |address: &'a str| split_port(address).map(|(host, _)| host.trim_matches(['[', ']']));
    let listens_at = host(&member.debug)?;
    let is_local = listens_at.eq_ignore_ascii_case("localhost")
        || listens_at.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let is_here =
        split_port(&own.advertise).map(|(host, _)| host) == split_port(&member.advertise).map(|(host, _)| host);
    (is_here || !is_local).then_some(&member.debug)
}

/// The reply of a node's debug port to a command, as an object.
fn command_json(node: NodeId, reply: &[u8]) -> String {
    let (view, end) = split_reply(reply);
    let view: Value = serde_json::from_str(view).unwrap_or_default();
    let (code, text) = match ReplyEnd::parse(end.as_bytes()) {
        Some(ReplyEnd::Err { code, message }) => (Some(code), message),
        Some(ReplyEnd::Ok) | None => (None, end.trim_start_matches("OK").trim_start().to_owned()),
    };
    json!({ "node": node.0, "code": code, "text": text, "reply": view }).to_string()
}

/// Sends the last response of a connection.
fn finish_with_date(context: &mut Context<'_>, mut response: String) {
    let after_status = response.find('\n').map_or(0, |end| end + 1);
    let unix_us = context.unix_us();
    response.insert_str(after_status, context.shared.common_headers.at(unix_us, None));
    context.finish(response);
}
