use super::*;
use serde_json::json;

#[test]
fn each_code_is_read_as_it_was_written_whatever_the_words_are() {
    for (code, name) in VoterCode::NAMES {
        let voter_reason = "lost its memory: another process runs under this id".into();
        let status = StatusView { voter_code: Some(*code), voter_reason, ..StatusView::default() };
        assert_eq!(status.to_json()["voter_code"], *name);
        assert_eq!(StatusView::from_json(&status.to_json()), status);
    }
}

#[test]
fn without_a_known_code_the_words_decide() {
    for (reason, code) in [
        ("founded, and remembers its promises", None),
        ("not confirmed yet: 1 more peers must show that they know this data directory", Some(VoterCode::Unconfirmed)),
        ("a member with its id runs at old:1: give this node a new id", Some(VoterCode::IdInUse)),
        ("lost its memory: n1 remembers this node with incarnation 1:a, not 1:b", Some(VoterCode::LostState)),
        ("lost its memory: its log was damaged, and is set aside; remembered by n1", Some(VoterCode::LogSetAside)),
        ("lost its memory: n1 knows a newer life: another process runs under this id", Some(VoterCode::Superseded)),
        ("recovers, answered by nobody, needs 2 peers with intact data", Some(VoterCode::Recovering)),
    ] {
        for status in [json!({ "voter_reason": reason }), json!({ "voter_reason": reason, "voter_code": "future" })] {
            assert_eq!(StatusView::from_json(&status).voter_code, code, "{status}");
        }
    }
}

#[test]
fn a_field_of_a_newer_node_hides_no_other() {
    let newer = json!({
        "id": 2, "future": { "a": [1] }, "keys": "many", "voter_code": 7, "faults": [{ "name": "isolate" }],
        "lagging": null, "damage": [{ "kind": "missing", "future": true }], "applied": 9,
    });
    let damage = Some(vec![Damage { kind: "missing".into(), ..Damage::default() }]);
    assert_eq!(StatusView::from_json(&newer), StatusView { id: 2, applied: 9, damage, ..StatusView::default() });
    for no_object in [Value::Null, json!([1, "leader"])] {
        assert_eq!(StatusView::from_json(&no_object), StatusView::default());
    }
}
