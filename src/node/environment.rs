//! Environment variables as values of flags, cleaned of what env files, shells and service managers add.
//!
//! The line `SYNOD_DATA_DIR="data" ` in an env file with CR LF line ends may arrive with its quotes, blanks and
//! carriage return. [`clean`] removes them. An empty variable counts as unset.
//!
//! Both programs apply it to all their flags: `#[command(mut_args(environment::clean))]`.

use clap::Arg;
use clap::builder::Resettable;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Variables whose quotes are part of the value. Data directories store the name of the cluster, so a cluster that was
/// founded with quotes in its name must keep them.
const QUOTES_KEPT: [&str; 1] = ["SYNOD_CLUSTER_NAME"];

/// Makes a flag ignore blanks, line ends and quotes around the value of its variable.
pub fn clean(arg: Arg) -> Arg {
    let variable = arg.get_env().map(OsStr::to_owned);
    match variable.and_then(|name| Some((std::env::var_os(&name)?, name))) {
        Some((value, name)) => with_value(arg, &name, &value),
        None => arg,
    }
}

/// Sets the cleaned value as the default of the flag. clap itself would take the variable unchanged; the command line
/// overrides a default just as it overrides a variable.
fn with_value(arg: Arg, name: &OsStr, value: &OsStr) -> Arg {
    let cleaned = value_of(value, !QUOTES_KEPT.iter().any(|kept| name == *kept));
    if cleaned == value && !cleaned.is_empty() {
        return arg;
    }
    let arg = arg.env(Resettable::Reset);
    if cleaned.is_empty() {
        return arg;
    }
    // clap needs a text with a static lifetime. This leaks once, when the program starts.
    let cleaned: &'static OsStr = Box::leak(OsString::from(cleaned).into_boxed_os_str());
    arg.default_value(cleaned).required(false)
}

/// The cleaned value. The name of an existing file stays unchanged: an earlier start may have created a data directory
/// whose name ends in a carriage return, and the node must find its data again.
fn value_of(value: &OsStr, has_quotes_removed: bool) -> &OsStr {
    let trimmed = value.as_bytes().trim_ascii();
    let cleaned = match trimmed {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] if has_quotes_removed => inner,
        _ => trimmed,
    };
    if cleaned != value.as_bytes() && Path::new(value).exists() {
        return value;
    }
    OsStr::from_bytes(cleaned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::builder::BoolishValueParser;
    use clap::{ArgAction, Command};

    #[test]
    fn blanks_line_ends_and_one_pair_of_quotes_are_removed() {
        for (value, expected) in [
            ("data", "data"),
            ("data\r", "data"),
            (" data\t\r\n", "data"),
            ("\"my data\"\r", "my data"),
            ("'data'", "data"),
            ("\"'data'\"", "'data'"),
            ("\"data", "\"data"),
            ("\"", "\""),
            ("''", ""),
            (" \r", ""),
            ("", ""),
        ] {
            assert_eq!(value_of(OsStr::new(value), true), expected, "{value:?}");
        }
        assert_eq!(value_of(OsStr::new("\"prod\"\r"), false), "\"prod\"");
        assert_eq!(value_of(OsStr::from_bytes(b"caf\xe9\r"), true), OsStr::from_bytes(b"caf\xe9"));
    }

    #[test]
    fn the_name_of_an_existing_directory_is_not_cleaned() {
        let directory = tempfile::tempdir().unwrap();
        let name = directory.path().join("data\r");
        assert_eq!(value_of(name.as_os_str(), true), directory.path().join("data"));
        std::fs::create_dir(&name).unwrap();
        assert_eq!(value_of(name.as_os_str(), true), name);
    }

    #[test]
    fn the_command_line_overrides_a_cleaned_variable() {
        let command = |value: &str| {
            let id = Arg::new("id").long("id").required(true);
            let switch = Arg::new("switch").long("switch").action(ArgAction::SetTrue);
            let switch = switch.value_parser(BoolishValueParser::new());
            let args = [id, switch].map(|arg| with_value(arg, OsStr::new("NAME"), OsStr::new(value)));
            Command::new("test").args(args)
        };
        let matches = command("'1'\r").get_matches_from(["test"]);
        assert_eq!(matches.get_one::<String>("id").map(String::as_str), Some("1"));
        assert!(matches.get_flag("switch"));
        let matches = command("'1'\r").get_matches_from(["test", "--id", "2"]);
        assert_eq!(matches.get_one::<String>("id").map(String::as_str), Some("2"));
        let missing = command(" ").try_get_matches_from(["test"]).unwrap_err();
        assert!(missing.to_string().contains("--id"), "{missing}");
    }
}
