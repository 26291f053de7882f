//! Commands that did not pass the request decoder.

use super::*;

#[test]
fn a_command_that_cannot_be_decoded_is_refused_and_its_batch_goes_on() {
    let mut alone = Alone::leading();
    alone.open_session();
    let del = || {
        RequestOp::Write(Op::Del {
            key: Bytes::from_static(b"k"),
            want_previous: false,
        })
    };
    let ids = [1, u64::MAX, 2].map(|number| alone.take_request(number, 1_000, del()));
    alone.step(Input::Gathered);
    alone.sync();
    let outcomes = ids.map(|id| {
        let (_, reply) = alone.replies.iter().find(|(of, _)| *of == id).expect("a reply");
        &reply.outcome
    });
    let [
        Outcome::Done(_),
        Outcome::NotDone { code, detail, .. },
        Outcome::Done(_),
    ] = outcomes
    else {
        panic!("{outcomes:?}")
    };
    assert_eq!(*code, Code::BadRequest, "{detail}");
    assert!(detail.contains("number cannot be"), "{detail}");
}
