//! The client protocols.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod access;
pub mod buffers;
pub mod command;
pub mod config;
pub mod faults;
pub mod first_line;
pub mod limits;
pub mod monitor;
pub mod redis;
pub mod text;
pub mod timers;
pub mod trace;

mod budget;
mod client;
mod cluster;
mod context;
mod driver;
mod gateway;
mod host;
mod in_flight;
mod local_client;
mod port;
mod protocols;
mod reply_size;
mod rights;
mod session;
mod shared;
mod table;

pub use budget::{Budget, Held};
pub use gateway::{Gateway, Handover};
pub use host::{Action, Host, Node, SocketCounts};
pub use port::{NotLoopback, Port};
pub use protocols::http::request as http;
