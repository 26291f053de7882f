//! Finds environment variables that look like settings of Synod, but that nothing reads.
//!
//! A misspelled flag stops the node. A misspelled variable cannot do that, because the environment is shared with other
//! programs and with newer versions. So it gets a warning, which never contains the value: that may be a secret.

use super::{Arguments, password};
use clap::{Arg, CommandFactory};
use std::ffi::OsStr;

const PREFIX: &str = "SYNOD_";

/// Variables that are not settings of `synodd`, but no mistakes either, without the prefix. The three groups are those
/// that `synod` reads, those that it passes to the commands that it runs, and those of the project's Compose file,
/// Makefile and examples. `tests/cli/variables.rs` fails if one is missing here.
const OF_OTHER_PROGRAMS: [&str; 3] = [
    "BASE_PORT CLUSTER_ID ENDPOINTS HISTORY NODES SECRET SECRET_FILE TIMEOUT",
    "CHANGE CHANGES CHANGE_CAUSE CHANGE_TIME CHANGE_USER CLUSTER_FOUND KEY LAST_REVISION LEASE OWNER PREVIOUS_VERSION \
     REVISION SEAT SHELL_PIPE TOKEN TYPE VALUE",
    "IMAGE RELEASE_DIR SETTINGS URLS",
];

/// Words that people expect in the name of a setting, each with what the real name has in its place.
const OTHER_WORDS: [(&str, &str); 5] =
    [("CERTIFICATE", "CERT"), ("METRICS_LISTEN", "HTTP_LISTEN"), ("FILE", ""), ("PATH", ""), ("NODE_ID", "ID")];

/// A warning for each unknown variable among these pairs of name and value, in the order of the names.
pub fn unknown_variables<T: AsRef<OsStr>>(environment: impl IntoIterator<Item = (T, T)>) -> Vec<String> {
    let definition = Arguments::command();
    let mut settings = Vec::from_iter(definition.get_arguments().filter_map(setting_of));
    settings.extend(password::VARIABLE.strip_prefix(PREFIX).map(String::from));
    let is_known = |name: &str| {
        let others = OF_OTHER_PROGRAMS.iter().flat_map(|names| names.split(' '));
        settings.iter().map(String::as_str).chain(others).any(|known| name.strip_prefix(PREFIX) == Some(known))
    };

    let warning = |(name, value): (T, T)| {
        let name = name.as_ref().to_string_lossy();
        let upper = name.to_ascii_uppercase();
        let rest = upper.strip_prefix(PREFIX).or_else(|| upper.strip_prefix("SYNODD_"))?;
        if is_known(&name) || is_of_kubernetes(&name, value.as_ref()) {
            return None;
        }

        let advice = match nearest(rest, &settings) {
            Some(setting) => format!("did you mean {PREFIX}{setting}?"),
            None => "`synodd --help` lists the variables".into(),
        };
        Some(format!(
            "the environment variable {} is not a setting of synodd, and is ignored; {advice}",
            name.escape_debug()
        ))
    };

    let mut warnings = Vec::from_iter(environment.into_iter().filter_map(warning));
    warnings.sort();
    warnings
}

/// The name of a flag's environment variable, without the prefix. It is derived from the flag's name, because
/// [`Arg::get_env`] would miss the variables that `environment::clean` has taken over.
fn setting_of(flag: &Arg) -> Option<String> {
    Some(flag.get_long()?.replace('-', "_").to_ascii_uppercase())
}

/// Whether Kubernetes sets such a variable in every pod for a Service, such as `SYNOD_CLIENT_SERVICE_HOST` or
/// `SYNOD_PORT_7001_TCP_ADDR`. Only the value tells its `SYNOD_PORT=tcp://10.0.0.1:7001` from a person's `SYNOD_PORT=7001`.
fn is_of_kubernetes(name: &str, value: &OsStr) -> bool {
    let words = Vec::from_iter(name.split('_'));
    let names_service = words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]));
    let names_port = words.windows(3).any(|three| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]));
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.to_string_lossy().starts_with(scheme));
    names_service || names_port || name.ends_with("_PORT") && is_url
}

/// The setting that `name` probably means. It may be a misspelling, a part of the setting (`DATA` for `DATA_DIR`), or
/// the setting with more words after it (`QUOTA_BYTES` for `QUOTA`). A word in front of a setting changes the meaning:
/// `ADMIN_LISTEN` is not `LISTEN`.
fn nearest<'a>(name: &str, settings: &'a [String]) -> Option<&'a String> {
    let given = name;
    let name = OTHER_WORDS.iter().fold(name.to_owned(), |name, (other, own)| name.replace(other, own));
    let name = name.trim_matches('_');
    let shortens = |setting: &str| name.split('_').all(|word| setting.split('_').any(|own| own == word));
    let continues = |setting: &str| name.strip_prefix(setting).is_some_and(|rest| rest.starts_with('_'));
    let distance = |setting: &str| strsim::osa_distance(name, setting).min(strsim::osa_distance(given, setting));
    let similar = settings
        .iter()
        .filter(|setting| distance(setting) <= (setting.len() / 4).min(2) || shortens(setting) || continues(setting));
    similar.min_by_key(|setting| distance(setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_name_gets_the_right_one_and_its_value_is_not_shown() {
        for (name, advice) in [
            ("SYNOD_USER", "SYNOD_USERS?"),
            ("SYNOD_USERS_FILE", "SYNOD_USERS?"),
            ("SYNOD_USERS ", "SYNOD_USERS?"),
            ("SYNODD_USERS", "SYNOD_USERS?"),
            ("synod_users", "SYNOD_USERS?"),
            ("SYNOD_QOUTA", "SYNOD_QUOTA?"),
            ("SYNOD_DATADIR", "SYNOD_DATA_DIR?"),
            ("SYNOD_DATA", "SYNOD_DATA_DIR?"),
            ("SYNOD_NODE_ID", "SYNOD_ID?"),
            ("SYNOD_TLS_CERT_FILE", "SYNOD_TLS_CERT?"),
            ("SYNOD_USER_FILE", "SYNOD_USERS?"),
            ("SYNOD_USERFILE", "SYNOD_USERS?"),
            ("SYNOD_TLS_CERTIFICATE", "SYNOD_TLS_CERT?"),
            ("SYNOD_METRICS_LISTEN", "SYNOD_HTTP_LISTEN?"),
            ("SYNOD_QUOTA_BYTES", "SYNOD_QUOTA?"),
            ("SYNOD_START_FILE", "SYNOD_STARTED_FILE?"),
            ("SYNOD_PASSWORD", "SYNOD_REDIS_PASSWORD?"),
            ("SYNOD_NODE_NAME", "--help"),
            ("SYNOD_ADMIN_LISTEN", "--help"),
            ("SYNOD_PORT", "--help"),
            ("SYNOD_REDIS_PORT", "--help"),
            ("SYNOD_IP", "--help"),
            ("SYNOD_", "--help"),
            ("SYNOD_A\nB", "SYNOD_A\\nB"),
        ] {
            let [warning] = unknown_variables([(name, "hunter2")]).try_into().expect(name);
            assert!(warning.contains(advice) && !warning.contains("hunter2"), "{warning}");
        }
    }

    #[test]
    fn every_flag_has_the_variable_that_its_name_gives() {
        for flag in Arguments::command().get_arguments() {
            let name = format!("{PREFIX}{}", setting_of(flag).unwrap());
            assert!(flag.get_env() == Some(name.as_ref()) || std::env::var_os(&name).is_some(), "{name}");
            assert_eq!(unknown_variables([(&*name, "")]), [""; 0]);
        }
    }

    #[test]
    fn the_variables_of_kubernetes_and_of_other_programs_are_no_mistakes() {
        for service in ["SYNOD", "SYNOD_CLIENT", "SYNOD_PROD_2", "SYNODD"] {
            let ends =
                "SERVICE_HOST SERVICE_PORT SERVICE_PORT_REDIS PORT_7001_TCP PORT_7001_TCP_ADDR PORT_53_UDP_PROTO";
            let links = ends.split(' ').map(|end| (end, "1")).chain([("PORT", "tcp://10.0.0.1:7001")]);
            assert_eq!(
                unknown_variables(links.map(|(end, value)| (format!("{service}_{end}"), value.into()))),
                [""; 0]
            );
        }
        assert_eq!(unknown_variables([("SYNOD_ENDPOINTS", "a:1"), ("SYNODIC", "1"), ("PATH", "/bin")]), [""; 0]);
    }
}
