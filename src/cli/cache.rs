//! What the cluster evicts, by the status of its nodes. `status` and `doctor` print the same lines.

use super::diagnosis::Finding;
use synod_client::status::StatusView;
use synod_command::console::counted;
use synod_engine::machine::CachePrefix;

/// Describes the setting `evict`. `None`: the cluster evicts nothing, or the user may not see that.
pub(super) fn eviction<'a>(statuses: impl Iterator<Item = &'a StatusView>) -> Option<Finding> {
    let nodes = Vec::from_iter(statuses.filter(|status| !status.is_removed()));
    // Only the leader evicts, and another node may not have applied the last change of the setting.
    let prefixes = &nodes.iter().max_by_key(|status| (status.is_leader(), status.applied))?.evict;
    if prefixes.is_empty() {
        return None;
    }
    if let Some(mistake) = prefixes.iter().find_map(|value| mistake(value)) {
        return Some(mistake);
    }

    let prefixes = Vec::from_iter(prefixes.iter().map(|prefix| format!("{prefix:?}"))).join(", ");
    let keys = counted(nodes.iter().filter_map(|status| status.evicted_keys).sum::<u64>(), "key");
    let names = Vec::from_iter(nodes.iter().map(|status| format!("n{}", status.id))).join(" ");
    Some(Finding::fine("evict", format!("the cache is {prefixes}; {keys} evicted since the start of {names}")))
}

/// Finds a value that is clearly not meant as a prefix.
fn mistake(value: &str) -> Option<Finding> {
    let advice = value.parse::<CachePrefix>().ok()?.mistake()?;
    let line = format!("evict={value} looks like a mistake, and is ignored");
    Some(Finding::change("evict", line, format!("{advice}; `synod settings set` changes it")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn lines(nodes: &[Value]) -> Option<String> {
        eviction(Vec::from_iter(nodes.iter().map(StatusView::from_json)).iter()).map(|found| found.lines())
    }

    #[test]
    fn mistake_comes_with_its_correction() {
        let mistake = lines(&[json!({ "id": 1, "evict": ["2", "db=1"] })]).unwrap();
        assert!(mistake.contains("is ignored\n-> write db=2"), "{mistake}");
        assert!(lines(&[json!({ "id": 1, "evict": ["db=0:2"] })]).unwrap().starts_with("the cache is"));
    }

    #[test]
    fn node_that_is_behind_does_not_name_the_cache() {
        let behind = json!({ "id": 2, "applied": 3, "evict": ["db=2"], "evicted_keys": 2 });
        let leader = json!({ "id": 1, "role": "leader", "applied": 9, "evict": ["db=1"], "evicted_keys": 1 });
        let line = lines(&[leader, behind.clone()]).unwrap();
        assert_eq!(line, "the cache is \"db=1\"; 3 keys evicted since the start of n1 n2\n");
        assert_eq!(lines(&[json!({ "id": 1, "applied": 9 }), behind]), None);
    }
}
