//! CAs that Synod accepts, but that clients with strict checks refuse, as Python's library does.

use super::Finding;
use crate::Global;
use synod_client::tls::{Credentials, Files};
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Result, BERReader, Tag};

const SUBJECT_KEY_IDENTIFIER: [u64; 4] = [2, 5, 29, 14];
const KEY_USAGE: [u64; 4] = [2, 5, 29, 15];
const BASIC_CONSTRAINTS: [u64; 4] = [2, 5, 29, 19];
/// In the first byte of a key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// An extension of an X.509 certificate.
struct Extension {
    id: ObjectIdentifier,
    is_critical: bool,
    value: Vec<u8>,
}

/// Examines the CAs in `--tls-ca`, one of which has signed the nodes' certificates.
pub(super) fn examine(global: &Global) -> Vec<Finding> {
    let Some(ca) = global.tls.ca() else { return Vec::new() };
    // If the file cannot be used, no connection was made, and that error is reported.
    let Ok(credentials) = Credentials::load(&Files { ca: ca.into(), own: None }) else { return Vec::new() };

    let mut findings = Vec::new();
    for (number, authority) in (1..).zip(credentials.authorities()) {
        let Ok(extensions) = extensions_of(authority) else { continue };
        let missing = missing_from(&extensions);
        if !missing.is_empty() {
            let text = format!(
                "CA {number} in {} lacks {}, so Python refuses the certificates that it has signed",
                ca.display(),
                missing.join(" and ")
            );
            let advice = "issue the CA's certificate again with the same key and name, and with `keyUsage=critical,keyCertSign`, \
                          `basicConstraints=critical,CA:true` and `subjectKeyIdentifier=hash`";
            findings.push(Finding::hint("ca", text, advice));
        }
    }
    findings
}

/// What RFC 5280 requires of a CA with these extensions, and does not find.
fn missing_from(extensions: &[Extension]) -> Vec<&'static str> {
    let find = |id: [u64; 4]| extensions.iter().find(|extension| extension.id.components()[..] == id);
    let may_sign = |usage: &Extension| {
        let bits = yasna::parse_ber(&usage.value, |bits| bits.read_bitvec_bytes());
        bits.is_ok_and(|(bytes, _)| bytes.first().is_some_and(|byte| byte & KEY_CERT_SIGN != 0))
    };

    let mut missing = Vec::new();
    if !find(KEY_USAGE).is_some_and(may_sign) {
        missing.push("the key usage keyCertSign");
    }
    if !find(BASIC_CONSTRAINTS).is_some_and(|constraints| constraints.is_critical) {
        missing.push("critical basic constraints");
    }
    if find(SUBJECT_KEY_IDENTIFIER).is_none() {
        missing.push("a subject key identifier");
    }
    missing
}

/// The extensions of a certificate in DER, which `webpki` does not reveal.
fn extensions_of(certificate: &[u8]) -> ASN1Result<Vec<Extension>> {
    let parts = yasna::parse_der(certificate, |parts| parts.collect_sequence_of(|part| part.read_der()))?;
    let signed = parts.first().map_or(&[][..], Vec::as_slice);
    let fields = yasna::parse_der(signed, |fields| fields.collect_sequence_of(|field| field.read_tagged_der()))?;
    match fields.iter().find(|field| field.tag() == Tag::context(3)) {
        Some(field) => yasna::parse_ber(field.value(), |list| list.collect_sequence_of(read_extension)),
        None => Ok(Vec::new()),
    }
}

fn read_extension(extension: BERReader<'_, '_>) -> ASN1Result<Extension> {
    extension.read_sequence(|fields| {
        let id = fields.next().read_oid()?;
        let is_critical = fields.read_default(false, |critical| critical.read_bool())?;
        Ok(Extension { id, is_critical, value: fields.next().read_bytes()? })
    })
}
