//! The definition of the command line, and its parser. The parser extends clap: it accepts keys and values that look
//! like flags.
//!
//! Not here: the layout of the help (`help`), and hints for wrong lines (`mistakes`).

use super::check::CheckArgs;
use super::data::{self, history, stat, sync, undo};
use super::global::Global;
use super::mistakes::{self, LITERAL};
use super::{
    archive, backup, bundle, certs, debug, doctor, du, exit, explain, export, help, import, init, inspect, lab, load,
    lock, members, pages, ready, restore, salvage, settings, top, trace, user,
};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use synod_cluster::run::ClusterArgs;
use synod_command::{DataCommand, Verb};
use synod_engine::version::VERSION;
use synod_node::environment;

/// The commands as `--help` groups them.
fn command_groups() -> [(&'static str, Vec<&'static str>); 5] {
    let (admin, data): (Vec<_>, Vec<_>) =
        Verb::all().map(Verb::name).partition(|name| *name == Verb::FinishUpgrade.name());
    let names = |names: &'static str| names.split(' ').collect::<Vec<_>>();
    [
        ("Data", [data, names("stat history undo lock export import sync")].concat()),
        ("Diagnostics", names("status ready top du trace explain doctor verify debug bundle")),
        (
            "Administration",
            [names("init members backup archive restore salvage inspect certs user settings"), admin].concat(),
        ),
        ("Testing and learning", names("cluster run bench check sim lesson playground")),
        ("Shell integration", names("shell completions man")),
    ]
}

/// Command-line client and tools for Synod, a replicated key-value store
#[derive(Debug, Parser)]
#[command(name = "synod", version = VERSION.as_str(), after_help = exit::HELP, max_term_width = 120)]
pub struct Cli {
    #[command(flatten)]
    pub(super) global: Global,
    #[command(subcommand)]
    pub(super) command: Command,
}

/// The data commands alone. Scripts start a process for each, and the whole definition takes a millisecond to build.
#[derive(Debug, Parser)]
#[command(name = "synod")]
struct DataCli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: DataCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Data(DataCommand),
    Stat(stat::StatArgs),
    History(history::HistoryArgs),
    Undo(undo::UndoArgs),
    Lock(lock::LockArgs),
    Debug(debug::DebugArgs),
    /// Show the status of all nodes: role, ballot, slots, revision, lag and faults
    ///
    /// One endpoint is enough: the other members are listed after the endpoints. Exits with 1 if no node that answers
    /// has a quorum, and with 5 if none answers.
    Status,
    Ready(ready::ReadyArgs),
    Top(top::TopArgs),
    Du(du::DuArgs),
    Trace(trace::TraceArgs),
    Explain(explain::ExplainArgs),
    Doctor(doctor::DoctorArgs),
    Bundle(bundle::BundleArgs),
    /// Check that all nodes hold the same data; if not, print the first slot that differs and exit with 1
    ///
    /// One endpoint is enough. Exits with 5 if a member could not be compared, and with 6 if one reports damage. In a
    /// cluster with users, this requires the admin right.
    Verify,
    User(user::UserArgs),
    Settings(settings::SettingsArgs),
    Init(init::InitArgs),
    Members(members::MembersArgs),
    Inspect(inspect::InspectArgs),
    Backup(backup::BackupArgs),
    Archive(archive::ArchiveArgs),
    Restore(restore::RestoreArgs),
    Salvage(salvage::SalvageArgs),
    Certs(certs::CertsArgs),
    Export(export::ExportArgs),
    Import(import::ImportArgs),
    Sync(sync::SyncArgs),
    Run(load::RunArgs),
    Bench(load::BenchArgs),
    Check(CheckArgs),
    Cluster(ClusterArgs),
    /// Test simulated clusters under faults: the real code, with simulated time, network and disks
    Sim(lab::LabArgs),
    /// Break a Paxos rule on purpose and see what goes wrong; without a name, list the lessons
    Lesson(lab::LabArgs),
    /// Learn Paxos in the browser: deliver, drop or delay each message of a simulated cluster
    Playground(lab::LabArgs),
    Shell(ShellArgs),
    Completions(pages::CompletionsArgs),
    Man(pages::ManArgs),
}

/// Start an interactive prompt; without a terminal, run commands from standard input
///
/// Each line is a command without `synod`, such as: put color blue. Without a terminal, the exit code is that of the
/// last command that failed, or 0.
///
/// There are no pipes, and `;` does not separate commands. An argument `-` reads a here-document, as in `txn - <<END`.
/// A script continues after a command has failed, but stops with exit code 2 after a quoting error.
#[derive(Args, Clone, Debug)]
#[command(mut_args(environment::clean))]
pub(super) struct ShellArgs {
    /// History file, or `off`; lines that begin with a space are not saved [default: ~/.local/state/synod/history]
    #[arg(long, env = "SYNOD_HISTORY", value_name = "FILE|off")]
    pub(super) history: Option<OsString>,
}

impl Command {
    /// Whether the command prints no JSON, whatever `--output` says.
    pub(super) fn has_only_text(&self) -> bool {
        match self {
            Command::Sim(_)
            | Command::Lesson(_)
            | Command::Playground(_)
            | Command::Completions(_)
            | Command::Man(_)
            | Command::Lock(_)
            | Command::Ready(_)
            | Command::Certs(_) => true,
            Command::Cluster(args) => !args.prints_statistics(),
            _ => false,
        }
    }
}

/// Parses the command line, which begins with the program's name.
///
/// # Errors
/// Those of clap, including `--help` and `--version`.
pub(super) fn parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    let explain = |error| mistakes::explain(error, definition(), words);
    let mut cli = parse_words(words).map_err(explain)?;
    check_flags(&cli, words).map_err(explain)?;

    let is_timeout = |word: &OsString| word == "--timeout" || word.as_bytes().starts_with(b"--timeout=");
    cli.global.has_timeout_flag = words.iter().any(is_timeout);
    super::inherit::apply(&mut cli.global, words);
    Ok(cli)
}

/// Refuses an unknown flag beside other keys, unless `--literal` precedes it in `words`.
pub(super) fn check_flags(cli: &Cli, words: &[OsString]) -> Result<(), clap::Error> {
    let Command::Data(command) = &cli.command else {
        return Ok(());
    };
    let flags = words.split(|word| word == LITERAL).next().unwrap_or_default();
    let checked = command.check_flags(flags);
    checked.map_err(|error| clap::Error::raw(ErrorKind::UnknownArgument, format!("{error}\n")))
}

fn parse_words(words: &[OsString]) -> Result<Cli, clap::Error> {
    if words.iter().skip(1).any(|word| Verb::parse(word.as_bytes()).is_some())
        && let Ok(DataCli { global, command }) = DataCli::try_parse_from(words)
    {
        return Ok(Cli { global, command: Command::Data(command) });
    }
    try_parse(words).or_else(|error| literal(words).ok_or(error))
}

fn try_parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    let definition = definition();
    let overview = groups(&definition, |_| true);
    let mut definition = help::for_terminal(definition, &overview);
    let matches = definition.try_get_matches_from_mut(words)?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut definition))?;

    match (&mut cli.command, matches.subcommand()) {
        (Command::Ready(args), Some((_, matches))) => args.choose_node(matches),
        (Command::Cluster(args), Some((_, matches))) => {
            args.has_port_flag = matches.value_source("base_port") == Some(ValueSource::CommandLine);
        }
        _ => {}
    }
    Ok(cli)
}

/// The definition for help, manual pages and completion, in which each command shows only the flags that apply to it.
pub(super) fn definition() -> clap::Command {
    help::with_global_flags(Cli::command())
}

/// The commands in their groups, without those that `is_shown` refuses.
pub(super) fn overview(is_shown: impl Fn(&str) -> bool) -> String {
    groups(&Cli::command(), is_shown)
}

/// The commands in their groups, each with the beginning of its description.
fn groups(definition: &clap::Command, is_shown: impl Fn(&str) -> bool) -> String {
    let about = |name: &str| {
        let command = definition.find_subcommand(name);
        let about = command.and_then(clap::Command::get_about).map(|text| text.ansi().to_string());
        let about = about.unwrap_or_default();
        let end = about.find([':', ';', '(']).unwrap_or(about.len());
        about[..end].trim_end().to_owned()
    };

    let mut text = String::new();
    for (title, names) in command_groups() {
        let lines = names.iter().filter(|name| is_shown(name));
        let lines: String = lines.map(|name| format!("  {name:<14}  {}\n", about(name))).collect();
        if !lines.is_empty() {
            text += &format!("\n{title}:\n{lines}");
        }
    }
    text
}

/// Parses the line again with everything after `--literal` taken as KEY and VALUE. Only for lines that are invalid
/// otherwise, such as `put --literal k -h`: in valid ones, flags may follow `--literal`.
fn literal(words: &[OsString]) -> Option<Cli> {
    let place = words.iter().position(|word| word == LITERAL)?;
    let mut words = words.to_vec();
    words.insert(place + 1, "--".into());
    let cli = try_parse(&words).ok()?;
    matches!(cli.command, Command::Data(_)).then_some(cli)
}

/// A hint for each key or value that looks like a mistyped flag. It is only a hint, since keys may begin with `--`.
pub(super) fn mistyped_flags(cli: &Cli, words: &[OsString]) -> Vec<String> {
    let Command::Data(command) = &cli.command else { return Vec::new() };
    if cli.global.literal || words.iter().any(|word| word == "--") {
        return Vec::new();
    }

    let value = command.clone().values_mut().pop().cloned();
    let places = [("KEY", command.key()), ("VALUE", value.as_ref())];
    let hint = |(place, word): (&str, Option<&bytes::Bytes>)| {
        let advice = mistakes::meant_flag(definition, command.verb().name(), word?)?;
        let word = String::from_utf8_lossy(word?);
        Some(format!("{} is taken as the {place}; {advice} ({LITERAL} silences this)", word.escape_debug()))
    };
    places.into_iter().filter_map(hint).chain(meant_prefix_of_watch(command)).collect()
}

/// A hint if a watch's key looks like a prefix, or its prefix like a pattern. Such a watch would otherwise wait forever
/// without output.
fn meant_prefix_of_watch(command: &DataCommand) -> Option<String> {
    let hint = match command {
        DataCommand::Watch { prefix: Some(prefix), .. } => data::hints::pattern_hint(prefix),
        DataCommand::Watch { .. } => data::hints::prefix_hint(command),
        _ => None,
    };
    hint.map(|hint| format!("{hint} ({LITERAL} silences this)"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Output, habits};
    use std::time::Duration;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    fn read(line: &str) -> Result<DataCommand, String> {
        match parse(&words(line)).map(|cli| cli.command) {
            Ok(Command::Data(command)) => Ok(command),
            Ok(_) => Err("another command".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn literal_takes_any_key_and_value_and_still_accepts_flags() {
        for value in ["-", "@x", "-h", "--help", "--prev", "--literal", "--raw", "--timeout=1s", "--", "-5"] {
            for line in [
                format!("synod put --literal k {value}"),
                format!("synod --endpoints a:1 put --prev --literal k {value}"),
                format!("synod put --literal {value} v"),
                format!("synod cas --version 3 --literal k {value}"),
            ] {
                if value == "--" && !line.ends_with("k --") {
                    continue; // in `put --literal -- v`, `--` ends the flags
                }
                let mut command = read(&line).unwrap_or_else(|error| panic!("{line}: {error}"));
                let key = command.key().expect("it has a key").clone();
                let new = command.values_mut().pop().expect("it writes a value").clone();
                assert!(key == value || new == value, "{line}: {key:?} {new:?}");
            }
        }
        for line in ["synod put --literal k v --prev", "synod put k v --prev --literal"] {
            assert!(matches!(read(line), Ok(DataCommand::Put { prev: true, .. })), "{line}");
        }
    }

    #[test]
    fn a_mistyped_flag_gets_a_hint() {
        let hints = |line| mistyped_flags(&parse(&words(line)).expect(line), &words(line)).join("\n");
        assert!(hints("synod put --if-absnt lock").contains("KEY; did you mean --if-absent?"));
        assert!(hints("synod put lock --if-absnt").contains("VALUE; did you mean --if-absent?"));
        assert!(hints("synod get --stal").contains("--stale"));
        assert!(hints("synod put k --json").contains("VALUE; for JSON, use `--output json`"));
        assert!(hints("synod watch config/").contains("`synod watch --prefix PREFIX`"));
        assert!(hints("synod watch --prefix config/*").contains("leave out the *"));
        for line in [
            "synod put k v --if-absent",
            "synod put -- --if-absnt lock",
            "synod put --literal --if-absnt lock",
            "synod put k -5",
            "synod put k nx",
            "synod watch --literal config/",
            "synod watch --prefix config/",
            "synod put k --zzzzzzzz",
        ] {
            assert_eq!(hints(line), "", "{line}");
        }
        let error = read("synod put --if-absnt lock v").expect_err("a word too many");
        assert!(error.contains("--if-absent"), "{error}");
    }

    #[test]
    fn an_unknown_flag_beside_other_keys_is_wrong_usage() {
        for line in [
            "synod del --dry-run k",
            "synod del --dry-run --literal k",
            "synod --timeout 1s del -recurse app/",
            "synod get --prefix app/",
        ] {
            let error = parse(&words(line)).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains("has no flag"), "{line}: {error}");
        }
        for line in ["synod del --odd", "synod del -- --odd k", "synod del --literal --odd k"] {
            assert_eq!(read(line).expect(line).key().expect(line), "--odd");
        }
    }

    #[test]
    fn help_after_a_key_is_an_error() {
        for line in ["synod put k -h", "synod put k v --help", "synod del k -h"] {
            let error = parse(&words(line)).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains("--literal"), "{line}: {error}");
        }
        for line in ["synod put -h", "synod put --prev --help", "synod -h", "synod help put"] {
            assert_eq!(parse(&words(line)).expect_err(line).exit_code(), 0, "{line}");
        }
    }

    #[test]
    fn an_error_names_the_environment_variable_of_a_wrong_value() {
        let named =
            |line: &str| mistakes::variable("--timeout <TIMEOUT>", &words(line), &|name| name == "SYNOD_TIMEOUT");
        assert_eq!(named("synod get k").as_deref(), Some("SYNOD_TIMEOUT"));
        assert_eq!(named("synod --timeout=x get k"), None);
    }

    #[test]
    fn habits_from_other_tools_get_the_right_command() {
        for (line, hint) in [
            ("set k v", "`synod put KEY VALUE`"),
            ("SET k v EX 10", "`synod put KEY VALUE`"),
            ("GET k", "lower case: get"),
            ("put k v EX 10", "--ttl TIME"),
            ("-h db1 -p 6379 get k", "--endpoints HOST:PORT"),
            ("HGETALL k", "redis-cli"),
            ("rm k", "`synod del KEY…`"),
            ("keys *", "`synod list PREFIX`"),
            ("statsu", "'status'"),
            ("version", "`synod --version`"),
            ("kv get -recurse app/", "`synod get KEY…`"),
            ("--timeout 1s snapshot restore f", "`synod restore FILE"),
            ("lease timetolive 7", "`synod lease show ID`"),
            ("get app/ --prefix", "`synod list PREFIX --values`"),
            ("get --prefix app/", "`synod list PREFIX --values`"),
            ("list --prefix app/", "`synod list PREFIX`"),
            ("del -recurse app/", "`synod del --prefix PREFIX`"),
            ("del app/ --prefix", "`synod del --prefix PREFIX`"),
            ("del app/ --prefix --yes", "`synod del --prefix PREFIX`"),
            ("watch app/ --prefix", "`synod watch --prefix PREFIX`"),
            ("watch --rev=3 k", "--from REV"),
            ("get k -o json", "`--output json`"),
            ("get --json k", "`--output json`"),
            ("-w json get k", "`--output json`"),
            ("status --write-out=json", "`--output json`"),
        ] {
            let error = parse(&words(&format!("synod {line}"))).expect_err(line);
            let text = error.to_string();
            assert!(error.exit_code() == 2 && text.contains(hint) && !text.contains("as a value"), "{line}: {text}");
        }
    }

    #[test]
    fn one_typing_error_in_a_destructive_command_is_corrected() {
        for (line, meant) in [
            ("restor", "'restore'"),
            ("dell k", "'del'"),
            ("inti", "'init'"),
            ("improt", "'import'"),
            ("members remov 3", "'remove'"),
            ("lease revok 7", "'revoke'"),
            ("undo --forc", "'--force'"),
        ] {
            let error = parse(&words(&format!("synod {line}"))).expect_err(line).to_string();
            assert!(error.contains(meant), "{line}: {error}");
        }
    }

    #[test]
    fn a_harmless_word_never_leads_to_a_destructive_command() {
        for (line, absent, present) in [
            ("lease renew 7", "revoke", "`synod lease keep-alive ID`"),
            ("lease review 7", "revoke", ""),
            ("members rename 3", "remove", ""),
            ("members replica 3", "replace", ""),
            ("user remote-add bob", "remove", ""),
            ("restoring", "similar", ""),
            ("restart", "restore", ""),
            ("exprot", "expire", "'export'"),
            ("touch k", "expire", "redis-cli"),
            ("undo --forward", "--force", ""),
            ("--forward undo", "--force", ""),
            ("backup f --for", "--force", ""),
            ("del a b --predict", "--prefix'", ""),
            ("lease delete 7", "similar", "`synod lease revoke ID`, which also deletes"),
        ] {
            let error = parse(&words(&format!("synod {line}"))).expect_err(line).to_string();
            let tips = error.split("Usage:").next().unwrap();
            assert!(!tips.contains(absent) && tips.contains(present), "{line}: {error}");
        }
        assert_eq!(
            mistakes::meant_flag(definition, "del", b"--prefer-x").filter(|hint| hint.contains("--prefix")),
            None
        );
    }

    #[test]
    fn the_advice_for_habits_parses() {
        for advice in habits::suggested() {
            let line = if advice.starts_with("--") {
                format!("synod status {advice}")
            } else {
                advice.into()
            };
            let line = line.replace("TIME", "1s").replace("PORT", "1").replace("ID", "1").replace("REV", "1");
            if let Err(error) = parse(&words(&line)) {
                assert_eq!(error.exit_code(), 0, "{advice}: {error}");
            }
        }
    }

    #[test]
    fn every_help_has_examples_then_its_own_flags_then_the_global_ones_that_apply() {
        let help = |line: String| {
            let asked = parse(&words(&line)).expect_err(&line);
            assert_eq!(asked.exit_code(), 0, "{line}: {asked}");
            asked.to_string()
        };
        let mut commands = vec![("synod".to_owned(), definition())];
        while let Some((path, command)) = commands.pop() {
            let is_handed_over = command.is_disable_help_flag_set();
            let text = help(if is_handed_over {
                path.replace(' ', " help ")
            } else {
                format!("{path} --help")
            });
            let examples = text.split("\n\n").nth(1).expect("a second paragraph");
            assert!(examples.starts_with("Examples:\n") && examples.contains(&path), "{text}");
            commands.extend(command.get_subcommands().map(|sub| (format!("{path} {}", sub.get_name()), sub.clone())));
        }
        let grant = help("synod lease grant --help".into());
        assert_eq!([help("synod help lease grant".into()), help("synod lease grant -h".into())], [&*grant; 2]);
        let (own, global) = grant.split_once("Global options:").expect("a heading");
        assert!(own.contains("--prefix <") && !own.contains("--timeout") && global.contains("--timeout"), "{grant}");
        assert!(!global.contains("--raw") && !help("synod help playground".into()).contains("--tls-key"));
        assert!(help("synod put --ttl 5s --help".into()).contains("--if-absent"));
    }

    #[test]
    fn a_command_to_run_without_dashes_gets_a_hint() {
        for (line, has_hint) in [
            ("synod lock job true", true),
            ("synod lock job --ttl 5s make test", true),
            ("synod lock job --tl 5s -- make", false),
            ("synod watch key make", true),
            ("synod lease run 10s make", true),
            ("synod put lock a b", false),
        ] {
            let error = parse(&words(line)).expect_err(line).to_string();
            assert_eq!(error.contains("write -- before"), has_hint, "{line}: {error}");
        }
    }

    #[test]
    fn the_command_line_definition_is_valid() {
        definition().debug_assert();
    }

    #[test]
    fn help_shows_every_command_once_in_short_lines() {
        let help = parse(&words("synod --help")).expect_err("help").to_string();
        for command in Cli::command().get_subcommands() {
            let start = format!("\n  {} ", command.get_name());
            assert_eq!(help.matches(&start).count(), 1, "{start}: {help}");
        }
        let commands = help.split("Options:").next().unwrap();
        let longest = commands.lines().map(str::len).max();
        assert!(longest <= Some(90), "{longest:?}: {commands}");
    }

    #[test]
    fn flags_are_accepted_before_and_after_the_command() {
        for line in [
            "synod --timeout 2s --output json cas k --version 3 new",
            "synod cas k --version 3 new --timeout 2s --output json",
        ] {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            assert_eq!(cli.global.timeout, Duration::from_secs(2), "{line}");
            assert_eq!(cli.global.output, Output::Json, "{line}");
            assert!(matches!(cli.command, Command::Data(DataCommand::Cas { version: Some(_), .. })));
        }
    }

    #[test]
    fn endpoints_are_a_list_of_hosts_with_ports() {
        let cli = Cli::try_parse_from(["synod", "--endpoints", "a:1,[::1]:2", "get", "k"]).expect("parses");
        assert_eq!(cli.global.endpoints, ["a:1", "[::1]:2"]);
        for (bad, reason) in [
            ("", "empty"),
            ("a", "port is missing"),
            ("a:", "number"),
            (":1", "host is missing"),
            ("a:x", "number"),
            ("a:0", "number"),
            ("a:65536", "number"),
            ("a:1,,b:2", "empty"),
            ("http://a:1", "leave out http://"),
            ("a:1/status", "no path"),
            ("a:1 b:2", "commas"),
            ("::1:7001", "brackets"),
        ] {
            let error = Cli::try_parse_from(["synod", "--endpoints", bad, "get", "k"]).expect_err(bad);
            assert!(error.to_string().contains(reason), "{bad}: {error}");
        }
    }
}
