//! What the Redis front counts for the metrics and for INFO.

/// The error codes that are counted. The others count as `ERR`.
pub const COUNTED_ERRORS: [&str; 10] =
    ["ERR", "LOADING", "TRYAGAIN", "NOTDONE", "UNCERTAIN", "MISCONF", "NOAUTH", "WRONGPASS", "NOPERM", "EXECABORT"];

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Accepted connections.
    pub connections: u64,
    /// Connections that were refused at the limit.
    pub rejected_connections: u64,
    /// All commands.
    pub commands: u64,
    /// Replies that were errors, by their codes as in [`COUNTED_ERRORS`]. Those within the reply to EXEC are not counted.
    pub errors: [u64; COUNTED_ERRORS.len()],
}

impl Counts {
    /// Counts an error reply by its code.
    pub fn note_error(&mut self, text: &[u8]) {
        let code = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let place = COUNTED_ERRORS.iter().position(|counted| counted.as_bytes() == code);
        self.errors[place.unwrap_or(0)] += 1;
    }
}
