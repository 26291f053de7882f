//! Certificates, TLS, users and rights.

mod certs;
mod monitor;
mod password;
mod tls;
mod users;
