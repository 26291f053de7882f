//! `synod user`: changes and lists the users of a cluster, or those in a file.
//!
//! * `change`: what a command does to one user. `cluster` and `file`: the two places where it can do that.
//! * `apply` and `check`: a file, against the cluster. `show`: the output.

mod apply;
mod change;
mod check;
pub(super) mod cluster;
pub(super) mod file;
mod show;

use super::cluster_config::VoterFlag;
use super::global::cluster_flags;
use super::{CliError, CliResult, Exit, Global, Output};
use change::Change;
use clap::{Args, Subcommand};
use std::io;
use std::path::{Path, PathBuf};
use synod_command::console::{print, print_note, report};
use synod_gateway::access::{Grant, Reuse};
use synod_proto::wire::Secret;

/// Manage users, their secrets and their rights
///
/// The cluster keeps its users, so a change also holds at nodes that are down. A change needs the admin right, and must
/// leave you an admin.
#[derive(Args, Debug)]
pub(super) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user and print the new secret
    ///
    /// Without users, every user's certificate has all rights. So the first user ends that, and the user of your own
    /// certificate becomes an admin in the same step. For this, all members must answer, and require TLS.
    #[command(after_help = format!("{RIGHTS_HELP}\n\n{SECRET_HELP}"))]
    Add {
        /// User name: letters a to z, digits, and . _ @ -
        name: String,
        /// What the user may do; see below
        #[arg(value_name = "RIGHT")]
        rights: Vec<Grant>,
        /// Create no secret; the user authenticates with a certificate (`synod certs user`)
        #[arg(long)]
        no_secret: bool,
        /// Use the name of a removed user, whose certificates then work again unless you have rotated the CA
        #[arg(long)]
        reuse_name: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Remove a user
    ///
    /// From then on, no request of the user changes data or shows a later change. The cluster remembers the name, and
    /// `synod user add` does not reuse it.
    Remove {
        /// User name
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        /// Turn users off: no secret works any more, and every user's certificate has all rights
        #[arg(long, conflicts_with_all = ["name", "path"])]
        all: bool,
        /// Do not ask before --all
        #[arg(long, short, conflicts_with = "name")]
        yes: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Replace all rights of a user, and keep the secret
    #[command(after_help = RIGHTS_HELP)]
    SetRights {
        /// User name
        name: String,
        /// What the user may do from now on; see below
        #[arg(value_name = "RIGHT", required_unless_present = "none")]
        rights: Vec<Grant>,
        /// Take all rights away
        #[arg(long, conflicts_with = "rights")]
        none: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Give a user a second secret and print it
    ///
    /// Both secrets work until `synod user drop-secret`.
    #[command(after_help = SECRET_HELP)]
    AddSecret {
        /// User name
        name: String,
        #[command(flatten)]
        place: Place,
    },
    /// Drop the older of a user's two secrets
    DropSecret {
        /// User name
        name: String,
        /// Drop the newer secret instead, to abandon a rotation
        #[arg(long)]
        newer: bool,
        #[command(flatten)]
        place: Place,
    },
    Apply(apply::ApplyArgs),
    Check(check::CheckArgs),
    /// List the users and their rights, and who has two secrets
    ///
    /// With --file, print them as a users file, which `synod user apply` reads.
    List {
        #[command(flatten)]
        place: Place,
    },
}

/// Where the users are. No variable names the file: a removal would then edit it, succeed, and leave the user in force.
#[derive(Args, Debug)]
struct Place {
    /// Use this users file instead of the cluster; a change takes effect only with `synod user apply`
    #[arg(long = "users", value_name = "FILE", conflicts_with = "as_voter")]
    path: Option<PathBuf>,
    #[command(flatten)]
    voter: VoterFlag,
}

const RIGHTS_HELP: &str = "\
Rights:
  own=PREFIX    read and write the keys, locks and leases that begin with PREFIX
  read=PREFIX   read the keys that begin with PREFIX
  write=PREFIX  read and write them
  read, write   the same for all keys
  monitor       diagnose the cluster: top, explain, doctor, SLOWLOG, CLIENT LIST
  admin         everything, such as backups and the debug port";
const SECRET_HELP: &str = "\
The secret is printed to standard output and is not stored. `synod` reads it from
SYNOD_SECRET, or from the file that SYNOD_SECRET_FILE names. `>FILE` gets mode 0600.";

pub(super) fn execute(global: &Global, args: &UserArgs) -> CliResult {
    let (name, change, place) = match &args.command {
        UserCommand::Add { name, rights, no_secret, reuse_name, place } => {
            let secret = (!no_secret).then(random_secret).transpose()?;
            (name, Change::Add { rights, secret, reuse: reuse_of(*reuse_name) }, place)
        }
        UserCommand::Remove { name: Some(name), place, .. } => (name, Change::Remove, place),
        UserCommand::SetRights { name, rights, place, .. } => (name, Change::SetRights(rights), place),
        UserCommand::AddSecret { name, place } => (name, Change::AddSecret(random_secret()?), place),
        UserCommand::DropSecret { name, newer, place } => (name, Change::DropSecret { drops_newer: *newer }, place),
        UserCommand::Remove { name: None, yes, place, .. } => return cluster::remove_all(global, place.voter, *yes),
        UserCommand::Apply(args) => return apply::run(global, args),
        UserCommand::Check(args) => return check::run(global, args),
        UserCommand::List { place } => return list(global, place),
    };

    let deliver = |secret: &Secret| show::deliver_secret(global.output, name, secret);
    if let Some(path) = &place.path {
        file::change(path, name, &change, deliver)?;
        print_note(format_args!("only the file has changed; put it in force with: {}", apply_command(global, path)));
    } else {
        cluster::change(global, place.voter, name, &change, deliver)?;
    }

    if matches!(change, Change::Add { secret: None, .. }) {
        report(show::secret_line(global.output, name, None).as_bytes());
    }
    Ok(Exit::Done)
}

fn list(global: &Global, place: &Place) -> CliResult {
    let (text, users) = match &place.path {
        Some(path) => file::read(path).map(|(text, users)| (text, Some(users)))?,
        None => cluster::read(global, place.voter).map(|table| (table.to_file(), table.users().cloned()))?,
    };
    if users.is_none() {
        print_note("the cluster has no users");
    }

    if !global.is_value_file {
        show::list(global.output, users.as_ref())?;
    } else if global.output == Output::Json {
        return Err(CliError::usage("--file prints a users file, which is not JSON"));
    } else if users.is_some() {
        print(text.as_bytes())?;
    }
    Ok(Exit::Done)
}

/// The command that puts a users file in force.
fn apply_command(global: &Global, path: &Path) -> String {
    let mut words = cluster_flags(global);
    words.push(shlex::try_quote(&path.to_string_lossy()).unwrap_or_default().into_owned());
    format!("synod user apply {}", words.join(" "))
}

fn reuse_of(has_flag: bool) -> Reuse {
    if has_flag { Reuse::Allow } else { Reuse::Refuse }
}

fn random_secret() -> io::Result<Secret> {
    let mut bits = [0; 20];
    getrandom::fill(&mut bits).map_err(|error| io::Error::other(format!("cannot get random numbers: {error}")))?;
    Ok(Secret::of_bits(bits))
}
