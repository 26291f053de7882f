//! Commands that the leader refuses while it builds their batch.

use super::cluster::NEWEST;
use super::*;

#[test]
fn a_command_that_cannot_be_decoded_is_refused_and_its_batch_goes_on() {
    let mut alone = Alone::leading();
    let del = || RequestOp::Write(Op::Del { key: Bytes::from_static(b"k"), want_previous: false });
    let ids = [1, u64::MAX, 2].map(|number| alone.take_request(number, 1_000, del()));
    alone.step(Input::Gathered);
    alone.sync();
    let outcomes = ids.map(|id| {
        let (_, reply) = alone.replies.iter().find(|(of, _)| *of == id).expect("a reply");
        &reply.outcome
    });
    let [Outcome::Done(_), Outcome::NotDone { code, detail, .. }, Outcome::Done(_)] = outcomes else {
        panic!("{outcomes:?}")
    };
    assert_eq!(*code, Code::BadRequest, "{detail}");
    assert!(detail.contains("above the limit"), "{detail}");
}

#[test]
fn a_write_that_is_refused_as_too_early_stays_out_of_its_batch() {
    let mut cluster = cluster::Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    cluster.run(Duration::from_millis(200));
    let refused = cluster.write_until(leader, LogTime(1 << 40), Op::Settle);
    let done = cluster.write(leader, Op::Settle);
    cluster.turn_with_all(leader, Duration::ZERO);
    cluster.run(Duration::from_millis(200));
    let outcomes = [refused, done].map(|request| &cluster.reply(request).expect("a reply").outcome);
    let [Outcome::NotDone { code, .. }, Outcome::Done(_)] = outcomes else { panic!("{outcomes:?}") };
    assert_eq!(*code, Code::TooEarly);
    assert_eq!(cluster.machine(leader).state().clients().len(), 1);
}
