//! What `synod user` prints: secrets, rights and lists of users.

use crate::table::table;
use crate::{CliError, CliResult, Output};
use serde_json::{Value, json};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use synod_client::SECRET_MODE_FORBIDDEN;
use synod_command::console::{print, print_all, print_note};
use synod_command::text::escape;
use synod_gateway::access::{Grant, User, UserChange, UserLine, Users};
use synod_proto::wire::Secret;

/// Prints the new secret of a user, before it takes effect.
pub(super) fn deliver_secret(output: Output, name: &str, secret: &Secret) -> CliResult<()> {
    print_secret(output, name, secret).map_err(|error| {
        CliError::not_done(format!("cannot write the secret of {name} to standard output: {error}; it was not added"))
    })
}

pub(super) fn rights_of(user: &User) -> Vec<String> {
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
pub(super) fn secret_line(output: Output, name: &str, secret: Option<&Secret>) -> String {
    let secret = secret.map(Secret::text);
    match output {
        Output::Json => escape::json_line(json!({ "name": name, "secret": secret })),
        Output::Text => secret.map(|secret| format!("{secret}\n")).unwrap_or_default(),
    }
}

/// Describes a user and its rights. A prefix that ends within a word covers more than it seems to, and
/// one that looks like a pattern covers less.
pub(super) fn describe(user: &User) -> String {
    let mut words = if user.grants.is_empty() {
        format!("user {}, who may only see the status of nodes", user.name)
    } else {
        format!("user {}, with the rights: {}", user.name, rights_of(user).join(", "))
    };

    for grant in &user.grants {
        if let Some(warning) = grant.pattern_warning() {
            words += &format!("\n{warning}. To change it, use `synod user set-rights`");
        } else if let Some(keys) = grant.readable().first()
            && keys.start.last().is_some_and(u8::is_ascii_alphanumeric)
        {
            let prefix = String::from_utf8_lossy(&keys.start);
            words += &format!("\n{grant} also covers {prefix}x; {prefix}/ would not");
        }
    }
    words
}

pub(super) fn list(output: Output, users: Option<&Users>) -> io::Result<()> {
    let lines = users.into_iter().flat_map(Users::lines);
    let text = match output {
        Output::Json => {
            let users = lines.map(|line| {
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
            table(&Vec::from_iter(lines.map(row)))
        }
    };
    print(text.as_bytes())
}

/// A line for each user whom a file adds, changes or removes.
pub(super) fn changes_as_text(changes: &[UserChange]) -> String {
    let rights = |line: &UserLine| match rights_of(&line.user).join(", ") {
        rights if rights.is_empty() => "no rights".into(),
        rights => rights,
    };
    let line = |change: &UserChange| match change {
        UserChange::Added(line) => format!("add {}: {}\n", line.user.name, rights(line)),
        UserChange::Removed(line) => format!("remove {}\n", line.user.name),
        UserChange::Changed { before, after } => {
            let mut parts = Vec::new();
            if before.user.grants != after.user.grants {
                parts.push(format!("{} -> {}", rights(before), rights(after)));
            }
            if before.secrets().ne(after.secrets()) {
                parts.push("other secrets".into());
            }
            format!("change {}: {}\n", after.user.name, parts.join("; "))
        }
    };
    changes.iter().map(line).collect()
}

pub(super) fn changes_as_json(changes: &[UserChange]) -> Value {
    let object = |change: &UserChange| {
        let (action, line) = match change {
            UserChange::Added(line) => ("add", line),
            UserChange::Changed { after, .. } => ("change", after),
            UserChange::Removed(line) => ("remove", line),
        };
        json!({ "action": action, "name": line.user.name, "rights": rights_of(&line.user) })
    };
    changes.iter().map(object).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(words: &[&str]) -> Vec<Grant> {
        words.iter().map(|word| word.parse().unwrap()).collect()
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
}
