//! Which nodes a client accepts, how it protects its connections, and as which user it connects.

use super::binding::Binding;
use super::cluster_id::ClusterId;
use super::secret_file::SecretFile;
#[cfg(feature = "tls")]
use super::tls_files::TlsFiles;
#[cfg(feature = "tls")]
use crate::tls::{Expected, Files, LoadError, Session};
use std::path::Path;
#[cfg(feature = "tls")]
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::{env, io};
#[cfg(feature = "tls")]
use synod_proto::name::Who;
use synod_proto::wire::{Frame, Secret};

/// How a client protects its connections, and which cluster it accepts. The default is plain text, and the cluster in
/// the variable `SYNOD_CLUSTER_ID`, if that is set.
///
/// Clones share their files. Changed ones are read again before the next dial, so a program that runs for long can go on
/// after its secret, its certificate or the CA was replaced.
#[derive(Clone, Debug, Default)]
pub struct Security {
    #[cfg(feature = "tls")]
    tls: Option<Arc<TlsFiles>>,
    /// Never sent without TLS.
    secret: Option<SecretSource>,
    pin: Option<ClusterId>,
    /// Whether another client has found `pin`, so that the user may not know of it.
    is_inherited: bool,
    /// Whether `SYNOD_CLUSTER_ID` is left to the program.
    ignores_environment: bool,
    /// The cluster of the first answer to any client with a clone of this. `None`: each client finds its own.
    shared: Option<Arc<OnceLock<ClusterId>>>,
}

#[derive(Clone, Debug)]
enum SecretSource {
    Fixed(Secret),
    File(Arc<SecretFile>),
}

impl Security {
    /// Whether connections are encrypted, and only nodes of the cluster can answer them.
    pub fn is_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Signs in as the user with this secret. The client sends it to nodes of the cluster, and only over TLS.
    #[must_use]
    pub fn with_secret(mut self, secret: Secret) -> Security {
        self.secret = Some(SecretSource::Fixed(secret));
        self
    }

    /// As [`Security::with_secret`], with the secret in this file. To rotate the secret, replace the file: the client reads
    /// it again for each connection, and after a node has refused the old secret.
    ///
    /// # Errors
    /// The file cannot be read or has no secret, or its mode lets others read it or its group write it.
    pub fn with_secret_file(mut self, file: impl AsRef<Path>) -> io::Result<Security> {
        self.secret = Some(SecretSource::File(Arc::new(SecretFile::load(file.as_ref())?)));
        Ok(self)
    }

    /// The same, but only nodes of this cluster get requests. Operations fail with [`Cause::Protocol`](crate::Cause) if all
    /// endpoints belong to others. A restored cluster has a new id.
    ///
    /// ```no_run
    /// # use synod_client::{Options, Security, blocking::Client};
    /// # fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let pinned = Security::default().with_cluster_id("e49ccd9964e8af71".parse()?);
    /// let client = Client::connect_with(&["db:7001"], Options::random()?, pinned)?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_cluster_id(mut self, cluster: ClusterId) -> Security {
        self.pin = Some(cluster);
        self.is_inherited = false;
        self
    }

    /// As [`Security::with_cluster_id`], for a cluster that a parent process has found. Errors do not speak of a pin.
    #[must_use]
    pub fn with_inherited_cluster(mut self, cluster: ClusterId) -> Security {
        self.pin = Some(cluster);
        self.is_inherited = true;
        self
    }

    /// Ignores `SYNOD_CLUSTER_ID`, for a program that reads it itself or uses another cluster on purpose.
    #[must_use]
    pub fn without_environment(mut self) -> Security {
        self.ignores_environment = true;
        self
    }

    /// Pins the cluster in `SYNOD_CLUSTER_ID`, unless the program has chosen one.
    pub(super) fn with_environment(self) -> io::Result<Security> {
        if self.ignores_environment || self.pin.is_some() {
            return Ok(self);
        }

        // A command such as `synod lock` passes on the cluster that it has found, but this client's endpoints may name
        // another.
        let variable = |name| env::var_os(name).unwrap_or_default().to_string_lossy().into_owned();
        let id = variable("SYNOD_CLUSTER_ID");
        if id.is_empty() || variable("SYNOD_CLUSTER_FOUND").starts_with(&format!("{id}@")) {
            return Ok(self);
        }

        match id.parse() {
            Ok(cluster) => Ok(self.with_cluster_id(cluster)),
            Err(why) => Err(io::Error::new(io::ErrorKind::InvalidInput, format!("SYNOD_CLUSTER_ID is {id:?}: {why}"))),
        }
    }

    /// Makes all clients that get clones of the result stay with the cluster that first answers one of them.
    #[must_use]
    pub fn with_shared_cluster(mut self) -> Security {
        self.shared.get_or_insert_default();
        self
    }

    /// The pinned cluster, or else the shared one, once it has answered.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.pin.or_else(|| self.shared.as_ref()?.get().copied())
    }

    /// What [`Security::cluster_id`] means for a client.
    pub(super) fn binding(&self) -> Binding {
        let is_pinned = self.pin.is_some() && !self.is_inherited;
        let bound = |cluster| Binding::Bound { cluster, is_pinned };
        self.cluster_id().map_or(Binding::Free, bound)
    }

    /// Makes this the [shared cluster](Security::with_shared_cluster), unless one has answered before.
    pub fn share_cluster(&self, cluster: ClusterId) {
        if let Some(shared) = &self.shared {
            shared.get_or_init(|| cluster);
        }
    }

    /// Whether a node of this cluster fits the pin, if there is one.
    #[cfg(feature = "tools")]
    pub(super) fn check_pin(&self, found: Option<ClusterId>) -> Result<(), super::WrongCluster> {
        self.pin.map_or(Ok(()), |_| self.binding().check(found))
    }

    /// These settings without a pinned cluster, for questions to whichever node answers.
    #[cfg(feature = "tools")]
    pub(super) fn for_any_cluster(&self) -> Security {
        let mut any = self.clone();
        any.pin = None;
        any.shared = None;
        any
    }

    /// The secret to send on a connection with this protection.
    pub(super) fn secret(&self) -> Option<Secret> {
        if !self.is_tls() {
            return None;
        }
        Some(match self.secret.as_ref()? {
            SecretSource::Fixed(secret) => secret.clone(),
            SecretSource::File(file) => file.secret(),
        })
    }

    /// Adds the secret to a HELLO.
    pub(super) fn identify(&self, frame: Frame) -> Frame {
        match frame {
            Frame::Hello(hello) if self.secret.is_some() => Frame::Hello(hello.with_secret(self.secret())),
            frame => frame,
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
        Ok(Security { tls: Some(Arc::new(files)), ..Security::default() })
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
        let expected = Expected::AnyNode { cluster: cluster.into() };
        Some(Box::new(Session::dial(&credentials, expected)))
    }
}
