//! INFO. It has only the figures that a node really has: there are no keyspace hits, for instance.
//!
//! As in the status, only admins see how much data there is.

use super::{COUNTED_ERRORS, Context, Facts};
use crate::redis::resp::Reply;
use bytes::Bytes;
use std::fmt::Write as _;
use synod_redis::info::{self, chosen_sections};
use synod_redis::subscribers::Kind;

/// All sections, or those with these names.
pub(super) fn reply(wanted: &[Bytes], context: &Context<'_>) -> Reply {
    let facts = &context.node.facts();
    let sections = [
        ("Server", server(facts)),
        ("Clients", clients(facts, context)),
        ("Memory", memory(facts, context)),
        ("Persistence", persistence(facts)),
        ("Stats", stats(facts, context)),
        ("Replication", info::REPLICATION.into()),
        ("Errorstats", errors(context)),
        ("Cluster", info::CLUSTER.into()),
        ("Keyspace", keyspace(context)),
    ];
    Reply::Text(chosen_sections(&sections, wanted))
}

fn server(facts: &Facts) -> String {
    let seconds = facts.uptime.as_secs();
    format!(
        "{}run_id:{:040x}\ntcp_port:{}\nuptime_in_seconds:{seconds}\nuptime_in_days:{}\nsynod_node:{}\n",
        info::server(),
        facts.run_id,
        facts.port,
        seconds / 86_400,
        facts.node,
    )
}

fn clients(facts: &Facts, context: &Context<'_>) -> String {
    let ((connected, limit), blocked) = (facts.clients, context.shared.blocked.len());
    format!("connected_clients:{connected}\nmaxclients:{limit}\nblocked_clients:{blocked}\n")
}

fn memory(facts: &Facts, context: &Context<'_>) -> String {
    let ((used, peak), (scripts, script_bytes)) = (facts.memory_bytes, context.shared.scripts.usage());
    let private = [("used_memory", used), ("used_memory_peak", peak), ("used_memory_scripts", script_bytes as u64)];
    let mut lines = String::new();
    for (name, bytes) in private.into_iter().filter(|_| context.is_admin()).chain([("maxmemory", facts.quota_bytes)]) {
        let _ = writeln!(lines, "{name}:{bytes}\n{name}_human:{}", human(bytes));
    }
    lines + &format!("maxmemory_policy:noeviction\nnumber_of_cached_scripts:{scripts}\n")
}

/// A size as Redis shows it, such as `1.50M`.
fn human(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(5) {
        0 => format!("{bytes}B"),
        power => {
            format!("{:.2}{}", bytes as f64 / (1_u64 << (10 * power)) as f64, char::from(b"BKMGTP"[power as usize]))
        }
    }
}

/// Clients that see `loading` wait, and ask again after `loading_eta_seconds`.
fn persistence(facts: &Facts) -> String {
    let loading = if facts.has_leader { "loading:0" } else { "loading:1\nloading_eta_seconds:1" };
    format!("{loading}\nrdb_bgsave_in_progress:0\naof_enabled:1\naof_rewrite_in_progress:0\n")
}

fn stats(facts: &Facts, context: &Context<'_>) -> String {
    let (counts, subscribers) = (&context.shared.counts, &context.shared.subscribers);
    let figures = [
        ("total_connections_received", counts.connections),
        ("total_commands_processed", counts.commands),
        ("instantaneous_ops_per_sec", facts.commands_per_second),
        ("rejected_connections", counts.rejected_connections),
        ("expired_keys", facts.expired_keys),
        ("evicted_keys", 0),
        ("pubsub_channels", subscribers.counts(Kind::Channel).len() as u64),
        ("pubsub_patterns", subscribers.counts(Kind::Pattern).len() as u64),
        ("pubsubshard_channels", subscribers.counts(Kind::Shard).len() as u64),
        ("total_error_replies", counts.errors.iter().sum()),
    ];
    figures.map(|(name, value)| format!("{name}:{value}\n")).concat()
}

fn errors(context: &Context<'_>) -> String {
    let counts = COUNTED_ERRORS.iter().zip(context.shared.counts.errors).filter(|(_, count)| *count > 0);
    counts.map(|(code, count)| format!("errorstat_{code}:count={count}\n")).collect()
}

fn keyspace(context: &Context<'_>) -> String {
    let counts = context.shared.key_counts.iter().enumerate();
    let shown = counts.filter(|(_, count)| count.keys > 0 && context.is_admin());
    shown.map(|(db, count)| format!("db{db}:keys={},expires={},avg_ttl=0\n", count.keys, count.expiring)).collect()
}
