//! The flags that make up a client's [`Security`], which all commands share: TLS, and the pinned cluster.

use super::secret;
use clap::Args;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf, absolute};
use std::sync::OnceLock;
use synod_client::tls::Who;
use synod_client::{ClusterId, Security};
use synod_command::console::print_note;
use synod_node::own_id;

/// Flags for encrypted connections, and for the cluster that they must lead to.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct TlsFlags {
    /// Use only the cluster with this id, which `synod status` prints
    #[arg(long, global = true, env = "SYNOD_CLUSTER_ID", value_name = "ID")]
    pub(super) cluster_id: Option<ClusterId>,
    /// The cluster that the parent process has found at the same endpoints.
    #[arg(skip)]
    pub(super) inherited: Option<ClusterId>,
    /// Connect with TLS, trusting the CAs in this file (PEM)
    #[arg(long, global = true, env = "SYNOD_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// User certificate (PEM); requires --tls-ca
    #[arg(long, global = true, env = "SYNOD_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert (PEM)
    #[arg(long, global = true, env = "SYNOD_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Whether the certificate is meant to be a node's.
    #[arg(skip)]
    is_of_node: bool,
    /// The files, once they were read.
    #[arg(skip)]
    security: OnceLock<Security>,
}

impl TlsFlags {
    /// Reads the files. Plain text without the flags.
    ///
    /// # Errors
    /// A flag is missing, or a file cannot be used (`InvalidInput`).
    pub(super) fn security(&self) -> io::Result<&Security> {
        if let Some(security) = self.security.get() {
            return Ok(security);
        }
        let security = self.load().map_err(|words| io::Error::new(io::ErrorKind::InvalidInput, words))?;
        // Some commands have several clients, such as `export` and `backup`.
        let security = security.without_environment().with_shared_cluster();
        let security = self.inherited.into_iter().fold(security, Security::with_inherited_cluster);
        let security = self.cluster_id.into_iter().fold(security, Security::with_cluster_id);
        Ok(self.security.get_or_init(|| security))
    }

    /// The same flags for `--as-voter`, which shows a node's certificate.
    pub(super) fn of_node(&self) -> TlsFlags {
        TlsFlags { is_of_node: true, security: OnceLock::new(), ..self.clone() }
    }

    /// The cluster that the clients with these flags stay with, once there is one.
    pub(super) fn found_cluster(&self) -> Option<ClusterId> {
        self.security.get()?.cluster_id()
    }

    /// Builds the client's security from the TLS flags and the user's secret.
    fn load(&self) -> Result<Security, String> {
        let own = match (&self.tls_cert, &self.tls_key) {
            (Some(certificate), Some(key)) => Some((certificate.clone(), key.clone())),
            (None, None) => None,
            (Some(_), None) => return Err("--tls-cert needs --tls-key, the key of that certificate".into()),
            (None, Some(_)) => return Err("--tls-key needs --tls-cert, the certificate of that key".into()),
        };
        let Some(ca) = &self.tls_ca else {
            if own.is_some() {
                return Err("--tls-cert needs --tls-ca, the CA of the nodes".into());
            }
            return Ok(Security::default());
        };

        let load = |own| Security::tls(ca, own).map_err(|error| error.to_string());
        if self.is_of_node {
            return load(own);
        }

        let is_per_node = own.as_ref().is_some_and(|(certificate, _)| own_id::is_per_node(certificate));
        let mut security = load(if is_per_node { None } else { own })?;

        // In a container, `synod` may inherit the TLS variables of `synodd`. Nodes refuse a client that shows a node's
        // certificate, so such a certificate is left out.
        let node = security.holder().filter(|holder| matches!(holder, Who::Node(_)));
        if let Some(node) = node.map(|node| node.to_string()).or(is_per_node.then(|| "a node".into())) {
            security = load(None)?;
            if !secret::is_in_environment() {
                self.explain(&node);
            }
        }

        secret::add_from_environment(security).map_err(|error| error.to_string())
    }

    /// In a container, the variables of `synodd` are also those of `synod`. Nodes refuse a client with the certificate of
    /// a node, so `synod` does without, and the user learns why.
    fn explain(&self, node: &str) {
        let file = self.tls_cert.as_deref().unwrap_or(Path::new(""));
        print_note(format_args!(
            "{} is the certificate of {node}, which is not a user, so it is not sent: set SYNOD_SECRET, or give --tls-cert and \
             --tls-key of a user",
            file.display()
        ));
    }

    /// The file with the trusted CAs. `None`: connections are not encrypted.
    pub(super) fn ca(&self) -> Option<&Path> {
        self.tls_ca.as_deref()
    }

    /// The given files, by flag and variable.
    pub(super) fn files(&self) -> impl Iterator<Item = (&'static str, &'static str, &Path)> {
        let all = [
            ("--tls-ca", "SYNOD_TLS_CA", &self.tls_ca),
            ("--tls-cert", "SYNOD_TLS_CERT", &self.tls_cert),
            ("--tls-key", "SYNOD_TLS_KEY", &self.tls_key),
        ];
        all.into_iter().filter_map(|(flag, variable, file)| Some((flag, variable, file.as_deref()?)))
    }

    /// The variables that give these files to another program, whatever its directory is.
    pub(super) fn variables(&self) -> impl Iterator<Item = (&'static str, OsString)> {
        self.files().map(|(_, variable, file)| (variable, absolute(file).unwrap_or_else(|_| file.into()).into()))
    }
}

impl From<Security> for TlsFlags {
    /// Flags whose files were read already.
    fn from(security: Security) -> TlsFlags {
        TlsFlags { security: security.into(), ..TlsFlags::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_need_each_other_are_named() {
        let flags = |ca: &str, certificate: &str, key: &str| {
            let file = |name: &str| (!name.is_empty()).then(|| PathBuf::from(name));
            let flags =
                TlsFlags { tls_ca: file(ca), tls_cert: file(certificate), tls_key: file(key), ..TlsFlags::default() };
            flags.security().map(Security::is_tls).map_err(|error| error.to_string())
        };
        assert_eq!(flags("", "", ""), Ok(false));
        for (given, words) in [
            (("", "a", "b"), "--tls-cert needs --tls-ca"),
            (("ca", "a", ""), "--tls-cert needs --tls-key"),
            (("ca", "", "b"), "--tls-key needs --tls-cert"),
            (("no-such-file", "", ""), "no-such-file"),
        ] {
            let error = flags(given.0, given.1, given.2).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
