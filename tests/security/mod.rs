//! Certificates, TLS, users and rights.

mod certs;
mod password;
mod tls;
mod users;
