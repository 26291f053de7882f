//! Size limits of frames and their fields. `frame` asserts at compile time that they fit together.

/// Highest value of a frame's length field.
pub const FRAME_BYTES_MAX: usize = 4 << 20;
/// The same limit for REQUEST and REPLY on a connection of version 4. It fits two values of maximum length, and the
/// other fields.
pub const LONG_FRAME_BYTES_MAX: usize = 2 * crate::kv::command::VALUE_BYTES_MAX + FRAME_BYTES_MAX;
/// The same limit for REQUEST on a connection of version 5. It fits an element of maximum length with its index, and
/// the other fields.
pub const REQUEST_FRAME_BYTES_MAX: usize = 2 * crate::kv::effect::ELEMENT_BYTES_MAX + FRAME_BYTES_MAX;
/// Highest value of the length field before HELLO was received.
pub const HELLO_BYTES_MAX: usize = 4 << 10;
/// Lowest value of the length field: type, flags, group and request id.
pub(crate) const FRAME_BYTES_MIN: usize = 12;
/// A part of a PROMISE ends before the entry that would exceed this. It has at least one entry.
pub(crate) const PROMISE_PART_BYTES: usize = 1 << 20;
/// The same bound for CHOSEN.
pub const CHOSEN_CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of slots in one ACCEPTED; far more than an acceptor syncs in one turn.
pub const ACCEPTED_SLOTS_MAX: u64 = 65_536;
/// Longest status text, bytes.
pub(crate) const STATUS_BYTES_MAX: usize = 1 << 20;
/// Longest command in a DEBUG.
pub const DEBUG_LINE_BYTES_MAX: usize = 4 << 10;
/// Longest text in a DEBUG_REPLY.
pub const DEBUG_REPLY_BYTES_MAX: usize = 1 << 20;
/// Longest principal of a FORWARD.
pub(crate) const PRINCIPAL_BYTES_MAX: usize = 1024;
/// Longest text for a person in an ERROR or a refusal, bytes. Longer texts are shortened when encoded.
pub const WORDS_BYTES_MAX: usize = 1024;
