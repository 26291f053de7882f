//! The layout of `--help`: what a command does, its examples, its own flags, and the global flags that apply to it.
//!
//! The descriptions are the doc comments of the commands. `help.txt` has the examples, and says which global flags apply.

use clap::builder::{Resettable, StyledStr};
use clap::{Arg, Command};
use std::sync::LazyLock;

/// The name and global flags of each command, and its examples.
static TOPICS: LazyLock<Vec<(&str, &str)>> =
    LazyLock::new(|| include_str!("help.txt").split("\n\n").filter_map(|topic| topic.split_once('\n')).collect());
/// The flags that `cluster` stands for in a heading of `help.txt`.
const CLUSTER_FLAGS: [&str; 6] = ["endpoints", "timeout", "cluster-id", "tls-ca", "tls-cert", "tls-key"];
const GLOBAL_HEADING: &str = "Global options";

/// The global flags and the examples of a command such as `synod lease grant`.
fn topic(path: &str) -> (&'static str, &'static str) {
    let flags = |heading: &'static str| heading.strip_prefix(path)?.strip_prefix(':');
    TOPICS.iter().find_map(|(heading, examples)| Some((flags(heading)?, *examples))).unwrap_or_default()
}

/// The indented examples of a command.
pub(super) fn examples(path: &str) -> &'static str {
    topic(path).1.trim_end()
}

/// Gives the global flags a heading, and hides them where they have no effect. Every command still accepts all of them.
pub(super) fn with_global_flags(root: Command) -> Command {
    let root = root.mut_args(|flag| flag.help_heading(GLOBAL_HEADING));
    let flags = Vec::from_iter(root.get_arguments().cloned());
    root.mut_subcommands(|command| add_flags(command, "synod", &flags))
}

/// clap passes a global flag only to commands that do not have it yet.
fn add_flags(command: Command, parent: &str, flags: &[Arg]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let words = Vec::from_iter(topic(&path).0.split(' '));
    let applies = |flag: &Arg| {
        let long = flag.get_long().unwrap_or_default();
        words.contains(&long) || words.contains(&"cluster") && CLUSTER_FLAGS.contains(&long)
    };
    let own = flags.iter().map(|flag| flag.clone().hide(!applies(flag)));
    command.args(own).mut_subcommands(|command| add_flags(command, &path, flags))
}

/// Lays out the help of `root` and of all commands below it. `overview` replaces the list of the root's commands.
pub(super) fn for_terminal(root: Command, overview: &str) -> Command {
    let root = lay_out(root, "synod");
    let body = format!("{overview}\nOptions:\n{{options}}");
    let template = template(&root, "synod", &body);
    root.help_template(template)
}

fn lay_out(command: Command, path: &str) -> Command {
    // With a long description, or described values, clap would spend three lines on each flag.
    let details = command.get_long_about().map(|text| text.ansi().to_string());
    let details = details.as_deref().and_then(|text| text.split_once("\n\n"));
    let details = details.map_or(Resettable::Reset, |(_, rest)| StyledStr::from(rest.to_owned()).into());
    let template = template(&command, path, "\n{before-help}{all-args}");
    let command = command.long_about(Resettable::<StyledStr>::Reset).before_help(details).help_template(template);
    command.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        lay_out(command, &path)
    })
}

fn template(command: &Command, path: &str, body: &str) -> String {
    let style = command.get_styles().get_header();
    let examples = examples(path);
    format!(
        "{{about-with-newline}}\n{style}Examples:{style:#}\n{examples}\n\n{{usage-heading}} {{usage}}\n{body}{{after-help}}"
    )
}
