//! `synod user`: changes and lists the users in the file that nodes read (`synodd --users`).

mod check;
mod file;

use super::global::cluster_flags;
use super::table::table;
use super::{CliError, CliResult, Exit, Global, Output};
use clap::{Args, Subcommand};
use file::{commit, lock, prepare, read};
use serde_json::json;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use synod_client::SECRET_MODE_FORBIDDEN;
use synod_command::console::{print, print_all, print_note, report};
use synod_command::text::{self, TextError, TextFault, escape};
use synod_gateway::access::{Grant, SecretHash, User, UserLine, Users, edit};
use synod_node::environment;
use synod_node::users_file::FILE_BYTES_MAX;
use synod_proto::wire::Secret;

/// Manage users, their secrets and their rights
#[derive(Args, Debug)]
pub(super) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user and print the new secret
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
        file: UsersFlag,
    },
    /// Remove a user
    ///
    /// A comment in the file keeps `synod user add` from reusing the name.
    Remove {
        /// User name
        name: String,
        #[command(flatten)]
        file: UsersFlag,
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
        file: UsersFlag,
    },
    /// Give a user a second secret and print it
    ///
    /// Both secrets work until `synod user drop-secret`.
    #[command(after_help = SECRET_HELP)]
    AddSecret {
        /// User name
        name: String,
        #[command(flatten)]
        file: UsersFlag,
    },
    /// Drop the older of a user's two secrets
    DropSecret {
        /// User name
        name: String,
        /// Drop the newer secret instead, to abandon a rotation
        #[arg(long)]
        newer: bool,
        #[command(flatten)]
        file: UsersFlag,
    },
    /// Check that every member has this users file in force
    ///
    /// It waits up to 15 s, or --timeout, for the nodes to reload their files. It then names each member that has another
    /// file or does not answer, and exits with 1. The files must be equal byte for byte. `--users -` reads standard input.
    /// Any user may run it, but only an admin learns why a node has refused a file. It exits with 5 if no node answers.
    Check {
        #[command(flatten)]
        file: UsersFlag,
    },
    /// List the users and their rights, and who has two secrets
    List {
        #[command(flatten)]
        file: UsersFlag,
    },
}

#[derive(Args, Debug)]
#[command(mut_args(environment::clean))]
struct UsersFlag {
    /// The users file, as for `synodd --users`
    #[arg(long = "users", env = "SYNOD_USERS", value_name = "FILE")]
    path: PathBuf,
}

const RIGHTS_HELP: &str = "\
Rights:
  read=PREFIX   read the keys that begin with PREFIX
  write=PREFIX  read and write them
  read, write   the same for all keys
  monitor       diagnose the cluster: top, explain, doctor, SLOWLOG, CLIENT LIST
  admin         everything, such as backups and the debug port";
const SECRET_HELP: &str = "\
The secret is printed to standard output and is not stored. `synod` reads it from
SYNOD_SECRET, or from the file that SYNOD_SECRET_FILE names. `>FILE` gets mode 0600.";

pub(super) fn execute(global: &Global, args: &UserArgs) -> CliResult {
    let (file, changed) = match &args.command {
        UserCommand::Add { name, rights, no_secret, reuse_name, file } => {
            let removed_name = if *reuse_name { RemovedName::Reuse } else { RemovedName::Refuse };
            let secret = (!no_secret).then(random_secret).transpose()?;
            let show = |secret: &Secret| print_secret(global.output, name, secret);
            let added = add(&file.path, name, secret.as_ref(), rights, removed_name, show);
            if added.is_ok() && secret.is_none() {
                report(secret_line(global.output, name, None).as_bytes());
            }
            (file, added)
        }
        UserCommand::Remove { name, file } => (file, remove(&file.path, name)),
        UserCommand::SetRights { name, rights, file, .. } => (file, set_rights(&file.path, name, rights)),
        UserCommand::AddSecret { name, file } => (file, add_secret(&file.path, name, &random_secret()?, global.output)),
        UserCommand::DropSecret { name, newer, file } => (file, drop_secret(&file.path, name, *newer)),
        UserCommand::Check { file } => return check::run(global, &file.path),
        UserCommand::List { file } => {
            let (_, users) = read(&file.path).map_err(|error| io::Error::other(error.to_string()))?;
            list(global.output, &users)?;
            return Ok(Exit::Done);
        }
    };
    changed?;

    let path = file.path.to_string_lossy();
    let mut flags = cluster_flags(global);
    flags.push(format!("--users {}", shlex::try_quote(&path).unwrap_or_default()));
    print_note(format_args!(
        "copy the file to every node, and confirm that with: synod user check {}",
        flags.join(" ")
    ));
    Ok(Exit::Done)
}

fn random_secret() -> io::Result<Secret> {
    let mut bits = [0; 20];
    getrandom::fill(&mut bits).map_err(|error| io::Error::other(format!("cannot get random numbers: {error}")))?;
    Ok(Secret::of_bits(bits))
}

/// What `user add` does with the name of a removed user.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RemovedName {
    Refuse,
    Reuse,
}

/// Adds a user, but only after `show` has delivered the secret: it is stored nowhere else.
fn add(
    path: &Path,
    name: &str,
    secret: Option<&Secret>,
    rights: &[Grant],
    removed_name: RemovedName,
    show: impl FnOnce(&Secret) -> io::Result<()>,
) -> CliResult<()> {
    let user = User::new(name.to_owned(), secret.map(SecretHash::of), rights.to_vec()).map_err(CliError::usage)?;

    let _lock = lock(path)?;
    let text = match text::read(path, FILE_BYTES_MAX) {
        Ok(text) if text.trim().is_empty() => text,
        Ok(_) => {
            let (text, users) = read(path)?;
            if users.iter().any(|user| user.name == name) {
                let words =
                    format!("{name} is already in {}: use `synod user set-rights` or `add-secret`", path.display());
                return Err(CliError::usage(words));
            }
            text
        }
        Err(TextError { cause: TextFault::Io(error), .. }) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(CliError::not_done(error)),
    };

    if removed_name == RemovedName::Refuse && edit::was_removed(&text, name) {
        return Err(CliError::usage(format!(
            "{name} was removed from {}, and any certificate of {name} would work again, even a stolen one: choose another \
             name. If {name} never had a certificate, or you have rotated the CA since (docs/security.md, \"Rotating the \
             CA\"), add --reuse-name",
            path.display()
        )));
    }

    let replacement = prepare(path, &edit::with_user(&text, &user))?;
    if let Some(secret) = secret {
        show(secret).map_err(|error| {
            CliError::not_done(format!("cannot write the secret to standard output: {error}; {name} was not added"))
        })?;
    }

    commit(path, replacement)?;
    print_note(format_args!("added {}", describe(&user)));
    Ok(())
}

fn remove(path: &Path, name: &str) -> CliResult<()> {
    let _lock = lock(path)?;
    let (text, users) = read(path)?;
    let text = edit::without_user(&text, name).ok_or_else(|| no_such_user(path, name))?;
    if users.iter().count() == 1 {
        let words =
            format!("{name} is the last user. Nodes refuse a file without users, and {name} would stay: add another");
        return Err(CliError::usage(words));
    }
    commit(path, prepare(path, &text)?)?;
    print_note(format_args!("removed user {name}; each node closes the user's connections once it has this file"));
    Ok(())
}

fn set_rights(path: &Path, name: &str, rights: &[Grant]) -> CliResult<()> {
    let _lock = lock(path)?;
    let (text, mut line) = read_line(path, name)?;
    let before = rights_of(&line.user).join(", ");
    line.user = User::new(name.to_owned(), line.user.secret, rights.to_vec()).map_err(CliError::usage)?;
    commit(path, prepare(path, &edit::with_line(&text, &line))?)?;
    print_note(format_args!("changed {}", describe(&line.user)));
    print_note(format_args!("the previous rights were: {}", if before.is_empty() { "none" } else { &before }));
    Ok(())
}

/// Adds a secret, but only after it was printed.
fn add_secret(path: &Path, name: &str, secret: &Secret, output: Output) -> CliResult<()> {
    let _lock = lock(path)?;
    let (text, mut line) = read_line(path, name)?;
    match line.secrets().count() {
        0 => line.user.secret = Some(SecretHash::of(secret)),
        1 => line.new_secret = Some(SecretHash::of(secret)),
        _ => {
            return Err(CliError::usage(format!(
                "{name} already has two secrets: drop one with `synod user drop-secret`"
            )));
        }
    }

    let replacement = prepare(path, &edit::with_line(&text, &line))?;
    print_secret(output, name, secret).map_err(|error| {
        CliError::not_done(format!("cannot write the secret to standard output: {error}; it was not added"))
    })?;
    commit(path, replacement)?;

    print_note(format_args!("added a secret for {name}"));
    if line.new_secret.is_some() {
        print_note("the old one works until `synod user drop-secret`");
    }
    Ok(())
}

/// Drops the older of a user's two secrets, or the newer one. The last secret is never dropped, so repeating the
/// command locks nobody out.
fn drop_secret(path: &Path, name: &str, drops_newer: bool) -> CliResult<()> {
    let _lock = lock(path)?;
    let (text, mut line) = read_line(path, name)?;
    let Some(newer) = line.new_secret.take() else {
        return Err(CliError::usage(format!(
            "{name} has no second secret: run `synod user add-secret` first, or remove the user"
        )));
    };
    if !drops_newer {
        line.user.secret = Some(newer);
    }

    commit(path, prepare(path, &edit::with_line(&text, &line))?)?;
    let which = if drops_newer { "newer" } else { "older" };
    print_note(format_args!(
        "dropped the {which} secret of {name}; nodes with this file disconnect clients that use it"
    ));
    Ok(())
}

/// The text of the file, and the line of one user.
fn read_line(path: &Path, name: &str) -> CliResult<(String, UserLine)> {
    let (text, users) = read(path)?;
    let line = users.lines().find(|line| line.user.name == name).ok_or_else(|| no_such_user(path, name))?;
    Ok((text, line.clone()))
}

fn no_such_user(path: &Path, name: &str) -> CliError {
    CliError::usage(format!("{} is not in {}", name.escape_debug(), path.display()))
}

fn rights_of(user: &User) -> Vec<String> {
    user.grants.iter().map(Grant::to_string).collect()
}

/// Prints a secret. If that goes to a file, others lose their access first, so that the file can serve as
/// `SYNOD_SECRET_FILE`.
fn print_secret(output: Output, name: &str, secret: &Secret) -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let status = stdout.metadata()?;
    if status.is_file() && status.mode() & SECRET_MODE_FORBIDDEN != 0 {
        // A file with other content, such as a log, is not this command's own.
        let is_protected = status.len() == 0 && stdout.set_permissions(Permissions::from_mode(0o600)).is_ok();
        if !is_protected {
            print_note("others have access to the file that gets the secret: protect it with `chmod 600`");
        }
    }

    print_all(secret_line(output, name, Some(secret)).as_bytes())
}

/// What `user add` and `user add-secret` print on standard output.
fn secret_line(output: Output, name: &str, secret: Option<&Secret>) -> String {
    let secret = secret.map(Secret::text);
    match output {
        Output::Json => escape::json_line(json!({ "name": name, "secret": secret })),
        Output::Text => secret.map(|secret| format!("{secret}\n")).unwrap_or_default(),
    }
}

/// Describes a user and its rights. A prefix that ends within a word covers more than it seems to, and
/// one that looks like a pattern covers less.
fn describe(user: &User) -> String {
    let mut words = if user.grants.is_empty() {
        format!("user {}, who may only see the status of nodes", user.name)
    } else {
        format!("user {}, with the rights: {}", user.name, rights_of(user).join(", "))
    };

    for grant in &user.grants {
        if let Some(warning) = grant.pattern_warning() {
            words += &format!("\n{warning}. To change it, use `synod user set-rights`");
        } else if let Grant::Read(keys) | Grant::Write(keys) = grant
            && keys.start.last().is_some_and(u8::is_ascii_alphanumeric)
        {
            let prefix = String::from_utf8_lossy(&keys.start);
            words += &format!("\n{grant} also covers {prefix}x; {prefix}/ would not");
        }
    }
    words
}

fn list(output: Output, users: &Users) -> io::Result<()> {
    let text = match output {
        Output::Json => {
            let users = users.lines().map(|line| {
                let secrets = line.secrets().count();
                let rights = rights_of(&line.user);
                json!({ "name": line.user.name, "has_secret": secrets > 0, "rights": rights, "secrets": secrets })
            });
            escape::json_line(json!({ "users": users.collect::<Vec<_>>() }))
        }
        Output::Text => {
            let row = |line: &UserLine| {
                let login = ["certificate", "secret", "two-secrets"][line.secrets().count()];
                vec![line.user.name.clone(), format!("{login:<11}"), rights_of(&line.user).join("  ")]
            };
            table(&Vec::from_iter(users.lines().map(row)))
        }
    };
    print(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn grants(words: &[&str]) -> Vec<Grant> {
        words.iter().map(|word| word.parse().unwrap()).collect()
    }

    #[test]
    fn users_come_and_go_and_the_rest_of_the_file_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let secret = Secret::of_bits([7; 20]);
        let add = |name: &str, secret: Option<&Secret>, rights: &[&str]| {
            add(&path, name, secret, &grants(rights), RemovedName::Refuse, |_| Ok(()))
                .map_err(|error| (error.exit(), error.to_string()))
        };
        add("alice", Some(&secret), &["read=app/", "write=my app/"]).unwrap();
        let commented = fs::read_to_string(&path).unwrap() + "# the operators\n";
        fs::write(&path, &commented).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        add("ops", None, &["admin"]).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{commented}ops no-secret admin\n"));
        assert!(!text.contains(secret.text()), "{text}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let twice = add("ops", None, &["read"]).unwrap_err();
        assert!(twice.0 == Exit::Usage && twice.1.contains("already"), "{twice:?}");
        assert!(remove(&path, "bob").is_err_and(|error| error.to_string().contains("bob is not in")));
        assert!(remove(&path, "ops").is_ok());
        assert_eq!(fs::read_to_string(&path).unwrap(), commented + "# removed: ops\n");
        assert!(remove(&path, "alice").is_err_and(|error| error.to_string().contains("last user")));

        fs::write(&path, "alice\n").unwrap();
        let broken = add("bob", None, &[]).unwrap_err();
        assert!(broken.0 == Exit::NotDone && broken.1.contains("line 1: after alice"), "{broken:?}");
    }

    #[test]
    fn a_prefix_that_ends_within_a_word_or_looks_like_a_pattern_is_pointed_out() {
        let words = |rights: &[&str]| describe(&User::new("bob".into(), None, grants(rights)).unwrap());
        assert_eq!(words(&["read=app/", "write"]), "user bob, with the rights: read=app/, write");
        assert_eq!(
            words(&["read=app"]),
            "user bob, with the rights: read=app\nread=app also covers appx; app/ would not"
        );
        assert!(words(&["write=app/*"]).contains("not a pattern"));
    }

    #[test]
    fn commands_that_run_at_once_lose_no_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let lines: String = (0..8).map(|number| format!("old{number} no-secret\n")).collect();
        fs::write(&path, lines + "ops no-secret admin\n").unwrap();
        std::thread::scope(|scope| {
            for number in 0..8 {
                let path = &path;
                scope.spawn(move || assert!(remove(path, &format!("old{number}")).is_ok()));
                scope.spawn(move || {
                    assert!(add(path, &format!("new{number}"), None, &[], RemovedName::Refuse, |_| Ok(())).is_ok())
                });
            }
        });
        let users: Users = fs::read_to_string(&path).unwrap().parse().unwrap();
        let names: Vec<&str> = users.iter().map(|user| &user.name[..3]).collect();
        assert_eq!(names, [&["new"; 8][..], &["ops"]].concat());
    }
}
