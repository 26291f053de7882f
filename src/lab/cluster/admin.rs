//! The user of a closed cluster on this machine: `admin`, who may do everything, by certificate or by secret.
//!
//! The first start makes the users file and the secret. Later ones keep both, and whatever else was added to the file.
//!
//! Not here: the certificates (`local`), other users (`synod user`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use synod_gateway::access::{Grant, SecretHash, User, edit};
use synod_proto::wire::Secret;

const NAME: &str = "admin";

/// Where the users are, and the secret of the user `admin`.
#[derive(Clone, Debug)]
pub(super) struct UserFiles {
    pub(super) users: PathBuf,
    pub(super) secret: PathBuf,
}

impl UserFiles {
    /// The files in `directory`, which are made if there are none.
    pub(super) fn open(directory: &Path) -> io::Result<UserFiles> {
        let files = UserFiles { users: directory.join("users"), secret: directory.join("admin.secret") };
        if files.users.exists() {
            return Ok(files);
        }

        fs::create_dir_all(directory)?;
        let mut bits = [0; 20];
        getrandom::fill(&mut bits).map_err(|error| io::Error::other(error.to_string()))?;
        let secret = Secret::of_bits(bits);
        let admin = User::new(NAME.into(), Some(SecretHash::of(&secret)), vec![Grant::Admin]);
        let text = edit::with_user("", &admin.map_err(io::Error::other)?);

        // The users file is written last, so its existence shows that the secret was written too.
        write(&files.secret, 0o600, &format!("{}\n", secret.text()))?;
        write(&files.users, 0o644, &text)?;
        Ok(files)
    }
}

fn write(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(mode);
    options.open(path)?.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use synod_gateway::access::{Identity, Right, Users};

    #[test]
    fn the_admin_stays_the_same_and_has_two_ways_in() {
        let directory = tempfile::tempdir().expect("a directory");
        let place = directory.path().join("new");
        let read = || {
            let UserFiles { users, secret } = UserFiles::open(&place).expect("they can be written");
            let mode = fs::metadata(&secret).expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            [users, secret].map(|file| fs::read_to_string(file).expect("it is there"))
        };
        let [users, secret] = read();
        assert_eq!(read(), [users.clone(), secret.clone()]);
        let users: Users = users.parse().expect("a users file");
        let secret: Secret = secret.trim().parse().expect("a secret");
        for identity in [Identity::Certificate(NAME.into()), Identity::Secret(SecretHash::of(&secret))] {
            assert_eq!(users.judge(&identity, Right::Admin), Ok(()));
        }
    }
}
