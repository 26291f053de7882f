//! Hints for command lines that are invalid, or valid but probably not meant so.

use super::habits;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use synod_command::Verb;
use synod_command::render::quote;

pub(super) const LITERAL: &str = "--literal";
/// Where the words belong that `synod cluster` does not know.
pub(super) const CLUSTER_TIP: &str = "to run a command, put all of it in quotes, as in --exec 'pytest -x'; only the nodes' \
                                      flags follow --, as in -- --quota 64MiB";

/// Commands that delete or overwrite data, remove members or users, or cannot be undone. One is suggested only for a
/// single typing error, or by `habits`. Similar spelling is not enough: `renew` resembles `revoke`, and `restart` `restore`.
const DESTRUCTIVE_COMMANDS: &str =
    "bench cancel del drop-secret expire finish-upgrade import init remove replace restore revoke sync undo";
/// Flags that override a safety check. Here too, similar spelling is not enough to suggest one.
const DESTRUCTIVE_FLAGS: &str = "--allow-incomplete --delete --force --partial --skip --skip-unsupported --yes";

/// The words of a command line before `--`, split into commands, flags and the rest, without validating them.
struct Line<'a> {
    /// The command and its subcommand, such as `lease` and `grant`.
    path: Vec<&'a str>,
    /// The definition of the last of them.
    command: &'a Command,
    /// The flags that it has, each with the number of `others` before it.
    flags: Vec<(&'a Arg, usize)>,
    /// Arguments and unknown flags.
    others: Vec<Cow<'a, str>>,
}

impl<'a> Line<'a> {
    /// Splits a command line into its subcommands, its known flags and the other words, even if it is invalid. The
    /// caller must have called `build` on `root`.
    fn read(root: &'a Command, words: &'a [OsString]) -> Line<'a> {
        let mut line = Line { path: Vec::new(), command: root, flags: Vec::new(), others: Vec::new() };
        let mut words = words.iter().skip(1).take_while(|word| *word != "--").map(|word| word.to_string_lossy());
        while let Some(word) = words.next() {
            let long = if word == "-h" { Some("help") } else { word.strip_prefix("--") };
            let long = long.and_then(|long| long.split('=').next());
            if let Some(flag) = line.command.get_arguments().find(|flag| long.is_some() && flag.get_long() == long) {
                line.flags.push((flag, line.others.len()));
                if flag.get_action().takes_values() && !word.contains('=') {
                    words.next();
                }
            } else if line.others.is_empty()
                && let Some(command) = line.command.find_subcommand(&*word)
            {
                line.path.push(command.get_name());
                line.command = command;
            } else {
                line.others.push(word);
            }
        }
        line
    }

    /// The other words before a flag; `None`: the line does not have it.
    fn before(&self, long: &str) -> Option<&[Cow<'a, str>]> {
        let (_, count) = self.flags.iter().find(|(flag, _)| flag.get_long() == Some(long))?;
        Some(&self.others[..*count])
    }

    fn name(&self) -> String {
        if self.path.is_empty() { "synod".into() } else { self.path.join(" ") }
    }

    fn is_data(&self) -> bool {
        self.path.first().is_some_and(|name| Verb::parse(name.as_bytes()).is_some())
    }

    /// Whether the command runs another one, which follows `--`. For `cluster`, the nodes' flags do.
    fn runs_a_command(&self) -> bool {
        self.path != ["cluster"] && self.command.get_positionals().any(Arg::is_last_set)
    }

    /// What is wrong if the line has a flag of another tool.
    fn foreign_flag(&self) -> Option<String> {
        let name = self.name();
        if self.before("literal").is_some() {
            return None;
        }

        // Later words may be those of the command to run.
        let own = self.others.iter().take(if self.runs_a_command() { 2 } else { usize::MAX });
        let mut flags = own.enumerate().filter(|(place, word)| word.starts_with('-') || (name == "put" && *place >= 2));
        let foreign = flags.find_map(|(_, flag)| Some((flag, habits::of_flag(&name, flag)?)));
        if let Some((flag, advice)) = foreign {
            return Some(format!("{name} has no flag {}; {advice}", quote(flag.as_bytes())));
        }

        let is_switch = ["del", "watch"].contains(&&*name) && self.before("prefix").is_some_and(|key| !key.is_empty());
        is_switch.then(|| format!("--prefix takes the place of the key: `synod {name} --prefix PREFIX`"))
    }

    /// What is wrong if `-h` was probably not meant to ask for help.
    fn unwanted_help(&self) -> Option<String> {
        let has_argument = |words: &[Cow<'_, str>]| words.iter().any(|word| !word.starts_with('-'));
        let name = self.name();
        let before = self.before("help")?;
        if self.path.is_empty() && self.others.len() > 1 {
            return Some("-h asks for help, so nothing was done; name the nodes with `--endpoints HOST:PORT`".into());
        }

        // `put k -h` must not look like a successful write.
        (self.is_data() && has_argument(before)).then(|| {
            format!(
                "-h and --help ask for help, so nothing was done; use `synod {name} {LITERAL} …` to pass them as data, or \
                 `synod {name} -h` for help"
            )
        })
    }

    /// Advice for an unknown command.
    fn foreign_command(&self) -> Option<String> {
        let lower = self.others.first()?.to_lowercase();
        if self.command.find_subcommand(&lower).is_some() {
            return Some(format!("commands are in lower case: {lower}"));
        }
        let words = Vec::from_iter(self.path.iter().copied().chain(self.others.iter().map(|word| &**word)));
        habits::of_command(&words).map(Into::into)
    }
}

/// Adds a hint to correct the line. `root` is the definition of the command line.
pub(super) fn explain(mut error: clap::Error, mut root: Command, words: &[OsString]) -> clap::Error {
    root.build();
    let line = Line::read(&root, words);

    let instead = match error.kind() {
        ErrorKind::DisplayHelp => line.unwanted_help(),
        ErrorKind::DisplayVersion | ErrorKind::InvalidSubcommand => None,
        _ => line.foreign_flag(),
    };
    if let Some(message) = instead {
        return line.command.clone().error(ErrorKind::UnknownArgument, message);
    }

    if error.get(ContextKind::Usage).is_some() {
        // clap's own line presents the flags from the environment as required.
        error.insert(ContextKind::Usage, ContextValue::StyledStr(line.command.clone().render_usage()));
    }
    if let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg)
        && let Some(variable) = variable(flag, words, &|name| std::env::var_os(name).is_some())
    {
        let named = ContextValue::String(format!("{flag} (from {variable})"));
        error.insert(ContextKind::InvalidArg, named);
    }

    remove_risky_guesses(&mut error, &line.name());
    let lacks_dashes = line.runs_a_command() && !words.iter().any(|word| word == "--");
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => line.foreign_command(),
        ErrorKind::UnknownArgument if line.path == ["cluster"] => Some(CLUSTER_TIP.into()),
        ErrorKind::UnknownArgument if lacks_dashes => Some("write -- before the command to run".into()),
        ErrorKind::MissingRequiredArgument if lacks_dashes && line.before("debounce").is_some() => {
            Some("--debounce needs a command to run, after --".into())
        }
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    } else if line.is_data()
        && let Some(flag) = line.others.iter().find_map(|word| nearest_flag(line.command, OsStr::new(&**word)))
    {
        error.insert(ContextKind::SuggestedArg, ContextValue::String(flag));
    }
    error
}

/// Whether a guessed subcommand or flag of `command` can destroy something.
fn is_destructive(command: &str, guess: &str) -> bool {
    DESTRUCTIVE_COMMANDS.split(' ').chain(DESTRUCTIVE_FLAGS.split(' ')).any(|name| name == guess)
        || (command, guess) == ("del", "--prefix")
}

/// Removes the destructive commands and flags that clap has guessed, unless the word is one typing error away from them.
fn remove_risky_guesses(error: &mut clap::Error, command: &str) {
    let typed = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    let typed = typed.map(ToString::to_string).unwrap_or_default();
    let is_risky = |guess: &str| is_destructive(command, guess) && strsim::osa_distance(&typed, guess) > 1;
    // The guess for a flag before its command is a sentence: 'del --prefix' exists.
    let is_risky_tip = |tip: &StyledStr| {
        let guess = tip.to_string();
        let guess = guess.strip_suffix("' exists").and_then(|guess| guess.rsplit_once(' '));
        guess.is_some_and(|(_, flag)| is_risky(flag))
    };

    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::Suggested] {
        let kept = match error.remove(kind) {
            Some(ContextValue::String(guess)) if is_risky(&guess) => None,
            // The best guess comes last. Without it, the others would only mislead.
            Some(ContextValue::Strings(guesses)) if guesses.last().is_some_and(|best| is_risky(best)) => None,
            Some(ContextValue::Strings(mut guesses)) => {
                guesses.retain(|guess| !is_risky(guess));
                Some(ContextValue::Strings(guesses))
            }
            Some(ContextValue::StyledStrs(mut tips)) => {
                tips.retain(|tip| !is_risky_tip(tip));
                (!tips.is_empty()).then_some(ContextValue::StyledStrs(tips))
            }
            other => other,
        };
        if let Some(value) = kept {
            error.insert(kind, value);
        }
    }
}

/// The environment variable that set the value of a flag such as `--timeout <TIMEOUT>`; `None` if the command line did.
pub(super) fn variable(flag: &str, words: &[OsString], is_set: &dyn Fn(&str) -> bool) -> Option<String> {
    let flag = flag.split(' ').next()?;
    let name = flag.strip_prefix("--")?.replace('-', "_").to_uppercase();
    let variable = format!("SYNOD_{name}");
    let is_given = words.iter().any(|word| word.as_bytes().starts_with(flag.as_bytes()));
    (!is_given && is_set(&variable)).then_some(variable)
}

/// Advice for a key or value that looks like a flag of `verb`, or like one of another tool.
pub(super) fn meant_flag(root: impl FnOnce() -> Command, verb: &str, word: &[u8]) -> Option<String> {
    let text = str::from_utf8(word).ok().filter(|text| text.starts_with('-'))?;
    if let Some(advice) = habits::of_flag(verb, text) {
        return Some(advice.into());
    }
    let mut root = text.starts_with("--").then(root)?;
    root.build();
    nearest_flag(root.find_subcommand(verb)?, OsStr::new(text)).map(|flag| format!("did you mean {flag}?"))
}

/// The flag of a command that a word such as `--if-absnt` resembles; `None` if the word is a flag itself.
fn nearest_flag(command: &Command, word: &OsStr) -> Option<String> {
    if !word.as_bytes().starts_with(b"--") {
        return None;
    }
    // clap suggests a similar flag only if values may not begin with hyphens.
    let strict = command.clone().mut_args(|arg| arg.allow_hyphen_values(false));
    let mut error = strict.try_get_matches_from([OsStr::new(command.get_name()), word]).err()?;
    remove_risky_guesses(&mut error, command.get_name());
    match error.get(ContextKind::SuggestedArg) {
        Some(ContextValue::String(flag)) => Some(flag.clone()),
        _ => None,
    }
}
