//! Every form reads back.

use super::*;

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

#[test]
fn transactions_read_back() {
    let condition = |key, test| Condition { key: bytes(key), test };
    let full = Txn {
        conditions: vec![
            condition("a", Test::Absent),
            condition("b", Test::Exists),
            condition("c", Test::Value(Bytes::from_static(b"\xff"))),
            condition("d", Test::Version(u64::MAX)),
            Condition::number("n", Comparison::GreaterOrEqual, -1),
            Condition::lease("L"),
        ],
        then: vec![
            Action::Get { key: bytes("a") },
            Action::Del { key: bytes("a") },
            Action::Grant { lease: bytes("L"), ttl_ms: 9 },
            Action::keep_alive("L"),
            Action::put_with_lease("a", "v", "L"),
            Action::attach("a", "L"),
            Action::revoke("L"),
            Action::Add { key: bytes("n"), by: i64::MIN },
            Action::AddDecimal { key: bytes("n"), by: bytes("1.5") },
            Action::Append { key: bytes("n"), suffix: bytes("x") },
            Action::SetRange { key: bytes("n"), offset: 7, part: bytes("x") },
            Action::Expire { key: bytes("n"), ttl: Ttl::At(7) },
        ],
        otherwise: [Ttl::Never, Ttl::Keep, Ttl::After(5), Ttl::At(6)]
            .map(|ttl| Action::Put { key: bytes("k"), value: bytes("v"), ttl })
            .to_vec(),
        is_divisible: false,
    };
    for expected in [full, Txn::default()] {
        assert_eq!(txn(&of_txn(&expected)), Some(expected));
    }
    for wrong in [
        json!(null),
        json!({ "when": [] }),
        json!({ "then": 1 }),
        json!({ "then": [{ "f": "put", "key": "k" }] }),
        json!({ "if": [{ "key": "k" }] }),
    ] {
        assert_eq!(txn(&wrong), None, "{wrong}");
    }
}

#[test]
fn answers_read_back() {
    let value = |version| versioned(bytes("v"), version);
    let answer = TxnAnswer {
        held: true,
        answers: vec![
            ActionAnswer::Done,
            ActionAnswer::Absent,
            ActionAnswer::Found { value: value(Some(7)), ttl_ms: Some(0) },
            ActionAnswer::Found { value: value(None), ttl_ms: None },
            ActionAnswer::Number(-1),
            ActionAnswer::Decimal(bytes("0.1")),
            ActionAnswer::Length(3),
            ActionAnswer::Failed(ActionError::TooLarge),
        ],
    };
    assert_eq!(txn_answer(&of_txn_answer(&answer)), Some(answer));
    let full = Page {
        entries: vec![Entry { key: bytes("k"), value: value(Some(7)), ttl_ms: Some(5) }],
        removed: vec![bytes("r")],
        count: 2,
        next: Some(bytes("z")),
        is_compacted: true,
    };
    for expected in [full, Page::default()] {
        assert_eq!(page(&of_page(&expected)), Some(expected));
    }
}

#[test]
fn changes_read_back() {
    let change = |revision, value| KeyChange { revision, key: bytes("k"), value };
    let expected = KeyChanges {
        revision: 9,
        age_ms: 0,
        changes: vec![change(7, Some(bytes(""))), change(8, None)],
        ..KeyChanges::default()
    };
    assert_eq!(changes(&of_changes(&expected)), Some(expected));
    assert_eq!(changes(&json!({ "revision": 9, "changes": [{ "revision": 9 }] })), None);
}

#[test]
fn queries_read_back() {
    let range = Range {
        start: bytes("a"),
        end: bytes("b"),
        limit: 3,
        content: RangeContent::Count,
        reverse: true,
        ..Range::default()
    };
    for expected in [
        Query::Keys(vec![bytes("a")]),
        Query::Range(Range::default()),
        Query::Range(range.clone()),
        LeaseQuery::Range(range.clone()).into(),
        LeaseQuery::keys("L").into(),
        Query::Changes { range, after: 0 },
    ] {
        assert_eq!(query(&of_query(&expected)), Some(expected));
    }
}
