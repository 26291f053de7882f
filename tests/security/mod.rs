//! Certificates, TLS, users and rights.

mod certs;
mod closed;
mod monitor;
mod password;
mod table;
mod tls;
mod users;
