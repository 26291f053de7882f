//! The `synod` command: flags, exit codes, one module per subcommand.
//!
//! Results go to standard output, diagnostics to standard error. All subcommands use the exit codes of [`exit`].
//!
//! * [`data`]: `put`, `get`, `del`, `cas`. [`debug`]: a node's debug port. [`status`]: all nodes in a table.
//!   [`top`]: what they do now. [`doctor`]: what to change. [`verify`]: whether all nodes have the same state.
//!   `du`: which keys use their memory.
//! * [`trace`]: the messages between nodes as a picture. [`explain`]: a request in sentences. [`bundle`]: both for a bug
//!   report. [`reports`]: where they get what the nodes did.
//! * [`lock`]: a command that runs once at a time in the cluster. `job`: supervision of that command, and of the
//!   command of `watch`.
//! * [`inspect`]: the contents of a node's files. [`backup`] and [`restore`]: a cluster's state in one file, and back.
//!   [`salvage`]: a backup from data directories. `data_file`, `backup_file`: their input and output, also through pipes.
//! * `archive`: a continuous copy of the log, from which `salvage` restores any moment.
//! * [`export`] and [`import`]: keys and values as JSON Lines, and back.
//! * [`load`]: `run` and `bench`. `cluster`: a local cluster, with a script or a shell command.
//! * [`members`]: lists and changes the members.
//! * [`certs`]: the certificates of a cluster. [`ready`]: the health check of one node.
//! * `args`: the definition of the command line, and its parser. `global`: the flags that all subcommands share, with those of `tls`.
//!   `help`: the layout of `--help`. `mistakes`: hints for wrong lines, with the `habits` from other tools.
//! * `observe`: what all nodes show at one moment. `quota`: how full they are. `diagnosis`: what has happened to them,
//!   and the next step.
//! * [`sim`]: simulated clusters under faults. [`lesson`]: what goes wrong if a rule of the protocol is broken.
//!   [`playground`]: a simulated cluster in the browser.
//! * [`shell`]: a prompt for all commands. [`pages`]: completion scripts of shells, and manual pages.
//! * [`user`]: the users file of nodes. `secret`: the secret of this program's user.
//! * Elsewhere: [`synod_lab::cluster`] and [`synod_workload`] bring their own subcommands.

mod archive;
mod args;
pub mod backup;
mod backup_file;
pub mod bundle;
mod cache;
pub mod certs;
pub mod check;
mod cluster;
mod collection_lines;
pub mod data;
mod data_file;
pub mod debug;
mod diagnosis;
pub mod doctor;
mod du;
pub mod exit;
pub mod explain;
pub mod export;
mod global;
mod habits;
mod help;
pub mod import;
mod inherit;
pub mod init;
pub mod inspect;
mod job;
pub mod lesson;
pub mod load;
pub mod lock;
pub mod members;
mod mistakes;
mod observe;
pub mod pages;
pub mod playground;
mod progress;
mod quota;
pub mod ready;
pub mod reports;
pub mod restore;
mod restore_owner;
pub mod salvage;
mod secret;
pub mod shell;
pub mod sim;
pub mod status;
mod tls;
pub mod top;
pub mod trace;
pub mod user;
pub mod verify;

pub use args::Cli;
pub use global::{Global, Output};
pub use tls::TlsFlags;

use args::Command;
use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use synod_command::DataCommand;
use synod_command::console::{print_error, signals};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    if let Some(code) = job::run_helper(&words) {
        return ExitCode::from(code);
    }
    let cli = args::parse(&words).unwrap_or_else(|error| error.exit());
    args::mistyped_flags(&cli, &words).iter().for_each(|hint| print_error(hint));
    let code = run(&cli).unwrap_or_else(|error| {
        print_error(&error.to_string());
        exit::of_error(&error)
    });
    inherit::report(&cli.global);
    if code == exit::INTERRUPTED {
        signals::die();
    }
    ExitCode::from(code)
}

fn run(cli: &Cli) -> io::Result<u8> {
    if cli.global.output == Output::Json && cli.command.has_only_text() {
        print_error("--output json: this command prints text only");
        return Ok(exit::USAGE);
    }
    match &cli.command {
        Command::Data(command) => run_data(&cli.global, command, &cli.more),
        Command::Stat(args) => data::stat::run(&cli.global, args),
        Command::History(args) => data::history::run(&cli.global, args),
        Command::Undo(args) => data::undo::run(&cli.global, args),
        Command::Sync(args) => data::sync::run(&cli.global, args),
        Command::Lock(args) => lock::run(&cli.global, args),
        Command::Debug(args) => debug::run(&cli.global, args),
        Command::Verify => verify::run(&cli.global),
        Command::Inspect(args) => inspect::run(&cli.global, args),
        Command::Backup(args) => backup::run(&cli.global, args),
        Command::Archive(args) => archive::run(&cli.global, args),
        Command::Restore(args) => restore::run(&cli.global, args),
        Command::Salvage(args) => salvage::run(&cli.global, args),
        Command::Export(args) => export::run(&cli.global, args),
        Command::Import(args) => import::run(&cli.global, args),
        Command::Status => status::run(&cli.global),
        Command::Ready(args) => Ok(ready::run(&cli.global, args)),
        Command::Top(args) => top::run(&cli.global, args),
        Command::Trace(args) => trace::run(&cli.global, args),
        Command::Explain(args) => explain::run(&cli.global, args),
        Command::Doctor(args) => doctor::run(&cli.global, args),
        Command::Du(args) => du::run(&cli.global, args),
        Command::Bundle(args) => bundle::run(&cli.global, args),
        Command::User(args) => user::run(&cli.global, args),
        Command::Init(args) => init::run(&cli.global, args),
        Command::Members(args) => members::run(&cli.global, args),
        Command::Check(args) => Ok(check::run(args, cli.global.output == Output::Json)),
        Command::Sim(args) => sim::run(args),
        Command::Lesson(args) => lesson::run(args),
        Command::Playground(args) => playground::run(args),
        Command::Shell(args) => shell::run(&cli.global, args),
        Command::Completions(args) => pages::completions(args),
        Command::Man(args) => pages::man(args),
        Command::Certs(args) => certs::run(args),
        Command::Run(args) => load::run(&cli.global, args),
        Command::Bench(args) => load::bench(&cli.global, args),
        Command::Cluster(args) => cluster::run(&cli.global, args),
    }
}

/// Runs a data command with a client of its own.
fn run_data(global: &Global, command: &DataCommand, more: &data::MoreFlags) -> io::Result<u8> {
    let mut client = global.client()?;
    let code = data::run_with(global, &mut client, command, more)?;
    if let Err(error) = client.close() {
        print_error(&format!("the session could not be closed, and will expire: {error}"));
    }
    Ok(code)
}
