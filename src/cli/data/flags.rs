//! Flags of data commands that only the command line has.
//!
//! The variants of `DataCommand` are released, so they cannot get further fields.

use clap::{Arg, ArgMatches, Command, value_parser};
use std::ffi::OsString;

/// The flags of a line that are not in its `DataCommand`.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct MoreFlags {
    /// Of `list`.
    pub(super) delimiter: Option<OsString>,
}

impl MoreFlags {
    /// Adds the flags to one command.
    pub(in crate::cli) fn define(command: Command) -> Command {
        let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
        match command.get_name() {
            "list" => command.arg(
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
            Some(("list", list)) => MoreFlags { delimiter: list.get_one("delimiter").cloned() },
            _ => MoreFlags::default(),
        }
    }
}
