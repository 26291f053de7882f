//! The vocabulary that clients and nodes share: commands, answers, and their encoding as bytes.
//!
//! This package has types and codecs only. It opens no socket or file and keeps no state, so the client, the node and
//! the simulator all use the same definitions. `protocol.md` specifies every byte, and a test decodes its examples with
//! this code.
//!
//! # Commands
//!
//! [`kv`] describes what a client can ask of the store and what it gets back: single writes, transactions with
//! conditions, range queries, and the changes that a watch reports. Keys and values are arbitrary bytes.
//!
//! A [`wire::Request`] wraps one such operation. The [`wire::Outcome`] in its reply is one of three:
//!
//! | outcome | meaning |
//! |---|---|
//! | done | the operation ran. Its answer may still be negative, such as a compare-and-swap that did not match |
//! | not done | this attempt certainly did not run. A [`wire::Code`] says why |
//! | unknown | it may have run, or may still run |
//!
//! # Frames
//!
//! Every connection, from a client or between nodes, carries a sequence of [`wire::Frame`]s. Integers are big-endian.
//!
//! ```text
//! | length u32 | crc32 u32 | type u8 | flags u8 | group u16 | request id u64 | body |
//! ```
//!
//! The first frame in each direction is a [`wire::Hello`], which says who is speaking and which protocol versions it
//! supports. The connection then uses the highest version that both sides know. Later frames hold requests and replies,
//! Paxos messages, or pieces of a snapshot.
//!
//! To send, call `wire::frame::encode`. To receive, split a frame off the input buffer with `wire::frame::next_frame`,
//! check that the sender may use its type, and pass it to `wire::frame::decode`.
//!
//! # Entries
//!
//! The leader encodes a batch of commands once, as the body of a log entry. The same bytes and the same checksum then
//! travel in ACCEPT and are stored in each node's log, as part of a [`wire::Record`]. A node can therefore store and
//! forward an entry without decoding it. [`wire::embedding`] lets another program put commands of its own into entries.
//!
//! # Guarantees
//!
//! * Decoders accept untrusted input. They never panic, check each length before they allocate, and reject trailing
//!   bytes. A [`wire::DecodeError`] names the field.
//! * Decoding returns exactly what was encoded, and equal frames have equal bytes.
//! * Released bytes never change their meaning. Something new gets a new type, kind, format or version, so that nodes
//!   can be upgraded one at a time.
//!
//! # Reading order
//!
//! 1. [`kv`]: `command`, then `txn` and `query`.
//! 2. [`wire`]: `request` and `message` for the types, then `bytes` and `frame` for the codec.
//! 3. `wire::hello`, `wire::body` and `wire::record`: the handshake, entries and log records.
//! 4. [`versions`] says which version of the protocol has what. [`name`] is the identity in a certificate. [`units`]
//!    parses and prints sizes and durations, such as `8MiB` and `50ms`. [`voter_code`] says why a node votes or not.
//!    [`heap`] trims the spare capacity of finished buffers. [`cluster_config`] has the cluster's users and settings.
//!
//! Not here: what a command does to the store, and the layout of files (`synod-engine`); retries (`synod-client`); the
//! Redis protocol (`synod-redis-front`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod cluster_config;
pub mod heap;
pub mod kv;
pub mod name;
pub mod units;
pub mod versions;
pub mod voter_code;
pub mod wire;
