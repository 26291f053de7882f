//! The TLS files of a running node. They are reloaded when they change, and a warning is logged before a certificate
//! expires.

use super::file_watch::FileWatch;
use super::limits::{CERTIFICATE_NOTE_AHEAD, CERTIFICATE_NOTE_EVERY};
use super::service_manager::is_credential;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};
use synod_client::tls::{ChainPosition, Credentials, Expected, Files, LoadError, Validity, date, is_key_of};
use synod_engine::connections::ANYONE;
use synod_gateway::access::users::sha256;
use synod_gateway::config::{Config, TlsConfig};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::name::{Name, Who};
use synod_proto::units::counted;

/// The bit of a file's mode that lets every user read it.
const READABLE_BY_OTHERS: u32 = 0o004;
/// How many CAs the log names. The file may be a system's bundle of more than a hundred.
const AUTHORITIES_SHOWN: usize = 4;
const UNCHANGED: &str = "nothing has changed";

/// The credentials of a node, with their files.
#[derive(Debug)]
pub(crate) struct Certificates {
    files: Files,
    own_name: Name,
    credentials: Credentials,
    watch: FileWatch,
    /// Why the current files are not in use.
    problem: Option<String>,
    next_note: Time,
}

impl Certificates {
    /// Reads the files of `--tls-cert`, `--tls-key` and `--tls-ca`. `None`: there are none.
    ///
    /// # Errors
    /// A sentence that names the file and the cause.
    pub(crate) fn open(config: &Config, now: Time) -> Result<Option<Certificates>, String> {
        let Some(TlsConfig { files, .. }) = &config.tls else {
            return Ok(None);
        };
        let own_name = Name { cluster: config.cluster_name.clone(), who: Who::Node(config.node) };
        let watched = files.own.iter().flat_map(|(certificate, key)| [certificate, key]);
        let watch = FileWatch::new(watched.chain([&files.ca]).cloned().collect(), now);
        let credentials = load(files, &own_name).map_err(|error| error.to_string())?;
        log::info!("the TLS files were loaded: {}", describe(&credentials));
        warn_of_exposed_keys(files);
        Ok(Some(Certificates { files: files.clone(), own_name, credentials, watch, problem: None, next_note: now }))
    }

    /// The credentials in use.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// The identity that the other side's certificate must show when this node dials `node`.
    pub(crate) fn expected(&self, node: NodeId) -> Expected {
        let cluster = self.own_name.cluster.clone();
        match node {
            ANYONE => Expected::AnyNode { cluster },
            _ => Expected::Node { cluster, node },
        }
    }

    /// What an operator must know: why changed files are not in use, or that the certificate ends soon.
    pub(crate) fn problem(&self, now: SystemTime) -> Option<String> {
        self.problem.clone().or_else(|| end_note(&self.credentials, now))
    }

    /// Whether the current files were refused, so that older ones are in use.
    pub(crate) fn are_refused(&self) -> bool {
        self.problem.is_some()
    }

    /// When [`Certificates::refresh`] is due.
    pub(crate) fn due_at(&self) -> Time {
        self.watch.due_at().min(self.next_note)
    }

    /// Reloads the files if they have changed or if `is_asked`, and warns once a day if the certificate expires soon.
    /// Returns whether new credentials were loaded.
    pub(crate) fn refresh(&mut self, now: Time, date: SystemTime, is_asked: bool) -> bool {
        let is_changed = (is_asked || self.watch.have_changed(now)) && self.reload(now, is_asked);
        if now >= self.next_note || is_changed {
            self.next_note = match end_note(&self.credentials, date) {
                Some(note) => {
                    log::warn!("{note}");
                    now + CERTIFICATE_NOTE_EVERY
                }
                // Check again soon, because the warning period of a short-lived certificate may be less than a day.
                None => self.watch.due_at(),
            };
        }
        is_changed
    }

    /// Loads the files again, and returns whether that has worked. If not, the old credentials stay in use.
    fn reload(&mut self, now: Time, is_asked: bool) -> bool {
        self.watch.take(now);
        match load(&self.files, &self.own_name) {
            Ok(credentials) => {
                let change = change(&self.credentials, &credentials);
                log::info!("the TLS files were reloaded, and {change}: {}", describe(&credentials));
                if change == UNCHANGED && is_credential(&self.files.ca) {
                    log::warn!(
                        "the TLS files are copies that systemd made when the node started, so a reload does not see new \
                         certificates; to use them, restart the nodes one at a time with restart-node"
                    );
                }

                self.credentials = credentials;
                self.problem = None;
                true
            }
            Err(why) => {
                if matches!(why, LoadError::Unreadable { .. }) {
                    self.watch.retry();
                }
                let problem = Some(format!("the old TLS files are in use: {why}"));
                // A lasting problem is logged only once, unless the reload was requested.
                if is_asked || self.problem != problem {
                    log::error!("the TLS files have changed and cannot be used, so the old ones stay in use: {why}");
                }
                self.problem = problem;
                false
            }
        }
    }
}

fn load(files: &Files, own_name: &Name) -> Result<Credentials, LoadError> {
    let credentials = Credentials::load(files)?;
    match (credentials.name(), &files.own) {
        (Some(name), Some((certificate, _))) if name != own_name => Err(LoadError::Unfit {
            file: certificate.clone(),
            reason: format!("is for {name}, and this node is {own_name}"),
        }),
        _ => Ok(credentials),
    }
}

/// What a reload has changed, in words.
fn change(old: &Credentials, new: &Credentials) -> &'static str {
    match (old.certificates().eq(new.certificates()), old.authorities().eq(new.authorities())) {
        (true, true) => UNCHANGED,
        (true, false) => "the CAs have changed",
        (false, true) => "the certificate has changed",
        (false, false) => "the certificate and the CAs have changed",
    }
}

/// Names the certificate and the trusted CAs.
fn describe(credentials: &Credentials) -> String {
    let own = credentials.certificates().next().map(fingerprint).unwrap_or_default();
    let expires = credentials.expires().map(date).unwrap_or_default();
    let count = counted(credentials.authorities().count() as u64, "CA");
    let shown = Vec::from_iter(credentials.authorities().take(AUTHORITIES_SHOWN).map(fingerprint)).join(", ");
    format!("the node uses certificate {own}, valid until {expires}, and trusts {count} ({shown})")
}

/// The beginning of what `openssl x509 -fingerprint -sha256` prints.
fn fingerprint(certificate: &[u8]) -> String {
    let [a, b, c, d, ..] = sha256(certificate);
    format!("{a:02X}:{b:02X}:{c:02X}:{d:02X}")
}

/// A warning if a certificate of the chain is not valid now, or not for much longer.
fn end_note(credentials: &Credentials, now: SystemTime) -> Option<String> {
    let chain = credentials.chain();
    if let Some(early) = chain.iter().find(|validity| now < validity.from) {
        let which = early.position;
        let from = date(early.from);
        return Some(format!("{which} is valid from {from}: the clock of this machine may be wrong"));
    }

    let ending = chain.iter().filter(|validity| now + warning_period(validity) > validity.until);
    let first = ending.min_by_key(|validity| validity.until)?;
    let which = first.position;
    let at = date(first.until);

    let advice = match which {
        ChainPosition::Leaf => "renew it (synod certs renew)",
        ChainPosition::Intermediate => "get a new chain for --tls-cert from your CA",
        ChainPosition::Root => "replace the CA (synod certs renew --new-ca)",
    };
    let refusal = match which {
        ChainPosition::Root => "clients that check its dates refuse",
        _ => "clients refuse",
    };
    Some(match first.until.duration_since(now) {
        Ok(left) => format!("{which} expires in {}, at {at}: {advice}", rounded(left)),
        Err(_) => {
            format!("{which} has expired at {at}: nodes still accept each other, and {refusal} this node; {advice}")
        }
    })
}

/// For how long the expiry of a certificate is announced. Tools renew a short-lived one when a third of its lifetime is
/// left, so there is no warning until they have failed to.
fn warning_period(validity: &Validity) -> Duration {
    match (validity.position, validity.until.duration_since(validity.from)) {
        (ChainPosition::Leaf, Ok(lifetime)) => CERTIFICATE_NOTE_AHEAD.min(lifetime / 4),
        _ => CERTIFICATE_NOTE_AHEAD,
    }
}

/// A duration in days, hours or minutes, rounded down.
fn rounded(span: Duration) -> String {
    let minutes = span.as_secs() / 60;
    match minutes / 60 {
        0..2 => counted(minutes, "minute"),
        hours @ 2..48 => counted(hours, "hour"),
        hours => counted(hours / 24, "day"),
    }
}

/// Warns of a key that everybody on this machine can read, and of the key of the CA beside the certificate.
fn warn_of_exposed_keys(files: &Files) {
    let Some((certificate, key)) = &files.own else { return };
    if fs::metadata(key).is_ok_and(|found| found.permissions().mode() & READABLE_BY_OTHERS != 0) {
        log::warn!("every user of this machine can read the key {}: restrict it with chmod 600", key.display());
    }

    let directory = certificate.parent().filter(|directory| !directory.as_os_str().is_empty());
    for found in fs::read_dir(directory.unwrap_or(Path::new("."))).into_iter().flatten().flatten() {
        let path = found.path();
        if is_key_of(&path, &files.ca) {
            log::warn!(
                "{} is the key of the CA: whoever reads it can become any node and any user; keep it on the machine where \
                 you make certificates, and delete it here",
                path.display()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Arguments;
    use crate::limits::FILES_LOOKED_AT_EVERY;
    use clap::Parser;
    use std::time::UNIX_EPOCH;
    use synod_client::tls::testing::Authority;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn config(authority: &Authority, name: &str) -> Config {
        let file = |name: String| authority.path(&name).display().to_string();
        let files = [file("ca.crt".into()), file(format!("{name}.crt")), file(format!("{name}.key"))];
        let words =
            ["synodd", "--id", "1", "--cluster", "1=127.0.0.1:7001", "--data-dir", "d", "--cluster-name", "test"];
        let [ca, certificate, key] = &files;
        let tls = ["--tls-ca", ca, "--tls-cert", certificate, "--tls-key", key];
        Arguments::try_parse_from(words.into_iter().chain(tls)).unwrap().into_config().unwrap()
    }

    #[test]
    fn a_node_needs_its_own_certificate() {
        let authority = Authority::new();
        for (name, uri) in
            [("two", "synod://test/node/2"), ("user", "synod://test/user/1"), ("other", "synod://other/node/1")]
        {
            authority.issue(name, &[uri], |_| {});
            let error = Certificates::open(&config(&authority, name), Time::ZERO).unwrap_err();
            assert!(error.contains(uri) && error.contains("this node is synod://test/node/1"), "{error}");
        }
    }

    #[test]
    fn changed_files_are_taken_together_or_not_at_all() {
        let authority = Authority::new();
        authority.issue("one", &["synod://test/node/1"], |_| {});
        let config = config(&authority, "one");
        let mut certificates = Certificates::open(&config, Time::ZERO).unwrap().unwrap();
        let at = |looks: u32| Time::ZERO + FILES_LOOKED_AT_EVERY * looks;
        let date = UNIX_EPOCH + DAY * 20_000;
        let mut refresh = |looks| {
            let is_changed = certificates.refresh(at(looks), date, false);
            (is_changed, certificates.problem(date).is_some())
        };
        assert_eq!(refresh(1), (false, false));
        let old = fs::read(authority.path("one.key")).unwrap();
        authority.issue("one", &["synod://test/node/1"], |_| {});
        let new = fs::read(authority.path("one.key")).unwrap();
        fs::write(authority.path("one.key"), old).unwrap();
        assert_eq!(refresh(2), (false, false), "they have just changed");
        assert_eq!(refresh(3), (false, true), "the key is still the old one");
        fs::write(authority.path("one.key"), new).unwrap();
        assert_eq!(refresh(4), (false, true));
        assert_eq!(refresh(5), (true, false));
        assert_eq!(refresh(6), (false, false));
    }

    #[test]
    fn a_reload_says_what_has_changed_and_what_is_in_use() {
        let authority = Authority::new();
        let issue = || authority.issue("one", &["synod://test/node/1"], |_| {});
        let files = issue();
        let load = || Credentials::load(&files).unwrap();
        let first = load();
        assert_eq!(change(&first, &load()), "nothing has changed");
        let other = Authority::new();
        let both = [&files.ca, &other.path("ca.crt")].map(|file| fs::read(file).unwrap());
        fs::write(&files.ca, both.concat()).unwrap();
        let second = load();
        assert_eq!(change(&first, &second), "the CAs have changed");
        issue();
        let third = load();
        assert_eq!(change(&second, &third), "the certificate has changed");
        assert_eq!(change(&first, &third), "the certificate and the CAs have changed");
        let [first, second, third] = [first, second, third].each_ref().map(describe);
        assert!(first.contains("trusts 1 CA (") && second.contains("trusts 2 CAs (") && second != third, "{second}");
    }

    #[test]
    fn the_end_of_a_certificate_is_announced() {
        let authority = Authority::new();
        let files = authority.issue("one", &["synod://test/node/1"], |params| {
            params.not_before = rcgen::date_time_ymd(2020, 1, 1);
            params.not_after = rcgen::date_time_ymd(2022, 1, 1);
        });
        let credentials = Credentials::load(&files).unwrap();
        let from = credentials.valid_from().unwrap();
        let expires = credentials.expires().unwrap();
        for (date, words) in [
            (from - DAY, Some("valid from 2020-01-01")),
            (from + DAY, None),
            (expires - DAY * 31, None),
            (expires - DAY * 29, Some("expires in 29 days, at 2022-01-01")),
            (expires + DAY, Some("has expired at 2022-01-01")),
        ] {
            let note = end_note(&credentials, date);
            let fits = note.as_ref().map(|note| words.is_some_and(|words| note.contains(words)));
            assert_eq!(fits, words.map(|_| true), "{note:?}");
        }
    }

    #[test]
    fn a_certificate_for_one_day_is_announced_in_its_last_hours() {
        let authority = Authority::new();
        let files = authority.issue("one", &["synod://test/node/1"], |params| {
            params.not_before = rcgen::date_time_ymd(2020, 1, 1);
            params.not_after = rcgen::date_time_ymd(2020, 1, 2);
        });
        let credentials = Credentials::load(&files).unwrap();
        let note = |left| end_note(&credentials, credentials.expires().unwrap() - left);
        assert_eq!(note(DAY / 3), None);
        assert!(note(DAY / 8).unwrap().contains("expires in 3 hours"));
        assert!(note(DAY / 48).unwrap().contains("expires in 30 minutes"));
    }

    #[test]
    fn the_note_names_the_ca_that_expires_first() {
        for (root, intermediate, which) in [(2200, 2100, "intermediate CA"), (2100, 2200, "CA")] {
            let authority = Authority::until(root);
            let files = authority.issue_chain("one", "synod://test/node/1", intermediate);
            let credentials = Credentials::load(&files).unwrap();
            let note = end_note(&credentials, credentials.expires().unwrap() - DAY * 2).unwrap();
            let words = format!("the certificate of the {which} expires in 2 days, at 2100-01-01");
            assert!(note.starts_with(&words), "{note}");
        }
    }
}
