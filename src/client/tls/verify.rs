//! Whether the certificate of the other side is accepted: signed by a known CA, in date, and with the right name.
//!
//! Dates of nodes are not enforced between nodes: an expired certificate or a wrong clock must never stop a cluster.
//! Users need a valid date, and so does a node that a user dials.

use super::failure::defect;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use std::fmt::{self, Debug, Display, Formatter};
use std::sync::Arc;
use synod_paxos::ids::NodeId;
use synod_proto::name::{Name, Who};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

/// Most dates at which a chain is checked if dates are not enforced: one for each of its certificates.
const DATES_TRIED_MAX: usize = 8;

/// Who must answer a dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// One node. Its dates are not enforced.
    Node {
        /// The name of the node's cluster. Empty: any.
        cluster: String,
        /// The node's id.
        node: NodeId,
    },
    /// Any node, in date.
    AnyNode {
        /// The name of the node's cluster. Empty: any.
        cluster: String,
    },
}

/// The CAs that this process trusts.
pub(super) struct Trust {
    pub(super) roots: RootCertStore,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// A certificate whose signature is fine, but whose name is not accepted. The text follows "its certificate".
#[derive(Debug)]
pub(super) struct Unfit(pub(super) String);

/// Checks the node that answers a dial.
#[derive(Debug)]
pub(super) struct DialVerifier {
    pub(super) trust: Arc<Trust>,
    pub(super) expected: Expected,
}

/// Checks who connects. A certificate is optional here: who needs one is decided when HELLO arrives.
#[derive(Debug)]
pub(super) struct AcceptVerifier {
    pub(super) trust: Arc<Trust>,
    pub(super) subjects: Vec<DistinguishedName>,
    pub(super) cluster: String,
}

/// The only name in a certificate.
pub(super) fn name_in(certificate: &EndEntityCert<'_>) -> Result<Name, Unfit> {
    let mut uris = certificate.valid_uri_names();
    match (uris.next(), uris.next()) {
        (Some(uri), None) => uri.parse().map_err(|error| Unfit(format!("is for {uri:?}, and {error}"))),
        (None, _) => Err(Unfit("names no node and no user: it has no URI synod://…".into())),
        (Some(_), Some(_)) => Err(Unfit("has several URIs, but only one is allowed".into())),
    }
}

impl Trust {
    /// Checks signatures and dates of a certificate, and returns its chain.
    pub(super) fn check<'p>(
        &'p self,
        certificate: &'p EndEntityCert<'p>,
        intermediates: &'p [CertificateDer<'p>],
        now: UnixTime,
        usage: KeyUsage,
        enforces_dates: bool,
    ) -> Result<VerifiedPath<'p>, webpki::Error> {
        let algorithms = self.algorithms.all;
        let roots = &self.roots.roots;
        let mut at = now;
        let mut tried = 1;
        loop {
            let checked = certificate.verify_for_usage(algorithms, roots, intermediates, at, usage, None, None);

            // `webpki` cannot skip the dates. If they are not enforced, repeat the check at the date that the error
            // names, when that certificate is valid, so that everything else is still checked.
            let may_try_another_date = !enforces_dates && tried < DATES_TRIED_MAX;
            at = match checked {
                Ok(path) => return Ok(path),
                Err(webpki::Error::CertExpired { not_after, .. }) if may_try_another_date => not_after,
                Err(webpki::Error::CertNotValidYet { not_before, .. }) if may_try_another_date => not_before,
                Err(error) => return Err(error),
            };
            tried += 1;
        }
    }
}

impl DialVerifier {
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = EndEntityCert::try_from(certificate).map_err(refusal)?;
        let name = name_in(&certificate);
        // A wrong name comes first: it explains best what else is wrong, such as the usage of a user's certificate.
        if let Ok(name) = &name {
            self.check_name(name)?;
        }
        let enforces_dates = matches!(self.expected, Expected::AnyNode { .. });
        let usage = KeyUsage::server_auth();
        let checked = self.trust.check(&certificate, intermediates, now, usage, enforces_dates);
        checked.map_err(refusal)?;
        Ok(name.map(drop)?)
    }

    fn check_name(&self, name: &Name) -> Result<(), Unfit> {
        let (Expected::Node { cluster, .. } | Expected::AnyNode { cluster }) = &self.expected;
        check_cluster(name, cluster)?;
        match (&name.who, &self.expected) {
            (Who::User(_), _) => Err(Unfit(format!("is for {}, not for a node", name.who))),
            (Who::Node(node), Expected::Node { node: dialled, .. }) if node != dialled => {
                Err(Unfit(format!("is for {}, not for node {}", name.who, dialled.0)))
            }
            (Who::Node(_), _) => Ok(()),
        }
    }
}

impl AcceptVerifier {
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = EndEntityCert::try_from(certificate).map_err(refusal)?;
        let name = name_in(&certificate);
        let is_node = matches!(&name, Ok(name) if matches!(name.who, Who::Node(_)));
        let usage = KeyUsage::client_auth();
        let checked = self.trust.check(&certificate, intermediates, now, usage, !is_node);
        checked.map_err(refusal)?;
        Ok(check_cluster(&name?, &self.cluster)?)
    }
}

impl ServerCertVerifier for DialVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for AcceptVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Browsers offer only certificates of these CAs, and ask nobody if there are none.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

fn check_cluster(name: &Name, expected: &str) -> Result<(), Unfit> {
    if expected.is_empty() || name.cluster == expected {
        return Ok(());
    }
    Err(Unfit(format!("is for cluster {:?}, and this side belongs to {expected:?}", name.cluster)))
}

/// The error whose alert tells the other side most.
fn refusal(error: webpki::Error) -> Error {
    let error = match error {
        webpki::Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        // Another CA may have the same name.
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => CertificateError::UnknownIssuer,
        other => return Unfit(defect(&other)).into(),
    };
    Error::InvalidCertificate(error)
}

impl From<Unfit> for Error {
    fn from(unfit: Unfit) -> Error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(unfit))))
    }
}

impl Display for Unfit {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unfit {}

impl Debug for Trust {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").field("roots", &self.roots.len()).finish()
    }
}
