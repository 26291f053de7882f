//! A whole run as JSON, for a page that cannot ask a server, or should not wait for one.
//!
//! Each step differs little from the one before, so only the changes are kept. `page/recording.js` applies them.

use super::scene;
use super::script::Script;
use serde_json::{Map, Value, json};

/// The outline of a script, with the scene after each line in its field `scenes`. The scenes offer no moves, because a
/// recording cannot be changed.
pub(super) fn of(script: &Script) -> Value {
    let mut scenes = Vec::new();
    let played = script.play_and_watch(|stage| {
        let mut scene = scene::of(stage);
        scene["waiting"] = json!([]);
        scene["next"] = Value::Null;
        for card in scene["cards"].as_array_mut().into_iter().flatten() {
            card["moves"] = json!([]);
        }
        scenes.push(scene);
    });
    played.expect("a test plays it");

    let mut recorded = script.outline();
    recorded["scenes"] = as_changes(&scenes);
    recorded
}

/// The first value, and the changes that lead to each later one. Objects in the same place must have the same keys.
pub(super) fn as_changes(values: &[Value]) -> Value {
    let before = std::iter::once(&Value::Null).chain(values);
    before.zip(values).map(|(old, new)| changes(old, new)).collect()
}

/// The difference from `old` to `new`. For two objects, or a list that has not shrunk, it is an object with the
/// difference at each changed key or index. Otherwise it is `new` itself. An item that is appended to a list is
/// compared with the item before it.
fn changes(old: &Value, new: &Value) -> Value {
    let changed: Map<String, Value> = match (old, new) {
        (Value::Object(known), Value::Object(fields)) => {
            assert!(
                known.keys().all(|key| fields.contains_key(key)),
                "a change cannot remove a field: {old} and {new}"
            );
            let differing = fields.iter().filter(|(key, field)| old[key] != **field);
            differing.map(|(key, field)| (key.clone(), changes(&old[key], field))).collect()
        }
        (Value::Array(known), Value::Array(items)) if known.len() <= items.len() => {
            let base = |at: usize| known.get(at).or(items[..at].last()).unwrap_or(&Value::Null);
            let differing = items.iter().enumerate().filter(|(at, item)| known.get(*at) != Some(item));
            differing.map(|(at, item)| (at.to_string(), changes(base(at), item))).collect()
        }
        _ => return new.clone(),
    };
    changed.into()
}
