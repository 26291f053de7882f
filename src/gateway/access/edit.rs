//! The text of a users file with a user more or less. Comments, blank lines and all other lines stay as they are.

use super::users::{User, user_of_line};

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
    let is_other = |line: &&str| !matches!(user_of_line(line), Ok(Some(user)) if user.name == name);
    let kept: String = text.split_inclusive('\n').filter(is_other).collect();
    (kept.len() < text.len()).then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Users;

    fn user(line: &str) -> User {
        user_of_line(line).unwrap().unwrap()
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
    fn a_new_file_explains_itself() {
        let text = with_user("", &user("ops no-secret admin"));
        assert!(text.starts_with("# Users of a Synod cluster."));
        assert_eq!(text.parse::<Users>().unwrap().iter().count(), 1);
    }
}
