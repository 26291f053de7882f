//! Clients that delay others or lose messages. The findings name no key, because they also go into bundles.

use super::Finding;
use crate::Global;
use crate::observe::Observation;
use crate::top::Busiest;
use std::io;
use std::time::Duration;
use synod_proto::units::{counted, round_duration};

/// The slow log also has fast commands with large replies, which are not worth a finding.
const SLOW_US_MIN: u64 = 10_000;

/// Finds clients that were dropped because they did not read, and Redis commands that were slow enough to delay others.
pub(super) fn examine(global: &Global, now: &Observation) -> io::Result<Vec<Finding>> {
    let mut nodes = now.nodes.iter().flat_map(|node| &node.answer);
    let mut findings = Vec::new();

    for node in nodes.clone() {
        if let Some(count @ 1..) = node.counter("clients_dropped_slow_reader") {
            let text = format!("since its start, it has dropped {} that did not read", counted(count, "client"));
            let advice = "its log names them, and `synod top` shows those of the last hour";
            findings.push(Finding::hint("slow_readers", text, advice).at(node.status.id.into()));
        }
    }

    if nodes.any(|node| node.counter("redis_commands") > Some(0))
        && let Some(busiest) = Busiest::ask(global, now)?
        && let Some((node, slowest)) = busiest.slow_commands.first()
        && slowest.took_us >= SLOW_US_MIN
    {
        let text = format!(
            "slow commands delay other clients: {} from {} took {} in the last minute",
            slowest.command.escape_debug(),
            slowest.address.as_deref().unwrap_or("an unknown client").escape_debug(),
            round_duration(Duration::from_micros(slowest.took_us))
        );
        let advice = "split their work, or run them less often; `synod top` and SLOWLOG GET list them";
        findings.push(Finding::hint("slow_commands", text, advice).at((*node).into()));
    }

    Ok(findings)
}
