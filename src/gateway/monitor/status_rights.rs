//! Who may see each field of a node's status. Only admins see a field that is in none of these lists.

use serde_json::Value;
use synod_client::status::PrefixDeleteView;
use synod_proto::kv::Range;

/// Fields that every user may see.
#[rustfmt::skip]
const PUBLIC: &[&str] = &[
    "id", "role", "leader", "ballot", "promised", "used", "first_open", "chosen", "applied", "revision", "peers_up",
    "founded", "cluster_id", "waits_for", "voter", "voter_reason", "voter_code", "generation", "diverged", "peer_delays",
    "diverged_reason", "acceptor_up", "disk_stalled", "has_quorum", "open_slots", "open_bytes", "queued_writes",
    "queued_bytes", "waiting_reads", "relays", "free_bytes", "faults", "uptime_ms", "cpu_us", "resident_bytes",
    "followers", "config", "voters", "learners", "outdated_list", "cluster_name", "election_timeout_ms", "joins",
    "recent_elections", "join_addresses", "known_peers", "guessed_links", "disk_reserve_bytes", "disk_capacity_bytes",
    "disk_relief_bytes", "disk_withheld_bytes", "ended_collections_limit_bytes", "ended_collections_dropped_revision",
    "clock_unix_ms", "lagging", "oldest_revision", "lease_ms", "lease_left_ms", "lease_holder", "lease_bound_ms",
    "lease_reads", "positions_asked", "positions_told", "position_reads", "snapshot_slot", "snapshot_bytes",
    "snapshot_age_ms", "snapshot_log_bytes", "snapshot_taking", "snapshot_written", "snapshot_expected",
    "snapshot_delays_writes",
    "installing_slot", "installing_received", "installing_bytes", "protocol_version", "protocol_version_max",
    "upgrade_obstacle", "upgrade_proposed", "quota_bytes", "quota_node", "quota_lowered", "quota_enforced",
    "own_quota_bytes", "memory_used_bytes", "memory_limit_bytes", "tls_mode", "tls_failures", "certificate_expires",
    "certificate_problem", "plain_links", "plain_clients", "plain_seen_ms", "plain_ports", "users", "flush_revisions",
    "prefix_deletes",
    "config_slot", "lease_prefix",
];
/// Fields for users who may read all keys, and so could count them anyway.
const SIZES: [&str; 10] = [
    "keys",
    "data_bytes",
    "quota_used_bytes",
    "quota_upgraded_bytes",
    "cached_reply_bytes",
    "expiring_keys",
    "evict",
    "evicted_keys",
    "redis_redeliver",
    "flushes",
];
/// Fields that need the monitor right: other counts, and what names files.
const DIAGNOSTIC: [&str; 7] =
    ["history_used_bytes", "ended_collections_used_bytes", "sessions", "watches", "leases", "client_records", "damage"];
/// Fields that are derived from keys and values. They need the monitor right, and the right to read all keys.
const DERIVED: [&str; 3] = ["digest", "content", "redis_refusal"];
/// Fields that may quote a file of credentials. A monitor learns only that there is a problem.
const CREDENTIALS: [&str; 2] = ["users_problem", "redis_password_problem"];

/// Removes what a user who is no admin may not see. These fields are then absent, and not `null`.
pub(crate) fn hide_private(status: &mut Value, reads_all_keys: bool, is_monitor: bool) {
    let Value::Object(fields) = status else { return };
    fields.retain(|name, value| match name.as_str() {
        name if SIZES.contains(&name) => reads_all_keys,
        name if DIAGNOSTIC.contains(&name) => is_monitor,
        name if DERIVED.contains(&name) => is_monitor && reads_all_keys,
        name if CREDENTIALS.contains(&name) => {
            let has_problem = !value.is_null();
            *value = "the node has refused the file, and its log says why".into();
            is_monitor && has_problem
        }
        name => PUBLIC.contains(&name),
    });
}

/// Leaves only the revision of each prefix delete whose keys the user may not all read.
pub(crate) fn hide_foreign_deletes(status: &mut Value, may_read: impl Fn(&Range) -> bool) {
    let Some(Value::Array(rows)) = status.get_mut("prefix_deletes") else { return };
    for row in rows {
        let delete = serde_json::from_value::<PrefixDeleteView>(row.clone()).unwrap_or_default();
        if !delete.prefix().is_some_and(|prefix| may_read(&Range::of_prefix(prefix))) {
            *row = serde_json::json!({ "revision": delete.revision });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use synod_client::status::StatusView;

    #[test]
    fn every_field_is_in_one_list() {
        let status = StatusView::default().to_json();
        let mut fields = Vec::from_iter(status.as_object().unwrap().keys().map(String::as_str));
        let mut listed = [PUBLIC, &SIZES, &DIAGNOSTIC, &DERIVED, &CREDENTIALS].concat();
        listed.extend(["changed_flags", "removed_flags"]); // only for admins
        fields.sort_unstable();
        listed.sort_unstable();
        assert_eq!(fields, listed, "decide who may see the new field");
    }

    #[test]
    fn foreign_prefix_delete_shows_only_its_revision() {
        let own = json!({ "revision": 5, "prefix_base64": "YS8=", "keys": 2_000, "user": "ann" });
        let foreign = json!({ "revision": 9, "prefix_base64": "Yi8=", "keys": 3_000, "user": "bob" });
        let mut status = json!({ "prefix_deletes": [own, foreign] });
        hide_foreign_deletes(&mut status, |range| range.start == "a/");
        assert_eq!(status, json!({ "prefix_deletes": [own, { "revision": 9 }] }));
    }

    #[test]
    fn field_of_a_newer_peer_is_hidden() {
        let mut status = json!({ "id": 2, "largest_key": "payroll/ann" });
        hide_private(&mut status, true, true);
        assert_eq!(status, json!({ "id": 2 }));
    }
}
