//! The `synod` command: flags, exit codes, one module per subcommand.
//!
//! Results go to standard output, diagnostics to standard error. Each subcommand returns an exit code of `exit`, or the
//! error of `error`.
//!
//! * `data`: `put`, `get`, `del`, `cas`. `debug`: a node's debug port. `status`: all nodes in a table.
//!   `top`: what they do now. `doctor`: what to change. `verify`: whether all nodes have the same state.
//!   `du`: which keys use their memory.
//! * `trace`: the messages between nodes as a picture. `explain`: a request in sentences. `bundle`: both for a bug
//!   report. `reports`: where they get what the nodes did.
//! * `lock`: a command that runs once at a time in the cluster. `job`: supervision of that command, and of the
//!   command of `watch`.
//! * `inspect`: the contents of a node's files. `backup` and `restore`: a cluster's state in one file, and back.
//!   `salvage`: a backup from data directories. `data_file`, `backup_file`: their input and output, also through pipes.
//! * `archive`: a continuous copy of the log, from which `salvage` restores any moment.
//! * `export` and `import`: keys and values as JSON Lines, and back. `collection_writes`: how `import` and `undo`
//!   write a collection.
//! * `load`: `run` and `bench`. `cluster`: a local cluster, with a script or a shell command.
//! * `members`: lists and changes the members.
//! * `certs`: the certificates of a cluster. `ready`: the health check of one node.
//! * `args`: the definition of the command line, and its parser. `global`: the flags that all subcommands share, with those of `tls`.
//!   `help`: the layout of `--help`. `mistakes`: hints for wrong lines, with the `habits` from other tools.
//! * `observe`: what all nodes show at one moment. `quota`: how full they are. `diagnosis`: what has happened to them,
//!   and the next step.
//! * `lab`: hands `sim`, `lesson` and `playground` over to the program `synod-lab`.
//! * `shell`: a prompt for all commands. `pages`: completion scripts of shells, and manual pages.
//! * `user` and `settings`: what the cluster keeps beside its data. `cluster_config`: how both change it.
//!   `secret`: the secret of this program's user.
//! * `table`: aligned columns. `shell_words`: the words of a suggested command. `temp_dir`: where large
//!   temporary files go.
//! * Elsewhere: [`synod_cluster`] and `synod_workload` bring their own subcommands.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

mod archive;
mod args;
mod backup;
mod backup_file;
mod bundle;
mod cache;
mod certs;
mod check;
mod cluster;
mod cluster_config;
mod collection_lines;
mod collection_writes;
mod data;
mod data_file;
mod debug;
mod diagnosis;
mod doctor;
mod du;
mod error;
mod exit;
mod explain;
mod export;
mod global;
mod habits;
mod help;
mod import;
mod inherit;
mod init;
mod inspect;
mod job;
mod lab;
mod load;
mod lock;
mod members;
mod mistakes;
mod observe;
mod pages;
mod quota;
mod ready;
mod reports;
mod restore;
mod restore_config;
mod restore_owner;
mod salvage;
mod saved_ttls;
mod secret;
mod settings;
mod shell;
mod shell_words;
mod sick_nodes;
mod status;
mod table;
mod temp_dir;
mod tls;
mod top;
mod trace;
mod user;
mod verify;

pub use args::Cli;

use args::Command;
use error::{CliError, CliResult};
use exit::Exit;
use global::{Global, Output};
use std::ffi::OsString;
use std::process::ExitCode;
use synod_command::DataCommand;
use synod_command::console::{print_error, signals};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    if let Some(exit) = job::run_helper(&words) {
        return ExitCode::from(exit.code());
    }

    if let Err(error) = signals::end_by_default() {
        return ExitCode::from(CliError::from(error).report().code());
    }

    let cli = args::parse(&words).unwrap_or_else(|error| error.exit());
    for hint in &args::mistyped_flags(&cli, &words) {
        print_error(hint);
    }

    let exit = run(&cli).unwrap_or_else(CliError::report);
    inherit::report(&cli.global);
    if exit == Exit::Interrupted {
        // End by the signal that was caught, and not with an exit code, as a process without a handler would.
        signals::die();
    }
    ExitCode::from(exit.code())
}

fn run(cli: &Cli) -> CliResult {
    if cli.global.output == Output::Json && cli.command.has_only_text() {
        return Err(CliError::usage("--output json: this command prints text only"));
    }

    match &cli.command {
        Command::Data(command) => run_data(&cli.global, command),
        Command::Stat(args) => data::stat::execute(&cli.global, args),
        Command::History(args) => data::history::execute(&cli.global, args),
        Command::Undo(args) => data::undo::execute(&cli.global, args),
        Command::Sync(args) => data::sync::execute(&cli.global, args),
        Command::Lock(args) => lock::execute(&cli.global, args),
        Command::Debug(args) => debug::execute(&cli.global, args),
        Command::Verify => verify::execute(&cli.global),
        Command::Inspect(args) => inspect::execute(&cli.global, args),
        Command::Backup(args) => backup::execute(&cli.global, args),
        Command::Archive(args) => archive::execute(&cli.global, args),
        Command::Restore(args) => restore::execute(&cli.global, args),
        Command::Salvage(args) => salvage::execute(&cli.global, args),
        Command::Export(args) => export::execute(&cli.global, args),
        Command::Import(args) => import::execute(&cli.global, args),
        Command::Status => status::execute(&cli.global),
        Command::Ready(args) => ready::execute(&cli.global, args),
        Command::Top(args) => top::execute(&cli.global, args),
        Command::Trace(args) => trace::execute(&cli.global, args),
        Command::Explain(args) => explain::execute(&cli.global, args),
        Command::Doctor(args) => doctor::execute(&cli.global, args),
        Command::Du(args) => du::execute(&cli.global, args),
        Command::Bundle(args) => bundle::execute(&cli.global, args),
        Command::User(args) => user::execute(&cli.global, args),
        Command::Settings(args) => settings::execute(&cli.global, args),
        Command::Init(args) => init::execute(&cli.global, args),
        Command::Members(args) => members::execute(&cli.global, args),
        Command::Check(args) => check::execute(args, cli.global.output == Output::Json),
        Command::Sim(args) => lab::hand_over("sim", args),
        Command::Lesson(args) => lab::hand_over("lesson", args),
        Command::Playground(args) => lab::hand_over("playground", args),
        Command::Shell(args) => shell::execute(&cli.global, args),
        Command::Completions(args) => pages::print_completions(args),
        Command::Man(args) => pages::write_man(args),
        Command::Certs(args) => certs::execute(args),
        Command::Run(args) => load::execute(&cli.global, args),
        Command::Bench(args) => load::execute_bench(&cli.global, args),
        Command::Cluster(args) => cluster::execute(&cli.global, args),
    }
}

/// Runs a data command with a client of its own.
fn run_data(global: &Global, command: &DataCommand) -> CliResult {
    let mut client = global.client()?;
    let exit = data::run(global, &mut client, command).or_else(CliError::report_unless_io)?;
    if let Err(error) = client.close() {
        print_error(&format!("the session could not be closed, and will expire: {error}"));
    }
    Ok(exit)
}
