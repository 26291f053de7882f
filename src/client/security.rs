//! How a client protects its connections, and as which user it connects.

#[cfg(feature = "tls")]
use super::tls_files::TlsFiles;
#[cfg(feature = "tls")]
use crate::tls::{Expected, Files, LoadError, Session};
#[cfg(feature = "tls")]
use std::{path::PathBuf, sync::Arc};
#[cfg(feature = "tls")]
use synod_proto::name::Who;
use synod_proto::wire::{Frame, Secret};

/// How a client protects its connections. The default is plain text.
///
/// Clones share their files. Changed ones are read again before the next dial, so a program that runs for long can go on
/// after its certificate or the CA was replaced.
#[derive(Clone, Debug, Default)]
pub struct Security {
    #[cfg(feature = "tls")]
    tls: Option<Arc<TlsFiles>>,
    /// Never sent without TLS.
    secret: Option<Secret>,
}

impl Security {
    /// Whether connections are encrypted, and only nodes of the cluster can answer them.
    pub fn is_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// The same, for the user with this secret. The client sends it to nodes of the cluster, and only over TLS.
    #[must_use]
    pub fn with_secret(mut self, secret: Secret) -> Security {
        self.secret = Some(secret);
        self
    }

    /// The secret to send on a connection with this protection.
    pub(super) fn secret(&self) -> Option<&Secret> {
        self.secret.as_ref().filter(|_| self.is_tls())
    }

    /// Adds the secret to a HELLO.
    pub(super) fn identify(&self, frame: Frame) -> Frame {
        match (self.secret(), frame) {
            (Some(secret), Frame::Hello(hello)) => Frame::Hello(hello.with_secret(Some(secret.clone()))),
            (_, frame) => frame,
        }
    }
}

#[cfg(feature = "tls")]
impl Security {
    /// TLS with the nodes whose certificates one of the CAs in the file `ca` has signed.
    ///
    /// `own`: the files with the certificate and the key of a user, which nodes may ask for. All files are PEM.
    ///
    /// # Errors
    /// A file cannot be read, or does not fit the others.
    pub fn tls(ca: impl Into<PathBuf>, own: Option<(PathBuf, PathBuf)>) -> Result<Security, LoadError> {
        let files = TlsFiles::load(Files { ca: ca.into(), own })?;
        Ok(Security {
            tls: Some(Arc::new(files)),
            secret: None,
        })
    }

    /// Whom the own certificate names. `None`: there is none.
    pub fn holder(&self) -> Option<Who> {
        let credentials = self.tls.as_ref()?.credentials();
        credentials.name().map(|name| name.who.clone())
    }

    /// The TLS of a connection that begins. `cluster`: the name of the cluster; if it is empty, the one in the own
    /// certificate. `None`: plain text.
    pub(super) fn session(&self, cluster: &str) -> Option<Box<Session>> {
        let credentials = self.tls.as_ref()?.credentials();
        let own = credentials.name().map(|name| name.cluster.as_str());
        let cluster = match cluster {
            "" => own.unwrap_or_default(),
            cluster => cluster,
        };
        let expected = Expected::AnyNode {
            cluster: cluster.into(),
        };
        Some(Box::new(Session::dial(&credentials, expected)))
    }
}
