//! Certificates in memory: a certificate authority (CA), and what it signs.

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, SystemTime};
use synod_paxos::NodeId;
use synod_proto::name::{Name, Who};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Certificates begin in the past, because the clocks of other machines may be slow.
const BEGIN_AGO: Duration = DAY;
/// Lifetime of the certificates of nodes and users.
const LIFETIME: Duration = Duration::from_secs(800 * DAY.as_secs());
/// Lifetime of a CA. Replacing one takes three rounds at all machines.
const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * DAY.as_secs());

/// A certificate and its key, in PEM.
#[derive(Clone)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

/// The CA of a cluster, with its key.
#[derive(Debug)]
pub struct Authority {
    cluster: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes a CA.
    pub fn create(cluster: &str, now: SystemTime) -> Result<(Authority, Pair), Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut parameters = parameters(&name_of(cluster, &key), now, CA_LIFETIME);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pair = Pair { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() };
        let authority = Authority { cluster: cluster.into(), issuer: Issuer::new(parameters, key) };
        Ok((authority, pair))
    }

    /// The CA of a cluster that [`Authority::create`] made, from its key.
    ///
    /// # Errors
    /// The text is no key.
    pub(crate) fn from_key(cluster: &str, key: &str) -> Result<Authority, Error> {
        let key = KeyPair::from_pem(key)?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = common_name(&name_of(cluster, &key));
        Ok(Authority { cluster: cluster.into(), issuer: Issuer::new(parameters, key) })
    }

    /// The common name of the CA, which its certificate and all certificates that it has signed contain.
    pub fn name(&self) -> String {
        name_of(&self.cluster, self.issuer.key())
    }

    /// Makes the certificate of a node. It speaks for the node at any address, and for `hosts` to programs that check
    /// host names.
    ///
    /// # Errors
    /// A host is not ASCII.
    pub fn node(&self, node: NodeId, hosts: &[&str], now: SystemTime) -> Result<Pair, Error> {
        let mut names = vec![
            SanType::DnsName("localhost".try_into()?),
            SanType::IpAddress(Ipv4Addr::LOCALHOST.into()),
            SanType::IpAddress(Ipv6Addr::LOCALHOST.into()),
        ];
        for &host in hosts.iter().rev() {
            let name = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.try_into()?),
            };
            if !names.contains(&name) {
                names.insert(0, name);
            }
        }

        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(Who::Node(node), names, usages, now)
    }

    /// Makes the certificate of a user.
    pub fn user(&self, user: &str, now: SystemTime) -> Result<Pair, Error> {
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(Who::User(user.into()), Vec::new(), usages, now)
    }

    fn sign(
        &self,
        who: Who,
        hosts: Vec<SanType>,
        usages: Vec<ExtendedKeyUsagePurpose>,
        now: SystemTime,
    ) -> Result<Pair, Error> {
        let common_name = match &who {
            Who::Node(node) => format!("node {}", node.0),
            Who::User(user) => user.clone(),
        };
        let name = Name { cluster: self.cluster.clone(), who };

        let mut parameters = parameters(&common_name, now, LIFETIME);
        parameters.subject_alt_names = vec![SanType::URI(Ia5String::try_from(name.to_string())?)];
        parameters.subject_alt_names.extend(hosts);
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = usages;
        parameters.use_authority_key_identifier_extension = true;

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Pair { certificate: parameters.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

/// The name of a CA. It contains the beginning of the key's digest, so two CAs of a cluster have different names.
fn name_of(cluster: &str, key: &KeyPair) -> String {
    let digest = CertificateParams::default().key_identifier(key);
    let short = hex::encode(&digest[..4]);
    // A common name has at most 64 characters.
    let cluster: String = cluster.chars().take(40).collect();
    format!("Synod CA {short} of {cluster}")
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn parameters(name: &str, now: SystemTime, lifetime: Duration) -> CertificateParams {
    let since_1970 = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let begin = date_time_ymd(1970, 1, 1) + since_1970.saturating_sub(BEGIN_AGO);
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = common_name(name);
    parameters.not_before = begin;
    parameters.not_after = begin + lifetime;
    parameters
}
