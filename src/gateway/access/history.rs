//! What a cluster remembers of its earlier users, so that an old file revives nobody.
//!
//! Each line of the text form has one fact:
//!
//! ```text
//! removed ann
//! dropped 8aeef4f82bb0ae1e
//! file 4a1ca1bd9a3ba15b
//! deployed 4a1ca1bd9a3ba15b
//! last ops no-secret admin
//! ```

use super::users::{SecretHash, UserLine, Users, sha256};
use std::collections::BTreeSet;
use std::fmt;

/// Most dropped secrets that are remembered. The oldest goes first.
const DROPPED_SECRETS_MAX: usize = 4096;
/// Most files that are remembered. The oldest after the first goes first.
const FILES_MAX: usize = 1024;

/// The beginnings of the comments that carry a dropped secret, and the deployment's file, through a users file to a restore.
const DROPPED_COMMENT: &str = "# dropped secret: ";
const DEPLOYED_COMMENT: &str = "# deployed file: ";

/// The beginning of a SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint([u8; 8]);

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// No current user has one of these names. None is ever forgotten, because its certificates would work again.
    pub(super) removed_names: BTreeSet<String>,
    /// The oldest comes first.
    pub(super) dropped_secrets: Vec<Fingerprint>,
    /// The founding file and the applied ones. The oldest comes first.
    pub(super) files: Vec<Fingerprint>,
    /// The file that a deployment has applied last, or the founding one. A file that is applied by hand does not count.
    pub(super) deployed: Option<Fingerprint>,
    /// The users of the file that was applied last, or of the founding one.
    pub(super) last_file: Option<Users>,
}

impl Fingerprint {
    pub(super) fn of_secret(secret: SecretHash) -> Fingerprint {
        Fingerprint::of_text(&secret.to_hex())
    }

    pub(super) fn of_users(users: &Users) -> Fingerprint {
        Fingerprint::of_text(&users.lines().map(|line| format!("{line}\n")).collect::<String>())
    }

    fn of_text(text: &str) -> Fingerprint {
        let hash = sha256(text.as_bytes());
        Fingerprint(std::array::from_fn(|index| hash[index]))
    }

    fn from_hex(text: &str) -> Option<Fingerprint> {
        let mut bytes = [0; 8];
        hex::decode_to_slice(text, &mut bytes).ok()?;
        Some(Fingerprint(bytes))
    }
}

impl History {
    /// Reads the text form. The error is the number of the first invalid line, from 1.
    pub(super) fn parse(text: &str) -> Result<History, usize> {
        let mut history = History::default();
        let mut last_file = String::new();
        let mut first_of_last_file = None;
        for (number, line) in (1..).zip(text.lines()) {
            match line.split_once(' ').ok_or(number)? {
                ("removed", name) => {
                    history.removed_names.insert(name.to_owned());
                }
                ("dropped", digits) => history.dropped_secrets.push(Fingerprint::from_hex(digits).ok_or(number)?),
                ("file", digits) => history.files.push(Fingerprint::from_hex(digits).ok_or(number)?),
                ("deployed", digits) => history.deployed = Some(Fingerprint::from_hex(digits).ok_or(number)?),
                ("last", user) => {
                    first_of_last_file.get_or_insert(number);
                    last_file.push_str(user);
                    last_file.push('\n');
                }
                _ => return Err(number),
            }
        }

        if let Some(first) = first_of_last_file {
            history.last_file = Some(last_file.parse().map_err(|_| first)?);
        }
        Ok(history)
    }

    /// Remembers the names and secrets that `before` has and `after` lacks.
    pub(super) fn note_losses(&mut self, before: &Users, after: &Users) {
        let gone = before.iter().filter(|user| after.line(&user.name).is_none());
        self.removed_names.extend(gone.map(|user| user.name.clone()));

        let dropped = before.lines().flat_map(UserLine::secrets).filter(|secret| !after.has_secret(*secret));
        self.note_dropped(dropped.map(Fingerprint::of_secret));
    }

    fn note_dropped(&mut self, secrets: impl Iterator<Item = Fingerprint>) {
        self.dropped_secrets.extend(secrets);
        let excess = self.dropped_secrets.len().saturating_sub(DROPPED_SECRETS_MAX);
        self.dropped_secrets.drain(..excess);
    }

    /// Takes the names and secrets of these users off the lists, since they are in use again.
    pub(super) fn forget_losses_of(&mut self, users: &Users) {
        self.removed_names.retain(|name| users.line(name).is_none());

        let in_use: BTreeSet<_> = users.lines().flat_map(UserLine::secrets).map(Fingerprint::of_secret).collect();
        self.dropped_secrets.retain(|secret| !in_use.contains(secret));
    }

    /// The text, which must end with a line break, with comments about this history in place of any earlier ones.
    pub(super) fn with_comments(&self, text: &str) -> String {
        let is_outdated = |line: &str| line.starts_with(DROPPED_COMMENT) || line.starts_with(DEPLOYED_COMMENT);
        let mut text: String = text.split_inclusive('\n').filter(|line| !is_outdated(line)).collect();

        let dropped = self.dropped_secrets.iter().map(|secret| (DROPPED_COMMENT, *secret));
        for (comment, fingerprint) in dropped.chain(self.deployed.map(|file| (DEPLOYED_COMMENT, file))) {
            text += &format!("{comment}{}\n", hex::encode(fingerprint.0));
        }
        text
    }

    /// Takes over what [`History::with_comments`] has written, perhaps for a later history.
    pub(super) fn read_comments(&mut self, text: &str) {
        let after = |comment: &'static str| {
            text.lines().filter_map(move |line| Fingerprint::from_hex(line.strip_prefix(comment)?.trim_end()))
        };

        let mut known = BTreeSet::from_iter(self.dropped_secrets.iter().copied());
        self.note_dropped(after(DROPPED_COMMENT).filter(|secret| known.insert(*secret)));

        if let Some(file) = after(DEPLOYED_COMMENT).next_back() {
            self.deployed = Some(file);
            self.note_file(file); // the nodes may have it as their `--users`
        }
    }

    /// Remembers that this file was applied.
    pub(super) fn note_file(&mut self, file: Fingerprint) {
        if !self.files.contains(&file) {
            self.files.push(file);
        }
        if self.files.len() > FILES_MAX {
            self.files.remove(1); // nodes may keep the founding file for ever
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for name in &self.removed_names {
            writeln!(f, "removed {name}")?;
        }
        for secret in &self.dropped_secrets {
            writeln!(f, "dropped {}", hex::encode(secret.0))?;
        }
        for file in &self.files {
            writeln!(f, "file {}", hex::encode(file.0))?;
        }
        if let Some(file) = self.deployed {
            writeln!(f, "deployed {}", hex::encode(file.0))?;
        }
        for line in self.last_file.iter().flat_map(Users::lines) {
            writeln!(f, "last {line}")?;
        }
        Ok(())
    }
}
