//! Statuses of real nodes of each release. A line in `releases/` is what `synod --output json status` printed for three
//! nodes in one situation, with the diagnosis of a command line that knew no reason codes.

use super::rules::diagnose;
use super::*;

const RELEASES: [(&str, &str); 5] = [
    ("0.1.0", include_str!("releases/0.1.0.jsonl")),
    ("0.2.0", include_str!("releases/0.2.0.jsonl")),
    ("0.3.0", include_str!("releases/0.3.0.jsonl")),
    ("0.4.0", include_str!("releases/0.4.0.jsonl")),
    ("0.5.0", include_str!("releases/0.5.0.jsonl")),
];

/// Each recording with its release: the rows of the nodes, and the diagnosis.
fn recordings() -> impl Iterator<Item = (&'static str, Vec<NodeStatus>, Value)> {
    let row = |node: &Value| NodeStatus {
        id: node["id"].as_u64().map(|id| NodeId(id as u16)),
        address: node["endpoint"].as_str().unwrap().into(),
        answer: node.get("status").cloned().ok_or(NoStatus::Down("connection refused".into())),
        via: None,
        stray: node["not_a_member"].as_str().map(String::from),
    };
    RELEASES.into_iter().flat_map(move |(release, lines)| {
        lines.lines().map(move |line| {
            let shown: Value = serde_json::from_str(line).unwrap();
            (release, shown["nodes"].as_array().unwrap().iter().map(row).collect(), shown["diagnosis"].clone())
        })
    })
}

#[test]
fn every_released_field_is_read_and_written_again_in_its_order() {
    for (release, rows, _) in recordings() {
        for status in rows.iter().flat_map(|row| &row.answer) {
            let mut again = StatusView::from_json(status).to_json();
            again.as_object_mut().unwrap().retain(|name, _| status.get(name).is_some());
            assert_eq!(again.to_string(), status.to_string(), "{release}");
        }
    }
}

/// The name of a diagnosis, and the nodes that its finding and its advice name. Unlike the sentences, these must stay.
fn kind_and_nodes(diagnosis: &Value) -> (Option<&str>, [Vec<&str>; 2]) {
    let nodes = |field: &str| {
        let words = diagnosis[field].as_str().unwrap_or_default().split(|char: char| !char.is_alphanumeric());
        words.filter(|word| ["n1", "n2", "n3"].contains(word)).collect()
    };
    (diagnosis["name"].as_str(), ["text", "advice"].map(nodes))
}

#[test]
fn the_nodes_of_each_release_get_the_diagnosis_that_they_always_got() {
    for (release, rows, recorded) in recordings() {
        let found = diagnose(&Vec::from_iter(rows.iter().map(Node::of)));
        let shown = added_to(json!({}), found.as_ref());
        assert_eq!(
            kind_and_nodes(&shown["diagnosis"]),
            kind_and_nodes(&recorded),
            "{release}: {shown}, not {recorded}"
        );
    }
}
