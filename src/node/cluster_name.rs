//! Keeps the syntax of an environment file out of the name of a new cluster, which can never be changed.
//!
//! `docker --env-file` leaves quotes in a value, and systemd leaves a comment that follows it. They cannot simply be
//! removed, because existing clusters may have such names.

use synod_engine::storage::identity::IDENTITY_NAME;
use synod_gateway::config::Config;

/// A name that is probably not meant as it is.
#[derive(Debug, thiserror::Error)]
#[error(
    "SYNOD_CLUSTER_NAME is {0:?}, so its quotes or its comment would become part of the cluster's name for good: remove \
     them. If the cluster already has this name, unset the variable and pass the name with --cluster-name"
)]
pub struct MistypedName(String);

/// Checks the name in `SYNOD_CLUSTER_NAME`, if a new data directory is about to get it.
pub(crate) fn check(config: &Config) -> Result<(), MistypedName> {
    let name = &config.cluster_name;
    let is_from_variable = std::env::var("SYNOD_CLUSTER_NAME").is_ok_and(|value| value.trim_ascii() == name);
    let is_new = || matches!(config.data_dir.join(IDENTITY_NAME).try_exists(), Ok(false));
    if is_from_variable && has_file_syntax(name) && is_new() {
        return Err(MistypedName(name.clone()));
    }
    Ok(())
}

fn has_file_syntax(name: &str) -> bool {
    let has_comment = name.split_ascii_whitespace().any(|word| word.starts_with('#'));
    has_comment || name.starts_with(['"', '\'']) || name.ends_with(['"', '\''])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_outer_quotes_and_comments_are_suspect() {
        for name in ["\"prod\"", "'prod'", "\"prod", "prod # live", "prod\t#live", "\"prod\" # live", "# unset"] {
            assert!(has_file_syntax(name), "{name}");
        }
        for name in ["prod", "my shop", "shop#2", "bob's shop"] {
            assert!(!has_file_syntax(name), "{name}");
        }
    }
}
