//! The names that idempotency keys and tickets give to writes, and the refusals of those names.

use super::*;
use synod_proto::wire::RefusalCause;

/// Client 2 of cluster 1, at the log time 1000.
pub(super) const TICKET: &str = "AAAAAAAAAAEAAAAAAAAAAAAAAAAAAAACAAAAAQAAAAAAAAAAAAAD6A";
const PUT: &str = r#"{"then":[{"op":"put","key":"k","value":"v"}]}"#;

pub(super) fn ticketed(ticket: &str, key: &str, valid_ms: u64, body: &str) -> String {
    let headers = format!("{JSON}Idempotency-Key: {key}\r\nSynod-Ticket: {ticket}\r\n");
    request(&format!("POST /v1/txn?valid_ms={valid_ms}"), &headers, body)
}

fn refused(code: Code, detail: String) -> Reply {
    reply(Outcome::NotDone { code, retry_after_ms: 20, detail, cause: None })
}

fn table_full() -> Reply {
    let detail = "too many replies are kept for clients: their table is full".into();
    reply(Outcome::NotDone { code: Code::Busy, cause: Some(RefusalCause::OtherReplies), retry_after_ms: 20, detail })
}

/// Answers the one attempt that has reached the machine, and returns it.
fn answer(bench: &mut Bench, reply: Reply) -> Request {
    let [(asked, request)] = bench.whole_requests().try_into().unwrap();
    bench.reply(asked, reply);
    request
}

#[test]
fn plain_key_keeps_released_name() {
    let (mut bench, id) = connected(None);
    bench.send(id, ticketed(TICKET, "a", 1, PUT).replace("?valid_ms=1", "").as_bytes());
    let [(_, write)] = bench.whole_requests().try_into().unwrap();
    assert_eq!(
        (write.writer.id(), write.number, write.low),
        (0xee92_73da_54f2_dc9e_4a12_5eff_796d_bbe7, 0x10dc_3396_0ce7_617b, 0)
    );
    assert!(matches!(write.op.write(), Some(Op::Txn(_))), "older nodes must understand the cached answer");
}

#[test]
fn attempts_with_ticket_share_one_name() {
    let (mut bench, id) = connected(None);
    bench.send(id, ticketed(TICKET, "a", 9000, PUT).as_bytes());
    let first = answer(&mut bench, refused(Code::TooEarly, String::new()));
    bench.pass(Duration::from_secs(1));
    let second = answer(&mut bench, written());
    assert_eq!((first.writer, first.number, first.low), (second.writer, second.number, second.number));
    assert!(matches!(second.op.write(), Some(Op::Put { .. })));
    assert!(bench.text(id).ends_with("{\"held\":true,\"answers\":[{\"answer\":\"done\"}],\"revision\":7}\n"));
}

#[test]
fn ticket_grants_no_rights() {
    let (mut bench, id) = connected(Some("alice no-secret write=other\n"));
    bench.send(id, ticketed(TICKET, "a", 9000, PUT).as_bytes());
    assert!(bench.text(id).starts_with("HTTP/1.1 403 ") && bench.requests().is_empty());
}

#[test]
fn refused_name_is_reported_at_once() {
    let (mut bench, id) = connected(None);
    let with_ticket = || ticketed(TICKET, "a", 9000, PUT);
    for (request, refusal, status, words) in [
        (keyed_put("", "v"), table_full(), 503, "no space for further idempotency keys"),
        (with_ticket(), refused(Code::TooLate, String::new()), 400, "older than valid_ms"),
        (with_ticket(), refused(Code::NumberForgotten, String::new()), 400, "used for another request"),
        (with_ticket(), refused(Code::NumberReused, String::new()), 400, "used for another request"),
        (with_ticket(), written(), 200, "Synod-Ticket: "),
    ] {
        bench.send(id, request.as_bytes());
        answer(&mut bench, refusal);
        let text = bench.text(id);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")) && text.contains(words), "{words}: {text}");
    }
}

#[test]
fn refused_name_does_not_deny_lost_attempt() {
    for (request, refusal) in [
        (keyed_put("", "v"), table_full()),
        (ticketed(TICKET, "a", 9000, PUT), refused(Code::NumberForgotten, String::new())),
    ] {
        let (mut bench, id) = connected(None);
        bench.send(id, request.as_bytes());
        answer(&mut bench, reply(Outcome::Unknown { code: Code::LeaderLost }));
        bench.pass(Duration::from_secs(1));
        answer(&mut bench, refusal);
        bench.pass(Duration::from_secs(9));
        assert!(bench.text(id).starts_with("HTTP/1.1 504 "));
    }
}

#[test]
fn named_write_is_never_settled() {
    for request in [keyed_put("", "v"), ticketed(TICKET, "a", 9000, PUT)] {
        let (mut bench, id) = connected(None);
        bench.send(id, request.as_bytes());
        for _ in 0..20 {
            for (asked, attempt) in bench.whole_requests() {
                assert_ne!(attempt.op.write(), Some(&Op::Settle));
                bench.reply(asked, reply(Outcome::Unknown { code: Code::LeaderLost }));
            }
            bench.pass(Duration::from_millis(500));
        }
        assert!(bench.text(id).starts_with("HTTP/1.1 504 "));
    }
}
