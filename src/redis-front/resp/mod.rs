//! The encoding of requests and replies (RESP), versions 2 and 3.
//!
//! * [`reader`]: bytes to requests. [`inline`]: requests that are lines of text. [`reply`]: replies to bytes.

pub mod inline;
pub mod reader;

pub use reader::{ProtocolError, Reader, RespRequest};
pub use synod_redis::reply::{self, Protocol, Reply};
