//! A node for tests of the clients with sockets: real connections and the real state machine, but no agreement.

use super::store;
use crate::dial::Stream;
use crate::lock::QUEUE_PREFIX;
use crate::tls::Credentials;
use bytes::BytesMut;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use synod_engine::kv::testing::{ClientLog, not_done};
use synod_paxos::LogTime;
use synod_proto::kv::{KeyChange, Op, Range};
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served};

/// Log time stands still.
const NOW: LogTime = LogTime(1);

/// The behaviour of the node.
#[derive(Debug, Default)]
pub(crate) struct Conduct {
    /// The node applies the request with this number (from 1, over all connections), but closes the connection instead
    /// of answering.
    pub(crate) cut_at: AtomicU64,
    /// The node applies requests and answers nothing.
    pub(crate) is_silent: AtomicBool,
    /// The node falls silent as soon as it has applied the creation of a lock, and then clears this flag.
    pub(crate) falls_silent_at_lock: AtomicBool,
    /// The node ends each watch as compacted after its first changes.
    pub(crate) is_forgetful: AtomicBool,
    /// The node answers each HELLO with its own, and this error.
    pub(crate) turns_away: Mutex<Option<ErrorCode>>,
    /// The cluster id in later HELLOs; 0: the usual one.
    pub(crate) cluster_id: AtomicU64,
    /// The node refuses to list the members and to open a debug session.
    pub(crate) refuses_tools: AtomicBool,
    /// The node refuses every write with `no_space`.
    pub(crate) is_full: AtomicBool,
    /// The node deletes the newest place in the queues of locks before each request.
    pub(crate) empties_queues: AtomicBool,
    /// The node deletes that place too, but creates it again as a key of a later revision.
    pub(crate) replaces_places: AtomicBool,
    /// The node answers only the requests that it refuses.
    pub(crate) hides_results: AtomicBool,
    /// The node reads no request.
    pub(crate) is_deaf: AtomicBool,
    /// Numbers of requests so far: those that end a watch, and the others.
    pub(crate) unwatches: AtomicU64,
    pub(crate) requests: AtomicU64,
    /// Number of those requests that begin a watch.
    pub(crate) watches: AtomicU64,
    /// Number of connections that the node still reads.
    pub(crate) connections: AtomicU64,
    stop: AtomicBool,
}

/// A node on threads of its own. Dropping it ends the node.
pub(crate) struct FakeNode {
    pub(crate) address: String,
    pub(crate) state: Arc<Mutex<ClientLog>>,
    pub(crate) conduct: Arc<Conduct>,
    thread: Option<JoinHandle<()>>,
}

impl FakeNode {
    /// Nodes that share a state look like one cluster.
    pub(crate) fn start(node: u16, state: Arc<Mutex<ClientLog>>) -> FakeNode {
        FakeNode::start_with(node, state, None)
    }

    /// A node that speaks TLS only.
    pub(crate) fn start_with(node: u16, state: Arc<Mutex<ClientLog>>, credentials: Option<Credentials>) -> FakeNode {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let conduct = Arc::new(Conduct::default());
        let shared = state.clone();
        let rules = conduct.clone();
        let thread = thread::spawn(move || {
            listener.set_nonblocking(true).expect("a socket option");
            let mut served = Vec::new();
            while !rules.stop.load(Ordering::SeqCst) {
                match listener.accept() {
                    Ok((stream, _)) => {
                        stream.set_nonblocking(false).expect("a socket option");
                        let wait = Some(Duration::from_millis(20));
                        stream.set_read_timeout(wait).expect("a socket option");
                        stream.set_nodelay(true).expect("a socket option");
                        let stream = Stream::accept(stream, credentials.as_ref());
                        let state = shared.clone();
                        let rules = rules.clone();
                        rules.connections.fetch_add(1, Ordering::SeqCst);
                        served.push(thread::spawn(move || {
                            serve(stream, node, &state, &rules);
                            rules.connections.fetch_sub(1, Ordering::SeqCst);
                        }));
                    }
                    Err(_) => thread::sleep(Duration::from_millis(1)),
                }
            }
            for thread in served {
                thread.join().expect("a serving thread");
            }
        });
        FakeNode { address, state, conduct, thread: Some(thread) }
    }
}

impl Drop for FakeNode {
    fn drop(&mut self) {
        self.conduct.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the accepting thread");
        }
    }
}

fn serve(mut stream: Stream, node: u16, state: &Mutex<ClientLog>, conduct: &Conduct) {
    let mut inbox = BytesMut::new();
    let mut scratch = [0; 65_536];
    while !conduct.stop.load(Ordering::SeqCst) {
        let read = stream.read(&mut scratch);
        let _ = stream.flush(); // a handshake writes after reads
        match read {
            Ok(0) => return,
            Ok(count) => inbox.extend_from_slice(&scratch[..count]),
            Err(error) if Stream::is_refusal(&error) => return,
            Err(_) => continue,
        }
        let mut out = Vec::new();
        while let Some((header, body)) = frame::next_frame(&mut inbox, FRAME_BYTES_MAX).expect("a client's frame") {
            match frame::decode(header, body).expect("a client's body") {
                Frame::Hello(_) => {
                    let mut hello = store::hello(node, NOW);
                    if let cluster_id @ 1.. = conduct.cluster_id.load(Ordering::SeqCst) {
                        hello.cluster_id = cluster_id;
                    }
                    frame::encode(&Frame::Hello(hello), 0, &mut out);
                    if let Some(code) = *conduct.turns_away.lock().expect("no thread panicked") {
                        let detail = String::new();
                        frame::encode(&Frame::Error { code, detail }, 0, &mut out);
                    }
                }
                Frame::Request(Request { op: RequestOp::Nodes, .. })
                    if conduct.refuses_tools.load(Ordering::SeqCst) =>
                {
                    let reply = Reply { outcome: not_done(Code::Forbidden, ""), leader: None };
                    frame::encode(&Frame::Reply(reply), header.request_id, &mut out);
                }
                Frame::Debug { .. } if conduct.refuses_tools.load(Ordering::SeqCst) => return,
                // The client must do without the member list.
                Frame::Request(request) if request.op == RequestOp::Nodes => {}
                Frame::Request(request) if matches!(request.op, RequestOp::Unwatch { .. }) => {
                    conduct.unwatches.fetch_add(1, Ordering::SeqCst);
                }
                Frame::Ping { nonce } => frame::encode(&Frame::Pong { nonce }, header.request_id, &mut out),
                Frame::Request(_) if conduct.is_deaf.load(Ordering::SeqCst) => {}
                Frame::Request(request) => {
                    let number = conduct.requests.fetch_add(1, Ordering::SeqCst) + 1;
                    if let RequestOp::Watch { range, after } = &request.op {
                        conduct.watches.fetch_add(1, Ordering::SeqCst);
                        let state = state.lock().expect("no thread panicked");
                        let forgotten = conduct.is_forgetful.load(Ordering::SeqCst);
                        let forgotten = forgotten.then_some(Outcome::Done(Served::Compacted { after: 7 }));
                        for outcome in
                            [Some(store::changes(&state.state, range, *after)), forgotten].into_iter().flatten()
                        {
                            let reply = Reply { outcome, leader: None };
                            frame::encode(&Frame::Reply(reply), header.request_id, &mut out);
                        }
                        continue;
                    }
                    let outcome = answer(request, &mut state.lock().expect("no thread panicked"), conduct);
                    if number == conduct.cut_at.load(Ordering::SeqCst) {
                        return;
                    }
                    let is_hidden = conduct.hides_results.load(Ordering::SeqCst) && matches!(outcome, Outcome::Done(_));
                    if is_hidden || conduct.is_silent.load(Ordering::SeqCst) {
                        continue;
                    }
                    let reply = Reply { outcome, leader: None };
                    frame::encode(&Frame::Reply(reply), header.request_id, &mut out);
                }
                frame => panic!("a client sent {}", frame.name()),
            }
        }
        if stream.write_all(&out).is_err() {
            return;
        }
    }
}

fn answer(request: Request, log: &mut ClientLog, conduct: &Conduct) -> Outcome {
    if conduct.is_full.load(Ordering::SeqCst) && request.op.has_effect() {
        return not_done(Code::NoSpace, "the disk is full");
    }

    let replaces_places = conduct.replaces_places.load(Ordering::SeqCst);
    if (replaces_places || conduct.empties_queues.load(Ordering::SeqCst))
        && let Some(last) = last_change(log, QUEUE_PREFIX)
    {
        log.write(Op::Del { key: last.key.clone(), want_previous: false });
        if replaces_places && last.value.is_some() {
            let value = last.revision.to_string().into();
            log.write(Op::Put { key: last.key, value, if_absent: false, want_previous: false });
        }
    }

    let outcome = store::answer(request, log, NOW);
    if conduct.falls_silent_at_lock.load(Ordering::SeqCst) && last_change(log, "lock/").is_some() {
        conduct.falls_silent_at_lock.store(false, Ordering::SeqCst);
        conduct.is_silent.store(true, Ordering::SeqCst);
    }
    outcome
}

fn last_change(log: &ClientLog, prefix: &'static str) -> Option<KeyChange> {
    let Outcome::Done(Served::Changes(list)) = store::changes(&log.state, &Range::of_prefix(prefix), 0) else {
        unreachable!("a small store forgets nothing");
    };
    list.changes.last().cloned()
}
