//! Flags of data commands that only the command line has.
//!
//! The variants of `DataCommand` are released, so they cannot get further fields.

use crate::cli::job::{Reach, SINGLE_CHILD_HELP};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::ffi::OsString;
use synod_proto::kv::Point;

/// The flags of a line that are not in its `DataCommand`.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct MoreFlags {
    /// `list --delimiter`.
    pub(super) delimiter: Option<OsString>,
    /// `get --at` or `list --at`.
    pub(super) at: Option<Point>,
    /// `get --elements`.
    pub(in crate::cli) elements: bool,
    /// `watch --prev`.
    pub(super) prev: bool,
    /// `watch --long`.
    pub(super) long: bool,
    /// `lease run --single-child`.
    pub(super) reach: Reach,
}

impl MoreFlags {
    /// Adds the flags to one command.
    pub(in crate::cli) fn define(command: Command) -> Command {
        let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
        let at = || {
            flag("at", "Read as of a recent revision or time: 1041, 10m (ago) or 2026-01-31T12:00:00Z")
                .value_name("REV|TIME")
                .value_parser(value_parser!(Point))
        };

        match command.get_name() {
            "get" => command.arg(at()).arg(
                flag("elements", "Print the elements of a hash, list, set, sorted set or stream, one on each line")
                    .action(ArgAction::SetTrue)
                    .conflicts_with_all(["more", "stale"]),
            ),
            "watch" => command
                .arg(
                    flag("prev", "Also print what each change replaced; COMMAND gets SYNOD_PREVIOUS_VERSION")
                        .action(ArgAction::SetTrue)
                        .conflicts_with("initial"),
                )
                .arg(
                    flag("long", "Print the time and user of each change after its revision")
                        .action(ArgAction::SetTrue),
                ),
            "list" => command.arg(at()).arg(
                flag(
                    "delimiter",
                    "List one level: keys with TEXT after the prefix are shown once, up to and including TEXT",
                )
                .value_name("TEXT")
                .value_parser(value_parser!(OsString))
                .allow_hyphen_values(true)
                .conflicts_with_all(["reverse", "count"]),
            ),
            "lease" => command.mut_subcommands(|command| match command.get_name() {
                "run" => command.arg(flag("single-child", SINGLE_CHILD_HELP).action(ArgAction::SetTrue)),
                _ => command,
            }),
            _ => command,
        }
    }

    /// Reads the flags from the matches of a whole line.
    pub(in crate::cli) fn of(line: &ArgMatches) -> MoreFlags {
        match line.subcommand() {
            Some(("get", get)) => {
                MoreFlags { at: get.get_one("at").copied(), elements: get.get_flag("elements"), ..MoreFlags::default() }
            }
            Some(("watch", watch)) => {
                MoreFlags { prev: watch.get_flag("prev"), long: watch.get_flag("long"), ..MoreFlags::default() }
            }
            Some(("list", list)) => MoreFlags {
                delimiter: list.get_one("delimiter").cloned(),
                at: list.get_one("at").copied(),
                ..MoreFlags::default()
            },
            Some(("lease", lease)) => {
                let is_single_child = lease.subcommand_matches("run").is_some_and(|run| run.get_flag("single-child"));
                MoreFlags { reach: Reach::of_flag(is_single_child), ..MoreFlags::default() }
            }
            _ => MoreFlags::default(),
        }
    }
}
