//! Assignments such as `evict=db=1`, and the differences between two sets of settings.
//!
//! Not here: the syntax of the values ([`synod_gateway::settings`]).

use crate::{CliError, CliResult};
use std::collections::BTreeSet;
use std::str::FromStr;
use synod_engine::machine::CachePrefix;
use synod_gateway::settings::{self, NAMES, SettingError};
use synod_proto::cluster_config::{ClusterConfig, ClusterSettings, Scope};

/// The one setting whose values change one by one.
const LIMIT: &str = "limit";

/// `NAME=VALUE`, with a name that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    name: &'static str,
    value: String,
}

/// How one setting or one limit differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) name: &'static str,
    pub(super) old: String,
    pub(super) new: String,
    /// The keys of the limit. `None` for another setting.
    scope: Option<Scope>,
}

impl FromStr for Assignment {
    type Err = String;

    fn from_str(text: &str) -> Result<Assignment, String> {
        let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as evict=db=1")?;
        let known = NAMES.into_iter().find(|known| *known == name);
        let name = known.ok_or_else(|| SettingError::Name(name.into()).to_string())?;
        Ok(Assignment { name, value: value.into() })
    }
}

/// The settings after these assignments.
pub(crate) fn assign(before: &ClusterConfig, assignments: &[Assignment]) -> CliResult<ClusterSettings> {
    assign_by(|values, name, value| set(&before.founding, values, name, value), &before.settings, assignments)
}

/// Changes one setting. Its founding value passes even if it looks like a mistake, so that every change can be reversed.
fn set(founding: &ClusterSettings, values: &mut ClusterSettings, name: &str, value: &str) -> Result<(), SettingError> {
    if value == settings::get(founding, name) {
        settings::set_flag(values, name, value)
    } else {
        settings::set(values, name, value)
    }
}

/// The defaults with these assignments. A value that looks like a mistake passes, because a founding flag may have had it.
pub(super) fn declared(assignments: &[Assignment]) -> CliResult<ClusterSettings> {
    assign_by(settings::set_flag, &ClusterSettings::default(), assignments)
}

fn assign_by(
    set: impl Fn(&mut ClusterSettings, &str, &str) -> Result<(), SettingError>,
    before: &ClusterSettings,
    assignments: &[Assignment],
) -> CliResult<ClusterSettings> {
    let mut after = before.clone();
    let mut named = BTreeSet::new();
    for Assignment { name, value } in assignments {
        if *name != LIMIT && !named.insert(name) {
            return Err(CliError::usage(format!("{name} is named twice: separate the values of a list by commas")));
        }
        set(&mut after, name, value).map_err(CliError::usage)?;
    }
    Ok(after)
}

/// All settings, with a line for each.
pub(super) fn as_text(values: &ClusterSettings) -> String {
    NAMES.iter().map(|name| format!("{name}={}\n", settings::get(values, name))).collect()
}

/// Reads what [`as_text`] has written.
pub(super) fn from_text(text: &str) -> CliResult<ClusterSettings> {
    let assignments: Result<Vec<Assignment>, String> = text.lines().map(str::parse).collect();
    declared(&assignments.map_err(CliError::usage)?)
}

/// What turns `before` into `after`.
pub(super) fn between(before: &ClusterSettings, after: &ClusterSettings) -> Vec<Change> {
    let mut changes = Vec::new();
    for name in NAMES.into_iter().filter(|name| *name != LIMIT) {
        changes.push(Change { name, old: settings::get(before, name), new: settings::get(after, name), scope: None });
    }

    let scopes = BTreeSet::from_iter(before.limits.iter().chain(&after.limits).map(|limit| &limit.scope));
    for scope in scopes {
        let old = limit_of(before, scope);
        let new = limit_of(after, scope);
        changes.push(Change { name: LIMIT, old, new, scope: Some(scope.clone()) });
    }

    changes.retain(|change| change.old != change.new);
    changes
}

fn limit_of(values: &ClusterSettings, scope: &Scope) -> String {
    let limit = values.limits.iter().find(|limit| limit.scope == *scope);
    limit.map_or_else(|| format!("{scope}:none"), settings::limit_text)
}

/// The settings with the new values of `changes`, whatever they have in their place.
pub(super) fn carry_over(config: &ClusterConfig, changes: &[Change]) -> CliResult<ClusterSettings> {
    let current = &config.settings;
    let mut after = current.clone();
    for Change { name, new, scope, .. } in changes {
        let value = scope.as_ref().map_or_else(|| settings::get(current, name), |scope| limit_of(current, scope));
        if value != *new {
            set(&config.founding, &mut after, name, new).map_err(CliError::usage)?;
        }
    }
    Ok(after)
}

/// The values of `evict` in `after` that have keys which no value in `before` has.
pub(super) fn new_caches<'a>(before: &ClusterSettings, after: &'a ClusterSettings) -> Vec<&'a str> {
    let prefix = |value: &String| value.parse::<CachePrefix>().ok().filter(|prefix| prefix.mistake().is_none());
    let old = Vec::from_iter(before.evict.iter().filter_map(prefix));
    let is_new = |new: CachePrefix| !old.iter().any(|old| new.as_bytes().starts_with(old.as_bytes()));
    after.evict.iter().filter(|value| prefix(value).is_some_and(is_new)).map(String::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignments(line: &str) -> Vec<Assignment> {
        line.split_whitespace().map(|word| word.parse().unwrap()).collect()
    }

    fn of(line: &str) -> ClusterSettings {
        declared(&assignments(line)).unwrap()
    }

    fn table(settings: &ClusterSettings) -> ClusterConfig {
        ClusterConfig { settings: settings.clone(), ..ClusterConfig::default() }
    }

    #[test]
    fn old_values_reverse_a_change() {
        let before = of("evict=db=1 limit=a/:1GiB,b/:2MiB");
        let line = "evict= limit=a/:none limit=b/:3MiB,db=2:1MiB redis-redeliver=none redis-keyspace-events=Ex";
        let after = assign(&table(&before), &assignments(line)).unwrap();
        let reverse: String = between(&before, &after).iter().map(|it| format!("{}={} ", it.name, it.old)).collect();
        assert_eq!(assign(&table(&after), &assignments(&reverse)).unwrap(), before);
    }

    #[test]
    fn text_is_read_back() {
        for values in [of(""), of("evict=db=1,cache: limit=a:b:1KiB count-downtime=false redis-keyspace-events=")] {
            assert_eq!(from_text(&as_text(&values)).unwrap(), values);
        }
    }

    #[test]
    fn only_changed_values_are_carried_over() {
        let changes = between(&of("evict=a redis-flush=off limit=a/:1MiB,b/:1MiB"), &of("evict=a limit=c/:1MiB"));
        let current = of("evict=b redis-flush=off limit=a/:2MiB,d/:1MiB");
        assert_eq!(carry_over(&table(&current), &changes).unwrap(), of("evict=b limit=c/:1MiB,d/:1MiB"));
    }

    #[test]
    fn narrower_cache_is_not_new() {
        assert_eq!(new_caches(&of("evict=cache:,db=1"), &of("evict=cache:a,c,db=1,db=2")), ["c", "db=2"]);
        assert_eq!(new_caches(&of("evict=2"), &of("evict=db=0:2")), ["db=0:2"]);
    }
}
