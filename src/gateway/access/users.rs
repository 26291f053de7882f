//! The users file, and the authorization of operations against it.
//!
//! Each line has a user: the name, `sha256:` and the hash of the secret (or no-secret, for a user with a certificate),
//! and the rights. During a rotation, a comma and the hash of the new secret follow the first hash. Words are split as in
//! a shell, and `#` begins a comment. `docs/reference/security.md` has more.

use super::password::{DEFAULT_USER, Password};
use super::right::{Grant, Right};
use ring::digest;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use synod_command::lexer::{self, Word};
use synod_engine::machine::WritableKeys;
use synod_proto::kv::Range;
use synod_proto::wire::{Code, RefusalCause, Secret};

/// Longest name of a user, bytes.
const NAME_BYTES_MAX: usize = synod_proto::kv::author::USER_NAME_BYTES_MAX;
/// What a hash begins with in the file.
const HASH_BEGINNING: &str = "sha256:";
/// What a user without a secret has in place of the hash.
const NO_SECRET: &str = "no-secret";

/// The SHA-256 of a secret's text. The secret has 160 random bits, so it cannot be guessed from its hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretHash([u8; 32]);

/// How the other side of a connection has shown which user it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// Not at all.
    #[default]
    Nobody,
    /// By a secret with this hash.
    Secret(SecretHash),
    /// By a certificate that names the user.
    Certificate(String),
}

/// One user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Unique in the file.
    pub name: String,
    /// `None`: only a certificate identifies the user.
    pub secret: Option<SecretHash>,
    /// The user may do what any of these permits.
    pub grants: Vec<Grant>,
}

/// A user's line in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserLine {
    /// The user, with the older secret if there are two.
    pub user: User,
    /// The second secret during a rotation. Only a user with a first secret has one.
    pub new_secret: Option<SecretHash>,
}

/// All users of a cluster. A valid text has at least one.
#[derive(Clone, Debug)]
pub struct Users {
    users: BTreeMap<String, UserLine>,
    names: BTreeMap<SecretHash, String>,
    password: Option<Password>,
    /// The cluster has these users, but this node refuses them. They are missing from `users`.
    withheld: BTreeSet<String>,
}

/// Why a text is no users file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsersError {
    /// The line, from 1; 0: the whole file.
    pub line: usize,
    /// What is wrong with it.
    pub what: String,
}

/// Why an operation is refused, in words for its user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Denied {
    /// The words.
    pub reason: String,
    /// Set if the node does not know the user. Other nodes may.
    pub cause: Option<RefusalCause>,
    /// `forbidden`, or `no_quorum` if the node may be out of date.
    pub code: Code,
}

impl Denied {
    /// A refusal that every node would give.
    pub fn new(reason: String) -> Denied {
        Denied { reason, cause: None, code: Code::Forbidden }
    }

    /// The same denial at a node that may be out of date, as an error after which clients try again.
    pub(crate) fn into_transient(self) -> Denied {
        let reason =
            format!("this node is not up to date, and the request may be permitted elsewhere: {}", self.reason);
        Denied { reason, cause: None, code: Code::NoQuorum }
    }

    /// Whether a retry would fail too.
    pub fn is_final(&self) -> bool {
        self.code == Code::Forbidden
    }
}

impl Users {
    /// Users among whom no identity is found.
    pub(super) fn nobody() -> Users {
        Users { users: BTreeMap::new(), names: BTreeMap::new(), password: None, withheld: BTreeSet::new() }
    }

    /// The same users without those that have these names, whose denial then says why.
    pub(super) fn withholding(mut self, names: BTreeSet<String>) -> Users {
        self.users.retain(|name, _| !names.contains(name));
        Users { withheld: names, ..self }
    }

    /// The users in their order.
    pub fn iter(&self) -> impl Iterator<Item = &User> {
        self.lines().map(|line| &line.user)
    }

    /// The lines of the users, ordered by name.
    pub fn lines(&self) -> impl Iterator<Item = &UserLine> {
        self.users.values()
    }

    /// The line of the user with this name.
    pub fn line(&self, name: &str) -> Option<&UserLine> {
        self.users.get(name)
    }

    pub(super) fn has_secret(&self, secret: SecretHash) -> bool {
        self.names.contains_key(&secret)
    }

    /// The user with this identity.
    pub fn user(&self, identity: &Identity) -> Option<&User> {
        self.users.get(self.name_of(identity)?).map(|line| &line.user)
    }

    #[inline]
    fn name_of<'a>(&'a self, identity: &'a Identity) -> Option<&'a str> {
        match identity {
            Identity::Nobody => None,
            Identity::Secret(hash) => match self.names.get(hash) {
                Some(name) => Some(name),
                None => self.is_password(*hash).then_some(DEFAULT_USER),
            },
            Identity::Certificate(name) => Some(name),
        }
    }

    /// What each user may write, for the rights that only the leader can check.
    pub(crate) fn writable_keys(&self) -> WritableKeys {
        let writable = |grant: &Grant| match grant {
            Grant::Admin => vec![Range::default()],
            _ => grant.writable().to_vec(),
        };
        let of_user = |user: &User| (user.name.clone(), user.grants.iter().flat_map(writable).collect());
        WritableKeys(self.iter().map(of_user).collect())
    }

    /// Lets the node's Redis password identify the user `default`, with the rights that the file gives.
    pub(crate) fn with_password(self, password: Option<Password>) -> Users {
        Users { password, ..self }
    }

    /// The identity that a Redis client claims with AUTH. `None`: this is neither the Redis password nor a [`Secret`].
    pub fn identity_of_password(&self, password: &[u8]) -> Option<Identity> {
        let hash = SecretHash::of_bytes(password);
        let is_secret = str::from_utf8(password).is_ok_and(|text| text.parse::<Secret>().is_ok());
        (is_secret || self.is_password(hash)).then_some(Identity::Secret(hash))
    }

    fn is_password(&self, hash: SecretHash) -> bool {
        self.password.is_some_and(|password| password.hash == hash)
    }

    /// Whether an operation that needs this right may run.
    ///
    /// # Errors
    /// It may not, with the reason.
    pub fn judge(&self, identity: &Identity, needed: Right<'_>) -> Result<(), Denied> {
        if needed == Right::Nothing {
            return Ok(());
        }

        match self.user(identity) {
            Some(user) if user.may(needed) => Ok(()),
            Some(user) => Err(Denied::new(format!("{} may not {needed}", user.name))),
            None => Err(self.deny_stranger(identity)),
        }
    }

    #[cold]
    fn deny_stranger(&self, identity: &Identity) -> Denied {
        let (reason, cause) = match identity {
            Identity::Nobody => {
                return Denied::new("this needs a user: the client has shown no secret and no certificate".into());
            }
            Identity::Secret(_) => ("no user of this node has the client's secret".into(), RefusalCause::UnknownSecret),
            Identity::Certificate(name) => {
                let reason = format!("the client's certificate names {name:?}, who is not a user of this node");
                (reason, RefusalCause::UnknownCertificate)
            }
        };

        let reason = match self.name_of(identity) {
            Some(name) if self.withheld.contains(name) => format!(
                "this node refuses {name}, because its users file takes a right or a secret from {name} and was not \
                 applied: an admin must run `synod user apply`, with --as-voter if no admin is left"
            ),
            _ => reason,
        };
        Denied { cause: Some(cause), ..Denied::new(reason) }
    }

    fn add(&mut self, line: UserLine) -> Result<(), String> {
        let user = &line.user;
        if self.users.contains_key(&user.name) {
            return Err(format!("{} already has a line; put all of a user's rights on one line", user.name));
        }
        for hash in line.secrets() {
            if let Some(other) = self.names.insert(hash, user.name.clone()) {
                return Err(format!("{} has the same secret as {other}", user.name));
            }
        }
        self.users.insert(user.name.clone(), line);
        Ok(())
    }
}

impl FromStr for Users {
    type Err = UsersError;

    fn from_str(text: &str) -> Result<Users, UsersError> {
        let mut users = Users::nobody();
        for (line, text) in (1..).zip(text.lines()) {
            let user = user_of_line(text).and_then(|user| user.map_or(Ok(()), |user| users.add(user)));
            user.map_err(|what| UsersError { line, what })?;
        }
        if users.users.is_empty() {
            let what = "there is no user in it; `synod user add` adds one".into();
            return Err(UsersError { line: 0, what });
        }
        Ok(users)
    }
}

/// The user in a line. `None`: it is blank or a comment.
pub(super) fn user_of_line(line: &str) -> Result<Option<UserLine>, String> {
    let words = lexer::words(line).map_err(|error| format!("column {}: {}", error.column, error.fault))?;
    let words: Vec<&str> = words.iter().map(|Word { text, .. }| text.as_str()).collect();

    let Some((name, rest)) = words.split_first() else {
        return Ok(None);
    };
    check_name(name)?;

    let Some((secret, grants)) = rest.split_first() else {
        return Err(format!("after {name} comes {HASH_BEGINNING}… or {NO_SECRET}"));
    };
    let secrets = secret.split(',').map(|word| secret_of_word(name, word)).collect::<Result<Vec<_>, String>>()?;
    let (secret, new_secret) = match secrets[..] {
        [only] => (only, None),
        [Some(old), Some(new)] if old != new => (Some(old), Some(new)),
        _ => return Err(format!("{name} can have {NO_SECRET}, one hash, or two different hashes")),
    };

    let grants = grants.iter().map(|grant| grant.parse()).collect::<Result<Vec<Grant>, String>>()?;
    let user = User::new((*name).to_owned(), secret, grants)?;
    Ok(Some(UserLine { user, new_secret }))
}

fn secret_of_word(name: &str, word: &str) -> Result<Option<SecretHash>, String> {
    if word == NO_SECRET {
        return Ok(None);
    }
    if let Ok(secret) = word.parse::<Secret>() {
        let hash = SecretHash::of(&secret);
        return Err(format!("this is the secret of {name} itself; its hash belongs here: {hash}"));
    }
    let hash = word.strip_prefix(HASH_BEGINNING).and_then(SecretHash::from_hex);
    hash.map(Some)
        .ok_or_else(|| format!("after {name} comes {HASH_BEGINNING} with 64 hexadecimal digits, or {NO_SECRET}"))
}

/// Checks that a name needs no quotes in the file, in a certificate and in a log line.
fn check_name(name: &str) -> Result<(), String> {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    if !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_part) {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid user name: 1 to {NAME_BYTES_MAX} letters a to z, digits, and . _ @ -"))
}

impl User {
    /// A user with a name and rights that the file accepts.
    ///
    /// # Errors
    /// The name has a wrong character, or a right contradicts another.
    pub fn new(name: String, secret: Option<SecretHash>, grants: Vec<Grant>) -> Result<User, String> {
        check_name(&name)?;
        if grants.len() > 1 && grants.contains(&Grant::Admin) {
            return Err(format!("{name} has admin, which includes all other rights: leave them out"));
        }
        Ok(User { name, secret, grants })
    }

    /// The first prefix that the user may write.
    pub(crate) fn writable_prefix(&self) -> Option<&[u8]> {
        self.grants.iter().flat_map(Grant::writable).map(|keys| &keys.start[..]).next()
    }

    /// Where the id of a lease begins if the client names no prefix: below the first prefix that the user owns, unless
    /// the user may write all keys.
    pub(crate) fn lease_prefix(&self) -> Option<&[u8]> {
        if self.may(Right::Write(b"")) {
            return None;
        }
        let owned = self.grants.iter().find(|grant| matches!(grant, Grant::Own(_)))?;
        owned.writable().first().map(|keys| &keys.start[..])
    }

    /// Whether the user may do all that a grant permits.
    pub(crate) fn has_all_of(&self, grant: &Grant) -> bool {
        match grant {
            Grant::Read(keys) => self.may(Right::ReadRange(keys)),
            // The range of a prefix begins with the prefix, and whoever may write that key may write all below it.
            Grant::Write(_) | Grant::Own(_) => grant.writable().iter().all(|keys| self.may(Right::Write(&keys.start))),
            Grant::Admin => self.may(Right::Admin),
            Grant::Monitor => self.may(Right::Monitor),
        }
    }

    /// Whether the user has this right.
    pub(crate) fn may(&self, needed: Right<'_>) -> bool {
        matches!(needed, Right::Nothing | Right::User) || self.grants.iter().any(|grant| grant.permits(needed))
    }
}

impl UserLine {
    /// The hashes of the secrets that identify the user, the older one first.
    pub fn secrets(&self) -> impl Iterator<Item = SecretHash> + use<> {
        self.user.secret.into_iter().chain(self.new_secret)
    }
}

impl fmt::Display for UserLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hashes = Vec::from_iter(self.secrets().map(|hash| hash.to_string())).join(",");
        write!(f, "{} {}", self.user.name, if hashes.is_empty() { NO_SECRET } else { &hashes })?;
        self.user.grants.iter().try_for_each(|grant| write!(f, " {}", quoted(&grant.to_string())))
    }
}

/// The line of the users file.
impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        UserLine { user: self.clone(), new_secret: None }.fmt(f)
    }
}

/// A word as it must be written in the file.
fn quoted(word: &str) -> Cow<'_, str> {
    match lexer::words(word).as_deref() {
        Ok([Word { text, .. }]) if text == word => Cow::Borrowed(word),
        // Only a zero byte cannot be quoted, and no argument has one.
        _ => shlex::try_quote(word).unwrap_or_default(),
    }
}

impl SecretHash {
    /// The hash of a secret.
    pub fn of(secret: &Secret) -> SecretHash {
        SecretHash::of_bytes(secret.text().as_bytes())
    }

    pub(super) fn of_bytes(bytes: &[u8]) -> SecretHash {
        SecretHash(sha256(bytes))
    }

    pub(super) fn to_hex(self) -> String {
        hex::encode(self.0)
    }

    pub(super) fn from_hex(text: &str) -> Option<SecretHash> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).ok()?;
        Some(SecretHash(hash))
    }
}

/// SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    hash
}

/// As in the users file.
impl fmt::Display for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{HASH_BEGINNING}{}", self.to_hex())
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretHash({}…)", hex::encode(&self.0[..4]))
    }
}

impl fmt::Display for UsersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.what),
            line => write!(f, "line {line}: {}", self.what),
        }
    }
}

impl std::error::Error for UsersError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(byte: u8) -> Secret {
        Secret::of_bits([byte; 20])
    }

    fn hash(byte: u8) -> SecretHash {
        SecretHash::of(&secret(byte))
    }

    #[test]
    fn the_hash_is_that_of_the_printed_text() {
        let secret = Secret::of_bits(*b"twenty random bytes!");
        // printf %s syn_or3wk3tupeqheylomrxw2idcpf2gk4zb | sha256sum
        let hash = "sha256:b1de9e984688f05101584978c3e545ef46afe694ec5d6412ca9a5b5a028788d8";
        assert_eq!(SecretHash::of(&secret).to_string(), hash);
    }

    #[test]
    fn a_file_has_comments_blank_lines_and_quotes() {
        let text = format!(
            "# Users of the shop\n\n  alice {} read=app/ write='my app/'  # since May\nops no-secret admin\nguest {}\n",
            hash(1),
            hash(2)
        );
        let users: Users = text.parse().unwrap();
        let names: Vec<&str> = users.iter().map(|user| user.name.as_str()).collect();
        assert_eq!(names, ["alice", "guest", "ops"]);
        let alice = users.user(&Identity::Secret(hash(1))).unwrap();
        assert!(alice.may(Right::Write(b"my app/x")) && !alice.may(Right::Write(b"app/x")));
        assert_eq!(users.user(&Identity::Certificate("alice".into())), Some(alice));
        assert_eq!(user_of_line(&alice.to_string()).unwrap().unwrap().user, *alice);
        assert!(users.user(&Identity::Certificate("ops".into())).unwrap().may(Right::Admin));
        assert!(users.user(&Identity::Secret(hash(2))).unwrap().may(Right::User));
        assert_eq!(users.user(&Identity::Secret(hash(3))), None);
    }

    #[test]
    fn a_wrong_line_is_named() {
        let one = hash(1);
        let secret = secret(1);
        for (text, line, part) in [
            (String::new(), 0, "no user"),
            ("# nobody\n".into(), 0, "no user"),
            ("alice\n".into(), 1, "after alice comes sha256:"),
            ("\nalice read=app/\n".into(), 2, "64 hexadecimal digits, or no-secret"),
            ("alice sha256:12 read\n".into(), 1, "64 hexadecimal digits"),
            (format!("alice {} read\n", secret.text()), 1, "its hash belongs here: sha256:"),
            (format!("alice {one} reads=app/\n"), 1, "\"reads=app/\" is not a right"),
            (format!("alice {one} read=\n"), 1, "read alone is for all keys"),
            (format!("alice {one} admin read=app/\n"), 1, "leave them out"),
            (format!("alice {one} read\nbob {one} read\n"), 2, "bob has the same secret as alice"),
            (format!("alice {one} read\n\nalice no-secret\n"), 3, "already has a line"),
            (format!("alice {one},{one}\n"), 1, "two different hashes"),
            (format!("alice no-secret,{one}\n"), 1, "two different hashes"),
            (format!("alice {one},{},{}\n", hash(2), hash(3)), 1, "two different hashes"),
            (format!("alice {one},\n"), 1, "64 hexadecimal digits"),
            (format!("alice {},{}\n", hash(2), secret.text()), 1, "its hash belongs here"),
            (format!("alice {one}\nbob {},{one}\n", hash(2)), 2, "bob has the same secret as alice"),
            ("ali/ce no-secret\n".into(), 1, "is not a valid user name"),
            ("alice no-secret 'read=a\n".into(), 1, "column 17: a quote is not closed"),
        ] {
            let error = text.parse::<Users>().unwrap_err();
            assert_eq!(error.line, line, "{text:?}: {error}");
            assert!(error.what.contains(part), "{text:?}: {error}");
            assert!(!error.to_string().contains(secret.text()), "a message repeats no secret");
        }
    }

    #[test]
    fn a_refusal_says_who_may_not_do_what() {
        let users: Users = format!("alice {} read=app/\n", hash(1)).parse().unwrap();
        let judge = |identity, right| users.judge(&identity, right).map_err(|denied| denied.reason);
        assert_eq!(judge(Identity::Nobody, Right::Nothing), Ok(()));
        assert_eq!(judge(Identity::Secret(hash(1)), Right::Read(b"app/x")), Ok(()));
        for (identity, right, words) in [
            (Identity::Secret(hash(1)), Right::Write(b"app/x"), "alice may not write \"app/x\""),
            (Identity::Secret(hash(1)), Right::Admin, "alice may not do this: it requires the admin right"),
            (Identity::Secret(hash(2)), Right::User, "no user of this node has the client's secret"),
            (Identity::Nobody, Right::User, "this needs a user"),
            (Identity::Certificate("bob".into()), Right::User, "names \"bob\", who is not a user"),
        ] {
            let denied = judge(identity, right).unwrap_err();
            assert!(denied.contains(words), "{denied}");
        }
    }
}
