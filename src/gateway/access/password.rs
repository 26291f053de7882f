//! A password of the operator's choice, with which Redis clients sign in as the user `default`.
//!
//! Such a password may be guessed from its hash. So the hash exists only in memory: the users file is readable by
//! everyone, and a status ends up in bug reports.

use super::users::{SecretHash, Users};
use std::fmt;

/// The user that Redis has without any configuration.
pub const DEFAULT_USER: &str = "default";
/// A shorter password gets a warning, because nothing limits the rate of guesses.
const SAFE_CHARACTERS_MIN: usize = 16;

/// What a node keeps of its Redis password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Password {
    pub(super) hash: SecretHash,
    is_short: bool,
    has_outer_space: bool,
}

impl Password {
    /// Every byte counts, including quotes and white space.
    pub fn new(password: &[u8]) -> Password {
        let text = String::from_utf8_lossy(password);
        Password {
            hash: SecretHash::of_bytes(password),
            is_short: text.chars().count() < SAFE_CHARACTERS_MIN,
            has_outer_space: text.trim() != text,
        }
    }

    /// One line for the process that continues this one. It has the hash, but not the password.
    pub fn to_kept(self) -> String {
        format!("{} {} {}", self.hash.to_hex(), self.is_short, self.has_outer_space)
    }

    /// The inverse of [`Password::to_kept`].
    pub fn from_kept(text: &str) -> Option<Password> {
        let mut words = text.split(' ');
        Some(Password {
            hash: SecretHash::from_hex(words.next()?)?,
            is_short: words.next()?.parse().ok()?,
            has_outer_space: words.next()?.parse().ok()?,
        })
    }

    /// Checks that the password has a user to sign in as.
    pub fn check_user(users: Option<&Users>) -> Result<(), String> {
        if users.is_some_and(|users| users.line(DEFAULT_USER).is_some()) {
            return Ok(());
        }
        Err(format!(
            "the Redis password is for the user {DEFAULT_USER}, who does not exist: run `synod user add \
             {DEFAULT_USER} write monitor --no-secret`"
        ))
    }

    /// Whether it begins or ends with white space, which an editor may have left there.
    pub fn has_outer_space(&self) -> bool {
        self.has_outer_space
    }

    /// A warning if the password is easy to guess.
    pub fn weakness(&self) -> Option<String> {
        self.is_short.then(|| {
            format!(
                "the Redis password has fewer than {SAFE_CHARACTERS_MIN} characters, and a client can try thousands per \
                 second: choose a longer one"
            )
        })
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_counted_in_characters() {
        let is_weak = |characters| Password::new("ä".repeat(characters).as_bytes()).weakness().is_some();
        assert!(is_weak(15) && !is_weak(16));
    }

    #[test]
    fn only_outer_space_is_suspicious() {
        for (password, is_suspicious) in
            [("a b", false), ("a ", true), ("a\n  ", true), ("\ta", true), ("a\u{a0}", true)]
        {
            assert_eq!(Password::new(password.as_bytes()).has_outer_space(), is_suspicious, "{password:?}");
        }
    }

    #[test]
    fn a_kept_password_keeps_its_warnings() {
        for password in ["short", "long enough, but with a space ", "long enough, and without one"] {
            let password = Password::new(password.as_bytes());
            assert_eq!(Password::from_kept(&password.to_kept()), Some(password));
        }
    }

    #[test]
    fn hash_in_the_users_file_admits_only_a_generated_secret() {
        let file = format!("default no-secret read\nroot {} admin\n", SecretHash::of_bytes(b""));
        let users = file.parse::<Users>().unwrap().with_password(Some(Password::new(b"chosen")));
        let name = |password: &[u8]| Some(users.user(&users.identity_of_password(password)?)?.name.as_str());
        assert_eq!(name(b"chosen"), Some("default"));
        assert_eq!(name(b""), None);
    }
}
