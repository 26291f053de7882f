//! The names of the cluster's settings, and their values as text: for `synod settings`, and for the flags of the same names.
//!
//! Not here: the table that holds them (`synod_proto::cluster_config`), and how flags are compared with it (`founding_flags`).

use crate::queue_prefix::QueuePrefix;
use std::fmt::Display;
use std::str::FromStr;
use synod_engine::machine::CachePrefix;
use synod_proto::cluster_config::{ClusterSettings, LIST_VALUES_MAX, Limit, REDIS_BYTES_MAX, REDIS_STEPS_MAX, Scope};
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::units;
use synod_redis::database;

/// All settings, in the order in which they are shown.
pub const NAMES: [&str; 9] = [
    "evict",
    "limit",
    "count-downtime",
    "redis-redeliver",
    "redis-flush",
    "redis-scripts",
    "redis-steps",
    "redis-bytes",
    "redis-keyspace-events",
];

const REDIS_STEPS_MIN: u64 = 100_000;
const REDIS_BYTES_MIN: usize = 4 << 20;
/// A lower limit is probably a size without its unit.
const LIMIT_BYTES_MIN: u64 = 1 << 10;
const LIMIT_BYTES_MAX: u64 = 1 << 60;
/// The letters of Redis' notify-keyspace-events.
const EVENT_LETTERS: &str = "Ag$lshzxeKEtmdn";
/// The value of `redis-keyspace-events` with which subscribers get every change.
const EVERY_EVENT: &str = "default";

/// Why a setting cannot get a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// No setting has this name.
    #[error("there is no setting {0:?}: the settings are {names}", names = NAMES.join(", "))]
    Name(String),
    /// The value is invalid.
    #[error("{name} cannot be {value:?}: {reason}")]
    Value {
        /// The name of the setting.
        name: String,
        /// The value as it was given.
        value: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// The value of a setting as text. [`set`] reads it back.
///
/// # Panics
/// If the name is not among [`NAMES`].
pub fn get(settings: &ClusterSettings, name: &str) -> String {
    let switch = |is_on| if is_on { "on".into() } else { "off".into() };
    match name {
        "evict" => settings.evict.join(","),
        "limit" => Vec::from_iter(settings.limits.iter().map(limit_text)).join(","),
        "count-downtime" => settings.count_downtime.to_string(),
        "redis-redeliver" if settings.redis_redeliver.is_empty() => "none".into(),
        "redis-redeliver" => settings.redis_redeliver.join(","),
        "redis-flush" => switch(settings.redis_flush),
        "redis-scripts" => switch(settings.redis_scripts),
        "redis-steps" => settings.redis_steps.to_string(),
        "redis-bytes" => exact_size(settings.redis_bytes as u64),
        "redis-keyspace-events" => settings.redis_keyspace_events.clone().unwrap_or_else(|| EVERY_EVENT.into()),
        _ => panic!("{name} is no setting"),
    }
}

/// One value of `limit`, such as `shop/:1GiB`.
pub fn limit_text(limit: &Limit) -> String {
    format!("{}:{}", limit.scope, exact_size(limit.bytes))
}

/// Changes one setting, and leaves `settings` as they are after an error. A list replaces the old one, except that `limit`
/// changes only the limits that it names, and `PREFIX:none` removes one.
pub fn set(settings: &mut ClusterSettings, name: &str, value: &str) -> Result<(), SettingError> {
    let mut next = settings.clone();
    set_flag(&mut next, name, value)?;

    // A founding flag may have left a mistake in another setting.
    if let Some((_, mistaken, advice)) = mistakes(&next).into_iter().find(|(of, ..)| *of == name) {
        let reason = format!("that looks like a mistake: {advice}");
        return Err(SettingError::Value { name: name.into(), value: mistaken, reason });
    }
    *settings = next;
    Ok(())
}

/// As [`set`], but it accepts a value that looks like a mistake, because a node only warns of such a flag.
pub fn set_flag(settings: &mut ClusterSettings, name: &str, value: &str) -> Result<(), SettingError> {
    let invalid = |reason| SettingError::Value { name: name.into(), value: value.into(), reason };
    match name {
        "evict" => settings.evict = list::<CachePrefix>(value.split(',')).map_err(invalid)?,
        "limit" => settings.limits = changed_limits(&settings.limits, value).map_err(invalid)?,
        "count-downtime" => settings.count_downtime = switch(value).map_err(invalid)?,
        "redis-redeliver" => {
            let queues = value.split(',').filter(|queue| *queue != "none");
            settings.redis_redeliver = list::<QueuePrefix>(queues).map_err(invalid)?;
        }
        "redis-flush" => settings.redis_flush = switch(value).map_err(invalid)?,
        "redis-scripts" => settings.redis_scripts = switch(value).map_err(invalid)?,
        "redis-steps" => settings.redis_steps = steps(value).map_err(invalid)?,
        "redis-bytes" => settings.redis_bytes = unit_bytes(value).map_err(invalid)?,
        "redis-keyspace-events" => settings.redis_keyspace_events = events(value).map_err(invalid)?,
        _ => return Err(SettingError::Name(name.into())),
    }
    Ok(())
}

/// Checks settings that did not come through [`set`], such as those in a request.
pub fn check(settings: &ClusterSettings) -> Result<(), SettingError> {
    let mut read_back = ClusterSettings::default();
    for name in NAMES {
        set_flag(&mut read_back, name, &get(settings, name))?;
    }

    if read_back != *settings {
        let reason = "its lists must be ascending, and have each value once".into();
        return Err(SettingError::Value { name: "the table".into(), value: format!("{settings:?}"), reason });
    }
    Ok(())
}

/// The values that look like mistakes: each with the name of its setting, and what to write instead.
pub fn mistakes(settings: &ClusterSettings) -> Vec<(&'static str, String, String)> {
    let mut found = Vec::new();
    for value in &settings.evict {
        let advice = value.parse::<CachePrefix>().ok().and_then(|prefix| prefix.mistake());
        found.extend(advice.map(|advice| ("evict", value.clone(), advice)));
    }
    for queue in queues(settings) {
        found.extend(queue.mistake().map(|advice| ("redis-redeliver", queue.to_string(), advice)));
    }
    found
}

/// The job queues.
pub fn queues(settings: &ClusterSettings) -> Vec<QueuePrefix> {
    settings.redis_redeliver.iter().filter_map(|queue| queue.parse().ok()).collect()
}

/// The values of a list in their usual spelling, ascending. A single empty value is the empty list.
fn list<'a, T>(values: impl Iterator<Item = &'a str>) -> Result<Vec<String>, String>
where
    T: FromStr<Err = &'static str> + Display,
{
    let values: Vec<&str> = values.collect();
    if values == [""] {
        return Ok(Vec::new());
    }

    let mut texts = Vec::new();
    for value in values {
        texts.push(value.parse::<T>()?.to_string());
    }
    texts.sort();
    texts.dedup();
    check_length(texts.len())?;
    Ok(texts)
}

fn check_length(length: usize) -> Result<(), String> {
    if length > LIST_VALUES_MAX {
        return Err(format!("it can have at most {LIST_VALUES_MAX} values"));
    }
    Ok(())
}

fn changed_limits(before: &[Limit], changes: &str) -> Result<Vec<Limit>, String> {
    if changes.is_empty() && before.is_empty() {
        return Ok(Vec::new());
    }

    let mut limits = before.to_vec();
    for change in changes.split(',') {
        let form = "write PREFIX:SIZE or db=N:SIZE, such as shop/:1GiB, or PREFIX:none to remove a limit";
        let (scope, size) = change.rsplit_once(':').ok_or(form)?;
        let scope = parse_scope(scope)?;
        let had_limit = limits.iter().any(|limit| limit.scope == scope);
        limits.retain(|limit| limit.scope != scope);

        if size == "none" {
            if !had_limit {
                return Err(format!("{scope} has no limit"));
            }
            continue;
        }
        let bytes = units::parse_size(size).map_err(|error| format!("{error}; {form}"))?;
        if !(LIMIT_BYTES_MIN..=LIMIT_BYTES_MAX).contains(&bytes) {
            return Err(format!("a limit must be at least 1KiB and below an exbibyte; {form}"));
        }
        limits.push(Limit { scope, bytes });
    }

    limits.sort_by(|one, other| one.scope.cmp(&other.scope));
    check_length(limits.len())?;
    Ok(limits)
}

fn parse_scope(text: &str) -> Result<Scope, &'static str> {
    if let Some(db) = text.to_ascii_lowercase().strip_prefix("db=") {
        database::parse(db.as_bytes()).map(Scope::Database).map_err(|_| "the database must be 0 to 15")
    } else if text.is_empty() {
        Err("an empty prefix would cover all keys, which the quota limits already")
    } else if text.len() > KEY_BYTES_MAX {
        Err("no key is that long")
    } else if text.contains(|char: char| char == '*' || char.is_whitespace() || char.is_control()) {
        Err("a prefix has no * and no spaces; separate several limits by commas")
    } else {
        Ok(Scope::Prefix(text.to_owned().into()))
    }
}

fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" | "true" => Ok(true),
        "off" | "false" => Ok(false),
        _ => Err("it must be on or off, or true or false".into()),
    }
}

fn steps(text: &str) -> Result<u64, String> {
    let steps = text.parse().ok().filter(|steps| (REDIS_STEPS_MIN..=REDIS_STEPS_MAX).contains(steps));
    steps.ok_or_else(|| format!("it must be a number from {REDIS_STEPS_MIN} to {REDIS_STEPS_MAX}"))
}

fn unit_bytes(text: &str) -> Result<usize, String> {
    let bytes = units::parse_size_in_memory(text).map_err(|error| error.to_string())?;
    if !(REDIS_BYTES_MIN..=REDIS_BYTES_MAX).contains(&bytes) {
        return Err("it must be 4MiB to 1GiB".into());
    }
    Ok(bytes)
}

fn events(text: &str) -> Result<Option<String>, String> {
    if text == EVERY_EVENT {
        return Ok(None);
    }
    if text.len() > 2 * EVENT_LETTERS.len() || !text.chars().all(|letter| EVENT_LETTERS.contains(letter)) {
        return Err(format!("use only the letters {EVENT_LETTERS}, or write {EVERY_EVENT} for every change"));
    }
    Ok(Some(text.into()))
}

/// A size in the largest unit that divides it.
fn exact_size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes > 0 && bytes.trailing_zeros() >= *shift) {
        Some((shift, unit)) => format!("{}{unit}", bytes >> shift),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(changes: &[(&str, &str)]) -> ClusterSettings {
        let mut settings = ClusterSettings::default();
        for (name, value) in changes {
            set(&mut settings, name, value).unwrap();
        }
        settings
    }

    #[test]
    fn values_read_back_as_they_are_shown() {
        let settings = changed(&[
            ("evict", "DB=2,cache:,cache:"),
            ("limit", "shop/:1GiB,cache::1500000,db=0:4MiB"),
            ("count-downtime", "off"),
            ("redis-redeliver", "none"),
            ("redis-bytes", "5000000"),
            ("redis-keyspace-events", ""),
        ]);
        assert_eq!(get(&settings, "evict"), "cache:,db=2");
        assert_eq!(get(&settings, "limit"), "cache::1500000,shop/:1GiB,db=0:4MiB");
        assert_eq!(check(&settings), Ok(()));
        assert_eq!(check(&ClusterSettings::default()), Ok(()));
    }

    #[test]
    fn limit_changes_only_the_named_prefixes() {
        let settings = changed(&[("limit", "a/:1MiB,b/:2MiB"), ("limit", "c/:3MiB"), ("limit", "a/:none,b/:4MiB")]);
        assert_eq!(get(&settings, "limit"), "b/:4MiB,c/:3MiB");
    }

    #[test]
    fn wrong_value_changes_nothing() {
        let before = changed(&[("limit", "a/:1MiB")]);
        for (name, value, cause) in [
            ("evcit", "db=1", "no setting"),
            ("evict", "db1", "write db=1"),
            ("evict", "cache:,lock/", "locks"),
            ("redis-redeliver", "off", "write none"),
            ("limit", "b/:1MiB,shop/", "PREFIX:SIZE"),
            ("limit", "shop/:1", "at least 1KiB"),
            ("limit", "b/:none", "b/ has no limit"),
            ("limit", "", "PREFIX:SIZE"),
            ("limit", "db=16:1MiB", "0 to 15"),
            ("redis-flush", "no", "on or off"),
            ("redis-steps", "5", "from 100000"),
            ("redis-bytes", "2GiB", "4MiB to 1GiB"),
            ("redis-keyspace-events", "Kq", "letters"),
        ] {
            let mut settings = before.clone();
            let error = set(&mut settings, name, value).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(settings, before);
        }
    }

    #[test]
    fn check_refuses_what_set_would_not_produce() {
        for evict in [vec![""], vec!["lock/"], vec!["b", "a"], vec!["a,b"]] {
            let evict = evict.into_iter().map(String::from).collect();
            assert!(check(&ClusterSettings { evict, ..ClusterSettings::default() }).is_err());
        }
    }
}
