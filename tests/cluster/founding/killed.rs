//! `synod init --record` is killed after each of its steps, and then repeated. Proxies in front of real nodes hold back its
//! next request, so the moment of its death does not depend on timing.

use super::command::{Server, read_frames, write_frame};
use super::{start, waiting};
use crate::support::process::Process;
use crate::support::run::{Run, synod};
use crate::support::{self, TestCluster};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io, thread};
use synod::wire::{Frame, RequestOp};

const NODES: [u16; 3] = [1, 2, 3];

/// The first request that no node gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Trial(u16),
    Roster(u16),
    /// The cluster is founded, and the command asks whether it serves.
    Count,
}

impl Step {
    fn of(node: u16, frame: &Frame) -> Option<Step> {
        let Frame::Request(request) = frame else { return None };
        Some(match &request.op {
            RequestOp::Init(init) if init.is_trial => Step::Trial(node),
            RequestOp::Init(_) => Step::Roster(node),
            _ => Step::Count,
        })
    }
}

/// Forwards all traffic. While `is_holding` is set, it holds back a client's requests from step `held` on.
#[derive(Clone)]
struct Proxy {
    held: Step,
    is_holding: Arc<AtomicBool>,
    is_reached: Arc<AtomicBool>,
}

impl Proxy {
    fn serve(&self, (node, address): (u16, SocketAddr), client: &TcpStream) {
        let Ok(server) = TcpStream::connect(address) else { return };
        let mut is_stuck = false;
        thread::scope(|scope| {
            scope.spawn(|| (io::copy(&mut &server, &mut &*client), client.shutdown(Shutdown::Both)));
            read_frames(client, |id, frame| {
                is_stuck |= Step::of(node, &frame) == Some(self.held) && self.is_holding.load(Ordering::SeqCst);
                self.is_reached.fetch_or(is_stuck, Ordering::SeqCst);
                if is_stuck {
                    ControlFlow::Continue(())
                } else {
                    write_frame(&server, id, &frame)
                }
            });
            drop(server.shutdown(Shutdown::Both));
        });
    }
}

/// The cluster id of each founded node, as the record spells it.
fn stores(cluster: &TestCluster) -> Vec<String> {
    let status = NODES.map(|id| cluster.status(id).expect("the node answers"));
    let founded = status.iter().filter(|status| status["founded"] == true);
    founded.map(|status| format!("{}\n", status["cluster_id"].as_str().expect("it has an id"))).collect()
}

fn kill_and_repeat(held: Step, restarted: &[u16]) {
    eprintln!("killed before {held:?}; nodes {restarted:?} restart");
    let mut cluster = waiting(3, 3, &[1], &[]);
    let proxy = Proxy { held, is_holding: Arc::new(true.into()), is_reached: Arc::default() };
    let servers = NODES.map(|id| {
        let proxy = proxy.clone();
        let node = (id, cluster.address(id));
        Server::start(move |client| proxy.serve(node, &client))
    });
    let directory = support::directory();
    let record = directory.path().join("record");
    let mut init = synod(["init", "--timeout", "40s", "--record"]);
    init.arg(&record).args(NODES.iter().zip(&servers).map(|(id, server)| format!("{id}={}", server.address)));

    let killed = Process::spawn(&mut init);
    cluster.wait_for("the command reaches the step", |_| proxy.is_reached.load(Ordering::SeqCst));
    drop(killed);
    proxy.is_holding.store(false, Ordering::SeqCst);
    let recorded = fs::read_to_string(&record).ok();
    match held {
        Step::Trial(_) => assert_eq!(recorded, None),
        Step::Roster(node) => assert_eq!(recorded.is_some(), node == 3, "the last request may found the cluster"),
        Step::Count => assert_eq!(stores(&cluster).first(), Some(&recorded.clone().expect("it is recorded"))),
    }
    for id in restarted {
        cluster.kill_node(*id);
        start(&mut cluster, *id);
    }

    let report = init.args(["--output", "json"]).run().ok().json();
    assert_eq!(report["already_founded"], held == Step::Count);
    let store = format!("{}\n", report["cluster_id"].as_str().expect("it names the cluster"));
    assert_eq!(stores(&cluster), [store.as_str(); 3]);
    assert_eq!(fs::read_to_string(&record).expect("it is recorded"), store);
    assert!(held != Step::Count || recorded == Some(store));
    super::synod(&cluster, "put color blue").ok();
}

#[test]
fn a_command_that_is_killed_after_any_step_is_finished_by_its_repeat() {
    let steps = [Step::Trial(2), Step::Trial(3), Step::Roster(1), Step::Roster(2), Step::Roster(3), Step::Count];
    for held in steps {
        kill_and_repeat(held, &[]);
    }
}

#[test]
fn the_repeat_also_finishes_if_the_nodes_have_restarted_meanwhile() {
    for held in [Step::Roster(2), Step::Roster(3)] {
        kill_and_repeat(held, &NODES);
    }
}
