//! The calls of the HTTP API that take several operations: a lock with its queue, a watch that begins with the current
//! values, and deleting a prefix. Each request goes to a random member.

use super::connections::{MOMENT, REPLY_TIMEOUT, connect, disconnect};
use super::dialect::Dialect;
use super::phase::{ORDINARY, Service, require};
use crate::clients::operations::KEY_PREFIX;
use crate::network::Host;
use crate::report::Violation;
use serde_json::{Value, json};
use std::time::Duration;
use synod_gateway::Port;

/// The event that is counted when all calls have returned their results.
pub(super) const EVENT: &str = "HTTP locks and ranges";
const WAITERS: usize = 3;
const WAITER_TTL: Duration = Duration::from_secs(15);

impl Service<'_> {
    pub(super) fn check_calls(&mut self) -> Result<(), Violation> {
        let members = self.call("GET /v1/members", None)?;
        let is_listed = members["members"].as_array().is_some_and(|members| !members.is_empty());
        require(is_listed, ORDINARY, || format!("the members are {members}"))?;
        self.take_turns()?;
        self.watch_and_delete()
    }

    /// Checks that waiters keep their places in a lock's queue while they change nodes, and get the lock one after
    /// another.
    fn take_turns(&mut self) -> Result<(), Violation> {
        const LOCK: &str = "POST /v1/locks/service";
        let mut leases = Vec::new();
        let mut token = 0;
        // The first contender gets the lock, with a lease that outlasts this check. The others join the queue.
        for ttl in [40 * WAITER_TTL].into_iter().chain([WAITER_TTL; WAITERS]) {
            let grant = json!({ "ttl_ms": ttl.as_millis() as u64, "prefix": "lock/service/" });
            let lease = self.call("POST /v1/leases", Some(grant))?["id"].take();
            let joined = self.call(LOCK, Some(json!({ "lease": lease })))?;
            let text = || format!("contender {} gets {joined}", leases.len());
            require(joined["held"] == leases.is_empty(), "one-lock-holder", text)?;
            token = token.max(joined["token"].as_u64().unwrap_or(0));
            leases.push(lease);
        }

        let mut waits = Vec::new();
        // Each waiter abandons one request, and repeats it at a random node. They do so in reverse order, so that only
        // their places in the queue can explain the order in which they get the lock.
        for lease in leases[1..].iter().rev() {
            let body = json!({ "lease": lease, "wait_ms": 60_000 });
            let abandoned = self.request(LOCK, Some(body.clone()))?;
            self.world.run_for(MOMENT * self.rng.u32(..10))?;
            disconnect(&mut self.world.cluster, self.host, abandoned);
            waits.insert(0, self.request(LOCK, Some(body))?);
        }
        if self.is_rare(3) {
            // The leases survive this only if the nodes renew them for the waiters.
            self.world.run_for(WAITER_TTL + WAITER_TTL / 10)?;
        }

        for (turn, lease) in leases.iter().enumerate() {
            let is_silent = |wait: &u64| self.world.cluster.sockets[wait].is_empty();
            let text = || format!("a waiter is answered while contender {turn} has the lock");
            require(waits[turn..].iter().all(is_silent), "lock-in-order", text)?;
            self.call(&format!("DELETE /v1/leases/{}", lease.as_str().unwrap_or_default()), None)?;
            if let Some(wait) = waits.get(turn) {
                let next = self.response(*wait)?;
                let before = std::mem::replace(&mut token, next["token"].as_u64().unwrap_or(0));
                require(token > before, "lock-in-order", || {
                    format!("after token {before}, the next waiter gets {next}")
                })?;
            }
        }
        Ok(())
    }

    /// Watches a prefix from its current values on, and deletes the prefix. The watch must show each key and its
    /// deletion.
    fn watch_and_delete(&mut self) -> Result<(), Violation> {
        let prefix = format!("{KEY_PREFIX}-service/range/");
        let count = self.rng.usize(1..6);
        for number in 0..count {
            let put = json!({ "op": "put", "key": format!("{prefix}{number}"), "value": "" });
            self.call("POST /v1/txn", Some(json!({ "then": [put] })))?;
        }

        let watch = self.request(&format!("GET /v1/watch?prefix={prefix}&initial&keys_only"), None)?;
        let has_ended = |text: &str| text.contains("\"error\"");
        let initial = self.read_until(watch, ORDINARY, |text| text.contains("event: progress") || has_ended(text))?;

        let deleted = self.call(&format!("DELETE /v1/keys?prefix={prefix}"), None)?;
        require(deleted["count"] == count, "reads-see-done-writes", || format!("{count} keys give {deleted}"))?;
        let events =
            self.read_until(watch, ORDINARY, |text| text.matches("\"delete\"").count() >= count || has_ended(text))?;
        disconnect(&mut self.world.cluster, self.host, watch);

        // Some clusters remember almost no changes, so the watch may end as compacted. There is nothing to check then.
        if events.contains("\"compacted\"") {
            return Ok(());
        }
        self.world.cluster.shared.counts.borrow_mut().mark(EVENT);
        let counts =
            [initial.matches("\"put\""), events.matches("\"put\""), events.matches("\"delete\"")].map(Iterator::count);
        require(counts == [count; 3], "watch-without-gaps", || {
            format!("{count} keys are deleted, and a watch gets {events:?}")
        })
    }

    fn call(&mut self, line: &str, body: Option<Value>) -> Result<Value, Violation> {
        let connection = self.request(line, body)?;
        self.response(connection)
    }

    /// Sends a request on a new connection.
    fn request(&mut self, line: &str, body: Option<Value>) -> Result<u64, Violation> {
        let node = self.any_member();
        self.request_at(node, line, "", body)
    }

    /// Sends a request to `node`. Each of the further `headers` ends in a line break.
    pub(super) fn request_at(
        &mut self,
        node: usize,
        line: &str,
        headers: &str,
        body: Option<Value>,
    ) -> Result<u64, Violation> {
        let connection = connect(&mut self.world.cluster, self.host, node, Port::Api);
        self.world.run_for(MOMENT)?;
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let head = format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        let bytes = format!("{line} HTTP/1.1\r\n{headers}{head}\r\n\r\n{body}");
        self.world.cluster.send(connection, Host::Client(self.host), bytes.into(), self.world.cluster.now);
        Ok(connection)
    }

    /// The body of a response, which must be a successful one. The connection closes.
    fn response(&mut self, connection: u64) -> Result<Value, Violation> {
        let text = self.response_text(connection)?;
        require(text.starts_with("HTTP/1.1 2"), ORDINARY, || format!("a call gets {text:?}"))?;
        Ok(serde_json::from_str(text.lines().last().unwrap_or_default()).expect("the body is one line of JSON"))
    }

    /// A whole response with any status. The connection closes.
    pub(super) fn response_text(&mut self, connection: u64) -> Result<String, Violation> {
        let text =
            self.read_until(connection, ORDINARY, |text| Dialect::Http.take_reply(&mut text.into()).is_some())?;
        disconnect(&mut self.world.cluster, self.host, connection);
        Ok(text)
    }

    /// Waits until the input of a connection is whole. A timeout breaks `rule`.
    pub(super) fn read_until(
        &mut self,
        connection: u64,
        rule: &'static str,
        is_whole: impl Fn(&str) -> bool,
    ) -> Result<String, Violation> {
        let deadline = self.world.cluster.now + 2 * REPLY_TIMEOUT;
        loop {
            let text = String::from_utf8_lossy(&self.world.cluster.sockets[&connection]);
            if is_whole(&text) {
                return Ok(text.into());
            }
            let is_early = self.world.cluster.now <= deadline;
            require(is_early, rule, || format!("a call gets no more than {text:?}"))?;
            self.world.step()?;
        }
    }
}
