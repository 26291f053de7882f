//! INFO. It has only the figures that a node really has: there are no keyspace hits, for instance.
//!
//! As in the status, only a user who may read all keys sees how much data there is.
//!
//! `docs/reference/redis.md` has the rules that users see.

use super::context::ProcessorContext;
use super::{COUNTED_ERRORS, Facts};
use crate::resp::Reply;
use crate::shared::Process;
use bytes::Bytes;
use std::fmt::Write as _;
use synod_gateway::access::Right;
use synod_proto::kv::Range;
use synod_redis::database;
use synod_redis::info::{self, chosen_sections};
use synod_redis::subscribers::Kind;

/// Builds the reply to INFO from the `wanted` sections, or from all if none is named.
pub(super) fn reply(wanted: &[Bytes], context: &ProcessorContext<'_>) -> Reply {
    let facts = &context.node.facts();
    let process = context.shared.process.map(|read| read());
    let sections = [
        ("Server", server(facts, process, context)),
        ("Clients", clients(facts, context)),
        ("Memory", memory(facts, process, context)),
        ("Persistence", persistence(facts)),
        ("Stats", stats(facts, context)),
        ("Replication", info::REPLICATION.into()),
        ("CPU", cpu(process)),
        ("Modules", String::new()),
        ("Errorstats", errors(context)),
        ("Cluster", info::CLUSTER.into()),
        ("Keyspace", keyspace(context)),
    ];
    Reply::Text(chosen_sections(&sections, wanted))
}

fn server(facts: &Facts, process: Option<Process>, context: &ProcessorContext<'_>) -> String {
    let seconds = facts.uptime.as_secs();
    let unix_us = context.node.unix_us();
    let process = process.map_or(String::new(), |process| format!("process_id:{}\n", process.id));
    format!(
        "{}{process}run_id:{:040x}\ntcp_port:{}\nserver_time_usec:{unix_us}\nuptime_in_seconds:{seconds}\nuptime_in_days:{}\n\
         config_file:\nio_threads_active:0\nsynod_node:{}\n",
        info::server(),
        facts.run_id,
        facts.port,
        seconds / 86_400,
        facts.node,
    )
}

fn clients(facts: &Facts, context: &ProcessorContext<'_>) -> String {
    let (connected, limit) = facts.clients;
    let blocked = context.shared.blocked.len();
    let tracking = context.shared.tracking.len();
    format!(
        "connected_clients:{connected}\ncluster_connections:0\nmaxclients:{limit}\nblocked_clients:{blocked}\n\
         tracking_clients:{tracking}\n"
    )
}

/// Writes the Memory section. The figures that reveal how much data there is are *private*: only a user who may read
/// all keys sees them.
fn memory(facts: &Facts, process: Option<Process>, context: &ProcessorContext<'_>) -> String {
    let (used, peak) = facts.memory_bytes;
    let (scripts, script_bytes) = context.shared.scripts.usage();
    let private = [("used_memory", used), ("used_memory_peak", peak), ("used_memory_scripts", script_bytes as u64)];
    let resident = process.and_then(|process| Some(("used_memory_rss", process.resident_bytes?)));
    let private = private.into_iter().chain(resident);
    let system = process.and_then(|process| Some(("total_system_memory", process.memory_limit_bytes?)));
    let public = [("maxmemory", facts.quota_bytes)].into_iter().chain(system);

    let mut lines = String::new();
    let sees_all = may_count(0, context);
    let shown_private = if sees_all { Some(private) } else { None };
    for (name, bytes) in shown_private.into_iter().flatten().chain(public) {
        let _ = writeln!(lines, "{name}:{bytes}\n{name}_human:{}", human(bytes));
    }

    if sees_all {
        let percent = if peak == 0 { 100.0 } else { 100.0 * used as f64 / peak as f64 };
        let _ = writeln!(lines, "used_memory_peak_perc:{percent:.2}%");
        if let Some((_, resident)) = resident {
            let _ = writeln!(lines, "mem_fragmentation_ratio:{:.2}", resident as f64 / used.max(1) as f64);
        }
    } else {
        lines += "synod_hidden:the used memory and the number of keys need the right to read all keys\n";
    }

    let _ = writeln!(lines, "maxmemory_policy:noeviction\nnumber_of_cached_scripts:{scripts}");
    let [libraries, functions] = context.shared.library_counts;
    let _ = writeln!(lines, "number_of_functions:{functions}\nnumber_of_libraries:{libraries}");
    lines + &zeros(&["mem_replication_backlog", "active_defrag_running"])
}

/// The figures of what Synod never has or does.
fn zeros(names: &[&str]) -> String {
    names.iter().map(|name| format!("{name}:0\n")).collect()
}

/// The CPU section. The times of child processes are 0, because a node starts none.
fn cpu(process: Option<Process>) -> String {
    let Some([user, system]) = process.and_then(|process| process.cpu_times) else {
        return String::new();
    };
    let [user, system] = [user, system].map(|time| time.as_secs_f64());
    format!(
        "used_cpu_sys:{system:.6}\nused_cpu_user:{user:.6}\nused_cpu_sys_children:0.000000\nused_cpu_user_children:0.000000\n"
    )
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
    // Every acknowledged change is on disk.
    let idle = ["async_loading", "rdb_changes_since_last_save", "rdb_bgsave_in_progress", "rdb_saves"];
    let rewrites = ["aof_rewrite_in_progress", "aof_rewrite_scheduled", "aof_rewrites"];
    format!("{loading}\n{}aof_enabled:1\n{}", zeros(&idle), zeros(&rewrites))
}

fn stats(facts: &Facts, context: &ProcessorContext<'_>) -> String {
    let counts = &context.shared.counts;
    let subscribers = &context.shared.subscribers;
    let [keys, items, prefixes] = context.shared.trackers.sizes().map(|size| size as u64);
    let figures = [
        ("total_connections_received", counts.connections),
        ("total_commands_processed", counts.commands),
        ("instantaneous_ops_per_sec", facts.commands_per_second),
        ("rejected_connections", counts.rejected_connections),
        ("expired_keys", facts.expired_keys),
        ("evicted_keys", context.shared.evicted_keys),
        ("pubsub_channels", subscribers.names(Kind::Channel).len() as u64),
        ("pubsub_patterns", subscribers.names(Kind::Pattern).len() as u64),
        ("pubsubshard_channels", subscribers.names(Kind::Shard).len() as u64),
        ("tracking_total_keys", keys),
        ("tracking_total_items", items),
        ("tracking_total_prefixes", prefixes),
        ("total_error_replies", counts.errors.iter().sum()),
    ];

    figures.map(|(name, value)| format!("{name}:{value}\n")).concat()
        + &zeros(&[
            "sync_full",
            "sync_partial_ok",
            "sync_partial_err",
            "latest_fork_usec",
            "total_forks",
            "migrate_cached_sockets",
        ])
}

fn errors(context: &ProcessorContext<'_>) -> String {
    let counts = COUNTED_ERRORS.iter().zip(context.shared.counts.errors).filter(|(_, count)| *count > 0);
    counts.map(|(code, count)| format!("errorstat_{code}:count={count}\n")).collect()
}

fn keyspace(context: &ProcessorContext<'_>) -> String {
    let mut lines = String::new();
    for (db, count) in (0..).zip(&context.shared.key_counts) {
        let keys = count.keys.saturating_sub(context.shared.deliveries.has_hash[usize::from(db)].into());
        if keys > 0 && may_count(db, context) {
            let _ = writeln!(lines, "db{db}:keys={keys},expires={},avg_ttl=0", count.expiring);
        }
    }
    lines
}

/// Whether the user may read all keys of a database, as for DBSIZE. Database 0 has no prefix, so it stands for all keys.
fn may_count(db: u8, context: &ProcessorContext<'_>) -> bool {
    context.judge(Right::ReadRange(&Range::of_prefix(database::prefix(db)))).is_ok()
}
