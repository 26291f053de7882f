//! The layout of `synodd --help` and of its manual page: an example, and the flags in groups.

use crate::flags::Arguments;
use clap::builder::{Resettable, StyledStr};
use clap::{Command, CommandFactory};

const TEMPLATE: &str = "\
{about-with-newline}
Example, a cluster of one node (`synod help init` explains how to initialize a larger one):
  synodd --id 1 --cluster 1=127.0.0.1:7001 --data-dir data/1

{usage-heading} {usage}

{all-args}{after-help}";

/// Each heading with its flags, in order. The first group that names a flag has it; `*` stands for the rest of a name. A flag
/// that no group names is shown under clap's own heading, "Options".
const GROUPS: [(&str, &str); 8] = [
    ("Node and cluster", "id data-dir join cluster cluster-name listen advertise started-file initial"),
    ("Redis", "redis-listen redis-* sentinel-*"),
    ("HTTP and the debug port", "api-* http-listen http-* debug-listen debug-*"),
    ("Security", "tls-* users insecure ignore-sighup"),
    ("Timing", "heartbeat election-timeout request-timeout read-lease clock-rate-bound count-downtime"),
    ("Disk", "segment-bytes snapshot-bytes disk-reserve scrub-*"),
    ("Memory and connections", "quota evict *-bytes max-connections"),
    ("Testing", "allow-faults acceptor-failures"),
];

/// The command line of `synodd`.
pub fn definition() -> Command {
    let mut command = Arguments::command().long_about(Resettable::<StyledStr>::Reset).help_template(TEMPLATE);
    let patterns = GROUPS.iter().flat_map(|(heading, names)| names.split(' ').map(move |name| (*heading, name)));
    for (order, (heading, pattern)) in patterns.enumerate() {
        let matches = |long: &str| match pattern.split_once('*') {
            Some((start, end)) => long.starts_with(start) && long.ends_with(end),
            None => long == pattern,
        };
        let flags = command.get_arguments().filter(|flag| flag.get_help_heading().is_none());
        let flags = flags.filter(|flag| flag.get_long().is_some_and(matches));
        for id in Vec::from_iter(flags.map(|flag| flag.get_id().clone())) {
            // This moves the flag to the end, and clap orders the headings by their first flags.
            command = command.mut_arg(id, |flag| flag.help_heading(heading).display_order(order));
        }
    }
    command
}
