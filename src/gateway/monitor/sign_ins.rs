//! The hosts that have recently failed to sign in, for `top`.

use crate::client::Client;
use crate::views::top::FailedSignIn;
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::Time;

/// The number of hosts that are remembered. A host counts once for each port.
const HOSTS_MAX: usize = 20;
/// How long a host is remembered. Kubernetes waits up to five minutes before it restarts a pod that keeps failing.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Each host with the time of its last failure, newest first.
#[derive(Debug, Default)]
pub(crate) struct FailedSignIns(VecDeque<(Time, FailedSignIn)>);

impl FailedSignIns {
    /// Records that a client was denied because it is none of the node's users.
    pub(crate) fn add(&mut self, client: &Client, reason: &str, now: Time) {
        let Some((remote, port)) = client.remote.zip(client.port) else { return };
        let host = remote.ip().to_string();
        let port = port.protocol();
        self.0.retain(|(at, _)| now.since(*at) < KEPT_FOR);
        let place = self.0.iter().position(|(_, row)| row.host == host && row.port == port);
        let earlier = place.and_then(|place| self.0.remove(place)).map_or(0, |(_, row)| row.attempts);
        self.0.truncate(HOSTS_MAX - 1);
        let row = FailedSignIn { host, port, attempts: earlier + 1, reason: reason.into(), last_ms_ago: 0 };
        self.0.push_front((now, row));
    }

    pub(crate) fn recent(&self, now: Time) -> Vec<FailedSignIn> {
        let recent = self.0.iter().filter(|(at, _)| now.since(*at) < KEPT_FOR);
        recent.map(|(at, row)| FailedSignIn { last_ms_ago: now.since(*at).as_millis() as u64, ..row.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffers::Buffers;
    use crate::port::Port;

    fn client(host: u32) -> Client {
        let remote = (host.to_be_bytes(), 4000).into();
        Client { port: Some(Port::Redis), ..Client::new(1, Some(remote), Buffers::default()) }
    }

    #[test]
    fn persistent_host_outlasts_many_others() {
        let mut failed = FailedSignIns::default();
        for other in 2..100 {
            failed.add(&client(other), "other", Time::ZERO);
            failed.add(&client(1), "persistent", Time::ZERO);
        }
        let rows = failed.recent(Time::from_millis(7));
        assert_eq!(rows.len(), HOSTS_MAX);
        assert_eq!((&*rows[0].host, rows[0].attempts, rows[0].last_ms_ago), ("0.0.0.1", 98, 7));
    }

    #[test]
    fn old_failures_are_forgotten() {
        let mut failed = FailedSignIns::default();
        failed.add(&client(1), "first", Time::ZERO);
        let later = Time::ZERO + KEPT_FOR;
        assert!(failed.recent(later).is_empty());
        failed.add(&client(1), "second", later);
        assert_eq!(failed.recent(later)[0].attempts, 1);
    }
}
