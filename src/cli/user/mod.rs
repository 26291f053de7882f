//! `synod user`: adds, removes and lists users in the file that nodes read (`synodd --users`).

use super::{Global, Output, exit};
use clap::{Args, Subcommand};
use serde_json::json;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_command::text::{self, TextError, TextFault, escape};
use synod_gateway::access::{Grant, SecretHash, User, Users, edit};
use synod_node::console::{print, print_all, print_error, print_note, report};
use synod_node::environment;
use synod_node::file_replace::{Replacement, directory_of};
use synod_node::users_file::{FILE_BYTES_MAX, check_mode};
use synod_proto::wire::Secret;

/// The mode of a new file: it has only hashes of secrets, and nodes may run as another user.
const NEW_FILE_MODE: u32 = 0o644;
/// How long a command waits for others that change the file, and the pause between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Add, remove and list users
#[derive(Args, Debug)]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user and print the new secret
    #[command(after_help = RIGHTS_HELP)]
    Add {
        /// User name: letters a to z, digits, and . _ @ -
        name: String,
        /// What the user may do; see below
        #[arg(value_name = "RIGHT")]
        rights: Vec<Grant>,
        /// Create no secret; the user authenticates with a certificate (`synod certs user`)
        #[arg(long)]
        no_secret: bool,
        #[command(flatten)]
        file: UsersFlag,
    },
    /// Remove a user
    Remove {
        /// User name
        name: String,
        #[command(flatten)]
        file: UsersFlag,
    },
    /// List the users and their rights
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
  admin         everything, such as backups and the debug port

The secret is printed to standard output and is not stored. `synod` reads it from
SYNOD_SECRET, or from the file that SYNOD_SECRET_FILE names.";

/// Runs the command and returns the exit code.
///
/// # Errors
/// Standard output cannot be written, or the system gives no random numbers.
pub fn run(global: &Global, args: &UserArgs) -> io::Result<u8> {
    let done = match &args.command {
        UserCommand::Add { name, rights, no_secret, file } => {
            let mut bits = [0; 20];
            getrandom::fill(&mut bits).map_err(|error| io::Error::other(format!("no random numbers: {error}")))?;
            let secret = (!no_secret).then(|| Secret::of_bits(bits));
            let show = |secret: &Secret| print_all(secret_line(global.output, name, Some(secret)).as_bytes());
            let added = add(&file.path, name, secret.as_ref(), rights, show);
            if added.is_ok() && secret.is_none() {
                report(secret_line(global.output, name, None).as_bytes());
            }
            added
        }
        UserCommand::Remove { name, file } => remove(&file.path, name),
        UserCommand::List { file } => match read(&file.path) {
            Ok((_, users)) => return list(global.output, &users).map(|()| exit::DONE),
            Err(error) => Err(error),
        },
    };
    Ok(match done {
        Ok(()) => exit::DONE,
        Err(Failure { words, code }) => {
            print_error(&words);
            code
        }
    })
}

/// Why nothing was changed.
struct Failure {
    words: String,
    code: u8,
}

/// The file cannot be read or written.
fn failed(words: impl Into<String>) -> Failure {
    let (words, code) = (words.into(), exit::NOT_DONE);
    Failure { words, code }
}

/// What was asked for makes no sense.
fn wrong(words: impl Into<String>) -> Failure {
    let (words, code) = (words.into(), exit::USAGE);
    Failure { words, code }
}

/// The text of the file, and the users in it.
fn read(path: &Path) -> Result<(String, Users), Failure> {
    let text = text::read(path, FILE_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
    let users = text.parse::<Users>();
    let users = users.map_err(|error| failed(format!("{}: {error}", text::name(path))))?;
    Ok((text, users))
}

/// Adds a user, but only after `show` has delivered the secret: it is stored nowhere else.
fn add(
    path: &Path,
    name: &str,
    secret: Option<&Secret>,
    rights: &[Grant],
    show: impl FnOnce(&Secret) -> io::Result<()>,
) -> Result<(), Failure> {
    let user = User::new(name.to_owned(), secret.map(SecretHash::of), rights.to_vec()).map_err(wrong)?;
    let _lock = lock(path)?;
    let text = match text::read(path, FILE_BYTES_MAX) {
        Ok(text) if text.trim().is_empty() => text,
        Ok(_) => {
            let (text, users) = read(path)?;
            if users.iter().any(|user| user.name == name) {
                let words = format!("{name} is already in {}: edit that line, or remove it first", path.display());
                return Err(wrong(words));
            }
            text
        }
        Err(TextError { cause: TextFault::Io(error), .. }) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(failed(error.to_string())),
    };
    let replacement = prepare(path, &edit::with_user(&text, &user))?;
    secret.map_or(Ok(()), show).map_err(|error| {
        failed(format!("cannot write the secret to standard output: {error}; {name} was not added"))
    })?;
    commit(path, replacement)?;
    print_note(added_note(&user));
    print_note("each node accepts this user within 10 s of receiving the file");
    Ok(())
}

fn remove(path: &Path, name: &str) -> Result<(), Failure> {
    let _lock = lock(path)?;
    let (text, users) = read(path)?;
    let Some(text) = edit::without_user(&text, name) else {
        return Err(wrong(format!("{name} is not in {}", path.display())));
    };
    if users.iter().count() == 1 {
        let words =
            format!("{name} is the last user. Nodes refuse a file without users, and {name} would stay: add another");
        return Err(wrong(words));
    }
    commit(path, prepare(path, &text)?)?;
    print_note(format_args!("removed user {name}; each node closes the user's connections once it has this file"));
    Ok(())
}

/// Keeps other commands from changing the file until the result is dropped. The lock is on the directory, because each
/// change replaces the file, and the first one creates it.
fn lock(path: &Path) -> Result<File, Failure> {
    let directory = directory_of(path);
    let cannot_lock = |why: String| failed(format!("cannot lock the directory {}: {why}", directory.display()));
    let lock = File::open(&directory).map_err(|error| cannot_lock(error.to_string()))?;
    for _ in 0..LOCK_TIMEOUT.as_millis() / LOCK_PAUSE.as_millis() {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(cannot_lock(error.to_string())),
        }
    }
    Err(cannot_lock(format!("another process has held its lock for {LOCK_TIMEOUT:?}; nothing was changed")))
}

fn prepare(path: &Path, text: &str) -> Result<Replacement, Failure> {
    Replacement::prepare(path, text.as_bytes(), NEW_FILE_MODE).map_err(|error| unwritable(path, &error))
}

fn commit(path: &Path, replacement: Replacement) -> Result<(), Failure> {
    replacement.commit().map_err(|error| unwritable(path, &error))?;
    if let Ok(Err(why)) = fs::metadata(path).map(|status| check_mode(path, &status)) {
        print_error(&format!("nodes refuse {}: {why}", path.display()));
    }
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    failed(format!("{} cannot be written: {error}", path.display()))
}

/// What `add` prints on standard output.
fn secret_line(output: Output, name: &str, secret: Option<&Secret>) -> String {
    let secret = secret.map(Secret::text);
    match output {
        Output::Json => escape::json_line(json!({ "name": name, "secret": secret })),
        Output::Text => secret.map(|secret| format!("{secret}\n")).unwrap_or_default(),
    }
}

/// Confirms a new user and its rights. A prefix that ends within a word covers more than it seems to, and
/// one that looks like a pattern covers less.
fn added_note(user: &User) -> String {
    let mut words = match user.grants.is_empty() {
        true => format!("added user {}, who may only see the status of nodes", user.name),
        false => {
            let rights: Vec<String> = user.grants.iter().map(Grant::to_string).collect();
            format!("added user {}, with the rights: {}", user.name, rights.join(", "))
        }
    };
    for grant in &user.grants {
        if let Some(warning) = grant.pattern_warning() {
            words += &format!("\n{warning}. To change it, remove the user and add it again");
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
    let rights = |user: &User| user.grants.iter().map(Grant::to_string).collect::<Vec<String>>();
    let text = match output {
        Output::Json => {
            let users = users
                .iter()
                .map(|user| json!({ "name": user.name, "has_secret": user.secret.is_some(), "rights": rights(user) }));
            escape::json_line(json!({ "users": users.collect::<Vec<_>>() }))
        }
        Output::Text => {
            let width = users.iter().map(|user| user.name.len()).max().unwrap_or(0);
            let row = |user: &User| {
                let login = if user.secret.is_some() { "secret" } else { "certificate" };
                let row = format!("{:<width$}  {login:<11}  {}", user.name, rights(user).join("  "));
                format!("{}\n", row.trim_end())
            };
            users.iter().map(row).collect()
        }
    };
    print(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    fn grants(words: &[&str]) -> Vec<Grant> {
        words.iter().map(|word| word.parse().unwrap()).collect()
    }

    #[test]
    fn users_come_and_go_and_the_rest_of_the_file_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let secret = Secret::of_bits([7; 20]);
        let add = |name: &str, secret: Option<&Secret>, rights: &[&str]| {
            add(&path, name, secret, &grants(rights), |_| Ok(())).map_err(|failure| (failure.code, failure.words))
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
        assert!(twice.0 == exit::USAGE && twice.1.contains("already"), "{twice:?}");
        assert!(remove(&path, "bob").is_err_and(|failure| failure.words.contains("bob is not in")));
        assert!(remove(&path, "ops").is_ok());
        assert_eq!(fs::read_to_string(&path).unwrap(), commented);
        assert!(remove(&path, "alice").is_err_and(|failure| failure.words.contains("last user")));

        fs::write(&path, "alice\n").unwrap();
        let broken = add("bob", None, &[]).unwrap_err();
        assert!(broken.0 == exit::NOT_DONE && broken.1.contains("line 1: after alice"), "{broken:?}");
    }

    #[test]
    fn a_prefix_that_ends_within_a_word_or_looks_like_a_pattern_is_pointed_out() {
        let words = |rights: &[&str]| added_note(&User::new("bob".into(), None, grants(rights)).unwrap());
        assert_eq!(words(&["read=app/", "write"]), "added user bob, with the rights: read=app/, write");
        assert_eq!(
            words(&["read=app"]),
            "added user bob, with the rights: read=app\nread=app also covers appx; app/ would not"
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
                scope.spawn(move || assert!(add(path, &format!("new{number}"), None, &[], |_| Ok(())).is_ok()));
            }
        });
        let users: Users = fs::read_to_string(&path).unwrap().parse().unwrap();
        let names: Vec<&str> = users.iter().map(|user| &user.name[..3]).collect();
        assert_eq!(names, [&["new"; 8][..], &["ops"]].concat());
    }
}
