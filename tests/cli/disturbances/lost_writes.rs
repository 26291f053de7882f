//! `synod import` and `synod put` of a large value, through a proxy that loses the request.

use super::gate;
use super::site::Site;
use crate::support::run::{Ran, Run};
use crate::support::wait_for;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const VALUE_BYTES: usize = 300_000;

/// Imports `line` while the first `losses` sends of its large value are lost. Returns also the number of its sends.
fn import(site: &Site, line: &str, losses: usize) -> (Ran, usize) {
    let sends = Arc::new(AtomicUsize::new(0));
    let counter = sends.clone();
    let may_pass = move |frame: &[u8]| frame.len() < VALUE_BYTES || counter.fetch_add(1, Ordering::SeqCst) >= losses;
    let proxy = gate::filter(site.cluster.address(1), may_pass);

    // The timeout is shorter than that of an attempt, so only the import repeats the write.
    let ran = site.shell(&format!("synod --endpoints {proxy} --timeout 900ms import -")).run_with(line);
    println!("{ran:?}");
    (ran, sends.load(Ordering::SeqCst))
}

fn string() -> String {
    json!({ "key": "k", "value": "x".repeat(VALUE_BYTES) }).to_string()
}

fn list() -> String {
    json!({ "key": "k", "type": "list", "elements": ["first", "x".repeat(VALUE_BYTES)] }).to_string()
}

/// On a busy machine, the short timeout can end an import for other reasons, so each case runs until it is decided.
fn gives_up(line: &str) {
    let site = Site::start(1, &[]);
    wait_for("the import gives up after its third send", || {
        let (ran, sends) = import(&site, line, 3);
        assert!(sends <= 3 && ran.code != Some(0), "{sends} sends");
        sends == 3 && ran.code == Some(3) && ran.stderr.contains("timed out 3 times: raise --timeout")
    });
}

fn goes_on(line: &str) {
    let site = Site::start(1, &[]);
    wait_for("the third send succeeds", || import(&site, line, 2).0.code == Some(0));
}

#[test]
fn string_is_sent_three_times_at_most() {
    gives_up(&string());
}

#[test]
fn element_is_sent_three_times_at_most() {
    gives_up(&list());
}

#[test]
fn string_survives_two_losses() {
    goes_on(&string());
}

#[test]
fn element_survives_two_losses() {
    goes_on(&list());
}

#[test]
fn large_put_through_a_stuck_tunnel_names_the_timeout() {
    let site = Site::start(1, &[]);
    // An attempt of this size gets two seconds, so the command ends before it tries the node's own address.
    site.write("value", &"x".repeat(5 << 20));
    wait_for("the value has entered the tunnel", || {
        let mut is_stuck = false;
        let tunnel = gate::filter(site.cluster.address(1), move |frame| {
            is_stuck |= frame.len() > VALUE_BYTES;
            !is_stuck
        });

        let ran = site.run(&format!("synod --endpoints {tunnel} --timeout 1900ms put k --file value"));
        println!("{ran:?}");
        ran.code == Some(4) && ran.stderr.contains("a tunnel or proxy may hide a slow upload: try --timeout 60s")
    });
}
