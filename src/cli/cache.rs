//! What the nodes evict, by their status. `status` and `doctor` print the same lines.

use synod_client::status::StatusView;
use synod_command::console::counted;
use synod_engine::machine::CachePrefix;

/// What to do about [`Eviction::Differs`].
pub(super) const ADVICE: &str =
    "restart the nodes with the same --evict: each one deletes the keys that its own flag names, as soon as it leads";

/// The `--evict` of a cluster, with a line that describes it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    Agreed(String),
    Differs(String),
    /// A value is clearly not meant as a prefix. Holds the line, and what to do.
    Mistake(String, String),
}

impl Eviction {
    /// Summarizes the `--evict` flags of the nodes: a mistake, a disagreement, or the agreed cache. `None`: no node
    /// evicts, or the user may not see that.
    pub(super) fn of<'a>(statuses: impl Iterator<Item = &'a StatusView>) -> Option<Eviction> {
        // A read replica never leads, so it needs no `--evict`. If it has one, that is compared too, because a wrong
        // one would take effect once the replica is promoted.
        let matters = |status: &&StatusView| !status.is_removed() && (!status.is_learner() || !status.evict.is_empty());
        let nodes = Vec::from_iter(statuses.filter(matters));
        let first = nodes.iter().find(|status| !status.evict.is_empty())?;

        if let Some(mistake) = nodes.iter().find_map(|status| mistake(status)) {
            return Some(mistake);
        }
        if nodes.iter().all(|status| status.evict == first.evict) {
            let keys = counted(nodes.iter().filter_map(|status| status.evicted_keys).sum::<u64>(), "key");
            let names = Vec::from_iter(nodes.iter().map(|status| format!("n{}", status.id))).join(" ");
            let line = format!("the cache is {}; {keys} evicted since the start of {names}", prefixes(first));
            return Some(Eviction::Agreed(line));
        }

        let each = Vec::from_iter(nodes.iter().map(|status| format!("n{} evicts {}", status.id, prefixes(status))));
        Some(Eviction::Differs(format!("the nodes disagree on --evict: {}", each.join("; "))))
    }

    /// The lines of `synod status`.
    pub(super) fn lines(self) -> String {
        match self {
            Eviction::Agreed(line) => format!("{line}\n"),
            Eviction::Differs(line) => format!("{line}\n-> {ADVICE}\n"),
            Eviction::Mistake(line, advice) => format!("{line}\n-> {advice}\n"),
        }
    }
}

fn mistake(status: &StatusView) -> Option<Eviction> {
    let advice_for = |value: &String| value.parse::<CachePrefix>().ok()?.mistake();
    let (value, advice) = status.evict.iter().find_map(|value| Some((value, advice_for(value)?)))?;
    Some(Eviction::Mistake(format!("--evict {value} looks like a mistake; n{} ignores it", status.id), advice))
}

fn prefixes(status: &StatusView) -> String {
    match &status.evict[..] {
        [] => "nothing".into(),
        all => Vec::from_iter(all.iter().map(|prefix| format!("{prefix:?}"))).join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_mistake_says_what_its_node_does() {
        let lines = |node| Eviction::of([StatusView::from_json(&node)].iter()).unwrap().lines();
        let mistake = lines(json!({ "id": 1, "evict": ["2", "db=1"] }));
        assert!(mistake.contains("n1 ignores it\n-> write db=2"), "{mistake}");
        assert!(lines(json!({ "id": 1, "evict": ["db=0:2"] })).starts_with("the cache is"));
    }

    #[test]
    fn only_a_read_replica_may_lack_the_flag() {
        let beside_leader = |other| {
            let nodes = [json!({ "id": 1, "evict": ["db=1"], "evicted_keys": 1 }), other];
            Eviction::of(nodes.map(|node| StatusView::from_json(&node)).iter()).unwrap().lines()
        };
        assert!(beside_leader(json!({ "role": "learner" })).starts_with("the cache is \"db=1\"; 1 key evicted"));
        assert!(beside_leader(json!({ "role": "learner", "evict": ["db=2"] })).contains("disagree"));
        assert!(beside_leader(json!({ "id": 2 })).contains("n1 evicts \"db=1\"; n2 evicts nothing"));
    }
}
