//! The certificates and the key of this process: read together, checked together, and shared by all its connections.

use super::failure::{date, defect};
use super::pem::Pem;
use super::validity::Validity;
use super::verify::{AcceptVerifier, DialVerifier, Expected, Trust, name_in};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SignatureScheme, SupportedProtocolVersion, version,
};
use std::fmt::{self, Debug, Display, Formatter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};
use synod_proto::name::{Name, Who};
use webpki::{EndEntityCert, KeyUsage};

/// The cryptography of all connections.
#[allow(
    deprecated,
    reason = "key exchange that withstands quantum computers needs aws-lc-rs, which takes a C++ compiler"
)]
fn provider() -> CryptoProvider {
    CryptoProvider {
        // P-384 is left out, because it takes several times as long as all the rest of a handshake. Listing it last
        // would not help: a `rustls` server prefers it whatever the order, and makes a client that began with another
        // group start again.
        kx_groups: vec![ring::kx_group::X25519, ring::kx_group::SECP256R1],
        ..ring::default_provider()
    }
}

const ALL_VERSIONS: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];

/// [`is_key_of`] does not read a file above this size, because it cannot be a key.
const KEY_BYTES_MAX: u64 = 64 * 1024;

/// Where the credentials of a process are. All files are PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificates of the CAs that this process trusts.
    pub ca: PathBuf,
    /// This process's certificate and private key. A client may have none.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// The certificates and the key, as they were when the files were read. Clones share their memory.
#[derive(Clone)]
pub struct Credentials {
    shared: Arc<Shared>,
}

struct Shared {
    ca_file: PathBuf,
    authorities: Vec<CertificateDer<'static>>,
    /// The own certificate, then the intermediate CAs.
    certificates: Vec<CertificateDer<'static>>,
    own: Option<Own>,
    trust: Arc<Trust>,
    accepted: Arc<AcceptVerifier>,
    /// The configuration for dials. Each dial adds a verifier for the node that it expects.
    client: ClientConfig,
    server: Arc<ServerConfig>,
    /// Also takes TLS 1.2.
    server_of_old: Arc<ServerConfig>,
}

/// What the own certificate says.
struct Own {
    name: Name,
    /// The dates of the certificate and of its CAs.
    chain: Vec<Validity>,
}

/// Why credentials cannot be used. The sentence names the file.
#[derive(Debug)]
pub enum LoadError {
    /// A file cannot be read.
    Unreadable {
        /// The file.
        file: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file does not contain what it should, or does not fit the others.
    Unfit {
        /// The file.
        file: PathBuf,
        /// The reason, which follows the name of the file.
        reason: String,
    },
}

impl Credentials {
    /// Reads and checks all files. Dates are not checked: [`Credentials::expires`] reports them.
    pub fn load(files: &Files) -> Result<Credentials, LoadError> {
        let provider = Arc::new(provider());
        let authorities = read_authorities(&files.ca)?;
        let trust = Arc::new(trusted(&authorities, &files.ca, &provider)?);
        let (own, key) = match &files.own {
            Some((certificate, key)) => {
                let key = read_key(certificate, key, &authorities, &provider)?;
                let own = read_own(certificate, &key.cert, &trust, &authorities, &files.ca)?;
                (Some(own), Some(key))
            }
            None => (None, None),
        };

        let certificates = key.as_ref().map(|key| key.cert.clone()).unwrap_or_default();
        let resolver = Arc::new(Resolver(key.map(Arc::new)));
        let cluster = own.as_ref().map_or_else(String::new, |own| own.name.cluster.clone());
        let any = Expected::AnyNode { cluster: String::new() };
        let accepted = Arc::new(AcceptVerifier { trust: trust.clone(), subjects: trust.roots.subjects(), cluster });
        Ok(Credentials {
            shared: Arc::new(Shared {
                ca_file: files.ca.clone(),
                client: client_config(&provider, &trust, any, &resolver),
                server: Arc::new(server_config(&provider, &accepted, &resolver, &[&version::TLS13])),
                server_of_old: Arc::new(server_config(&provider, &accepted, &resolver, ALL_VERSIONS)),
                accepted,
                authorities,
                certificates,
                own,
                trust,
            }),
        })
    }

    /// The name in the own certificate.
    pub fn name(&self) -> Option<&Name> {
        self.shared.own.as_ref().map(|own| &own.name)
    }

    /// The own certificate and the intermediate CAs after it, in DER. Empty without a certificate.
    pub fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.shared.certificates.iter().map(AsRef::as_ref)
    }

    /// The certificates of the trusted CAs, in DER.
    pub fn authorities(&self) -> impl Iterator<Item = &[u8]> {
        self.shared.authorities.iter().map(AsRef::as_ref)
    }

    /// The dates of the own certificate and of the CAs that signed it. Empty without a certificate.
    pub fn chain(&self) -> &[Validity] {
        self.shared.own.as_ref().map_or(&[], |own| &own.chain)
    }

    /// From when all certificates of the own chain are valid.
    pub fn valid_from(&self) -> Option<SystemTime> {
        self.chain().iter().map(|validity| validity.from).max()
    }

    /// When the first certificate of the own chain expires.
    pub fn expires(&self) -> Option<SystemTime> {
        self.chain().iter().map(|validity| validity.until).min()
    }

    /// The file with the CAs, for messages.
    pub(super) fn ca_file(&self) -> &Path {
        &self.shared.ca_file
    }

    /// Checks the certificate of the other side. `expected` is the identity that a dialled node must have, or `None`
    /// for an accepted connection.
    pub(super) fn check(
        &self,
        expected: Option<&Expected>,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let shared = &self.shared;
        match expected {
            None => shared.accepted.check(certificate, intermediates, now),
            Some(expected) => {
                let trust = shared.trust.clone();
                let expected = expected.clone();
                DialVerifier { trust, expected }.check(certificate, intermediates, now)
            }
        }
    }

    pub(super) fn to_dial(&self, expected: Expected) -> Arc<ClientConfig> {
        let mut config = self.shared.client.clone();
        let trust = self.shared.trust.clone();
        config
            .dangerous() // only a custom verifier can check the URI in a certificate
            .set_certificate_verifier(Arc::new(DialVerifier { trust, expected }));
        Arc::new(config)
    }

    /// `is_old_welcome`: TLS 1.2 will do.
    pub(super) fn to_accept(&self, is_old_welcome: bool) -> Arc<ServerConfig> {
        if is_old_welcome {
            self.shared.server_of_old.clone()
        } else {
            self.shared.server.clone()
        }
    }
}

/// Whether a file holds the key to one of these certificates. False if either cannot be read.
pub fn is_key_of(file: &Path, certificates: &Path) -> bool {
    if !fs::metadata(file).is_ok_and(|found| found.is_file() && found.len() <= KEY_BYTES_MAX) {
        return false;
    }
    let found = Pem::read(file).and_then(|pem| pem.key()).ok();
    let found = found.and_then(|key| provider().key_provider.load_private_key(key).ok());
    let certificates = Pem::read(certificates).and_then(|pem| pem.certificates());
    let (Some(key), Ok(certificates)) = (found, certificates) else {
        return false;
    };
    let is_its = |certificate| CertifiedKey::new(vec![certificate], key.clone()).keys_match().is_ok();
    certificates.into_iter().any(is_its)
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    trust: &Arc<Trust>,
    expected: Expected,
    resolver: &Arc<Resolver>,
) -> ClientConfig {
    let verifier = DialVerifier { trust: trust.clone(), expected };
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&version::TLS13])
        .expect("the provider has ciphers of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(resolver.clone());
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    verifier: &Arc<AcceptVerifier>,
    resolver: &Arc<Resolver>,
    versions: &[&'static SupportedProtocolVersion],
) -> ServerConfig {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .expect("the provider has ciphers of all versions")
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(resolver.clone());
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config
}

pub(super) fn unfit(file: &Path, reason: impl Into<String>) -> LoadError {
    LoadError::Unfit { file: file.into(), reason: reason.into() }
}

/// Reads the CA file, and refuses two likely mistakes: a file with a key, and the certificate of a node or user.
fn read_authorities(file: &Path) -> Result<Vec<CertificateDer<'static>>, LoadError> {
    let pem = Pem::read(file)?;
    let authorities = pem.certificates()?;
    if pem.key().is_ok() {
        let reason = "also holds a key: whoever reads the key of a CA can become any node and any user, so keep it \
                      elsewhere, and give this process the certificate alone";
        return Err(unfit(file, reason));
    }

    let names = authorities.iter().filter_map(|found| EndEntityCert::try_from(found).ok());
    if let Some(name) = names.filter_map(|found| name_in(&found).ok()).next() {
        return Err(unfit(
            file,
            format!("is the certificate of {}, but the CA certificate is needed here: ca.crt", name.who),
        ));
    }
    Ok(authorities)
}

fn trusted(authorities: &[CertificateDer<'_>], file: &Path, provider: &CryptoProvider) -> Result<Trust, LoadError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        let added = roots.add(authority.clone());
        added.map_err(|_| unfit(file, "holds a certificate that is not valid X.509"))?;
    }
    Ok(Trust { roots, algorithms: provider.signature_verification_algorithms })
}

/// Reads this process's certificate chain and its private key, and checks that they belong together.
fn read_key(
    certificate: &Path,
    key: &Path,
    authorities: &[CertificateDer<'static>],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, LoadError> {
    let chain = Pem::read(certificate)?.certificates()?;
    let found = provider.key_provider.load_private_key(Pem::read(key)?.key()?);
    let unsupported = "holds a key that is damaged or not supported: use ECDSA P-256 or P-384, Ed25519, or RSA with \
                       2048 to 4096 bits";
    let found = found.map_err(|_| unfit(key, unsupported))?;

    let fits = |chain| CertifiedKey::new(chain, found.clone()).keys_match();
    match fits(chain.clone()) {
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(CertifiedKey::new(chain, found)),
        Err(rustls::Error::InconsistentKeys(_)) if authorities.iter().any(|ca| fits(vec![ca.clone()]).is_ok()) => {
            let reason = "is the key of the CA: only the machine that makes certificates needs it, and a process needs \
                          the key of its own certificate";
            Err(unfit(key, reason))
        }
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(unfit(key, format!("does not match the certificate in {}", certificate.display())))
        }
        Err(_) => {
            let error = EndEntityCert::try_from(&chain[0]).err();
            Err(unfit(certificate, defect(&error.unwrap_or(webpki::Error::BadDer))))
        }
    }
}

/// Reads the name and dates of this process's certificate. The CAs that it trusts must accept the certificate, because
/// the other side will check it against the same CAs.
fn read_own(
    file: &Path,
    chain: &[CertificateDer<'_>],
    trust: &Trust,
    authorities: &[CertificateDer<'_>],
    ca: &Path,
) -> Result<Own, LoadError> {
    let (own, intermediates) = chain.split_first().ok_or_else(|| unfit(file, "holds no certificate"))?;
    let certificate = EndEntityCert::try_from(own).map_err(|error| unfit(file, defect(&error)))?;
    let name = name_in(&certificate).map_err(|cause| unfit(file, cause.to_string()))?;

    let check = |usage| {
        let checked = trust.check(&certificate, intermediates, UnixTime::now(), usage, false);
        checked.map_err(|error| match error {
            webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
                unfit(file, format!("was not signed by any CA in {}", ca.display()))
            }
            other => unfit(file, defect(&other)),
        })
    };

    if matches!(name.who, Who::Node(_)) {
        check(KeyUsage::server_auth())?;
    }
    let chain = Validity::of_chain(&check(KeyUsage::client_auth())?, authorities);
    Ok(Own { name, chain })
}

/// Shows the own certificate on every connection, whatever the other side asks for.
#[derive(Debug)]
struct Resolver(Option<Arc<CertifiedKey>>);

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }

    fn has_certs(&self) -> bool {
        self.0.is_some()
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }
}

impl Debug for Credentials {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let own = self.shared.own.as_ref();
        f.debug_struct("Credentials")
            .field("name", &own.map(|own| own.name.to_string()))
            .field("expires", &self.expires().map(date))
            .field("ca", &self.shared.ca_file)
            .finish()
    }
}

impl Display for LoadError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Unreadable { file, source } => write!(f, "cannot read {}: {source}", file.display()),
            LoadError::Unfit { file, reason } => write!(f, "{} {reason}", file.display()),
        }
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            LoadError::Unreadable { source, .. } => Some(source),
            LoadError::Unfit { .. } => None,
        }
    }
}
