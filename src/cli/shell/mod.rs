//! `synod shell`: commands at a prompt, or from standard input.
//!
//! A line has the words of a command line without `synod`, and the same parser. Commands that are one request share a
//! connection. All others run as processes of their own, with the flags of the shell: so Ctrl-C ends them as usual,
//! whatever they do with signals, threads and the terminal.
//!
//! No part of a command runs as a command of its own. If it is unknown where a command ends, the lines after it are not
//! run: a script ends, and a terminal drops the rest of what was pasted.
//! `docs/reference/cli.md` has the rules that users see.
//!
//! * `statement`: the lines of one command.
//! * `prompt`: reading lines at a terminal, with history. `complete`: completion of commands, flags and keys.

mod complete;
mod prompt;
mod statement;

pub(super) use super::args::ShellArgs;

use super::args::{self, Cli, Command};
use super::inherit::{self, Report};
use super::{CliError, CliResult, Exit, Global, Output, data};
use bytes::Bytes;
use statement::{ReadError, Source, Statement};
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::process::{self, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_client::Security;
use synod_client::blocking::Client;
use synod_command::console::{print, print_error};
use synod_command::lexer::Token;
use synod_command::text::stream::{self, Lines};
use synod_command::{DataCommand, LeaseCommand, Verb, arguments, check_one_command};

/// Words that begin a block of lines in a transaction, a workload, Redis or another shell. If such a line is not a valid
/// command, the lines of its block must not run unconditionally.
const BLOCK_WORDS: [&str; 11] =
    ["txn", "if", "else", "multi", "begin", "for", "while", "until", "case", "repeat", "attempt"];
/// Commands that need a terminal of their own, or another shell.
const NOT_HERE: [&str; 4] = ["shell", "cluster", "completions", "man"];

const HELP: &str = "
In the shell:
  help COMMAND    Explain a command and its flags
  exit            End the shell, as Ctrl-D does

Tab completes commands, flags and keys; it waits 300ms for keys, or as long as --timeout.
Ctrl-C ends a running command.
Words are split as in other shells: put 'a key' \"a value\" # a comment
A quoted value may span lines. `txn - <<END` reads the lines up to END.
";

/// The state between two lines.
struct Shell<'a> {
    global: &'a Global,
    /// The client of the last command, with the flags and the timeout that it was made for.
    client: Option<(Vec<OsString>, Duration, Client)>,
    /// At a terminal: set by Ctrl-C.
    interrupt: Option<Arc<AtomicBool>>,
}

/// What a statement leads to.
#[derive(Clone, Copy, Debug)]
enum Ran {
    /// The exit code of its command.
    Ended(Exit),
    /// The statement was refused, and the lines that follow may belong to it.
    Unclear,
    /// The end of the shell.
    Exit,
}

/// Runs lines until the end of the input.
///
/// # Errors
/// The terminal or standard input cannot be read.
pub(super) fn execute(global: &Global, args: &ShellArgs) -> CliResult {
    if io::stdin().is_terminal() {
        return prompt::run(global, args.history.as_deref());
    }
    let mut lines = Lines::new(stream::utf8(io::stdin().lock()));
    match run_script(&mut Shell::new(global, None), &mut lines) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(CliError::usage(format!("{error}; the rest of the script was not run")))
        }
        ended => Ok(ended?),
    }
}

/// Runs the lines of a script. Returns the exit code of the last command that failed.
fn run_script(shell: &mut Shell<'_>, source: &mut dyn Source) -> io::Result<Exit> {
    let invalid = |line, why: &str| io::Error::new(io::ErrorKind::InvalidData, format!("line {line}: {why}"));
    let mut last_failure = Exit::Done;
    loop {
        let mut statement = Statement::default();
        let ran = match statement.read(source) {
            Ok(true) => shell.run(&statement, source),
            Ok(false) => Ran::Exit,
            Err(ReadError::Io(error)) => return Err(error),
            Err(ReadError::Syntax { line, why }) => return Err(invalid(line, &why)),
        };

        match ran {
            Ran::Exit => return Ok(last_failure),
            Ran::Unclear => return Err(invalid(statement.line, "the next lines may belong to this command")),
            Ran::Ended(Exit::Done) => {}
            Ran::Ended(exit) => {
                if exit != Exit::No {
                    print_error(&format!("line {} ended with exit code {}", statement.line, exit.code()));
                }
                last_failure = exit;
            }
        }
    }
}

impl Shell<'_> {
    fn new(global: &Global, interrupt: Option<Arc<AtomicBool>>) -> Shell<'_> {
        Shell { global, client: None, interrupt }
    }

    /// Runs a statement. At a terminal, `source` has the standard input of a command without a here-document.
    fn run(&mut self, statement: &Statement, source: &mut dyn Source) -> Ran {
        // Messages and documents show whole command lines, such as `synod settle TOKEN`.
        let tokens = match &statement.tokens[..] {
            [program, rest @ ..] if program.bytes == b"synod" => rest,
            tokens => tokens,
        };

        let ran = match &arguments(tokens)[..] {
            [] => Ok(Ran::Ended(Exit::Done)),
            [word] if word == "exit" || word == "quit" => Ok(Ran::Exit),
            [word] if word == "help" || word == "?" => match print(help().as_bytes()) {
                Ok(()) => Ok(Ran::Ended(Exit::Done)),
                Err(error) => Err(CliError::Io(error)),
            },
            words => {
                let line = [vec!["synod".into()], flags(self.global), words.to_vec()].concat();
                match parse(tokens, &line) {
                    Ok(cli) => self.run_command(&cli, &line, statement.input.clone(), source),
                    Err(Exit::Usage) if statement.input.is_none() && may_continue(words) => Ok(Ran::Unclear),
                    Err(code) => Ok(Ran::Ended(code)),
                }
            }
        };

        ran.unwrap_or_else(|error| match error {
            CliError::Io(error) if error.kind() == io::ErrorKind::Interrupted => Ran::Ended(Exit::Interrupted),
            error => Ran::Ended(error.report()),
        })
    }

    /// Runs a parsed command: with the shell's own client if it is one request, and otherwise as a process. `line`: the
    /// command line that was parsed. `input`: its here-document.
    fn run_command(
        &mut self,
        cli: &Cli,
        line: &[OsString],
        input: Option<Vec<u8>>,
        source: &mut dyn Source,
    ) -> CliResult<Ran> {
        let input = match (reads_stdin(cli, line), input) {
            // Without an interrupt flag, the shell is not at a terminal, and its standard input holds the script.
            (true, None) if self.interrupt.is_none() => {
                print_error(
                    "the shell is reading its commands from standard input; name a file, or write `- <<END` and end with END",
                );
                return Ok(Ran::Unclear);
            }
            // Pasted lines have left the terminal already, so the command cannot read them there.
            (true, None) => match statement::read_input(source) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    print_error(&error.to_string());
                    return Ok(Ran::Unclear);
                }
                input => Some(input?),
            },
            (false, Some(_)) => {
                return Err(CliError::usage(
                    "the lines after << are standard input, which only a command with `-` reads; nothing was done",
                ));
            }
            (_, input) => input,
        };

        let code = match &cli.command {
            Command::Data(command) if is_one_request(command) && input.is_none() => {
                for hint in &args::mistyped_flags(cli, line) {
                    print_error(hint);
                }
                data::run(&cli.global, self.client(&cli.global)?, command)
            }
            _ => self.run_process(&line[1..], input, self.shared_security(&cli.global)),
        };
        code.map(Ran::Ended)
    }

    /// What keeps all lines with one cluster. `None`: this line names endpoints, a cluster or files of its own.
    fn shared_security(&self, line: &Global) -> Option<&Security> {
        let is_same = connection_flags(line) == connection_flags(self.global);
        is_same.then(|| self.global.security().ok())?
    }

    /// The client of the last command, or another one if the line has flags of its own.
    fn client(&mut self, global: &Global) -> io::Result<&mut Client> {
        let flags = connection_flags(global);
        let kept = self.client.take();
        let kept = kept.filter(|(made_for, timeout, _)| (made_for, *timeout) == (&flags, global.timeout));
        let kept = match kept {
            Some(kept) => kept,
            None => {
                let security = self.shared_security(global).map_or_else(|| global.security(), Ok)?;
                let mut client = Client::connect_with(&global.endpoints, global.options()?, security.clone())?;
                if let Some(interrupt) = &self.interrupt {
                    client.interrupt_by(interrupt.clone());
                }
                (flags, global.timeout, client)
            }
        };

        let (.., client) = self.client.insert(kept);
        client.set_waits_for_transfers(!global.has_timeout_flag);
        Ok(client)
    }

    /// Runs a command as a process. Without `input`, it can read standard input only at a terminal.
    ///
    /// If `shared` is bound to a cluster, the process is kept with that cluster. Otherwise the process reports the
    /// cluster that has answered it, and `shared` is bound to that.
    fn run_process(&self, words: &[OsString], input: Option<Vec<u8>>, shared: Option<&Security>) -> CliResult {
        if words.iter().any(|word| word.as_encoded_bytes().contains(&0)) {
            return Err(CliError::usage("this command does not accept an argument with a zero byte"));
        }

        let stdin = match (&input, &self.interrupt) {
            (Some(_), _) => Stdio::piped(),
            (None, Some(_)) => Stdio::inherit(),
            (None, None) => Stdio::null(),
        };
        let program = std::env::current_exe()?;
        let mut command = process::Command::new(&program);
        command.envs(shared.map(|_| inherit::variables(self.global)).unwrap_or_default());
        let unbound = shared.filter(|shared| shared.cluster_id().is_none());
        let report = unbound.map(|_| Report::expect_from(&mut command)).transpose()?;

        let mut child = command.args(words).stdin(stdin).spawn().map_err(|error| {
            let words =
                format!("{} cannot be started: {error}; after an upgrade, start the shell again", program.display());
            io::Error::new(error.kind(), words)
        })?;
        if let (Some(mut stdin), Some(input)) = (child.stdin.take(), input) {
            let _ = stdin.write_all(&input); // a command that stops reading has said why
        }

        let status = child.wait()?;
        if let Some((unbound, cluster)) = unbound.zip(report.and_then(Report::cluster)) {
            unbound.share_cluster(cluster);
        }
        Ok(Exit::of_process(status))
    }

    /// Whether Ctrl-C was pressed since the last call.
    fn take_interrupt(&self) -> bool {
        self.interrupt.as_ref().is_some_and(|flag| flag.swap(false, Ordering::SeqCst))
    }
}

/// Parses the command line of a statement with these words. Prints an error, or help, and returns its exit code.
fn parse(tokens: &[Token], line: &[OsString]) -> Result<Cli, Exit> {
    let refuse = |why: String| CliError::usage(why).report();
    let first = String::from_utf8_lossy(&tokens[0].bytes);
    if first.starts_with('-') && !["-h", "--help", "-V", "--version"].contains(&&*first) {
        return Err(refuse(format!("a line begins with a command, and flags such as {first} follow it")));
    }
    check_one_command(tokens).map_err(|error| refuse(error.to_string()))?;

    let print_clap_error = |error: clap::Error| {
        let _ = error.print(); // the reader is gone
        u8::try_from(error.exit_code()).map_or(Exit::Usage, Exit::from)
    };
    let mut cli = args::parse(line).map_err(print_clap_error)?;
    // The `--literal` of the whole shell must not turn the unknown flag of a line into a key.
    args::check_flags(&cli, &arguments(tokens)).map_err(print_clap_error)?;

    if NOT_HERE.contains(&&*first) {
        return Err(refuse(format!("`synod {first}` cannot run in this shell; run it in a separate terminal")));
    }
    if !cli.global.literal
        && !cli.global.is_value_file
        && let Command::Data(command) = &mut cli.command
    {
        cli.global.literal = resolve_values(command, tokens).map_err(CliError::report)?;
    }
    Ok(cli)
}

/// Replaces each unquoted `@FILE` by the file's contents. Returns whether the values must be taken literally from now on,
/// because they come from files, or have `\xNN` as `list` prints it.
///
/// If a value is `-` or a quoted `@…` without such an escape, all values follow the rules of the command line.
fn resolve_values(command: &mut DataCommand, tokens: &[Token]) -> CliResult<bool> {
    let mut files = Vec::new();
    let mut has_text = false;
    for value in command.values_mut() {
        if !matches!(value[..], [b'@', _, ..] | [b'-']) {
            continue;
        }
        let is_value = |token: &&Token| *value == token.bytes.strip_prefix(b"--old=").unwrap_or(&token.bytes);
        match tokens.iter().rfind(is_value) {
            Some(token) if token.has_byte_escape => has_text = true,
            Some(token) if token.unquoted().contains(&b'@') => files.push(value),
            Some(_) | None => return Ok(false),
        }
    }

    let is_literal = has_text || !files.is_empty();
    for value in files {
        *value = data::files::read_named(&value[1..]).map_err(CliError::usage)?.into();
    }
    Ok(is_literal)
}

/// Whether the lines after an invalid command may be meant as its block, or as its standard input.
fn may_continue(words: &[OsString]) -> bool {
    BLOCK_WORDS.iter().any(|word| words[0].eq_ignore_ascii_case(word)) || words.iter().any(|word| word == "-")
}

/// The flags that give a command the settings of the shell. The line itself can override them.
fn flags(global: &Global) -> Vec<OsString> {
    let output = if global.output == Output::Json { "json" } else { "text" };
    let mut flags = connection_flags(global);
    if global.has_timeout_flag {
        flags.push(format!("--timeout={}", humantime::format_duration(global.timeout)).into());
    }
    flags.push(format!("--output={output}").into());
    let switches = [("--raw", global.raw), ("--literal", global.literal)];
    flags.extend(switches.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name.into()));
    flags
}

/// The flags that lead to the cluster.
fn connection_flags(global: &Global) -> Vec<OsString> {
    let mut flags = vec![format!("--endpoints={}", global.endpoints.join(",")).into()];
    flags.extend(global.tls.cluster_id.map(|id| format!("--cluster-id={id}").into()));
    for (name, _, file) in global.tls.files() {
        flags.extend([name.into(), file.into()]);
    }
    flags
}

fn help() -> String {
    args::overview(|name| !NOT_HERE.contains(&name)).trim_start().to_owned() + HELP
}

/// Whether the command is a request with a deadline. Others run for long, ask questions, or print more than a person
/// wants to wait for.
fn is_one_request(command: &DataCommand) -> bool {
    match command.verb() {
        Verb::Put | Verb::Cas | Verb::Incr | Verb::Expire | Verb::Ttl | Verb::Txn => true,
        Verb::Get => !matches!(command, DataCommand::Get { elements: true, .. }),
        Verb::Settle | Verb::FinishUpgrade => true,
        Verb::Del => command.key().is_some(),
        Verb::Lease => !matches!(
            command,
            DataCommand::Lease {
                command: LeaseCommand::KeepAlive { once: false, .. }
                    | LeaseCommand::List { .. }
                    | LeaseCommand::Run { .. }
            }
        ),
        Verb::List | Verb::Watch => false,
    }
}

/// Whether `-` stands for standard input in this line.
fn reads_stdin(cli: &Cli, words: &[OsString]) -> bool {
    let is_stdin = |value: &Bytes| value == "-" && !cli.global.literal;
    match &cli.command {
        Command::Data(DataCommand::Txn { file, .. }) => file == "-",
        Command::Data(command) => command.clone().values_mut().iter().any(|value| is_stdin(value)),
        Command::Import(_)
        | Command::Inspect(_)
        | Command::Check(_)
        | Command::Run(_)
        | Command::Restore(_)
        | Command::User(_) => words.iter().any(|word| word == "-"),
        _ => false,
    }
}
