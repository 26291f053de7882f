//! The ways to other nodes when the page's own node dies: on one machine, on several, and behind a forwarded port.

use super::{wait_for_role, watch};
use crate::page::browser::Browser;
use crate::support::hosts::{Host, Network};
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::{PATIENCE, SMALL, SYNODD, directory, start_cluster};
use serde_json::json;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

/// The addresses of all links to other nodes, in the cards and in the notice.
const LINKS: &str = "[...new Set([...document.querySelectorAll('#nodes a[href], #gone a')].map((link) => link.href))]";

/// Forwards a port of 127.0.0.1, as `ssh -L` does: it accepts connections even if their target is gone. 0 is any free
/// port. Returns the address.
fn forward(port: u16, connect: impl Fn() -> io::Result<TcpStream> + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for browser in listener.incoming().flatten() {
            let Ok(node) = connect() else { continue };
            let browser = Arc::new(browser);
            let node = Arc::new(node);
            for (from, to) in [(Arc::clone(&browser), Arc::clone(&node)), (node, browser)] {
                thread::spawn(move || {
                    // Either side may end the connection at any time.
                    let _ = io::copy(&mut &*from, &mut &*to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
    });
    address
}

/// Forwards a port to an address, from within a host.
fn forward_from(host: &Arc<Host>, port: u16, target: &str) -> SocketAddr {
    let host = Arc::downgrade(host);
    let target: SocketAddr = target.parse().expect("an address");
    forward(port, move || host.upgrade().ok_or(io::ErrorKind::NotConnected)?.connect(target, PATIENCE))
}

fn start_node(mut synodd: Command, id: u16, members: &str, data: &Path, flags: &[&str]) -> Process {
    synodd.args(["--id", &id.to_string(), "--cluster", members, "--data-dir"]).arg(data.join(id.to_string()));
    Process::spawn(synodd.args(SMALL).args(flags).stdout(Stdio::null()).stderr(Stdio::null()))
}

/// Opens a page, perhaps before its node listens, and waits until all three nodes answer.
fn visit(browser: &mut Browser, address: &str) {
    crate::support::wait_for("the page loads", || {
        let opened = browser.call("Page.navigate", json!({ "url": format!("http://{address}/") }));
        opened["errorText"].is_null()
    });
    browser.wait_for(&format!(
        "location.host === {address:?} && document.getElementById('health').textContent.includes('all 3 nodes are up')"
    ));
}

/// The notice that the page's node does not answer.
fn notice(browser: &mut Browser) -> String {
    let text = browser.wait_for("document.querySelector('#gone:not([hidden])').textContent");
    text.as_str().expect("a text").into()
}

fn assert_no_link_but_advice(browser: &mut Browser, nodes: &str) {
    let text = notice(browser);
    assert_eq!(browser.eval(LINKS), json!([]));
    assert!(text.contains(&format!("Nodes {nodes} still answered. To continue there, forward")), "{text}");
}

#[test]
fn nodes_that_died_first_get_no_link() {
    let mut cluster = start_cluster(3, &[]);
    let mut browser = watch(&cluster, 1);
    cluster.nodes.kill_node(3);
    wait_for_role(&mut browser, 3, "no answer");
    assert_eq!(browser.eval(LINKS), json!([format!("http://{}/", cluster.debug_address(2))]));

    cluster.nodes.kill_node(2);
    wait_for_role(&mut browser, 2, "no answer");
    cluster.nodes.kill_node(1);
    let text = notice(&mut browser);
    assert!(text.contains("Nodes 2 and 3 had stopped answering before."), "{text}");
    assert_eq!(browser.eval(LINKS), json!([]));
    browser.wait_for("document.getElementById('health').textContent.includes('no answer from nodes 2 and 3')");
}

#[test]
fn forwarded_port_has_no_links_to_the_own_machine() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let target = cluster.debug_address(1);
    let forwarded = forward(0, move || TcpStream::connect(target));
    let mut browser = Browser::start(&[]);
    visit(&mut browser, &forwarded.to_string());
    crate::page::press(&mut browser, 1);
    assert!(super::tour::result(&mut browser).starts_with("Written in slot "));

    cluster.nodes.kill_node(1);
    assert_no_link_but_advice(&mut browser, "2 and 3");

    cluster.nodes.start_node(1).expect("it starts");
    browser.wait_for("document.getElementById('gone').hidden");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs further loopback addresses")]
fn local_pages_of_other_hosts_get_no_link() {
    let ports = Ports::reserve();
    let data = directory();
    let members = [1, 2, 3].map(|id| format!("{id}=127.0.0.{}:{}", id + 1, ports.base + id - 1)).join(",");
    let by_name = format!("localhost:{}", ports.base + 102);
    let start = |id, flags: &[&str]| start_node(Command::new(SYNODD), id, &members, data.path(), flags);
    let own = start(1, &[]);
    let _others = [start(2, &[]), start(3, &["--debug-listen", &by_name])];

    let mut browser = Browser::start(&[]);
    visit(&mut browser, &format!("127.0.0.1:{}", ports.base + 100));
    drop(own);
    assert_no_link_but_advice(&mut browser, "2 and 3");
}

#[test]
fn link_leads_to_the_page_of_another_host() {
    let Some(network) = Network::create() else { return };
    let ports = Ports::reserve();
    let data = directory();
    let hosts = [1, 2, 3].map(|number| Arc::new(network.add_host(number)));
    let members = "1=10.0.0.1:7001,2=10.0.0.2:7001,3=10.0.0.3:7001";

    // The browser runs outside this network. It reaches the address of each page at the same port of 127.0.0.1.
    let mut pages = Vec::new();
    let mut nodes = Vec::new();
    for (id, host) in (1..).zip(&hosts) {
        let port = ports.base + id;
        let page = format!("{}:{port}", host.ip());
        let flags = ["--insecure", "--debug-allow-remote", "--debug-listen", &page];
        nodes.push(start_node(host.command(SYNODD), id, members, data.path(), &flags));
        forward_from(host, port, &page);
        pages.push(page);
    }
    let mut browser = Browser::start(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);

    visit(&mut browser, &forward_from(&hosts[0], 0, &pages[0]).to_string());
    assert_eq!(browser.eval(LINKS), json!([]), "who needs a forwarded port cannot reach the hosts");

    visit(&mut browser, &pages[0]);
    drop(nodes.remove(0));
    notice(&mut browser);
    assert_eq!(browser.eval(LINKS), json!([format!("http://{}/", pages[1]), format!("http://{}/", pages[2])]));
    browser.eval("document.querySelector('#gone a').click()");
    browser.wait_for("document.getElementById('state-text').textContent.startsWith('Seen from node 2')");
    wait_for_role(&mut browser, 1, "no answer");
}
