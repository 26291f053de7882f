//! The `Date` header, which caches and proxies expect in every response.

use httpdate::HttpDate;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// The header at this Unix time in microseconds, with its line end.
#[derive(Clone, Copy, Debug)]
pub(in crate::protocols) struct DateHeader(pub(in crate::protocols) u64);

impl DateHeader {
    /// Adds the header to the bytes of a response.
    pub(in crate::protocols) fn add_to(self, mut response: String) -> String {
        let after_status = response.find('\n').map_or(0, |end| end + 1);
        response.insert_str(after_status, &self.to_string());
        response
    }
}

impl fmt::Display for DateHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Date: {}\r\n", HttpDate::from(UNIX_EPOCH + Duration::from_micros(self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_follows_the_status_line() {
        let response = DateHeader(784_111_777_000_000).add_to("HTTP/1.1 200 OK\r\n\r\n".into());
        assert_eq!(response, "HTTP/1.1 200 OK\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n");
    }
}
