//! The dates of the certificates in a chain. A chain is valid only while all of its certificates are.

use super::failure::time;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::fmt::{self, Display, Formatter};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

/// When one certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Which certificate of its chain it is.
    pub position: ChainPosition,
    /// The first second in which it is valid.
    pub from: SystemTime,
    /// The last one.
    pub until: SystemTime,
}

/// The position of a certificate in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainPosition {
    /// The certificate of the node or user.
    Leaf,
    /// A CA that follows the leaf in its file.
    Intermediate,
    /// A CA in `--tls-ca`. Synod ignores its dates, but clients that use OpenSSL, Go or Java may not.
    Root,
}

impl Validity {
    /// Reads the dates of a certificate. `None`: it cannot be parsed.
    pub(super) fn of(certificate: &CertificateDer<'_>, position: ChainPosition) -> Option<Validity> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;

        // `webpki` reveals dates only in the errors of a check, and checks them first. So a check at the end of time
        // yields the last valid date, and one at time zero yields the first.
        let error_at = |seconds| {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let checked = certificate.verify_for_usage(&[], &[], &[], at, KeyUsage::client_auth(), None, None);
            checked.err()
        };

        let Some(webpki::Error::CertExpired { not_after, .. }) = error_at(u64::MAX) else {
            return None;
        };
        let from = match error_at(0) {
            Some(webpki::Error::CertNotValidYet { not_before, .. }) => time(not_before),
            _ => UNIX_EPOCH,
        };
        let until = time(not_after);
        Some(Validity { position, from, until })
    }

    /// The dates of a verified chain, beginning with the leaf. `authorities`: the certificates of the trusted CAs.
    pub(super) fn of_chain(path: &VerifiedPath<'_>, authorities: &[CertificateDer<'_>]) -> Vec<Validity> {
        let leaf = Validity::of(&path.end_entity().der(), ChainPosition::Leaf);
        let intermediates = path.intermediate_certificates();
        let intermediates = intermediates.filter_map(|found| Validity::of(&found.der(), ChainPosition::Intermediate));
        // A CA that was renewed with the same key may be there twice.
        let roots = authorities
            .iter()
            .filter(|found| webpki::anchor_from_trusted_cert(found).is_ok_and(|anchor| anchor == *path.anchor()))
            .filter_map(|found| Validity::of(found, ChainPosition::Root));
        let root = roots.max_by_key(|root| root.until);
        leaf.into_iter().chain(intermediates).chain(root).collect()
    }
}

/// The subject of a sentence about the certificate.
impl Display for ChainPosition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ChainPosition::Leaf => "the certificate",
            ChainPosition::Intermediate => "the certificate of the intermediate CA",
            ChainPosition::Root => "the certificate of the CA",
        })
    }
}
