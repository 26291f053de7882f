//! A change to one user, whether in the cluster or in a file: what it does to the user's line, and what it says.

use super::show::{describe, rights_of};
use crate::{CliError, CliResult};
use synod_gateway::access::{Grant, Reuse, SecretHash, User, UserLine};
use synod_proto::wire::Secret;

/// What a command asks for.
pub(super) enum Change<'a> {
    Add { rights: &'a [Grant], secret: Option<Secret>, reuse: Reuse },
    Remove,
    SetRights(&'a [Grant]),
    AddSecret(Secret),
    DropSecret { drops_newer: bool },
}

/// What must happen to the user's line.
pub(super) enum Edit {
    Add(User, Reuse),
    Replace(UserLine),
    Remove,
}

impl Change<'_> {
    /// The new secret. It must be printed before it takes effect, because it is stored nowhere else.
    pub(super) fn secret(&self) -> Option<&Secret> {
        match self {
            Change::Add { secret, .. } => secret.as_ref(),
            Change::AddSecret(secret) => Some(secret),
            Change::Remove | Change::SetRights(_) | Change::DropSecret { .. } => None,
        }
    }

    /// The edit of the user `name`, who has the line `old`, and the lines to print once it is made. `place`: the end of
    /// the sentence "NAME is not…".
    pub(super) fn plan(&self, name: &str, old: Option<&UserLine>, place: &str) -> CliResult<(Edit, String)> {
        let existing =
            || old.cloned().ok_or_else(|| CliError::usage(format!("{} is not {place}", name.escape_debug())));
        match self {
            Change::Add { .. } if old.is_some() => {
                Err(CliError::usage(format!("{name} is already {place}: use `synod user set-rights` or `add-secret`")))
            }
            Change::Add { rights, secret, reuse } => {
                let user = User::new(name.to_owned(), secret.as_ref().map(SecretHash::of), rights.to_vec());
                let user = user.map_err(CliError::usage)?;
                let words = format!("added {}", describe(&user));
                Ok((Edit::Add(user, *reuse), words))
            }
            Change::Remove => {
                existing()?;
                Ok((Edit::Remove, format!("removed user {name}")))
            }
            Change::SetRights(rights) => set_rights(existing()?, rights),
            Change::AddSecret(secret) => add_secret(existing()?, secret),
            Change::DropSecret { drops_newer } => drop_secret(existing()?, *drops_newer),
        }
    }
}

fn set_rights(mut line: UserLine, rights: &[Grant]) -> CliResult<(Edit, String)> {
    let before = rights_of(&line.user).join(", ");
    let before = if before.is_empty() { "none" } else { &before };
    line.user = User::new(line.user.name, line.user.secret, rights.to_vec()).map_err(CliError::usage)?;

    let words = format!("changed {}\nthe previous rights were: {before}", describe(&line.user));
    Ok((Edit::Replace(line), words))
}

fn add_secret(mut line: UserLine, secret: &Secret) -> CliResult<(Edit, String)> {
    let name = &line.user.name;
    if line.new_secret.is_some() {
        return Err(CliError::usage(format!("{name} already has two secrets: drop one with `synod user drop-secret`")));
    }

    let mut words = format!("added a secret for {name}");
    if line.user.secret.is_some() {
        line.new_secret = Some(SecretHash::of(secret));
        words += "\nthe old one works until `synod user drop-secret`";
    } else {
        line.user.secret = Some(SecretHash::of(secret));
    }
    Ok((Edit::Replace(line), words))
}

/// The last secret is never dropped, so repeating the command locks nobody out.
fn drop_secret(mut line: UserLine, drops_newer: bool) -> CliResult<(Edit, String)> {
    let name = &line.user.name;
    let Some(newer) = line.new_secret.take() else {
        return Err(CliError::usage(format!(
            "{name} has no second secret: run `synod user add-secret` first, or remove the user"
        )));
    };
    if !drops_newer {
        line.user.secret = Some(newer);
    }

    let which = if drops_newer { "newer" } else { "older" };
    let words = format!("dropped the {which} secret of {name}");
    Ok((Edit::Replace(line), words))
}

/// The ways on, if `name` was removed and a command would bring it back.
pub(super) fn advice_on_reuse(name: &str) -> String {
    format!(
        "choose another name. If {name} never had a certificate, or you have rotated the CA since (docs/security.md, \
         \"Rotating the CA\"), add --reuse-name"
    )
}
