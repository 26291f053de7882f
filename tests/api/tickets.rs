//! Transactions with tickets.

use super::FLAGS;
use super::client::Api;
use super::schema::Document;
use crate::support::http::Response;
use crate::support::start_cluster;
use serde_json::{Value, json};

fn ticket_of(response: &Response) -> String {
    response.ok();
    response.headers["synod-ticket"].clone()
}

fn first_ticket(api: &mut Api<'_>) -> String {
    api.get("/v1/keys?count_only").ok(); // now the node knows its cluster and log time
    ticket_of(&api.post("/v1/txn", &["Idempotency-Key: first"], &json!({})))
}

fn write(api: &mut Api<'_>, ticket: &str, key: &str, body: &Value) -> Response {
    api.post("/v1/txn?valid_ms=60000", &[&format!("Synod-Ticket: {ticket}"), &format!("Idempotency-Key: {key}")], body)
}

/// A lone put or delete with a ticket is no transaction in the log. That must not show.
pub(super) fn single_actions(api: &mut Api<'_>) {
    let mut ticket = first_ticket(api);
    let put = json!({ "op": "put", "key": "single", "value": "v" });
    let brief = json!({ "op": "put", "key": "single", "value": "v", "ttl_ms": 600_000 });
    let delete = json!({ "op": "delete", "key": "single" });
    let exists = json!({ "key": "single", "exists": true });
    for (body, answer, status, has_ttl) in [
        (json!({ "if": [exists], "then": [put] }), None, 404, false),
        (json!({ "then": [brief] }), Some("done"), 200, true),
        (json!({ "then": [put] }), Some("done"), 200, false),
        (json!({ "then": [delete] }), Some("done"), 404, false),
        (json!({ "then": [delete] }), Some("not_found"), 404, false),
    ] {
        let response = write(api, &ticket, "single", &body);
        let after = api.get("/v1/keys/single");
        let answers = Vec::from_iter(answer.map(|answer| json!({ "answer": answer })));
        assert_eq!(
            response.ok(),
            json!({ "held": answer.is_some(), "answers": answers, "revision": after.json()["revision"] })
        );
        assert_eq!((after.status, after.json().get("ttl_ms").is_some()), (status, has_ttl), "{body}");
        ticket = ticket_of(&response);
    }

    let header = format!("Synod-Ticket: {ticket}");
    let deleted = api.send("DELETE /v1/keys?prefix=single&valid_ms=60000", &[&header, "Idempotency-Key: prefix"], "");
    assert!(deleted.ok()["count"] == 0 && ticket_of(&deleted) != ticket);
}

#[test]
fn ticketed_write_runs_once_across_failover() {
    let mut cluster = start_cluster(3, &FLAGS);
    let document = Document::new();
    let leader = cluster.wait_for_leader();
    let [mut at_leader, mut api] = [leader, leader % 3 + 1].map(|id| Api::connect(cluster.api_address(id), &document));
    let incr = json!({ "then": [{ "op": "incr", "key": "count" }] });
    let ticket = first_ticket(&mut at_leader);
    let first = write(&mut at_leader, &ticket, "a", &incr);

    cluster.signal(leader, rustix::process::Signal::STOP);
    let repeat = write(&mut api, &ticket, "a", &incr);
    cluster.signal(leader, rustix::process::Signal::CONT);
    assert_eq!(repeat.ok(), first.ok());

    // The next write takes the place of the first one's reply, and a late copy of that is refused.
    write(&mut api, &ticket_of(&repeat), "b", &incr).ok();
    assert_eq!(write(&mut api, &ticket, "a", &incr).error(), "400 bad_request");
    assert_eq!(api.get("/v1/keys/count").ok()["value"], "2");
}
