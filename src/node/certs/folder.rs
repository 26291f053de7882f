//! The folder with all certificates of a cluster.
//!
//! ```text
//! cluster.json            name of the cluster, the addresses of its nodes, and host names that all of them share
//! ca/ca.key               signs all certificates; no node and no client needs it
//! ca/ca.crt               the certificate of the CA; two during a change of the CA
//! node-1/ca.crt           a copy
//! node-1/tls.crt, tls.key
//! user-admin/…            the same three files
//! ```
//!
//! New folders are written under a temporary name and renamed, so a folder is complete or absent.

use super::issue::{Authority, Pair};
use crate::cluster_list::ClusterList;
use crate::file_replace::{Replacement, directory_of};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use synod_client::tls::{Credentials, Files};
use synod_gateway::config::{Member, split_port};
use synod_paxos::NodeId;

/// Describes the cluster.
const CLUSTER: &str = "cluster.json";
/// Folder of the CA.
const CA: &str = "ca";
const CA_KEY: &str = "ca.key";
const CA_CERTIFICATE: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
/// Around each certificate of a file.
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// The mode of a file that everybody may read.
const PUBLIC: u32 = 0o644;
/// The mode of a key.
const SECRET: u32 = 0o600;
/// Longest name of a user, in bytes.
const USER_BYTES_MAX: usize = 64;

/// Why certificates were not made.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// The files do not allow it. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// A file or directory could not be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        r#source: io::Error, // `r#` keeps it out of `Error::source`: the message has it
    },
}

/// The owner of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Holder {
    Node(NodeId),
    User(String),
}

/// The certificates of one cluster.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    cluster: String,
    nodes: ClusterList,
    /// Names and addresses that every node's certificate has besides its own.
    hosts: Vec<String>,
}

impl From<rcgen::Error> for CertsError {
    fn from(error: rcgen::Error) -> CertsError {
        CertsError::Refused(format!("cannot create a certificate: {error}"))
    }
}

impl Holder {
    /// The name of the holder's folder.
    pub fn folder(&self) -> String {
        match self {
            Holder::Node(node) => format!("node-{}", node.0),
            Holder::User(user) => format!("user-{user}"),
        }
    }
}

impl Folder {
    /// Makes the CA, a certificate for each node, and one for the user `admin`.
    ///
    /// # Errors
    /// The folder exists and has files, or it cannot be written. Nothing is left then.
    pub fn create(path: &Path, cluster: &str, nodes: ClusterList, now: SystemTime) -> Result<Folder, CertsError> {
        Folder::create_with_hosts(path, cluster, nodes, &[], now)
    }

    /// Like [`Folder::create`], with further host names in every node's certificate.
    pub fn create_with_hosts(
        path: &Path,
        cluster: &str,
        nodes: ClusterList,
        hosts: &[String],
        now: SystemTime,
    ) -> Result<Folder, CertsError> {
        if fs::read_dir(path).is_ok_and(|mut files| files.next().is_some()) {
            return Err(CertsError::Refused(format!(
                "{} is not empty; `synod certs renew` renews certificates, and `synod certs user` or `node` adds one",
                path.display()
            )));
        }

        let folder = Folder { path: path.into(), cluster: cluster.into(), nodes, hosts: hosts.to_vec() };
        let (authority, pair) = Authority::create(cluster, now)?;
        create_whole(path, |path| {
            write(&path.join(CLUSTER), &folder.description(), PUBLIC)?;
            make_directory(&path.join(CA))?;
            write(&path.join(CA).join(CA_CERTIFICATE), &pair.certificate, PUBLIC)?;
            write(&path.join(CA).join(CA_KEY), &pair.key, SECRET)?;
            for holder in folder.nodes().chain([Holder::User("admin".into())]) {
                let place = path.join(holder.folder());
                make_directory(&place)?;
                let own = folder.issue(&authority, &holder, now)?;
                write_holder(&place, &pair.certificate, &own)?;
            }
            Ok(())
        })?;
        Ok(folder)
    }

    /// Opens a folder that [`Folder::create`] made.
    ///
    /// # Errors
    /// It is another folder, or cannot be read.
    pub fn open(path: &Path) -> Result<Folder, CertsError> {
        let file = path.join(CLUSTER);
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(CertsError::Refused(format!(
                    "{} contains no cluster certificates; create them with `synod certs init`",
                    path.display()
                )));
            }
            text => text.map_err(at(&file))?,
        };

        let wrong = |why: &str| CertsError::Refused(format!("{}: {why}", file.display()));
        let value: Value = serde_json::from_str(&text).map_err(|error| wrong(&error.to_string()))?;
        let text = |name: &str| value[name].as_str().ok_or_else(|| wrong(&format!("{name} is missing")));

        let hosts = match &value["hosts"] {
            Value::Null => Vec::new(),
            hosts => serde_json::from_value::<Vec<String>>(hosts.clone())
                .map_err(|_| wrong("hosts is not a list of names"))?,
        };
        let hosts = hosts.iter().map(|host| parse_host(host).map_err(|error| wrong(&error)));
        Ok(Folder {
            hosts: hosts.collect::<Result<_, _>>()?,
            path: path.into(),
            cluster: text("cluster_name")?.into(),
            nodes: text("nodes")?.parse().map_err(|error: String| wrong(&error))?,
        })
    }

    /// The name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The nodes of the cluster.
    pub fn list(&self) -> &ClusterList {
        &self.nodes
    }

    /// The files that a node or a client needs.
    pub fn files(&self, holder: &Holder) -> Files {
        let place = self.path.join(holder.folder());
        Files { ca: place.join(CA_CERTIFICATE), own: Some((place.join(CERTIFICATE), place.join(KEY))) }
    }

    /// Commands for a shell whose `synod` connects as this holder.
    pub fn exports(&self, holder: &Holder) -> String {
        let Files { ca, own } = self.files(holder);
        let (certificate, key) = own.unzip();
        let files = [("SYNOD_TLS_CA", Some(ca)), ("SYNOD_TLS_CERT", certificate), ("SYNOD_TLS_KEY", key)];
        let line = |(name, file): (&str, Option<PathBuf>)| {
            let file = file?;
            let file = std::path::absolute(&file).unwrap_or(file);
            // Quoting fails only for a NUL byte, which no path has.
            let quoted = shlex::try_quote(&file.to_string_lossy()).ok()?.into_owned();
            Some(format!("  export {name}={quoted}\n"))
        };
        files.into_iter().filter_map(line).collect()
    }

    /// When the certificate of a node or user expires.
    ///
    /// # Errors
    /// Its files cannot be used.
    pub fn expires(&self, holder: &Holder) -> Result<SystemTime, CertsError> {
        let credentials = Credentials::load(&self.files(holder));
        let credentials = credentials.map_err(|error| CertsError::Refused(error.to_string()))?;
        Ok(credentials.expires().unwrap_or(SystemTime::UNIX_EPOCH))
    }

    /// All nodes and users with a folder.
    pub fn holders(&self) -> Result<Vec<Holder>, CertsError> {
        let mut holders: Vec<Holder> = self.nodes().collect();
        let mut users = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(at(&self.path))? {
            let name = entry.map_err(at(&self.path))?.file_name();
            if let Some(user) = name.to_str().and_then(|name| name.strip_prefix("user-"))
                && is_user(user)
            {
                users.push(Holder::User(user.into()));
            }
        }

        users.sort();
        holders.append(&mut users);
        Ok(holders)
    }

    /// Makes the certificate of a user, and returns the user.
    ///
    /// # Errors
    /// The name is taken or cannot be one, or the CA's key is missing.
    pub fn add_user(&self, user: &str, now: SystemTime) -> Result<Holder, CertsError> {
        if !is_user(user) {
            return Err(CertsError::Refused(format!(
                "{user:?} is not a valid user name: use 1 to {USER_BYTES_MAX} ASCII letters, digits, or any of . _ @ -"
            )));
        }

        let holder = Holder::User(user.into());
        let place = self.path.join(holder.folder());
        if place.exists() {
            return Err(CertsError::Refused(format!(
                "user {user} already has a certificate in {}. To replace a lost key, remove that folder first. A stolen key \
                 stays valid: remove the user from the users file, and create a user with a different name",
                place.display()
            )));
        }

        let authority = self.authority()?;
        let trusted = self.trusted()?;
        let pair = self.issue(&authority, &holder, now)?;
        create_whole(&place, |place| write_holder(place, &trusted, &pair))?;
        Ok(holder)
    }

    /// Issues the certificate of a further node, or of one that has moved, and adds the node to the list. An address belongs
    /// to one node, so this returns the node that had it before and has left the list.
    ///
    /// # Errors
    /// The node has a certificate for this address, the CA's key is missing, or files cannot be written.
    pub fn add_node(&mut self, member: &Member, now: SystemTime) -> Result<Option<NodeId>, CertsError> {
        let holder = Holder::Node(member.node);
        let place = self.path.join(holder.folder());
        if self.nodes.member(member.node) == Some(member) && place.exists() {
            return Err(CertsError::Refused(format!(
                "node {} already has a certificate in {}. To replace a lost key, remove that folder first",
                member.node.0,
                place.display()
            )));
        }

        let authority = self.authority()?;
        let trusted = self.trusted()?;
        let others = self.nodes.members().iter().filter(|other| other.node != member.node);
        let (replaced, kept): (Vec<&Member>, Vec<&Member>) = others.partition(|other| other.address == member.address);
        let replaced = replaced.first().map(|other| other.node);
        self.nodes = list_of(kept.into_iter().chain([member])).parse().map_err(CertsError::Refused)?;

        self.reissue(&authority, &trusted, &holder, now)?;
        self.save()?;
        Ok(replaced)
    }

    /// The host names that all nodes' certificates share.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// Changes the shared host names. [`Folder::renew`] must follow, which also stores them.
    ///
    /// # Errors
    /// A name to drop is not among them.
    pub fn change_hosts(&mut self, add: &[String], drop: &[String]) -> Result<(), CertsError> {
        if let Some(unknown) = drop.iter().find(|host| !self.hosts.contains(host)) {
            return Err(CertsError::Refused(format!("{unknown} was not added with --host")));
        }
        self.hosts.retain(|host| !drop.contains(host) && !add.contains(host));
        self.hosts.extend_from_slice(add);
        Ok(())
    }

    /// Replaces the certificates and keys of all nodes and users. The replaced ones stay beside them, with names that end
    /// in `.old`. Returns the holders.
    ///
    /// # Errors
    /// The CA's key is missing, or files cannot be written. The remaining holders keep what they have.
    pub fn renew(&self, now: SystemTime) -> Result<Vec<Holder>, CertsError> {
        let authority = self.authority()?;
        let trusted = self.trusted()?;
        let holders = self.holders()?;
        for holder in &holders {
            self.reissue(&authority, &trusted, holder, now)?;
        }
        self.save()?;
        Ok(holders)
    }

    /// Writes a new certificate and key into the folder of a holder, which need not exist.
    fn reissue(
        &self,
        authority: &Authority,
        trusted: &str,
        holder: &Holder,
        now: SystemTime,
    ) -> Result<(), CertsError> {
        let place = self.path.join(holder.folder());
        let pair = self.issue(authority, holder, now)?;
        if !place.exists() {
            return create_whole(&place, |place| write_holder(place, trusted, &pair));
        }
        replace(&place.join(CA_CERTIFICATE), trusted, PUBLIC)?;
        keep_old(&place.join(KEY))?;
        keep_old(&place.join(CERTIFICATE))?;
        replace(&place.join(KEY), &pair.key, SECRET)?;
        replace(&place.join(CERTIFICATE), &pair.certificate, PUBLIC)
    }

    /// Begins to replace the CA: makes a new one, which signs all certificates from now on, and lets all holders trust
    /// both. Needs only the certificate of the old one.
    ///
    /// # Errors
    /// Another change of the CA has not ended, or files cannot be written.
    pub fn begin_ca(&self, now: SystemTime) -> Result<Vec<Holder>, CertsError> {
        let old = self.trusted()?;
        if certificates(&old).count() > 1 {
            return Err(CertsError::Refused(
                "a CA rotation is already in progress: continue with `synod certs renew`, then `--drop-old-ca`".into(),
            ));
        }

        let (_, pair) = Authority::create(&self.cluster, now)?;
        // Trust comes first: whatever is signed meanwhile is accepted.
        let holders = self.trust(&format!("{}{old}", pair.certificate))?;
        let key = self.path.join(CA).join(CA_KEY);
        keep_old(&key)?;
        replace(&key, &pair.key, SECRET)?;
        Ok(holders)
    }

    /// Ends a change of the CA: nobody trusts the old one any more.
    ///
    /// # Errors
    /// There is only one CA, or the old one has signed a certificate that is still in use.
    pub fn end_ca(&self) -> Result<Vec<Holder>, CertsError> {
        let authority = self.authority()?;
        let trusted = self.trusted()?;
        let signer = authority.name();
        let own: Vec<String> = certificates(&trusted).filter(|text| is_of(text, &signer)).collect();
        if own.len() != 1 || certificates(&trusted).count() < 2 {
            return Err(CertsError::Refused("there is no old CA to drop".into()));
        }

        for holder in self.holders()? {
            let file = self.path.join(holder.folder()).join(CERTIFICATE);
            if !is_of(&fs::read_to_string(&file).map_err(at(&file))?, &signer) {
                return Err(CertsError::Refused(format!(
                    "{} is signed by the old CA: run `synod certs renew` first, and copy the new certificates",
                    file.display()
                )));
            }
        }

        let holders = self.trust(&own[0])?;
        let old_key = old_name(&self.path.join(CA).join(CA_KEY));
        match fs::remove_file(&old_key) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(&old_key)(error)),
            _ => Ok(holders),
        }
    }

    /// Gives every holder these CA certificates.
    fn trust(&self, certificates: &str) -> Result<Vec<Holder>, CertsError> {
        replace(&self.path.join(CA).join(CA_CERTIFICATE), certificates, PUBLIC)?;
        let holders = self.holders()?;
        for holder in &holders {
            replace(&self.path.join(holder.folder()).join(CA_CERTIFICATE), certificates, PUBLIC)?;
        }
        Ok(holders)
    }

    fn nodes(&self) -> impl Iterator<Item = Holder> {
        self.nodes.members().iter().map(|member| Holder::Node(member.node))
    }

    fn issue(&self, authority: &Authority, holder: &Holder, now: SystemTime) -> Result<Pair, CertsError> {
        Ok(match holder {
            Holder::User(user) => authority.user(user, now)?,
            Holder::Node(node) => {
                let address = self.nodes.member(*node).map_or("", |member| &member.address);
                let host = split_port(address).map_or(address, |(host, _)| host);
                let shared = self.hosts.iter().map(String::as_str);
                authority.node(*node, &[host].into_iter().chain(shared).collect::<Vec<_>>(), now)?
            }
        })
    }

    /// Loads the CA from its key, and checks that the key belongs to a trusted certificate.
    fn authority(&self) -> Result<Authority, CertsError> {
        let file = self.path.join(CA).join(CA_KEY);
        let key = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(CertsError::Refused(format!(
                    "{} is missing. Restore it, or replace the CA with `synod certs renew --new-ca`",
                    file.display()
                )));
            }
            key => key.map_err(at(&file))?,
        };
        let authority = Authority::from_key(&self.cluster, &key)
            .map_err(|error| CertsError::Refused(format!("{}: {error}", file.display())))?;

        let signer = authority.name();
        if !certificates(&self.trusted()?).any(|text| is_of(&text, &signer)) {
            return Err(CertsError::Refused(format!(
                "{} does not match the {CA_CERTIFICATE} in the same folder",
                file.display()
            )));
        }
        Ok(authority)
    }

    /// The CA certificates that all holders trust.
    fn trusted(&self) -> Result<String, CertsError> {
        let file = self.path.join(CA).join(CA_CERTIFICATE);
        fs::read_to_string(&file).map_err(at(&file))
    }

    fn save(&self) -> Result<(), CertsError> {
        replace(&self.path.join(CLUSTER), &self.description(), PUBLIC)
    }

    fn description(&self) -> String {
        let nodes = list_of(self.nodes.members().iter());
        let description = json!({ "cluster_name": self.cluster, "nodes": nodes, "hosts": self.hosts });
        format!("{description:#}\n")
    }
}

/// Members in the form of `--cluster`.
fn list_of<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    let items = members.map(|member| format!("{}={}", member.node.0, member.address));
    items.collect::<Vec<String>>().join(",")
}

/// Checks a host for a certificate: an IP address, or a DNS name that may begin with `*.`. Returns it in lower case.
pub fn parse_host(host: &str) -> Result<String, String> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(address.to_string());
    }

    let name = host.strip_suffix('.').unwrap_or(host);
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_part);
    let is_valid = name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
    if !is_valid {
        return Err(format!(
            "{host:?} is not a host name or an IP address; leave out any scheme and port, and write non-ASCII \
             letters as punycode"
        ));
    }
    Ok(name.to_ascii_lowercase())
}

/// Whether a user can have this name, which is part of a file name.
fn is_user(name: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    (1..=USER_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_part)
}

/// The certificates in a PEM file.
fn certificates(text: &str) -> impl Iterator<Item = String> {
    text.split(BEGIN).skip(1).filter_map(|rest| {
        let (body, _) = rest.split_once(END)?;
        Some(format!("{BEGIN}{body}{END}\n"))
    })
}

/// Whether a certificate is that of a CA, or signed by it.
fn is_of(certificate: &str, authority: &str) -> bool {
    CertificateDer::from_pem_slice(certificate.as_bytes()).is_ok_and(|certificate| {
        let mut parts = certificate.windows(authority.len());
        parts.any(|part| part == authority.as_bytes())
    })
}

fn at(path: &Path) -> impl Fn(io::Error) -> CertsError {
    |source| CertsError::File { path: path.into(), source }
}

fn make_directory(path: &Path) -> Result<(), CertsError> {
    DirBuilder::new().mode(0o755).create(path).map_err(at(path))?;
    sync_name(path);
    Ok(())
}

/// Makes the name of a new file durable. Some file systems cannot sync a directory.
fn sync_name(path: &Path) {
    let _ = File::open(directory_of(path)).and_then(|directory| directory.sync_all());
}

/// Makes a directory with everything that `fill` writes, or leaves nothing.
fn create_whole(path: &Path, fill: impl FnOnce(&Path) -> Result<(), CertsError>) -> Result<(), CertsError> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    fs::create_dir_all(parent).map_err(at(parent))?;

    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let temporary = parent.join(format!(".{name}.{:08x}", fastrand::u32(..)));
    make_directory(&temporary)?;

    let made = fill(&temporary).and_then(|()| fs::rename(&temporary, path).map_err(at(path)));
    if made.is_err() {
        let _ = fs::remove_dir_all(&temporary); // the first error is the one to report
    }
    sync_name(path);
    made
}

fn write_holder(place: &Path, trusted: &str, own: &Pair) -> Result<(), CertsError> {
    write(&place.join(CA_CERTIFICATE), trusted, PUBLIC)?;
    write(&place.join(KEY), &own.key, SECRET)?;
    write(&place.join(CERTIFICATE), &own.certificate, PUBLIC)
}

/// Writes a file that does not exist yet.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path).map_err(at(path))?;
    file.write_all(text.as_bytes()).map_err(at(path))?;
    file.sync_all().map_err(at(path))?;
    drop(file);

    sync_name(path);
    Ok(())
}

/// Writes a file that may exist, and then keeps its owner and mode. Readers find the old text or the new one.
fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let replacement = Replacement::prepare(path, text.as_bytes(), mode);
    replacement.and_then(Replacement::commit).map_err(at(path))
}

/// The name under which a replaced file is kept.
fn old_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".old");
    name.into()
}

/// Keeps a copy of a file that is about to be replaced.
fn keep_old(path: &Path) -> Result<(), CertsError> {
    match fs::read_to_string(path) {
        Ok(text) => replace(&old_name(path), &text, SECRET),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(at(path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000)
    }

    fn folder() -> (tempfile::TempDir, Folder) {
        let place = tempfile::tempdir().unwrap();
        let nodes = "1=db1.example:7001,2=10.0.0.2:7001".parse().unwrap();
        let folder = Folder::create(&place.path().join("certs"), "test", nodes, now()).unwrap();
        (place, folder)
    }

    fn read(folder: &Folder, name: &str) -> String {
        fs::read_to_string(folder.path.join(name)).unwrap()
    }

    #[test]
    fn a_folder_is_made_once_and_only_its_owner_reads_keys() {
        let (_place, folder) = folder();
        for name in ["ca/ca.key", "node-1/tls.key", "node-2/tls.key", "user-admin/tls.key"] {
            let mode = fs::metadata(folder.path.join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        let before = read(&folder, "ca/ca.key");
        let again = Folder::create(&folder.path, "test", folder.nodes.clone(), now());
        assert!(again.unwrap_err().to_string().contains("is not empty"));
        assert_eq!(read(&folder, "ca/ca.key"), before);
        assert_eq!(fs::read_dir(folder.path.parent().unwrap()).unwrap().count(), 1, "nothing else");
    }

    #[test]
    fn a_user_is_added_once_and_needs_the_key_of_the_ca() {
        let (_place, folder) = folder();
        let folder = Folder::open(&folder.path).unwrap();
        let alice = folder.add_user("alice", now()).unwrap();
        let days = folder.expires(&alice).unwrap().duration_since(now()).unwrap().as_secs() / 86_400;
        assert_eq!(days, 799, "it began a day ago");
        assert!(folder.add_user("alice", now()).unwrap_err().to_string().contains("has a certificate"));
        for name in ["", "../x", "a b", "é", &"a".repeat(65)] {
            assert!(folder.add_user(name, now()).is_err(), "{name:?}");
        }
        fs::remove_file(folder.path.join("ca/ca.key")).unwrap();
        assert!(folder.add_user("bob", now()).unwrap_err().to_string().contains("--new-ca"));
        let names: Vec<String> = folder.holders().unwrap().iter().map(Holder::folder).collect();
        assert_eq!(names, ["node-1", "node-2", "user-admin", "user-alice"]);
    }

    /// Both sides check the files as a running node does.
    #[test]
    fn the_files_name_their_holders() {
        let (_place, folder) = folder();
        for (holder, name) in [
            (Holder::Node(NodeId(2)), "synod://test/node/2"),
            (Holder::User("admin".into()), "synod://test/user/admin"),
        ] {
            let credentials = Credentials::load(&folder.files(&holder)).unwrap();
            assert_eq!(credentials.name().map(ToString::to_string).as_deref(), Some(name));
        }
    }

    #[test]
    fn a_renewal_keeps_the_old_files_and_a_ca_is_replaced_in_three_rounds() {
        let (_place, folder) = folder();
        let old_ca = read(&folder, "ca/ca.crt");
        let old = read(&folder, "node-1/tls.crt");
        folder.renew(now()).unwrap();
        assert_eq!(read(&folder, "node-1/tls.crt.old"), old);
        assert_ne!(read(&folder, "node-1/tls.crt"), old);
        assert!(folder.end_ca().is_err(), "there is one CA");

        fs::remove_file(folder.path.join("ca/ca.key")).unwrap(); // a lost key
        folder.begin_ca(now()).unwrap();
        let both = read(&folder, "user-admin/ca.crt");
        assert!(both.ends_with(&old_ca) && certificates(&both).count() == 2);
        assert!(folder.begin_ca(now()).is_err(), "one change at a time");
        assert!(folder.end_ca().unwrap_err().to_string().contains("signed by the old CA"));
        folder.renew(now()).unwrap();
        folder.end_ca().unwrap();
        let new_ca = read(&folder, "node-2/ca.crt");
        assert!(certificates(&new_ca).count() == 1 && both.starts_with(&new_ca));
        folder.add_user("bob", now()).unwrap();
    }

    /// Whether a client that checks host names accepts a node's certificate for `host`.
    fn is_valid_for(folder: &Folder, node: u16, host: &str) -> bool {
        let text = read(folder, &format!("node-{node}/tls.crt"));
        let certificate = CertificateDer::from_pem_slice(text.as_bytes()).unwrap();
        let parsed = rustls::server::ParsedCertificate::try_from(&certificate).unwrap();
        rustls::client::verify_server_name(&parsed, &host.try_into().unwrap()).is_ok()
    }

    #[test]
    fn shared_host_names_reach_every_node_and_outlast_renewals() {
        let (_place, mut folder) = folder();
        let hosts = ["Synod.Example.", "10.0.0.9", "*.kv.example"].map(|host| parse_host(host).unwrap());
        folder.change_hosts(&hosts, &[]).unwrap();
        folder.renew(now()).unwrap();
        let mut folder = Folder::open(&folder.path).unwrap();
        let node = NodeId(4);
        let address = "db4:7001".into();
        assert_eq!(folder.add_node(&Member { node, address }, now()).unwrap(), None);
        let mut folder = Folder::open(&folder.path).unwrap();
        for host in ["synod.example", "10.0.0.9", "a.kv.example", "localhost"] {
            assert!([1, 2, 4].iter().all(|node| is_valid_for(&folder, *node, host)), "{host}");
        }
        folder.change_hosts(&[], &hosts[..1]).unwrap();
        assert!(folder.change_hosts(&[], &hosts[..1]).is_err());
        folder.renew(now()).unwrap();
        assert!(is_valid_for(&folder, 4, "db4") && is_valid_for(&folder, 4, "10.0.0.9"));
        assert!(!is_valid_for(&folder, 1, "db4") && !is_valid_for(&folder, 4, "synod.example"));
        for host in ["", "a b", "db:7001", "https://db", "a..b", "é.example", "a.*.b"] {
            assert!(parse_host(host).is_err(), "{host}");
        }
    }

    #[test]
    fn a_node_moves_or_takes_the_address_of_another() {
        let (_place, mut folder) = folder();
        let mut add = |node, address: &str| {
            let node = NodeId(node);
            let address = address.into();
            folder.add_node(&Member { node, address }, now())
        };
        assert!(add(1, "db1.example:7001").unwrap_err().to_string().contains("has a certificate"));
        assert_eq!(add(1, "new.example:7001").unwrap(), None);
        assert_eq!(add(6, "10.0.0.2:7001").unwrap(), Some(NodeId(2)));
        assert!(is_valid_for(&folder, 1, "new.example") && !is_valid_for(&folder, 1, "db1.example"));
        let nodes: Vec<Holder> = Folder::open(&folder.path).unwrap().nodes().collect();
        assert_eq!(nodes, [Holder::Node(NodeId(1)), Holder::Node(NodeId(6))]);
    }

    #[test]
    fn a_key_that_a_group_may_read_stays_so_after_a_renewal() {
        let (_place, folder) = folder();
        let key = folder.path.join("node-1/tls.key");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
        folder.renew(now()).unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o640);
    }
}
