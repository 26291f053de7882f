//! The flags that give the cluster's settings their first values, compared with the table that has taken them over.
//!
//! A flag is compared with its founding value, and never with the current one. A node that is behind does not know the
//! current one, and would refuse a correct flag for ever.

use crate::settings::{self, NAMES};
use synod_proto::cluster_config::{ClusterConfig, ClusterSettings};

/// A node's flags for the cluster's settings.
#[derive(Clone, Debug, Default)]
pub struct FoundingFlags {
    /// The values of the flags, and the defaults of those that were not given.
    pub values: ClusterSettings,
    /// The names of those that were given.
    pub given: Vec<&'static str>,
    /// `--initial settings`: the flags are not compared with a table.
    pub are_initial: bool,
}

impl FoundingFlags {
    /// A sentence for each flag that has another value than when the table was created. A node does not start with one.
    pub fn changed(&self, table: &ClusterConfig) -> Vec<String> {
        let mut sentences = Vec::new();
        for name in self.compared().filter(|name| self.given.contains(name)) {
            let value = settings::get(&self.values, name);
            if value != settings::get(&table.founding, name) {
                sentences.push(format!(
                    "--{name} {value} has no effect, because the cluster keeps that setting, and has {name}={}: remove \
                     the flag, and change the setting with `synod settings set {name}={value}`",
                    settings::get(&table.settings, name)
                ));
            }
        }
        sentences
    }

    /// A sentence for each founding flag that this node lacks, while the cluster still has its value.
    pub fn removed(&self, table: &ClusterConfig) -> Vec<String> {
        let mut sentences = Vec::new();
        for name in self.compared().filter(|name| !self.given.contains(name)) {
            let default = settings::get(&self.values, name);
            let value = settings::get(&table.settings, name);
            if value != default && value == settings::get(&table.founding, name) {
                sentences.push(format!(
                    "{name}={value} still applies without --{name}, because the cluster keeps that setting: \
                     `synod settings set {name}={default}` ends it"
                ));
            }
        }
        sentences
    }

    fn compared(&self) -> impl Iterator<Item = &'static str> {
        let names = if self.are_initial { &[][..] } else { &NAMES[..] };
        names.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evicting(value: &str) -> ClusterSettings {
        let mut values = ClusterSettings::default();
        settings::set(&mut values, "evict", value).unwrap();
        values
    }

    fn flag(value: &str) -> FoundingFlags {
        FoundingFlags { values: evicting(value), given: vec!["evict"], are_initial: false }
    }

    fn table(founding: &str, current: &str) -> ClusterConfig {
        ClusterConfig { founding: evicting(founding), settings: evicting(current), ..ClusterConfig::default() }
    }

    #[test]
    fn flag_is_compared_with_its_founding_value() {
        let table = table("db=1", "db=2");
        assert!(flag("db=1").changed(&table).is_empty());
        assert!(FoundingFlags::default().changed(&table).is_empty());
        assert!(flag("db=2").changed(&table)[0].contains("`synod settings set evict=db=2`"));
        assert!(FoundingFlags { are_initial: true, ..flag("db=3") }.changed(&table).is_empty());
    }

    #[test]
    fn removed_flag_is_named_while_its_value_applies() {
        let none = FoundingFlags::default();
        assert!(none.removed(&table("db=1", "db=1"))[0].contains("`synod settings set evict=`"));
        assert!(none.removed(&table("db=1", "db=2")).is_empty());
        assert!(none.removed(&table("", "db=1")).is_empty());
        assert!(flag("db=1").removed(&table("db=1", "db=1")).is_empty());
    }
}
