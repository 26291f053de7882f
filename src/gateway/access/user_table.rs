//! The users that a cluster keeps, what it remembers of earlier ones, and every change to them.
//!
//! The cluster's table holds both as text, which only this module reads: the users in the form of a users file, and
//! their `History`. A change that fails leaves both as they were.

use super::edit;
use super::history::{Fingerprint, History};
use super::users::{User, UserLine, Users, UsersError};
use std::collections::BTreeSet;
use std::fmt;

/// The users of a cluster and their history. The default has no users, and never had any.
#[derive(Clone, Debug, Default)]
pub struct UserTable {
    text: String,
    users: Option<Users>,
    history: History,
}

/// Whether a change may bring back a removed name or a dropped secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// It fails instead.
    Refuse,
    /// It may, and the old certificates of such a name work again.
    Allow,
}

/// Why the users cannot be read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserTableError {
    /// The users' text is no users file, or would be none after the change.
    #[error(transparent)]
    Invalid(#[from] UsersError),
    /// The line of the history with this number, from 1, cannot be read.
    #[error("line {0} of the users' history is not valid")]
    InvalidHistory(usize),
    /// A user has this name already.
    #[error("{0} is already a user")]
    Exists(String),
    /// No user has this name.
    #[error("{} is not a user", .0.escape_debug())]
    Unknown(String),
    /// Removing this user would give every certificate all rights.
    #[error("{0} is the last user")]
    LastUser(String),
    /// The change would bring back this name.
    #[error("{0} was removed, and any certificate of {0} would work again, even a stolen one")]
    RemovedName(String),
    /// The change would give the user with this name a secret that was taken away.
    #[error("{0} would get a secret that was dropped")]
    DroppedSecret(String),
}

/// How one user differs between two tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserChange {
    /// The user is new.
    Added(UserLine),
    /// The user has other rights or secrets.
    Changed {
        /// The line in the earlier table.
        before: UserLine,
        /// The line in the later table.
        after: UserLine,
    },
    /// The user is gone.
    Removed(UserLine),
}

impl UserTable {
    /// Reads the two texts of the cluster's table. `users` is empty if there are no users.
    pub fn new(users: &str, history: &str) -> Result<UserTable, UserTableError> {
        let history = History::parse(history).map_err(UserTableError::InvalidHistory)?;
        let parsed = if users.is_empty() { None } else { Some(users.parse()?) };
        Ok(UserTable { text: users.to_owned(), users: parsed, history })
    }

    /// The first users of a cluster whose nodes have a users file with this text.
    pub fn founded_by(file: &str) -> Result<UserTable, UserTableError> {
        let mut table = UserTable::default();
        table.apply(file, Reuse::Allow)?;
        table.note_deployed();
        Ok(table)
    }

    /// The users as the cluster's table holds them. It is empty if there are none.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The history as the cluster's table holds it.
    pub fn history(&self) -> String {
        self.history.to_string()
    }

    /// The users. `None`: users are off.
    pub fn users(&self) -> Option<&Users> {
        self.users.as_ref()
    }

    /// The line of the user with this name.
    pub fn line(&self, name: &str) -> Result<&UserLine, UserTableError> {
        let line = self.users().and_then(|users| users.line(name));
        line.ok_or_else(|| UserTableError::Unknown(name.to_owned()))
    }

    /// A users file with these users, and comments about the removed names, the dropped secrets and the deployment's file.
    pub fn to_file(&self) -> String {
        let text = edit::with_removals(&self.text, self.history.removed_names.iter().map(String::as_str));
        self.history.with_comments(&text)
    }

    /// Adds a user.
    pub fn add(&mut self, user: &User, reuse: Reuse) -> Result<(), UserTableError> {
        if self.line(&user.name).is_ok() {
            return Err(UserTableError::Exists(user.name.clone()));
        }
        self.replace(edit::with_user(&self.text, user), reuse)
    }

    /// Replaces the rights and secrets of a user. A secret that the new line lacks counts as dropped.
    pub fn change(&mut self, line: &UserLine) -> Result<(), UserTableError> {
        self.line(&line.user.name)?;
        self.replace(edit::with_line(&self.text, line), Reuse::Refuse)
    }

    /// Removes a user who is not the last one. The table does not grow by that, so a full one permits it.
    pub fn remove(&mut self, name: &str) -> Result<(), UserTableError> {
        self.line(name)?;
        if self.lines().count() == 1 {
            return Err(UserTableError::LastUser(name.to_owned()));
        }
        self.replace(edit::without_line(&self.text, name), Reuse::Refuse)
    }

    /// Turns users off. That revokes nothing, since every certificate then has all rights, so the names stay free.
    pub fn remove_all(&mut self) {
        self.text.clear();
        self.users = None;
    }

    /// Makes the users those of a file with this text, and remembers the file.
    pub fn apply(&mut self, file: &str, reuse: Reuse) -> Result<(), UserTableError> {
        self.take_file(file, reuse)?;
        self.history.last_file.clone_from(&self.users);
        Ok(())
    }

    /// Remembers the file that was applied last as that of the deployment. The users stay as they are.
    pub fn note_deployed(&mut self) {
        self.history.deployed = self.history.last_file.as_ref().map(Fingerprint::of_users);
    }

    /// Gives a restored cluster the users of this file, and the history in the comments of [`UserTable::to_file`]. So a
    /// deployment sees no reason to apply its file again, even one that is newer than the backup.
    pub fn restore(&mut self, file: &str) -> Result<(), UserTableError> {
        self.take_file(file, Reuse::Allow)?;
        self.history.read_comments(file);
        if let Some(users) = &self.users {
            self.history.forget_losses_of(users);
        }
        Ok(())
    }

    /// Whether the users are exactly those of this file. Comments and the order of lines do not count, here and below.
    pub fn is_in_force(&self, file: &Users) -> bool {
        self.lines().eq(file.lines())
    }

    /// Whether this is the file that was applied last, or the founding one if none was. Commands may have followed.
    pub fn was_applied_last(&self, file: &Users) -> bool {
        self.history.last_file.as_ref().is_some_and(|last| last.lines().eq(file.lines()))
    }

    /// Whether this is the file that was deployed last, or the founding one if none was. Other files may have followed.
    pub fn was_deployed_last(&self, file: &Users) -> bool {
        self.history.deployed == Some(Fingerprint::of_users(file))
    }

    /// Whether this file is in force, is the founding one, or was applied at some time.
    pub fn knows_file(&self, file: &Users) -> bool {
        self.history.files.contains(&Fingerprint::of_users(file)) || self.is_in_force(file)
    }

    /// The users from whom `file` takes something that the last applied file gave them, and that they still have.
    pub fn withheld_by(&self, file: &Users) -> BTreeSet<String> {
        let last_lines = self.history.last_file.iter().flat_map(Users::lines);
        let withheld = last_lines.filter(|last| {
            let Ok(current) = self.line(&last.user.name) else { return false };
            file.line(&last.user.name).is_none_or(|new| takes_away(last, new, current))
        });
        withheld.map(|line| line.user.name.clone()).collect()
    }

    /// What has happened to the users since `earlier`: first the removals, and each group in the order of the names.
    pub fn changes_since(&self, earlier: &UserTable) -> Vec<UserChange> {
        let gone = earlier.lines().filter(|line| self.line(&line.user.name).is_err());
        let mut changes: Vec<UserChange> = gone.cloned().map(UserChange::Removed).collect();
        for line in self.lines() {
            match earlier.line(&line.user.name) {
                Err(_) => changes.push(UserChange::Added(line.clone())),
                Ok(before) if before == line => {}
                Ok(before) => changes.push(UserChange::Changed { before: before.clone(), after: line.clone() }),
            }
        }
        changes
    }

    fn lines(&self) -> impl Iterator<Item = &UserLine> {
        self.users.iter().flat_map(Users::lines)
    }

    fn take_file(&mut self, file: &str, reuse: Reuse) -> Result<(), UserTableError> {
        self.replace(file.to_owned(), reuse)?;
        let Some(users) = &self.users else { return Ok(()) };

        let removed = edit::removed_names(file).filter(|name| users.line(name).is_none());
        self.history.removed_names.extend(removed.map(str::to_owned));
        self.history.note_file(Fingerprint::of_users(users));
        Ok(())
    }

    /// Puts a text with at least one user in force, and remembers the names and secrets that it lacks.
    fn replace(&mut self, text: String, reuse: Reuse) -> Result<(), UserTableError> {
        let users: Users = text.parse()?;
        if reuse == Reuse::Refuse {
            users.lines().try_for_each(|line| self.check_is_new(line))?;
        }

        if let Some(before) = &self.users {
            self.history.note_losses(before, &users);
        }
        self.history.forget_losses_of(&users);
        self.text = text;
        self.users = Some(users);
        Ok(())
    }

    fn check_is_new(&self, line: &UserLine) -> Result<(), UserTableError> {
        let name = &line.user.name;
        if self.history.removed_names.contains(name) {
            return Err(UserTableError::RemovedName(name.clone()));
        }
        if line.secrets().any(|secret| self.history.dropped_secrets.contains(&Fingerprint::of_secret(secret))) {
            return Err(UserTableError::DroppedSecret(name.clone()));
        }
        Ok(())
    }
}

/// Whether `new` lacks a secret or a right that both `last` and `current` have.
fn takes_away(last: &UserLine, new: &UserLine, current: &UserLine) -> bool {
    let has = |line: &UserLine, secret| line.secrets().any(|own| own == secret);
    if last.secrets().any(|secret| has(current, secret) && !has(new, secret)) {
        return true;
    }

    let pairs = last.user.grants.iter().flat_map(|given| current.user.grants.iter().map(move |held| (given, held)));
    let mut kept = pairs.flat_map(|(given, held)| given.shared_with(held));
    kept.any(|grant| !new.user.has_all_of(&grant))
}

/// One line for a log, without hashes.
impl fmt::Display for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UserChange::Added(line) => write!(f, "added {}", line.user.name),
            UserChange::Changed { after, .. } => write!(f, "changed {}", after.user.name),
            UserChange::Removed(line) => write!(f, "removed {}", line.user.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::SecretHash;
    use crate::access::users::user_of_line;

    const FILE: &str = "# the shop\nops no-secret admin\nshop no-secret own=shop/\n# removed: ann (stolen laptop)\n";

    fn hash(byte: u8) -> SecretHash {
        SecretHash::of_bytes(&[byte])
    }

    fn line(text: &str) -> UserLine {
        user_of_line(text).unwrap().unwrap()
    }

    /// The table as the next command reads it.
    fn stored(table: &UserTable) -> UserTable {
        UserTable::new(table.text(), &table.history()).unwrap()
    }

    #[test]
    fn removed_name_returns_only_on_request() {
        let mut table = UserTable::founded_by(FILE).unwrap();
        let size = table.text().len() + table.history().len();
        table.remove("shop").unwrap();
        assert!(table.text().len() + table.history().len() <= size);

        let mut table = stored(&table);
        let removed = |name: &str| Err(UserTableError::RemovedName(name.into()));
        assert_eq!(table.apply(FILE, Reuse::Refuse), removed("shop"));
        assert_eq!(table.add(&line("ann no-secret").user, Reuse::Refuse), removed("ann"));
        assert_eq!(table.remove("ops"), Err(UserTableError::LastUser("ops".into())));
        assert!(table.to_file().starts_with(&(FILE.replace("shop no-secret own=shop/\n", "") + "# removed: shop\n")));

        table.apply(FILE, Reuse::Allow).unwrap();
        assert_eq!(stored(&table).apply(FILE, Reuse::Refuse), Ok(()));
    }

    #[test]
    fn dropped_secret_does_not_return() {
        let file = format!("ops no-secret admin\nshop {},{}\n", hash(1), hash(2));
        let mut table = UserTable::founded_by(&file).unwrap();
        table.change(&line(&format!("shop {}", hash(2)))).unwrap();
        assert_eq!(stored(&table).apply(&file, Reuse::Refuse), Err(UserTableError::DroppedSecret("shop".into())));

        table.remove("shop").unwrap();
        let heir = line(&format!("heir {}", hash(2))).user;
        assert_eq!(stored(&table).add(&heir, Reuse::Refuse), Err(UserTableError::DroppedSecret("heir".into())));
    }

    #[test]
    fn files_are_remembered_across_commands() {
        let [founding, second, other] =
            [FILE, "ops no-secret admin", "ops no-secret read"].map(|text| text.parse::<Users>().unwrap());
        let mut table = UserTable::founded_by(FILE).unwrap();
        table.apply("# comments do not count\nops no-secret admin", Reuse::Refuse).unwrap();
        assert!(table.is_in_force(&second));

        let before = table.clone();
        table.add(&line("bob no-secret").user, Reuse::Refuse).unwrap();
        assert_eq!(table.changes_since(&before), [UserChange::Added(line("bob no-secret"))]);

        let table = stored(&table);
        let facts = |file| [table.is_in_force(file), table.was_applied_last(file), table.knows_file(file)];
        assert_eq!(facts(&founding), [false, false, true]);
        assert_eq!(facts(&second), [false, true, true]);
        assert_eq!(facts(&other), [false, false, false]);
    }

    #[test]
    fn file_withholds_only_what_it_takes_away() {
        let (one, two) = (hash(1), hash(2));
        let last = format!("bob {one} write=a/ monitor");
        for (current, new, is_withheld) in [
            (last.clone(), "eve no-secret".to_owned(), true),
            (last.clone(), format!("bob {two} write=a/ monitor"), true),
            (last.clone(), format!("bob {one} read=a/ monitor"), true),
            (last.clone(), format!("bob {one} write=a/b/ monitor"), true),
            (last.clone(), format!("bob {one} write=a/"), true),
            (format!("bob {one} admin"), format!("bob {one} monitor"), true),
            (format!("bob {one} read=a/b/"), format!("bob {one} monitor"), true),
            (last.clone(), format!("bob {one},{two} own=a/ monitor"), false),
            (last.clone(), format!("bob {one} admin"), false),
            (format!("bob {two} read=a/b/ write=c/"), format!("bob {two} read=a/"), false),
        ] {
            let mut table = UserTable::founded_by(&last).unwrap();
            table.change(&line(&current)).unwrap();
            table.add(&line("later no-secret read").user, Reuse::Refuse).unwrap();
            let withheld = stored(&table).withheld_by(&new.parse().unwrap());
            assert_eq!(Vec::from_iter(withheld), Vec::from_iter(is_withheld.then_some("bob")), "{current} | {new}");
        }
    }
}
