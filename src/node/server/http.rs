//! The sockets of HTTP: one request on each connection, one response, and an end.

use super::{Link, Protocol, Server};
use crate::cluster_list::split_port;
use crate::collector::Answer;
use crate::debug::TraceForm;
use crate::http::{self, Asked, Page, Response, Site};
use crate::limits::{HTTP_CONNECTIONS_MAX, HTTP_TIMEOUT};
use crate::link::HttpStage;
use crate::metrics::prometheus::{self, Observation};
use crate::readiness::Readiness;
use crate::{debug, page, rights};
use bytes::BytesMut;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use synod_engine::connections::DialFailure;
use synod_engine::machine::Machine;
use synod_gateway::access::{Identity, Right, SecretHash};
use synod_gateway::command::parse_node;
use synod_gateway::trace::words;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Secret;
use synod_proto::wire::nodes::NodeRecord;

impl Server {
    /// The protocol of a new connection that speaks HTTP. It counts as one from now on. `is_public`: its port serves only
    /// HTTP, to machines without a user.
    pub(super) fn new_http(&mut self, number: u64, is_public: bool, now: Time) -> Protocol {
        if self.http_links.len() >= HTTP_CONNECTIONS_MAX
            && let Some(oldest) = self.http_links.first().copied()
        {
            self.close(oldest, "", now);
        }
        self.http_links.insert(number);
        Protocol::Http {
            until: now + HTTP_TIMEOUT,
            stage: HttpStage::Reading,
            is_public,
        }
    }

    /// The first line of a debug connection was that of an HTTP request: nothing on it is a command. `line` was taken
    /// from the input, without its newline.
    pub(super) fn turn_to_http(&mut self, number: u64, line: Option<&[u8]>, machine: &Machine, now: Time) {
        if let Some(Err(why)) = self.links.get(number).map(|link| self.check_debug(link)) {
            let words = Response::bad_request(&why).encode(false);
            return self.close_after(number, words.into(), now);
        }
        self.detach(number, DialFailure::Other, "", now);
        let protocol = self.new_http(number, false, now);
        let Some(link) = self.links.get_mut(number) else { return };
        link.protocol = protocol;
        if let Some(line) = line {
            let rest = std::mem::take(&mut link.connection.input);
            let input = [line, b"\n", &rest[..]].concat();
            link.connection.input = BytesMut::from(&input[..]);
        }
        self.process_http(number, machine, now);
    }

    /// Answers the request if it is complete. What follows is discarded.
    pub(super) fn process_http(&mut self, number: u64, machine: &Machine, now: Time) {
        let Some(link) = self.links.get(number) else { return };
        let has_ended = link.ended || link.deadline().is_some_and(|deadline| deadline <= now);
        let Protocol::Http {
            stage: HttpStage::Reading,
            is_public,
            ..
        } = link.protocol
        else {
            return self.discard(number);
        };
        let hosts = &self.http_hosts;
        let Some(parsed) = http::parse(&link.connection.input, has_ended, Site { hosts, is_public }) else {
            return;
        };
        self.metrics.http += 1;
        self.discard(number);
        match parsed {
            Ok(asked) => self.answer_http(number, asked, is_public, machine, now),
            Err(refusal) => self.send_http(number, refusal, now),
        }
    }

    fn answer_http(&mut self, number: u64, asked: Asked, is_public: bool, machine: &Machine, now: Time) {
        let is_head = asked.is_head;
        let needed = rights::of_page(asked.page, is_public);
        let response = match (self.refuse_page(number, needed, asked.secret, now), asked.page) {
            (Some(denied), _) => Err(denied),
            (None, Page::Trace { events }) if self.ask_for_trace(number, events, machine, now) => Ok(()),
            (None, Page::Trace { .. }) => Err(Response::unavailable(debug::TOO_MANY_QUESTIONS)),
            (None, Page::Command) => self.run_for_page(number, &asked.body, machine, now),
            (None, Page::Index) if !is_public => Err(Response::html(page::HTML, page::security_policy())),
            (None, page) => Err(self.show(page, machine, now)),
        };
        match response {
            Err(response) => self.send_http(number, response.encode(is_head), now),
            Ok(()) => self.set_http_stage(number, HttpStage::Waiting { is_head }, now),
        }
    }

    /// Has a node carry out the command in the body of a POST: the id of the node or `leader`, and the command.
    fn run_for_page(&mut self, number: u64, body: &[u8], machine: &Machine, now: Time) -> Result<(), Response> {
        if !self.config.allow_faults {
            let words = "this page only shows: start the node with --allow-faults to try things";
            return Err(Response::forbidden(words));
        }
        let body = body.trim_ascii();
        let place = body.iter().position(|byte| *byte == b' ').unwrap_or(body.len());
        let (node, command) = body.split_at(place);
        let node = match std::str::from_utf8(node).unwrap_or_default() {
            "leader" => {
                let leader = machine.status(now).leader;
                leader.ok_or_else(|| Response::unavailable("no leader is known now"))?
            }
            id => {
                let words = "write NODE COMMAND, such as: 2 put color blue";
                parse_node(id).ok_or_else(|| Response::bad_request(words))?
            }
        };
        debug::parse_for_page(command).map_err(|error| Response::bad_request(&error.to_string()))?;
        let line = [b"json", command].concat();
        match self.ask_node(number, node, &line, machine, now) {
            true => Ok(()),
            false => Err(Response::unavailable(debug::TOO_MANY_QUESTIONS)),
        }
    }

    /// A node has carried out a command of the page, or had enough time.
    pub(super) fn finish_command(&mut self, number: u64, answers: &BTreeMap<NodeId, Answer>, now: Time) {
        let response = match answers.first_key_value() {
            Some((node, Ok(text))) => Response::json(command_json(*node, text)),
            Some((node, Err(reason))) => Response::timeout(&format!("node {}: {reason}", node.0)),
            None => return,
        };
        self.finish_http(number, response, now);
    }

    /// The joined trace for the page, with what it needs besides: the pages of the other nodes, what each kind of message
    /// means, and whether this node allows faults.
    pub(super) fn page_form(&self, machine: &Machine, now: Time) -> TraceForm {
        let members = machine.node_list(now).nodes;
        let own = members.iter().find(|member| member.node == self.config.node);
        let address = |member: &NodeRecord| Some((member.node, page_address(member, own?)?.to_string()));
        TraceForm::Page {
            pages: members.iter().filter_map(address).collect(),
            more: vec![
                ("cluster_name", self.config.cluster_name.as_str().into()),
                ("allow_faults", self.config.allow_faults.into()),
                ("words", words::to_json()),
            ],
        }
    }

    /// Sends the response for which a request has waited.
    pub(super) fn finish_http(&mut self, number: u64, response: Response, now: Time) {
        if let Some(Protocol::Http {
            stage: HttpStage::Waiting { is_head },
            ..
        }) = self.links.get(number).map(|link| &link.protocol)
        {
            let response = response.encode(*is_head);
            self.send_http(number, response, now);
        }
    }

    fn send_http(&mut self, number: u64, response: String, now: Time) {
        self.push_bytes(number, response.into());
        self.set_http_stage(number, HttpStage::Answered, now);
    }

    /// The time for the next stage begins.
    fn set_http_stage(&mut self, number: u64, next: HttpStage, now: Time) {
        let protocol = self.links.get_mut(number).map(|link| &mut link.protocol);
        if let Some(Protocol::Http { until, stage, .. }) = protocol {
            (*until, *stage) = (now + HTTP_TIMEOUT, next);
        }
        self.arm(number);
    }

    /// The response to a request for a page that needs a right which its user does not have.
    fn refuse_page(&mut self, number: u64, needed: Right<'_>, secret: Option<Secret>, now: Time) -> Option<Response> {
        let file = self.users.as_ref()?;
        let identity = match secret {
            Some(secret) => Identity::Secret(SecretHash::of(&secret)),
            None => self.links.get(number).map(Link::shown_identity).unwrap_or_default(),
        };
        let denied = file.judge(&identity, needed).err()?;
        let is_user = file.users().user(&identity).is_some();
        self.log_denial(number, &format!("HTTP: {denied}"), now);
        Some(match is_user {
            true => Response::forbidden(&denied.0),
            false if identity == Identity::Nobody => {
                Response::unauthorized("this needs a user: write Authorization: Bearer, and the secret")
            }
            false => Response::unauthorized(&denied.0),
        })
    }

    /// The time for a request is over. Its sender learns why, if there is any.
    pub(super) fn on_http_due(&mut self, number: u64, machine: &Machine, now: Time) {
        self.process_http(number, machine, now);
        let protocol = self.links.get(number).map(|link| &link.protocol);
        let is_answered = matches!(
            protocol,
            Some(Protocol::Http {
                stage: HttpStage::Answered,
                ..
            })
        );
        if !is_answered {
            self.close(number, "", now);
        }
    }

    fn show(&self, page: Page, machine: &Machine, now: Time) -> Response {
        let status = machine.status(now);
        let readiness = Readiness::of(machine, &status, now);
        let part = match page {
            Page::Live => &readiness.alive,
            Page::Ready => readiness.decisive(),
            Page::Index | Page::Trace { .. } | Page::Command => return Response::ok(&self.index()),
            Page::Metrics => {
                return Response::metrics(prometheus::render(&Observation {
                    config: &self.config,
                    status: &status,
                    storage: &self.storage,
                    metrics: &self.metrics,
                    gauges: &self.gauges(machine),
                    security: &self.security_status(),
                    is_ready: readiness.is_ready(),
                    started_unix_ms: self.started_unix_ms,
                }));
            }
        };
        if part.holds {
            Response::ok(&format!("ok: {}", part.reason))
        } else {
            Response::unavailable(&part.reason)
        }
    }

    fn index(&self) -> String {
        let (node, cluster) = (self.config.node.0, &self.config.cluster_name);
        format!(
            "node {node} of the Synod cluster {cluster:?}\n\n\
             /metrics  measurements in Prometheus' text format\n\
             /livez    200 while the node runs, 503 while it shuts down\n\
             /readyz   200 while it can serve reads and writes, else 503 with the reason"
        )
    }
}

/// The address of the page of a node, for a reader at the node `own`. A debug port on a loopback address can only be
/// reached on its own machine.
fn page_address<'a>(member: &'a NodeRecord, own: &NodeRecord) -> Option<&'a str> {
    let host = |address: &'a str| split_port(address).map(|(host, _)| host.trim_matches(['[', ']']));
    let is_loopback = host(&member.debug)?
        .parse::<IpAddr>()
        .is_ok_and(|address| address.is_loopback());
    let is_here =
        split_port(&own.advertise).map(|(host, _)| host) == split_port(&member.advertise).map(|(host, _)| host);
    (is_here || !is_loopback).then_some(&member.debug)
}

/// The reply of a node's debug port to a command, as an object.
fn command_json(node: NodeId, reply: &[u8]) -> String {
    let (view, end) = debug::split_reply(reply);
    let view: Value = serde_json::from_str(view).unwrap_or_default();
    let (code, text) = match end.strip_prefix("ERR ") {
        Some(refusal) => refusal.split_once(' ').unwrap_or((refusal, "")),
        None => ("", end.trim_start_matches("OK").trim_start()),
    };
    let code = Some(code).filter(|code| !code.is_empty());
    json!({ "node": node.0, "code": code, "text": text, "reply": view }).to_string()
}
