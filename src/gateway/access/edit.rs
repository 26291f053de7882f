//! Changes to one user in the text of a users file. Comments, blank lines and all other lines stay as they are.

use super::users::{User, UserLine, user_of_line};
use synod_command::lexer;

/// How a new file begins.
const HEADING: &str = "\
# Users of a Synod cluster. Each line: the name, the hash of the secret (or no-secret, for a user with a certificate),
# and rights: read=PREFIX, write=PREFIX (which includes reading), read and write for all keys, admin for everything.
# Nodes reload a changed file within 10 s.
";

/// The text with one more user, in the last line.
pub fn with_user(text: &str, user: &User) -> String {
    let text = if text.trim().is_empty() { HEADING } else { text };
    let end = if text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end}{user}\n")
}

/// The text without the line of this user. `None`: there is no such line.
pub fn without_user(text: &str, name: &str) -> Option<String> {
    let kept: String = text.split_inclusive('\n').filter(|line| !is_line_of(name, line)).collect();
    (kept.len() < text.len()).then_some(kept)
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
        assert_eq!(without_user(&more, "ops"), Some(format!("{text}\n")));
        assert_eq!(without_user(text, "alice").as_deref(), Some("# the shop\n\nbob no-secret admin"));
        assert_eq!(without_user(text, "shop"), None);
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
