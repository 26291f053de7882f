//! Reads certificates and keys from PEM files, and explains a file that holds something else.
//!
//! Not here: whether they fit together (`credentials`).

use super::credentials::{LoadError, unfit};
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Largest file. The bundle of all public CAs has about 200 KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The text of a PEM file.
pub(super) struct Pem<'a> {
    file: &'a Path,
    text: String,
}

impl<'a> Pem<'a> {
    pub(super) fn read(file: &'a Path) -> Result<Pem<'a>, LoadError> {
        let read = File::open(file).and_then(|opened| io::read_to_string(opened.take(FILE_BYTES_MAX + 1)));
        match read {
            Ok(text) if text.len() as u64 > FILE_BYTES_MAX => Err(unfit(file, "is larger than 16 MiB")),
            // A byte order mark would hide the certificate after it, also in the middle of concatenated files.
            Ok(text) => Ok(Pem { file, text: text.replace('\u{feff}', "") }),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(unfit(
                file,
                "is not text in UTF-8: save it as such, or convert it to PEM, for example with openssl",
            )),
            Err(source) => Err(LoadError::Unreadable { file: file.into(), source }),
        }
    }

    /// The certificates in the file, at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, LoadError> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        let reason = match found {
            Ok(found) if !found.is_empty() => return Ok(found),
            Ok(_) if self.key().is_ok() => "holds a key, but a certificate is needed here",
            Ok(_) => "holds no certificate in PEM (-----BEGIN CERTIFICATE-----)",
            Err(error) => damage(&error),
        };
        Err(unfit(self.file, reason))
    }

    /// The first key in the file.
    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, LoadError> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| {
            let reason = match error {
                _ if self.text.contains("ENCRYPTED") => "is protected by a passphrase; Synod needs an unencrypted key",
                Error::NoItemsFound => "holds no key in PEM (-----BEGIN PRIVATE KEY-----)",
                error => damage(&error),
            };
            unfit(self.file, reason)
        })
    }
}

/// The text follows the name of the file.
fn damage(error: &Error) -> &'static str {
    match error {
        Error::MissingSectionEnd { .. } => "is incomplete: a -----BEGIN line has no -----END line",
        Error::IllegalSectionStart { .. } => "is damaged: a -----BEGIN line is malformed, or its line break is missing",
        _ => "is damaged: the text between -----BEGIN and -----END is not valid base64",
    }
}
