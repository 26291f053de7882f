//! The load on a release while it is changed.

use crate::container::Container;
use crate::hosts::Network;
use crate::kubelet::Kubelet;
use crate::process::Process;
use crate::tools::{attempt, now};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// One client that increments a counter throughout, as a user with a secret. Each write must succeed, exactly once.
pub(super) struct Writer {
    /// Dropping it stops the thread.
    running: mpsc::Sender<()>,
    thread: JoinHandle<u64>,
    _container: Container,
}

impl Writer {
    pub(super) fn start(kubelet: &Kubelet<'_>, network: &Network, secret: &str) -> Writer {
        let mut spec = kubelet.pods["synod-0"].container.spec().clone();
        spec.host_name = "writer".into();
        spec.command = vec!["cat".into()];
        spec.env.retain(|name, _| ["PATH", "SYNOD_ENDPOINTS", "SYNOD_TLS_CA"].contains(&name.as_str()));
        spec.env.insert("SYNOD_SECRET".into(), secret.into());
        // `synod` must not mind the variables of a node, which it sees in a container that has them.
        spec.env.insert("SYNOD_TLS_CERT".into(), "/etc/synod/tls/node-{id}.crt".into());
        spec.env.insert("SYNOD_TLS_KEY".into(), "/etc/synod/tls/node-{id}.key".into());
        let container = Container::start(&network.add_host(2), spec);
        assert_eq!(attempt(&mut container.synod("put other 1")).0, 3, "users are enforced");
        let mut shell = container.synod("--timeout 30s shell");
        let mut shell = Process::spawn(shell.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let (running, stop) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut replies = BufReader::new(shell.0.stdout.take().unwrap()).lines();
            let mut count = 0;
            let mut longest = Duration::ZERO;
            while stop.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                count += 1;
                let start = now();
                // A failed `incr` prints nothing here. The `get` then keeps the test from waiting forever.
                writeln!(shell.0.stdin.as_mut().unwrap(), "incr shop/count\nget shop/end").unwrap();
                let mut reply = || replies.next().unwrap().unwrap();
                assert_eq!(reply(), count.to_string());
                assert_eq!(reply(), "end");
                longest = longest.max(now() - start);
            }
            println!("{count} writes; the longest took {longest:.1?}");
            count
        });
        Writer { running, thread, _container: container }
    }

    /// Returns the number of writes.
    pub(super) fn finish(self) -> u64 {
        drop(self.running);
        self.thread.join().expect("every write succeeds")
    }
}
