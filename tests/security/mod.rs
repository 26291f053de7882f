//! Certificates, TLS, users and rights.

mod certs;
mod tls;
mod users;
