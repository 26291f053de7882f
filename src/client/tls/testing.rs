//! Certificates for tests.

#![allow(missing_docs, clippy::unwrap_used, clippy::new_without_default, reason = "test support")]

use crate::tls::{Credentials, Files};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, SanType,
};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A CA with a directory for its files. All root CAs have the same common name.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    pub directory: TempDir,
}

impl Authority {
    pub fn new() -> Authority {
        Authority::until(4000)
    }

    /// A root CA that expires when this year begins.
    pub fn until(year: i32) -> Authority {
        let issuer = CertifiedIssuer::self_signed(ca_params("test CA", year), KeyPair::generate().unwrap());
        Authority::of(issuer.unwrap())
    }

    /// Like [`Authority::issue`], through an intermediate CA that expires when this year begins.
    pub fn issue_chain(&self, name: &str, uri: &str, year: i32) -> Files {
        let key = KeyPair::generate().unwrap();
        let issuer = CertifiedIssuer::signed_by(ca_params("intermediate CA", year), key, &self.issuer);
        let intermediate = Authority::of(issuer.unwrap());
        let (leaf, key) = intermediate.issue(name, &[uri], |_| {}).own.unwrap();
        let files = [format!("{name}.crt"), format!("{name}.key")].map(|file| self.path(&file));
        fs::write(&files[0], fs::read_to_string(leaf).unwrap() + &intermediate.issuer.pem()).unwrap();
        fs::copy(key, &files[1]).unwrap();
        self.files(&files[0], &files[1])
    }

    fn of(issuer: CertifiedIssuer<'static, KeyPair>) -> Authority {
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("ca.crt"), issuer.pem()).unwrap();
        fs::write(directory.path().join("ca.key"), issuer.key().serialize_pem()).unwrap();
        Authority { issuer, directory }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a certificate for these URIs and its key, as `NAME.crt` and `NAME.key`.
    pub fn issue(&self, name: &str, uris: &[&str], change: impl FnOnce(&mut CertificateParams)) -> Files {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        let uris = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        params.subject_alt_names = uris.collect();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let files = [format!("{name}.crt"), format!("{name}.key")].map(|file| self.path(&file));
        fs::write(&files[0], certificate.pem()).unwrap();
        fs::write(&files[1], key.serialize_pem()).unwrap();
        self.files(&files[0], &files[1])
    }

    pub fn files(&self, certificate: &Path, key: &Path) -> Files {
        Files { ca: self.path("ca.crt"), own: Some((certificate.into(), key.into())) }
    }

    /// Credentials for one URI.
    pub fn credentials(&self, uri: &str) -> Credentials {
        let file = uri.replace(['/', ':'], "_");
        Credentials::load(&self.issue(&file, &[uri], |_| {})).unwrap()
    }
}

fn ca_params(name: &str, year: i32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    params
}
