//! The secret by which a client names its user in HELLO.

use std::fmt;
use std::str::FromStr;

/// What every secret begins with, so that tools that search code for leaked secrets can find it.
const BEGINNING: &str = "syn_";
/// The digits of base32, as in RFC 4648, in lower case.
const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
/// Number of digits: five bits each.
const DIGITS_COUNT: usize = 32;
/// Length of every secret.
pub(crate) const SECRET_BYTES: usize = BEGINNING.len() + DIGITS_COUNT;

/// The secret of a user: `syn_` and 160 random bits in base32. It identifies the user by itself, so no name goes with
/// it. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

/// A text that is no [`Secret`]. The message does not repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotASecret;

impl Secret {
    /// The secret of these random bits.
    pub fn of_bits(bits: [u8; DIGITS_COUNT * 5 / 8]) -> Secret {
        let mut text = String::from(BEGINNING);
        for group in bits.as_chunks::<5>().0 {
            let group = group.iter().fold(0u64, |bits, byte| (bits << 8) | u64::from(*byte));
            let digit = |place: u32| char::from(DIGITS[(group >> (5 * place)) as usize % DIGITS.len()]);
            text.extend((0..8).rev().map(digit));
        }
        Secret(text)
    }

    /// The text that a user keeps.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl FromStr for Secret {
    type Err = NotASecret;

    fn from_str(text: &str) -> Result<Secret, NotASecret> {
        let digits = text.strip_prefix(BEGINNING).ok_or(NotASecret)?;
        let is_secret = digits.len() == DIGITS_COUNT && digits.bytes().all(|digit| DIGITS.contains(&digit));
        is_secret.then(|| Secret(text.to_owned())).ok_or(NotASecret)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl fmt::Display for NotASecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a secret is {BEGINNING} and {DIGITS_COUNT} letters a to z and digits 2 to 7, as `synod user add` prints it"
        )
    }
}

impl std::error::Error for NotASecret {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_its_bits_in_base32() {
        let secret = Secret::of_bits(*b"twenty random bytes!");
        assert_eq!(secret.text(), "syn_or3wk3tupeqheylomrxw2idcpf2gk4zb");
        assert_eq!(secret.text().parse(), Ok(secret.clone()));
        assert!(!format!("{secret:?}").contains("or3wk3"));
        for text in [
            "",
            "syn_",
            "password",
            "or3wk3tupeqheylomrxw2idcpf2gk4zb",
            "syn_OR3WK3TUPEQHEYLOMRXW2IDCPF2GK4ZB",
            "syn_or3wk3tupeqheylomrxw2idcpf2gk4z",
            "syn_or3wk3tupeqheylomrxw2idcpf2gk4zb\n",
            "syn_or3wk3tupeqhëylomrxw2idcpf2gk4zb",
        ] {
            assert_eq!(text.parse::<Secret>(), Err(NotASecret), "{text:?}");
        }
    }
}
