//! Changes to one user in the text of a users file. Comments, blank lines and all other lines stay as they are.
//!
//! A removed user leaves a comment. A certificate names only its user and cannot be revoked, so it would work again for a
//! new user with that name.

use super::users::{User, UserLine, user_of_line};
use std::collections::BTreeSet;
use synod_command::lexer;

/// How a new file begins.
const HEADING: &str = "\
# Users of a Synod cluster. Each line: the name, the hash of the secret (or no-secret, for a user with a certificate),
# and rights: own=PREFIX for its keys and locks, read=PREFIX, write=PREFIX, read and write for all keys, monitor, admin.
# `synod user apply` puts such a file in force.
";

/// The beginning of the comment that replaces the line of a removed user. The name follows.
const REMOVED: &str = "# removed: ";

/// The text with one more user, in the last line, and without the comment about an earlier user with that name.
pub fn with_user(text: &str, user: &User) -> String {
    let text = if text.trim().is_empty() { HEADING } else { text };
    let text: String = text.split_inclusive('\n').filter(|line| !is_removal_of(&user.name, line)).collect();
    let end = if text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end}{user}\n")
}

/// The text in which a comment replaces the line of this user. `None`: there is no such line.
pub fn without_user(text: &str, name: &str) -> Option<String> {
    let comment = format!("{REMOVED}{name}\n");
    let replace = |line| if is_line_of(name, line) { &comment } else { line };
    let changed: String = text.split_inclusive('\n').map(replace).collect();
    (changed != text).then_some(changed)
}

/// The text without the line of this user, and without a comment in its place.
pub(super) fn without_line(text: &str, name: &str) -> String {
    text.split_inclusive('\n').filter(|line| !is_line_of(name, line)).collect()
}

/// The text with a comment about each of these removed users.
pub(super) fn with_removals<'a>(text: &str, names: impl Iterator<Item = &'a str>) -> String {
    let noted: BTreeSet<&str> = removed_names(text).collect();
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let comments: String =
        names.filter(|name| !noted.contains(name)).map(|name| format!("{REMOVED}{name}\n")).collect();
    format!("{text}{end}{comments}")
}

/// The names that the comments of a text call removed.
pub(super) fn removed_names(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(removed_name)
}

/// Whether the text says that a user with this name was removed.
pub fn was_removed(text: &str, name: &str) -> bool {
    text.lines().any(|line| is_removal_of(name, line))
}

/// The text in which `new` replaces the line of its user.
pub fn with_line(text: &str, new: &UserLine) -> String {
    let replace = |line| {
        if is_line_of(&new.user.name, line) {
            format!("{new}{}", after_words(line))
        } else {
            line.to_owned()
        }
    };
    text.split_inclusive('\n').map(replace).collect()
}

fn is_removal_of(name: &str, line: &str) -> bool {
    removed_name(line) == Some(name)
}

/// An operator may have added a reason after the name.
fn removed_name(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix(REMOVED)?.split_whitespace().next()
}

fn is_line_of(name: &str, line: &str) -> bool {
    matches!(user_of_line(line), Ok(Some(found)) if found.user.name == name)
}

/// The comment and the end of a line. A `#` can also be part of a right, so the lexer decides.
fn after_words(line: &str) -> &str {
    let words = lexer::words(line);
    let mut beginnings = line.match_indices('#').map(|(at, _)| &line[..at]);
    let without_comment = beginnings.find(|beginning| lexer::words(beginning) == words).unwrap_or(line);
    &line[without_comment.trim_end().len()..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Users;

    fn user(line: &str) -> User {
        user_of_line(line).unwrap().unwrap().user
    }

    #[test]
    fn everything_but_the_line_of_the_user_stays() {
        let text = "# the shop\nalice no-secret read=app/ # since May\n\nbob no-secret admin";
        let ops = user("ops no-secret 'write=my app/'");
        let more = with_user(text, &ops);
        assert_eq!(more, format!("{text}\nops no-secret 'write=my app/'\n"));
        assert_eq!(without_user(&more, "ops"), Some(format!("{text}\n# removed: ops\n")));
        assert_eq!(without_user(text, "alice").as_deref(), Some("# the shop\n# removed: alice\n\nbob no-secret admin"));
        assert_eq!(without_user(text, "shop"), None);
    }

    #[test]
    fn removal_is_remembered_until_the_name_is_added_again() {
        let text = "# removed: ann (stolen laptop)\r\nops no-secret admin\n# removed: anna";
        assert_eq!(["ann", "anna", "an", "ops"].map(|name| was_removed(text, name)), [true, true, false, false]);
        assert_eq!(with_user(text, &user("ann no-secret")), "ops no-secret admin\n# removed: anna\nann no-secret\n");
    }

    #[test]
    fn changed_line_keeps_its_comment() {
        let new = user_of_line("bob no-secret write").unwrap().unwrap();
        for end in ["", "\n", "\r\n", "  # Bob's #1\r\nbobby no-secret\n"] {
            let text = format!("# bob\nbob no-secret read=a#b 'read=c #d'{end}");
            assert_eq!(with_line(&text, &new), format!("# bob\nbob no-secret write{end}"));
        }
    }

    #[test]
    fn a_new_file_explains_itself() {
        let text = with_user("", &user("ops no-secret admin"));
        assert!(text.starts_with("# Users of a Synod cluster."));
        assert_eq!(text.parse::<Users>().unwrap().iter().count(), 1);
    }
}
