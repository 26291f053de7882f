//! Flags of data commands that only the command line has.
//!
//! The variants of `DataCommand` are released, so they cannot get further fields.

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::ffi::OsString;

/// The flags of a line that are not in its `DataCommand`.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct MoreFlags {
    /// Of `list`.
    pub(super) delimiter: Option<OsString>,
    /// Of `get` and `list`.
    pub(super) at: Option<u64>,
    /// Of `watch`.
    pub(super) prev: bool,
}

impl MoreFlags {
    /// Adds the flags to one command.
    pub(in crate::cli) fn define(command: Command) -> Command {
        let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
        let at = || {
            flag("at", "Read as of this recent revision; see `synod history`")
                .value_name("REV")
                .value_parser(parse_revision)
        };
        match command.get_name() {
            "get" => command.arg(at()),
            "watch" => command.arg(
                flag("prev", "Also print what each change replaced; COMMAND gets SYNOD_PREVIOUS_VERSION")
                    .action(ArgAction::SetTrue)
                    .conflicts_with("initial"),
            ),
            "list" => command.arg(at()).arg(
                flag(
                    "delimiter",
                    "List one level: keys with TEXT after the prefix are shown once, up to and with TEXT",
                )
                .value_name("TEXT")
                .value_parser(value_parser!(OsString))
                .allow_hyphen_values(true)
                .conflicts_with_all(["reverse", "count"]),
            ),
            _ => command,
        }
    }

    /// Reads the flags from the matches of a whole line.
    pub(in crate::cli) fn of(line: &ArgMatches) -> MoreFlags {
        match line.subcommand() {
            Some(("get", get)) => MoreFlags { at: get.get_one("at").copied(), ..MoreFlags::default() },
            Some(("watch", watch)) => MoreFlags { prev: watch.get_flag("prev"), ..MoreFlags::default() },
            Some(("list", list)) => MoreFlags {
                delimiter: list.get_one("delimiter").cloned(),
                at: list.get_one("at").copied(),
                prev: false,
            },
            _ => MoreFlags::default(),
        }
    }
}

pub(in crate::cli) fn parse_revision(text: &str) -> Result<u64, &'static str> {
    text.parse()
        .ok()
        .filter(|revision| *revision <= 1 << 62)
        .ok_or("a revision is a whole number up to 2^62, as `synod history` shows it")
}
