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
