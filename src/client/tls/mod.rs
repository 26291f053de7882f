//! TLS for the connections of nodes and clients: who the other side is, and bytes that nobody else can read or change.
//!
//! * `name`: a certificate speaks for one node or one user of one cluster.
//! * `credentials`: the certificates and the key of this process, loaded together. `pem`: their files.
//! * `verify`: whether the certificate of the other side is accepted. `validity`: the dates of a chain.
//! * `session`: TLS over any non-blocking socket.
//! * `failure`: why a handshake failed, in words for the side that refuses and for the side that is refused.
//!
//! TLS 1.3, and 1.2 only for programs of others ([`Session::accept_old`]). There are no session tickets: a certificate
//! that is no longer accepted cannot return with one.
//!
//! Not here: which connections need a certificate (`synod_engine::connections`, `client`).

mod credentials;
mod failure;
mod pem;
mod session;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod validity;
mod verify;

pub use credentials::{Credentials, Files, LoadError, is_key_of};
pub use failure::{Failure, date};
pub use session::{SESSION_BYTES, Session};
pub use synod_proto::name::{Name, NameError, Who};
pub use validity::{ChainPosition, Validity};
pub use verify::Expected;
