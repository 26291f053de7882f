//! The results of the commands, each as one JSON object. `reply` generates the text. The names are stable, and
//! `docs/internals/debug-fields.md` says what each field means.

use super::command;
use crate::config::{Config, DebugListen};
use crate::context::Context;
use crate::faults::millis;
use crate::host::Node;
use crate::monitor::status::{self, ballot};
use serde_json::{Map, Value, json};
use std::path::Path;
use synod_command::render::quote;
use synod_engine::connections::Peer;
use synod_engine::machine::{SlotView, Status, idle_sessions};
use synod_engine::storage;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::kv::Command;
use synod_proto::units::format_duration;
use synod_proto::wire::hello::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};

/// Maximum number of accepted entries that `ballots` shows.
const ACCEPTED_MAX: usize = 100;
/// Maximum number of commands that `slots` shows for one slot.
const OPS_MAX: usize = 4;

pub(super) fn help() -> Value {
    let commands: Vec<Value> = command::help().map(|(form, about)| json!({ "form": form, "about": about })).collect();
    json!({ "commands": commands })
}

/// The parts of readiness with reasons, and whether the node is ready.
pub(super) fn ready(context: &Context<'_>, node: &Node<'_>) -> (Value, bool) {
    let status = node.machine.status(context.now);
    let readiness = context.readiness(node, &status);
    let is_ready = readiness.is_ready();
    let view = json!({
        "ready": is_ready,
        "alive": readiness.alive.holds,
        "alive_reason": readiness.alive.reason,
        "has_quorum": readiness.has_quorum.holds,
        "has_quorum_reason": readiness.has_quorum.reason,
        "can_write": readiness.can_write.holds,
        "can_write_reason": readiness.can_write.reason,
        "has_joined": readiness.has_joined.holds,
        "has_joined_reason": readiness.has_joined.reason,
    });
    (view, is_ready)
}

/// The progress of snapshots at the time of the command, which starts one unless nothing was applied since the last.
pub(super) fn snapshot(context: &Context<'_>, node: &Node<'_>) -> Value {
    let state = node.machine.state();
    let newest = context.shared.monitor.storage.snapshots.kept.first().map(|newest| newest.slot.0);
    json!({ "applied": state.applied().0, "newest": newest })
}

/// The connections to the other nodes.
pub(super) fn peers(context: &Context<'_>, node: &Node<'_>) -> Value {
    let status = node.machine.status(context.now);
    let rows = node.host.peers().values().map(|peer| peer_row(context, node, peer, &status));
    json!({ "peers": rows.collect::<Vec<Value>>() })
}

fn peer_row(context: &Context<'_>, node: &Node<'_>, peer: &Peer, status: &Status) -> Value {
    let now = context.now;
    let since = |at: Time| millis(now.since(at));
    let progress = status.followers.iter().find(|(follower, ..)| *follower == peer.node);
    let chosen = progress.map(|(_, chosen, _)| chosen.0);
    let links = [peer.outgoing, peer.incoming].into_iter().flatten();
    let mut members = node.machine.node_list(now).nodes.into_iter();
    let member = members.find(|member| member.node == peer.node);

    json!({
        "id": peer.node.0,
        "address": member.map(|member| member.advertise),
        "up": peer.is_up(),
        "up_ms": peer.up_since.map(since),
        "dials_in_ms": peer.dial_at().map(|at| millis(at.since(now))),
        "accepted": peer.incoming.is_some(),
        "output_bytes": links.map(|id| node.host.unsent_bytes(id)).sum::<usize>(),
        "chosen": chosen,
        "lag": chosen.map(|chosen| status.chosen.0.saturating_sub(chosen)),
        "heard_ms": progress.map(|(_, _, heard)| millis(*heard)),
    })
}

/// The ballots that this node knows.
pub(super) fn ballots(node: &Node<'_>) -> Value {
    let replica = node.machine.replica();
    let accepted = replica.acceptor().map_or_else(Vec::new, |acceptor| {
        let votes = acceptor.votes_from(replica.learner().chosen_upto().next());
        votes.take(ACCEPTED_MAX).map(|(slot, vote)| json!({ "slot": slot.0, "ballot": ballot(vote.ballot) })).collect()
    });

    json!({
        "promised": ballot(replica.promised()),
        "used": ballot(replica.used()),
        "leader": ballot(replica.leader().unwrap_or_default()),
        "highest_seen": ballot(replica.highest_seen()),
        "campaigns_lost": replica.election().tries(),
        "accepted": accepted,
    })
}

/// A part of the log.
pub(super) fn slots(node: &Node<'_>, from: Option<u64>, count: usize) -> Value {
    let machine = node.machine;
    let last = machine.consensus().last_slot();
    let newest = last.0.saturating_sub(count as u64) + 1;
    let rows = machine.slots(Slot(from.unwrap_or(newest)), count);
    json!({
        "last": last.0,
        "slots": rows.iter().map(slot_row).collect::<Vec<Value>>(),
    })
}

fn slot_row(view: &SlotView) -> Value {
    let commands = view.commands();
    let ops: Vec<String> = commands.iter().take(OPS_MAX).map(describe).collect();
    let entry = view.entry.as_ref();
    json!({
        "slot": view.slot.0,
        "state": view.state.name(),
        "ballot": view.ballot.map(|at| at.to_string()),
        "votes": view.votes.iter().map(|node| node.0).collect::<Vec<u16>>(),
        "entry": entry.map(ToString::to_string),
        "stamp_ms": entry.map(|entry| entry.stamp.0),
        "commands": entry.map(|_| commands.len()),
        "ops": ops,
    })
}

/// A command as text: its operation, and the key or session that it concerns.
fn describe(command: &Command) -> String {
    let name = command.op.name();
    match command.op.key() {
        Some(key) => format!("{name} {}", quote(key)),
        None => format!("{name} {}", id_name(command.writer.id())),
    }
}

fn id_name(id: u128) -> String {
    format!("{id:032x}")
}

/// The digest of the log and its effects up to each slot.
pub(super) fn digests(node: &Node<'_>, from: Option<u64>, count: usize) -> Value {
    let digests = node.machine.replica().digests();
    let first = digests.first();
    let (last, _) = digests.newest();
    let newest = (last.0 + 1).saturating_sub(count as u64);
    let begin = from.unwrap_or(newest).max(first.0);

    let rows = (begin..=last.0).take(count).filter_map(|slot| {
        let digest = digests.digest_at(Slot(slot))?;
        Some(json!({ "slot": slot, "digest": format!("{digest:016x}") }))
    });
    json!({
        "first": first.0,
        "last": last.0,
        "agreed": digests.agreed().0.0,
        "digests": rows.collect::<Vec<Value>>(),
    })
}

/// The sessions of protocol version 1, the longest idle first.
pub(super) fn sessions(node: &Node<'_>, count: usize) -> Value {
    let rows = idle_sessions(node.machine.state()).take(count).map(|(view, idle_ms)| {
        json!({
            "id": id_name(view.session.id),
            "opened": view.session.opened.0,
            "low": view.low,
            "kept": view.kept,
            "kept_bytes": view.kept_bytes,
            "last_slot": view.last_slot.0,
            "idle_ms": idle_ms,
        })
    });
    let rows: Vec<Value> = rows.collect();

    let state = node.machine.state();
    json!({ "living": state.sessions(), "sessions": rows, "clients": state.clients().len() })
}

/// The timers, the earliest first, with the time until each fires.
pub(super) fn timers(context: &Context<'_>, node: &Node<'_>) -> Value {
    let mut timers: Vec<(String, Time)> = Vec::new();
    let own = node.machine.timers();
    timers.extend(own.into_iter().map(|(name, due)| (name.to_string(), due)));
    let dials = node.host.peers().values().filter_map(|peer| Some((peer, peer.dial_at()?)));
    timers.extend(dials.map(|(peer, due)| (format!("dial_{}", peer.node), due)));
    timers.extend(context.shared.faults.deadline().map(|due| ("fault".to_string(), due)));
    let connection = [node.host.deadline(), context.shared.timers.next()].into_iter().flatten().min();
    timers.extend(connection.map(|due| ("connection".to_string(), due)));

    timers.sort_by_key(|(_, due)| *due);
    let rows =
        timers.into_iter().map(|(name, due)| json!({ "name": name, "due_in_ms": millis(due.since(context.now)) }));
    json!({ "timers": rows.collect::<Vec<Value>>() })
}

/// The effective values of the flags.
pub(super) fn config(context: &Context<'_>, node: &Node<'_>) -> Value {
    // Every field is named, so that a new one cannot be forgotten.
    let Config {
        node: id,
        members,
        join,
        cluster_name,
        data_dir,
        listen,
        advertise,
        debug,
        debug_allow_remote,
        http_listen,
        api_listen,
        redis_listen,
        sentinel_listen,
        redis_advertise,
        redis_timeout,
        redis_plaintext,
        redis_password: _, // a secret
        http_hosts,
        tls,
        users,
        is_tls_turned_off: _,    // matters only at the start
        are_users_turned_off: _, // matters only at the start
        insecure,
        heartbeat,
        election_timeout,
        read_lease,
        clock_rate_bound_ppm,
        request_timeout,
        max_connections,
        segment_bytes,
        snapshot_bytes,
        disk_reserve,
        scrub_bytes_per_second,
        quota,
        queue_bytes,
        buffer_bytes,
        cache_bytes,
        history_bytes: _, // the machine has the limit in force
        founding: _,      // the settings in force are shown instead
        is_users_file_initial: _,
        ignore_sighup,
        started_file,
        allow_faults,
        acceptor_failures,
        exit_with_parent: _, // only for launchers
        unpaced_bytes: _,    // follows from the memory
        fast_sync: _,        // only for tests
    } = &context.shared.config;
    let ClusterSettings {
        evict,
        limits: _, // the status has them, with their usage
        count_downtime,
        redis_redeliver,
        redis_flush,
        redis_scripts,
        redis_steps,
        redis_bytes,
        redis_keyspace_events,
    } = context.shared.settings();

    let members = Vec::from_iter(members.iter().map(|member| format!("{}={}", member.node.0, member.address)));
    let debug = match debug {
        DebugListen::Off => "off",
        DebugListen::At(address) => address,
    };
    let files = tls.as_ref().map(|tls| &tls.files);
    let own = files.and_then(|files| files.own.as_ref());
    let text = |path: &Path| path.to_string_lossy().into_owned();

    json!({
        "id": id.0,
        "version": env!("CARGO_PKG_VERSION"),
        "optimized": synod_engine::version::IS_OPTIMIZED,
        "protocol_min": PROTOCOL_VERSION_MIN,
        "protocol_max": PROTOCOL_VERSION_MAX,
        "disk_format": storage::DISK_FORMAT,
        "cluster_name": cluster_name,
        "cluster": members,
        "join": join,
        "data_dir": data_dir.to_string_lossy(),
        "listen": listen,
        "advertise": advertise,
        "debug_listen": debug,
        "debug_allow_remote": debug_allow_remote,
        "http_listen": http_listen,
        "api_listen": api_listen,
        "http_hosts": http_hosts,
        "users": users.as_ref().map(|path| path.to_string_lossy()),
        "redis_listen": redis_listen,
        "redis_bytes": redis_bytes,
        "redis_steps": redis_steps,
        "redis_timeout": format_duration(*redis_timeout),
        "redis_scripts": redis_scripts,
        "redis_flush": redis_flush,
        "redis_keyspace_events": redis_keyspace_events,
        "redis_redeliver": redis_redeliver,
        "redis_plaintext": redis_plaintext,
        "redis_advertise": redis_listen.as_ref().map(|_| &redis_advertise.store),
        "sentinel_listen": sentinel_listen,
        "tls_ca": files.map(|files| text(&files.ca)),
        "tls_cert": own.map(|(certificate, _)| text(certificate)),
        "tls_key": own.map(|(_, key)| text(key)),
        "insecure": insecure,
        "heartbeat": format_duration(*heartbeat),
        "election_timeout": format_duration(*election_timeout),
        "read_lease": format_duration(*read_lease),
        "clock_rate_bound_ppm": clock_rate_bound_ppm,
        "count_downtime": count_downtime,
        "request_timeout": format_duration(*request_timeout),
        "max_connections": max_connections,
        "segment_bytes": segment_bytes,
        "snapshot_bytes": snapshot_bytes,
        "scrub_bytes_per_second": scrub_bytes_per_second,
        "disk_reserve": disk_reserve,
        "quota": quota.bytes,
        "queue_bytes": queue_bytes,
        "buffer_bytes": buffer_bytes,
        "cache_bytes": cache_bytes,
        "history_bytes": node.machine.limits().history_limit(),
        "evict": Vec::from_iter(evict.iter().map(ToString::to_string)),
        "ignore_sighup": ignore_sighup,
        "started_file": started_file.as_deref().map(text),
        "allow_faults": allow_faults,
        "acceptor_failures": acceptor_failures.map(|spec| spec.to_string()),
    })
}

/// The progress of the scrub, and unrepaired damage.
pub(super) fn scrub(context: &Context<'_>) -> Value {
    let scrub = &context.shared.monitor.storage.scrub;
    let damage = &context.shared.monitor.storage.damage;
    let now = context.now;
    let state = match (scrub.bytes_per_second, scrub.under_way) {
        (0, _) => "off",
        (_, Some(_)) => "reads",
        (_, None) => "rests",
    };

    json!({
        "state": state,
        "bytes_per_second": scrub.bytes_per_second,
        "pass_bytes": scrub.under_way.map(|(_, bytes)| bytes),
        "pass_ms": scrub.under_way.map(|(began, _)| millis(now.since(began))),
        "passes": scrub.passes,
        "last_pass_age_ms": scrub.last.map(|(ended, ..)| millis(now.since(ended))),
        "last_pass_ms": scrub.last.map(|(_, took, _)| millis(took)),
        "last_pass_bytes": scrub.last.map(|(.., bytes)| bytes),
        "found": damage.found(),
        "repaired": damage.repaired(),
        "damage": status::damage(damage.findings()),
    })
}

pub(super) fn metrics(context: &Context<'_>, node: &Node<'_>) -> Value {
    let counters = context.shared.monitor.metrics.list(&context.shared.gauges(node, context.front));
    let fields = counters.into_iter().map(|(name, value)| (name, value.into()));
    Value::Object(fields.collect::<Map<String, Value>>())
}
