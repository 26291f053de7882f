//! The page of the debug port in a real browser: `make test-page`.

mod browser;
mod cluster;
mod firefox;
mod foreign_sites;
mod history;
mod interfaces;
mod keys;
mod login;
mod playground;
mod screenshots;

use crate::support::TestCluster;
use browser::Browser;
use std::time::Duration;

/// A key that would change the title of the page if it were read as HTML.
const KEY: &str = "<img src=x onerror=document.title='broken'>";

fn open(browser: &mut Browser, cluster: &TestCluster, node: u16) {
    browser.open(&format!("http://{}/", cluster.nodes.debug_address(node)));
}

/// The reply of node 1, which may take some tries on a busy machine.
fn ask(cluster: &mut TestCluster, line: &str) -> String {
    let mut reply = None;
    cluster.wait_until(Duration::from_secs(30), |nodes| {
        reply = nodes.ask(1, line).ok();
        reply.is_some()
    });
    reply.expect("the node answers")
}

/// Opens a step of the tour, counted from 1, and presses its first button.
fn press(browser: &mut Browser, step: usize) {
    let step = format!("document.querySelector('#steps > li:nth-child({step}) details')");
    browser.wait_for(&format!("{step}.checkVisibility() && !{step}.querySelector('button').disabled"));
    browser.eval(&format!("{step}.open = true; {step}.querySelector('button').click()"));
}
