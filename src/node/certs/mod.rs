//! Makes the certificates of a cluster: `synod certs`.
//!
//! `issue`: certificates in memory. `folder`: the files for a whole cluster, and their renewal.
//!
//! Not here: their use (`tls`).

mod folder;
mod issue;

pub use folder::{CertsError, Folder, Holder, parse_host};
pub use issue::{Authority, Pair};
