//! Why TLS failed. The side that refuses knows the exact reason; the other side only gets an alert, and this module says
//! what it means.

use super::verify::Unfit;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};
use std::fmt::{self, Display, Formatter};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Why TLS failed, in one sentence. [`Session`](super::Session) returns it within an [`io::Error`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This side does not accept the certificate of the other side.
    Refused(String),
    /// The other side does not accept this one, or ended TLS for another reason.
    RefusedByPeer(String),
    /// The other side speaks no TLS.
    NoTls,
    /// The other side breaks the rules of TLS.
    Protocol(String),
}

impl Failure {
    /// The failure in an error of a [`Session`](super::Session). `None`: the socket failed.
    pub fn of(error: &io::Error) -> Option<&Failure> {
        error.get_ref()?.downcast_ref()
    }

    /// The sentence for an error of `rustls`. `ca`: the file with the CAs of this side.
    pub(super) fn new(error: &Error, ca: &Path, is_handshaking: bool) -> Failure {
        match error {
            Error::InvalidCertificate(error) => Failure::Refused(format!("its certificate {}", flaw(error, ca))),
            Error::AlertReceived(alert) => Failure::RefusedByPeer(meaning(*alert)),
            Error::InvalidMessage(_) if is_handshaking => Failure::NoTls,
            Error::PeerIncompatible(why) => Failure::Protocol(format!("the other side {}", incompatibility(why))),
            other => Failure::Protocol(other.to_string()),
        }
    }
}

/// What is wrong with a certificate. The text follows "its certificate".
fn flaw(error: &CertificateError, ca: &Path) -> String {
    match error {
        CertificateError::UnknownIssuer => format!("was not signed by any CA in {}", ca.display()),
        CertificateError::ExpiredContext { not_after, .. } => {
            format!(
                "or that of an intermediate CA expired at {}, or the clock of this machine is wrong",
                date(time(*not_after))
            )
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is valid from {}, or the clock of this machine is wrong", date(time(*not_before)))
        }
        CertificateError::Other(OtherError(cause)) if cause.is::<Unfit>() => cause.to_string(),
        CertificateError::BadSignature => "does not belong to the key with which it signed the handshake".into(),
        _ => "has a key that is damaged or not supported: see docs/security.md".into(),
    }
}

/// Why `webpki` refuses a certificate. The text follows "its certificate", or the name of its file.
pub(super) fn defect(error: &webpki::Error) -> String {
    use webpki::Error as E;
    let words = match error {
        E::CertExpired { not_after, .. } => {
            return format!("has a certificate in its chain that expired at {}", date(time(*not_after)));
        }
        E::CertNotValidYet { not_before, .. } => {
            return format!("has a certificate in its chain that is valid from {}", date(time(*not_before)));
        }
        E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => {
            "lacks an extended key usage: a node needs serverAuth and clientAuth, a user needs clientAuth, and \
             intermediate CAs must allow them"
        }
        E::UnsupportedSignatureAlgorithmContext(_) | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "is signed with an unsupported algorithm: use ECDSA P-256 or P-384 with SHA-256 or SHA-384, Ed25519, or RSA \
             with SHA-256, SHA-384 or SHA-512"
        }
        E::CaUsedAsEndEntity => "is the certificate of a CA (basicConstraints has CA:TRUE), not of a node or a user",
        E::EndEntityUsedAsCa => "was signed by a certificate that is not a CA (basicConstraints lacks CA:TRUE)",
        E::UnsupportedCertVersion => {
            "is not X.509 version 3: it needs extensions, at least a subjectAltName with the URI synod://…"
        }
        E::UnsupportedCriticalExtension => "has a critical extension that is not supported",
        E::NameConstraintViolation => "has a name that the name constraints of its CA do not permit",
        E::UnsupportedNameType | E::MalformedNameConstraint | E::InvalidNetworkMaskConstraint => {
            "was signed by a CA whose name constraints are malformed or not supported"
        }
        E::PathLenConstraintViolated => "has more intermediate CAs than the path length of a CA permits",
        E::MaximumPathDepthExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumSignatureChecksExceeded
        | E::MaximumNameConstraintComparisonsExceeded => "has a chain that is too long to check",
        E::InvalidCertValidity | E::BadDerTime => "has dates that are malformed, or ends before it begins",
        _ => "is damaged: it is not valid X.509",
    };
    words.into()
}

/// The text follows "the other side".
fn incompatibility(why: &PeerIncompatible) -> &'static str {
    match why {
        PeerIncompatible::NoCipherSuitesInCommon => "offers no cipher suite that this side supports",
        PeerIncompatible::NoKxGroupsInCommon => "offers no key exchange that this side supports: X25519 or P-256",
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "supports no signature algorithm that fits the key of this side"
        }
        _ => "speaks no TLS 1.3",
    }
}

/// What an alert of the other side means here.
fn meaning(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateExpired => "has expired, or a clock is wrong",
        AlertDescription::UnknownCA => "was signed by a CA that its --tls-ca does not contain",
        AlertDescription::CertificateUnknown => "belongs to another cluster, or not to the expected node or user",
        AlertDescription::BadCertificate | AlertDescription::UnsupportedCertificate => "cannot be used here",
        AlertDescription::ProtocolVersion => return "the other side speaks no TLS 1.3".into(),
        other => return format!("the other side ended TLS with the alert {other:?}"),
    };
    format!("the other side refuses this one: the certificate of this side {why}")
}

/// A time of a certificate.
pub(super) fn time(time: UnixTime) -> SystemTime {
    let since = Duration::from_secs(time.as_secs());
    UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
}

/// A date in UTC, for messages.
pub fn date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

impl Display for Failure {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused(reason) | Failure::RefusedByPeer(reason) | Failure::Protocol(reason) => {
                f.write_str(reason)
            }
            Failure::NoTls => f.write_str("the other side speaks no TLS"),
        }
    }
}

impl std::error::Error for Failure {}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, failure)
    }
}
