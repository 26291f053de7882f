//! Scenarios of the client machine on a link that is slow, but moves.

use super::script::*;
use crate::machine::Input;
use crate::outcome::Reason;
use synod_paxos::time::Time;
use synod_proto::kv::{Op, Range};
use synod_proto::wire::{Code, Frame, Reply, RequestOp};

impl Script {
    /// Lets time pass while a long frame moves to or from `a`.
    pub(super) fn transfer(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.wait(100);
            self.client.on_progress(self.now, self.endpoint("a"));
        }
    }

    /// Submits the writes 2 to 4, a millisecond apart, and returns their request ids.
    fn three_puts(&mut self) -> [u64; 3] {
        let ids = [2, 3, 4].map(|token| {
            self.wait(1);
            self.put(token);
            self.requests.last().expect("it was sent").1
        });
        self.did();
        ids
    }

    fn answer_put(&mut self, request_id: u64) {
        self.frame("a", request_id, Frame::Reply(Reply { outcome: written(9), leader: None }));
    }
}

#[test]
fn read_is_not_repeated_while_its_reply_arrives() {
    let mut script = Script::after_a_write();
    script.submit(2, get());
    script.transfer(4_000);
    assert_eq!(script.did(), "a< get");
}

#[test]
fn stalled_transfer_moves_to_another_node() {
    let mut script = Script::after_a_write();
    script.submit(2, get());
    script.transfer(2_000);
    script.wait(999);
    assert_eq!(script.did(), "a< get");
    script.wait(1);
    assert_eq!(script.did(), "close a; connect b");
}

#[test]
fn write_is_not_repeated_while_earlier_ones_are_answered() {
    let mut script = Script::after_a_write();
    for request_id in script.three_puts() {
        script.wait(900);
        script.answer_put(request_id);
    }
    assert_eq!(script.did(), "2: done; 3: done; 4: done");
}

#[test]
fn overtaken_write_is_repeated() {
    let mut script = Script::after_a_write();
    let [first, _, third] = script.three_puts();
    script.wait(900);
    script.answer_put(first);
    script.answer_put(third);
    script.wait(200);
    assert_eq!(script.did(), "2: done; 4: done; a< put!3 low=3");
}

#[test]
fn slow_write_is_settled_behind_itself() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.transfer(3_700);
    assert_eq!(script.did(), "a< put!2 low=2");
    script.transfer(1_200);
    assert_eq!(script.did(), "a< settle!2 low=2");
}

#[test]
fn deadline_blames_only_a_link_that_moves() {
    for (moving_ms, is_blamed) in [(4_900, true), (500, false)] {
        let mut script = Script::after_a_write();
        script.submit(2, get());
        script.transfer(moving_ms);
        script.wait(DEADLINE_MS);
        let (_, end) = script.ends.last().expect("it has ended");
        assert_eq!(end.failure().expect("it has failed").reason == Some(Reason::StillTransferring), is_blamed, "{end}");
    }
}

/// A client that waits for transfers, and has begun to upload 1 MiB.
fn uploading() -> Script {
    let mut script = Script::after_a_write();
    script.client.waits_for_transfers = true;
    let put = Op::Put { key: "k".into(), value: vec![0; 1 << 20].into(), if_absent: false, want_previous: false };
    script.submit(2, RequestOp::Write(put));
    assert_eq!(script.did(), "a< put!2 low=2");
    script
}

#[test]
fn upload_postpones_the_deadline() {
    let mut script = uploading();
    script.transfer(10_000);
    script.answer("a", written(9));
    assert_eq!(script.did(), "2: done");

    let (.., request) = script.requests.last().expect("it was sent");
    assert!(request.writer.valid_until().is_some_and(|until| until.0 >= 10_000));
}

#[test]
fn stalled_upload_ends_one_timeout_later() {
    let mut script = uploading();
    script.transfer(10_000);
    script.wait(DEADLINE_MS - 1);
    assert!(!script.did().contains("2: "));
    script.wait(1);
    assert!(script.did().contains("2: unknown"));
}

#[test]
fn refused_uploads_do_not_postpone_the_deadline_for_ever() {
    let mut script = uploading();
    for _ in 0..10 {
        script.transfer(3_000);
        script.answer("a", not_done(Code::NoSpace));
    }
    assert!(script.ends.iter().any(|(token, _)| *token == 2), "{}", script.did());
}

#[test]
fn watch_waits_while_its_reply_arrives() {
    let mut script = Script::after_a_write();
    let op = RequestOp::Watch { range: Range::of_key("k"), after: 5 };
    script.step(Input::Submit { token: 2, op, deadline: Time(u64::MAX) });
    for _ in 0..60 {
        script.transfer(1_000);
        script.client.on_bytes(script.now, script.endpoint("a"));
    }
    assert_eq!(script.did(), "a< watch");
    assert!(script.client.outage(script.now, 2).is_none());

    script.wait(1_000);
    assert_eq!(script.did(), "close a; connect b");
    assert!(script.client.outage(script.now, 2).is_some());
}
