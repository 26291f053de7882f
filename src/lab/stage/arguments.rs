//! The arguments of commands: nodes, numbers, durations and options. A script may come from a user's file, so each has a
//! bound.

use std::ops::RangeInclusive;
use std::time::Duration;
use synod_engine::machine::{Quota, Settings};
use synod_paxos::NodeId;
use synod_proto::units::parse_duration;
use synod_proto::wire::hello::{FEATURE_PROGRESS, PROTOCOL_VERSION_MAX};

/// Maximum id of a node.
const NODES_MAX: u64 = 9;
const DURATION_MAX: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn node(word: &str) -> Result<NodeId, String> {
    let id = word.strip_prefix('n').and_then(|id| node_count(id).ok());
    id.map(NodeId).ok_or(format!("{word:?} is not a node from n1 to n{NODES_MAX}"))
}

pub(super) fn nodes(words: &[&str]) -> Result<Vec<NodeId>, String> {
    words.iter().map(|word| node(word)).collect()
}

/// The nodes 1 to `count`.
pub(super) fn first_nodes(count: &str) -> Result<Vec<NodeId>, String> {
    Ok((1..=node_count(count)?).map(NodeId).collect())
}

fn node_count(word: &str) -> Result<u16, String> {
    Ok(number(word, 1..=NODES_MAX)? as u16)
}

pub(super) fn number(word: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let number = word.parse().ok().filter(|number| range.contains(number));
    number.ok_or(format!("{word:?} is not a number from {} to {}", range.start(), range.end()))
}

pub(super) fn duration(word: &str) -> Result<Duration, String> {
    match parse_duration(word) {
        Ok(span) if span <= DURATION_MAX => Ok(span),
        Ok(_) => Err(format!("{word} is longer than a day")),
        Err(error) => Err(format!("{word:?}: {error}")),
    }
}

pub(super) fn settings(id: NodeId, listed: Vec<NodeId>, options: &[&str]) -> Result<Settings, String> {
    let mut settings = Settings::new(id, listed);
    // PROGRESS is off by default, because its timer would change which deadline `wait n1` waits for.
    settings.features &= !FEATURE_PROGRESS;
    settings.start.counter = 0;
    set_options(&mut settings, options)?;
    Ok(settings)
}

/// Applies options of the form `name=value` to the settings of a node.
pub(super) fn set_options(settings: &mut Settings, options: &[&str]) -> Result<(), String> {
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("alpha", alpha) => enable_changes(settings, alpha)?,
            // These are options of the whole stage, which the `cluster` command reads itself.
            ("machines" | "entry_bytes", _) => {}
            ("lists", count) => settings.nodes = first_nodes(count)?,
            ("cache_bytes", bytes) => settings.cache_bytes = number(bytes, 0..=1 << 30)? as usize,
            ("read_lease", span) => settings.read_lease = duration(span)?,
            ("version", version) => settings.version = number(version, 2..=PROTOCOL_VERSION_MAX.into())? as u16,
            ("name", name) => settings.cluster_name = name.into(),
            ("reports", "on") => settings.features |= FEATURE_PROGRESS,
            ("count_downtime", "off") => settings.founding.count_downtime = false,
            ("window_slots", slots) => settings.window_slots = number(slots, 1..=1_024)?,
            (name @ ("quota" | "default_quota"), bytes) => {
                settings.quota = Quota { bytes: number(bytes, 1..=1 << 40)?, is_explicit: name == "quota" };
            }
            ("advertise", address) => settings.advertise = address.into(),
            ("join", "on") => {
                settings.nodes.clear();
                settings.addresses.clear();
            }
            (id, address) if node(id).is_ok() => {
                settings.addresses.insert(node(id)?, address.into());
            }
            (rule, "off") => {
                let rules = settings.rules.without(&rule.replace('_', "-"));
                settings.rules = rules.map_err(|_| format!("there is no rule {rule:?}"))?;
            }
            _ => return Err(format!("there is no option {option:?}")),
        }
    }
    Ok(())
}

fn enable_changes(settings: &mut Settings, alpha: &str) -> Result<(), String> {
    settings.alpha = number(alpha, 1..=1_024)? as _;
    settings.features |= FEATURE_PROGRESS;
    settings.advertise = format!("{}:7001", settings.node);
    settings.progress_every = Duration::from_millis(100);
    settings.promote_after = Duration::from_secs(1);
    settings.debug = format!("{}:7101", settings.node);
    let addresses = settings.nodes.iter().map(|node| (*node, format!("{node}:7001")));
    settings.addresses = addresses.collect();
    Ok(())
}
