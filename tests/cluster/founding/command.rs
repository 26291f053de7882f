//! Each reason for which `synod init` gives up. The real command talks to scripted nodes, which note what it asks them.

use super::machines::{BACKUP, Node, OTHER_BACKUP, found};
use crate::support::run::{Ran, Run, synod};
use crate::support::{self, read_some};
use bytes::BytesMut;
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;
use synod_engine::machine::Origin;
use synod_paxos::LogTime;
use synod_proto::wire::hello::{FEATURE_TLS_REQUIRED, FEATURE_USERS};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::nodes::NodeList;
use synod_proto::wire::{Code, Frame, Hello, Outcome, Reply, RequestOp, Served, frame};

/// A request to found the cluster, with the number of its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Trial(usize),
    Found(usize),
}

type Answer = dyn FnMut(Asked, &mut [Option<Hello>]) -> Frame + Send;

/// What the nodes say.
struct Script {
    /// The HELLO at each address. `None`: connections are closed at once.
    hellos: Vec<Option<Hello>>,
    /// The answer to a request, which may also change the HELLOs.
    answer: Box<Answer>,
    asked: Vec<Asked>,
}

/// A port of the loopback interface that serves each connection on a thread, until it is dropped.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Server {
    pub(super) fn start(serve: impl Fn(TcpStream) + Clone + Send + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let is_closed = Arc::new(AtomicBool::new(false));
        let server = Server { address, is_closed: is_closed.clone() };
        thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                let serve = serve.clone();
                thread::spawn(move || serve(stream));
            }
        });
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address)); // wakes the listener
    }
}

/// Hands each frame with its request id to `take`, until the connection ends.
pub(super) fn read_frames(stream: &TcpStream, mut take: impl FnMut(u64, Frame) -> ControlFlow<()>) {
    let mut input = BytesMut::new();
    let mut buffer = [0; 4096];
    let mut stream = stream.try_clone().expect("a file descriptor");
    while let Ok(count @ 1..) = read_some(&mut stream, &mut buffer) {
        input.extend_from_slice(&buffer[..count]);
        while let Some((header, body)) = frame::next_frame(&mut input, frame::FRAME_BYTES_MAX).expect("whole frames") {
            if take(header.request_id, frame::decode(header, body).expect("known frames")).is_break() {
                return;
            }
        }
    }
}

/// Breaks if the connection has ended.
pub(super) fn write_frame(mut stream: &TcpStream, id: u64, frame: &Frame) -> ControlFlow<()> {
    stream.write_all(&frame::encode_to_bytes(frame, id)).map_or(ControlFlow::Break(()), ControlFlow::Continue)
}

impl Script {
    /// These nodes accept every request, and never change.
    fn of(hellos: impl IntoIterator<Item = impl Into<Option<Hello>>>) -> Script {
        let hellos = hellos.into_iter().map(Into::into).collect();
        Script { hellos, answer: Box::new(|_, _| accepted()), asked: Vec::new() }
    }

    /// Three empty nodes, which accept every request but this one.
    fn refusing(refused: Asked, refusal: Frame) -> Script {
        let answer = move |asked, _: &mut [_]| if asked == refused { refusal.clone() } else { accepted() };
        Script { answer: Box::new(answer), ..Script::of([1, 2, 3].map(empty)) }
    }

    /// `None`: the node closes the connection.
    fn on_frame(&mut self, number: usize, frame: Frame) -> Option<Frame> {
        match frame {
            Frame::Hello(_) => self.hellos[number - 1].clone().map(Frame::Hello),
            Frame::Request(request) => Some(match request.op {
                RequestOp::Init(init) => {
                    let asked = if init.is_trial { Asked::Trial(number) } else { Asked::Found(number) };
                    self.asked.push(asked);
                    (self.answer)(asked, &mut self.hellos)
                }
                _ => not_done(Code::NoQuorum),
            }),
            _ => None,
        }
    }

    /// Runs `synod init` for all addresses. Returns its end, and what it has asked.
    fn run(self, flags: &[&str]) -> (Ran, Vec<Asked>) {
        let numbers = 1..=self.hellos.len();
        let script = Arc::new(Mutex::new(self));
        let start = |number| {
            let script = script.clone();
            Server::start(move |stream| {
                read_frames(&stream, |id, frame| match script.lock().expect("no panic").on_frame(number, frame) {
                    Some(answer) => write_frame(&stream, id, &answer),
                    None => ControlFlow::Break(()),
                });
            })
        };
        let servers = Vec::from_iter(numbers.clone().map(start));
        let list = numbers.zip(&servers).map(|(number, server)| format!("{number}={}", server.address));
        let ran = synod(["init"]).args(list).args(flags).run();
        (ran, script.lock().expect("no panic").asked.clone())
    }

    /// The command ends with exit code 3 before it asks any node.
    #[track_caller]
    fn assert_refused(self, flags: &[&str], words: &str) {
        let (ran, asked) = self.run(flags);
        ran.reports(3, words);
        assert_eq!(asked, [], "{words}");
    }
}

/// The command runs out of time with this code and cause. Returns what it has asked. On a busy machine, so short a
/// timeout may give another cause.
#[track_caller]
fn times_out(script: impl Fn() -> Script, code: i32, words: &str) -> Vec<Asked> {
    let until = support::now() + support::PATIENCE;
    loop {
        let (ran, asked) = script().run(&["--timeout", "200ms"]);
        if ran.code == Some(code) && ran.stderr.contains(words) {
            return asked;
        }
        assert!(ran.code != Some(0) && support::now() < until, "not {code} with {words:?}: {ran:#?}");
    }
}

fn accepted() -> Frame {
    let list = NodeList { version: 1, log_time: LogTime(0), config: 0, nodes: Vec::new() };
    Frame::Reply(Reply { outcome: Outcome::Done(Served::Nodes(list)), leader: None })
}

fn not_done(code: Code) -> Frame {
    let outcome = Outcome::NotDone { code, retry_after_ms: 0, detail: "its reason".into(), cause: None };
    Frame::Reply(Reply { outcome, leader: None })
}

fn empty(id: u16) -> Hello {
    Node::waiting(id).hello()
}

fn changed(mut hello: Hello, change: impl FnOnce(&mut Hello)) -> Hello {
    change(&mut hello);
    hello
}

/// Nodes 1 and 2 of a cluster that began empty.
fn founded() -> [Hello; 2] {
    found(Node::waiting(1), Node::waiting(2)).map(|node| node.hello())
}

fn has_only_trials(asked: &[Asked]) -> bool {
    asked.iter().all(|asked| matches!(asked, Asked::Trial(_)))
}

#[test]
fn nodes_that_do_not_fit_together_are_not_asked() {
    let restored = |id, backup| Node::restored(id, backup).hello();
    let with_leases = Node::with(3, Origin::Empty, |settings| settings.read_lease = Duration::from_millis(500));
    for (last, words) in [
        (empty(4), "not n3: correct the list"),
        (changed(empty(3), |hello| hello.cluster_name = "other".into()), "n1 and n3 differ in --cluster-name"),
        (Node::listing(3, &[1, 2, 3]).hello(), "n3 runs with --cluster"),
        (with_leases.hello(), "n1 and n3 differ in --read-lease"),
        (changed(empty(3), |hello| hello.features |= FEATURE_TLS_REQUIRED), "n1 and n3 differ in --tls-mode"),
        (changed(empty(3), |hello| hello.features |= FEATURE_USERS), "n1 and n3 differ in --tls-mode or --users"),
        (restored(3, BACKUP), "n2 is empty, n3 holds a backup of slot 9"),
    ] {
        Script::of([empty(1), empty(2), last]).assert_refused(&[], words);
    }
    Script::of([restored(1, BACKUP), restored(2, OTHER_BACKUP)]).assert_refused(&[], "restore the same backup on all");
    Script::of([1, 2].map(empty)).assert_refused(&["--restored"], "the nodes are empty");
    Script::of([1, 2].map(empty)).assert_refused(&["--cluster-id", "00000000000000c1"], "no node knows the pinned");
}

#[test]
fn a_cluster_that_is_not_the_one_asked_for_is_left_alone() {
    let [first, second] = founded();
    let [_, stranger] = found(Node::waiting(1).emptied(), Node::waiting(2));
    Script::of([first.clone(), stranger.hello()]).assert_refused(&[], ", and n2 to cluster");
    Script::of([first.clone(), Node::restored(2, BACKUP).hello()]).assert_refused(&[], "n2 holds a backup, but n1");
    Script::of(founded()).assert_refused(&["--restored"], "which began empty");
    Script::of([first.clone()]).assert_refused(&[], "which has other nodes");
    Script::of([first, second, empty(3)]).assert_refused(&[], "which has other nodes");
    let (ran, asked) = Script::of(founded()).run(&["--cluster-id", "00000000000000c1"]);
    ran.reports(6, "00000000000000c1");
    assert_eq!(asked, []);
}

#[test]
fn a_record_of_another_cluster_or_one_that_is_out_of_reach_stops_the_command() {
    let directory = support::directory();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let record = path("record");
    let waiting = || Script::of([1, 2].map(empty));
    fs::write(&record, "00000000000000c1\n").expect("it is written");
    waiting().assert_refused(&["--record", &record], "records that cluster 00000000000000c1 was initialized");
    Script::of(founded()).assert_refused(&["--record", &record], "records cluster 00000000000000c1, but the nodes");
    assert_eq!(fs::read_to_string(&record).expect("it is still there"), "00000000000000c1\n");
    waiting().assert_refused(&["--record", &path("")], "cannot read");
    let (ran, asked) = waiting().run(&["--record", &path("missing/record")]);
    ran.reports(3, "cannot write");
    assert!(has_only_trials(&asked), "{asked:?}");
}

/// A founder that has restarted may have lost the addresses of the others.
#[test]
fn a_cluster_that_exists_is_recorded_and_gets_the_addresses_again_even_if_it_does_not_serve() {
    let directory = support::directory();
    let record = directory.path().join("record").display().to_string();
    support::wait_for("the command asks both nodes, and then gives up", || {
        let (ran, asked) = Script::of(founded()).run(&["--record", &record, "--timeout", "200ms"]);
        let has_addresses = asked == [Asked::Found(1), Asked::Found(2)];
        has_addresses && ran.code == Some(4) && ran.stderr.contains("is initialized, but does not serve")
    });
    assert_eq!(fs::read_to_string(&record).expect("it is written"), format!("{:016x}\n", founded()[0].cluster_id));
}

#[test]
fn no_node_gets_the_roster_and_nothing_is_recorded_unless_all_pass_the_trial() {
    let directory = support::directory();
    let record = directory.path().join("record");
    let forbidden = Frame::Error { code: ErrorCode::NotAllowed, detail: "its reason".into() };
    for (number, refusal) in [(1, not_done(Code::Refused)), (3, not_done(Code::Refused)), (2, forbidden)] {
        let script = Script::refusing(Asked::Trial(number), refusal);
        let (ran, asked) = script.run(&["--record", &record.display().to_string()]);
        ran.reports(3, &format!("n{number} refuses: its reason"));
        assert!(has_only_trials(&asked) && !record.exists(), "{asked:?}");
    }
    for code in [Code::Busy, Code::ShuttingDown] {
        let script = || Script::refusing(Asked::Trial(2), not_done(code));
        assert!(has_only_trials(&times_out(script, 3, "nothing was changed: n2 cannot accept yet: its reason")));
    }
}

/// Otherwise two commands could each leave their roster at a node that the other needs.
#[test]
fn the_roster_goes_out_in_the_order_of_ids_and_not_past_a_refusal() {
    let (ran, asked) = Script::refusing(Asked::Found(2), not_done(Code::Refused)).run(&[]);
    ran.reports(4, "n2 refuses: its reason");
    assert_eq!(asked, [Asked::Trial(1), Asked::Trial(2), Asked::Trial(3), Asked::Found(1), Asked::Found(2)]);
    let asked = times_out(|| Script::refusing(Asked::Found(2), not_done(Code::Busy)), 4, "run this command again");
    assert!(!asked.contains(&Asked::Found(3)), "{asked:?}");
}

#[test]
fn one_run_sends_one_roster() {
    let answer = |asked, hellos: &mut [Option<Hello>]| {
        if asked == Asked::Found(2) {
            hellos[0] = Some(Node::with(1, Origin::Empty, |settings| settings.incarnation.token += 1).hello());
        }
        accepted()
    };
    let (ran, asked) = Script { answer: Box::new(answer), ..Script::of([1, 2].map(empty)) }.run(&[]);
    ran.reports(4, "a data directory was replaced while this command ran");
    assert_eq!(asked, [Asked::Trial(1), Asked::Trial(2), Asked::Found(1), Asked::Found(2)]);
}

#[test]
fn the_exit_code_of_a_timeout_says_whether_anything_has_changed() {
    assert_eq!(times_out(|| Script::of([None, None]), 5, "nothing was changed: n1 at"), []);
    assert_eq!(times_out(|| Script::of([Some(empty(1)), None]), 3, "nothing was changed: n2 at"), []);
    times_out(|| Script::of([1, 2].map(empty)), 4, "have not confirmed it to each other");
    let unaware = || Script::of([founded()[0].clone(), empty(2)]);
    times_out(unaware, 3, "is initialized, but n2 has not heard of it");
}

#[test]
fn another_kind_of_server_ends_the_command_at_once() {
    let server = Server::start(|stream| {
        read_frames(&stream, |_, _| {
            drop((&stream).write_all(b"HTTP/1.1 400 Bad Request\r\n"));
            ControlFlow::Continue(())
        });
    });
    synod(["init", &format!("1={}", server.address)]).run().reports(6, "HTTP/1.1 400");
}
