//! The headers that all HTTP responses of one second share: `Date`, which caches and proxies expect, and `Synod-Cluster`.

use httpdate::HttpDate;
use std::time::{Duration, UNIX_EPOCH};
use synod_client::ClusterId;

/// The last such headers. Formatting them for each response would add a twentieth to the cost of a read.
#[derive(Debug, Default)]
pub(crate) struct CommonHeaders {
    /// The Unix time in seconds and the cluster that `lines` name.
    named: Option<(u64, Option<ClusterId>)>,
    lines: String,
}

impl CommonHeaders {
    /// The headers at this Unix time in microseconds, each with its line end.
    pub(crate) fn at(&mut self, unix_us: u64, cluster: Option<ClusterId>) -> &str {
        let second = unix_us / 1_000_000;
        if self.named.replace((second, cluster)) != Some((second, cluster)) {
            self.lines = format!("Date: {}\r\n", HttpDate::from(UNIX_EPOCH + Duration::from_secs(second)));
            self.lines.extend(cluster.map(|cluster| format!("Synod-Cluster: {cluster}\r\n")));
        }
        &self.lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_follow_the_second_and_the_cluster() {
        let mut headers = CommonHeaders::default();
        assert_eq!(headers.at(784_111_777_999_999, None), "Date: Sun, 06 Nov 1994 08:49:37 GMT\r\n");
        assert_eq!(headers.at(784_111_778_000_000, None), "Date: Sun, 06 Nov 1994 08:49:38 GMT\r\n");
        let named = headers.at(784_111_778_000_000, ClusterId::new(26));
        assert_eq!(named, "Date: Sun, 06 Nov 1994 08:49:38 GMT\r\nSynod-Cluster: 000000000000001a\r\n");
    }
}
