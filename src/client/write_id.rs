//! The name of one write, with which its outcome can be decided later, by another process if need be.

use std::fmt;
use std::str::FromStr;
use synod_paxos::LogTime;
use synod_proto::kv::Writer;

/// What identifies a write. Its text is the token of `synod settle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteId {
    /// The cluster that got the write. Another one knows nothing of it, and would answer that it never ran.
    pub cluster: u64,
    /// The client.
    pub client: u128,
    /// The number of the write among those of the client.
    pub number: u64,
    /// The log time until which the write may run.
    pub valid_until: LogTime,
}

impl WriteId {
    /// The write's client and time limit, as requests and log entries have them.
    #[inline]
    pub fn writer(&self) -> Writer {
        Writer::Client { id: self.client, valid_until: self.valid_until }
    }
}

/// The text is not the name of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAWriteId;

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = self.valid_until.0;
        let number = self.number;
        write!(f, "{:016x}-{:032x}-{number:x}-{until:x}", self.cluster, self.client)
    }
}

impl FromStr for WriteId {
    type Err = NotAWriteId;

    fn from_str(text: &str) -> Result<WriteId, NotAWriteId> {
        let parts: Vec<&str> = text.trim().split('-').collect();
        let [cluster, client, number, until] = parts[..] else {
            return Err(NotAWriteId);
        };
        if cluster.len() != 16 || client.len() != 32 {
            return Err(NotAWriteId);
        }

        let word = |text: &str| u64::from_str_radix(text, 16).map_err(|_| NotAWriteId);
        let id = WriteId {
            cluster: word(cluster)?,
            client: u128::from_str_radix(client, 16).map_err(|_| NotAWriteId)?,
            number: word(number)?,
            valid_until: LogTime(word(until)?),
        };

        let is_complete = id.client > 0 && id.number > 0 && id.valid_until.0 > 0;
        if !is_complete {
            return Err(NotAWriteId);
        }
        Ok(id)
    }
}

impl fmt::Display for NotAWriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a token that a write with an unknown outcome has printed")
    }
}

impl std::error::Error for NotAWriteId {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_and_anything_else_is_refused() {
        let id = WriteId { cluster: 0xab, client: 7, number: 300, valid_until: LogTime(1_000_000) };
        let text = id.to_string();
        assert_eq!(text, "00000000000000ab-00000000000000000000000000000007-12c-f4240");
        assert_eq!(format!(" {text}\n").parse(), Ok(id));
        for wrong in ["", "x", &text[1..], &text[..text.len() - 6], &text.replace("12c", "0"), &format!("{text}-1")] {
            assert_eq!(wrong.parse::<WriteId>(), Err(NotAWriteId), "{wrong}");
        }
    }
}
