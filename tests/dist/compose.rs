//! `dist/compose.yaml` and its documented procedures. Not here: what stands in for Docker (`engine.rs`).

use crate::container::Container;
use crate::engine::Engine;
use crate::hosts::{Host, Network};
use crate::http::Request;
use crate::image::Image;
use crate::procedure::{documented, fails, succeeds};
use crate::server::Server;
use crate::tools::{REPOSITORY, items, released_files, run, wait_until, write};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;

const COMPOSE: &str = "docker compose -f dist/compose.yaml";

fn file_in(repository: &Path) -> String {
    fs::read_to_string(repository.join("dist/compose.yaml")).unwrap()
}

fn synod(engine: &mut Engine<'_>, words: &str) -> String {
    succeeds(engine.run(&format!("{COMPOSE} exec -T synod-1 synod --timeout 60s {words}")))
}

/// Removes the data volumes. `up` must then fail, and leave the nodes waiting.
fn lose_all_data(engine: &mut Engine<'_>) {
    succeeds(engine.run(&format!("{COMPOSE} down")));
    (1..=3).for_each(|id| engine.remove_volume(&format!("data-{id}")));
    fails(engine.run(&format!("{COMPOSE} up --wait")), "synod init --restored");
    fails(engine.run(&format!("{COMPOSE} exec -T synod-1 synod ready")), "not ready");
}

/// A client outside reaches the published ports, but cannot resolve the names that the nodes advertise.
fn the_published_ports_serve(engine: &Engine<'_>, machine: &Host, image: &Image) {
    let mut outside = image.spec("outside");
    outside.command = vec!["cat".into()];
    let outside = Container::start(machine, outside);
    for (name, node) in &engine.running {
        for port in items(&node.service["ports"]) {
            assert_eq!(port["host_ip"], "127.0.0.1");
            let address = format!("0.0.0.0:{} (", port["target"]);
            assert!(node.container.log().contains(&address), "{port}");
        }
        let endpoint = format!("{}:7001", engine.hosts[name].ip());
        let synod = |words| run(outside.synod(words).env("SYNOD_ENDPOINTS", &endpoint));
        assert_eq!(synod("get color"), "blue");
        synod("put size 9");
    }
}

/// Sends a request as Docker forwards it from a published port: to the container's address, with its headers unchanged.
fn browse(engine: &Engine<'_>, machine: &Host, published: &str, request: &Request) -> (u16, String) {
    let mut mappings =
        engine.running.iter().flat_map(|(name, node)| items(&node.service["ports"]).map(move |port| (name, port)));
    let (name, port) = mappings.find(|(_, port)| port["published"] == published).expect("the port is published");
    let address = format!("{}:{}", engine.hosts[name].ip(), port["target"]).parse().unwrap();
    Server { from: machine, address, timeout: Duration::from_secs(60) }.send(request).unwrap().parts()
}

fn the_web_ui_opens_but_not_for_other_sites(engine: &Engine<'_>, machine: &Host) {
    for port in ["7101", "7102", "7103"] {
        let send = |line, [host, origin]: [&str; 2]| {
            let origin = format!("Origin: http://{origin}:{port}");
            let request = Request::new(line).host(format!("{host}:{port}")).headers([origin]).body("");
            browse(engine, machine, port, &request)
        };
        let own = ["127.0.0.1"; 2];
        assert!(send("GET /", own).1.contains("<script"));
        assert!(send("GET /v1/keys/color", own).1.contains("blue"));
        wait_until("the web UI shows all nodes", || {
            let trace: Value = serde_json::from_str(&send("GET /trace.json", own).1).unwrap();
            let others = Vec::from_iter(items(&trace["nodes"]).filter(|node| node["id"] != trace["viewpoint"]));
            assert!(others.iter().all(|node| node["page"].is_null()), "a browser cannot follow a link to 0.0.0.0");
            others.iter().filter(|node| node["status"].is_object()).count() == 2
        });
        for foreign in [["127.0.0.1", "site.example"], ["site.example"; 2]] {
            assert_eq!(send("DELETE /v1/keys/color", foreign).0, 403, "{foreign:?}");
        }
    }
}

#[test]
fn the_cluster_is_founded_once_is_restored_and_grows() {
    let Some(network) = Network::create() else { return };
    let (image, file) = (Image::get(), file_in(Path::new(REPOSITORY)));
    let mut engine = Engine::new(&network, &image, &file);
    let start = documented("start with Compose");
    succeeds(engine.run(start));
    synod(&mut engine, "put color blue");
    succeeds(engine.run(&format!("{COMPOSE} down\n{start}")));
    let machine = network.add_host(99);
    the_published_ports_serve(&engine, &machine, &image);
    the_web_ui_opens_but_not_for_other_sites(&engine, &machine);

    // A backup takes none of a node's memory: it runs in another container, and temporary files are on disk.
    assert!(engine.running.values().all(|node| node.service["tmpfs"].is_null()));
    succeeds(engine.run(&format!("{COMPOSE} stop synod-1")));
    succeeds(engine.run(&format!("backup=monday.snap\n{}", documented("back up with Compose"))));

    let restore = documented("restore with Compose");
    fails(engine.run(&format!("backup=mnday.snap\n{restore}")), "mnday.snap");
    assert_eq!(engine.running.len(), 2, "the procedure went on after an error");
    lose_all_data(&mut engine);
    assert!(succeeds(engine.run(&format!("backup=monday.snap\n{restore}"))).contains("2 of 2 keys"));

    let service = documented("under services, with data-4 under volumes");
    let grown = file.replace("\nservices:\n", &format!("\nservices:\n{service}")) + "  data-4:\n";
    write(&engine.file(), &grown);
    let starts = engine.starts;
    succeeds(engine.run(documented("add a node with Compose")));
    succeeds(engine.run(start));
    assert_eq!(engine.starts, starts + 1);
    assert!(synod(&mut engine, "members").contains("4 voters"));

    let listed = grown.replace("3=synod-3:7001", "3=synod-3:7001,4=synod-4:7001");
    write(&engine.file(), listed.replace("--timeout=10m", "--timeout=1m"));
    let restore = restore.replace("1 2 3", "1 2 3 4");
    assert!(succeeds(engine.run(&format!("backup=monday.snap\n{restore}"))).contains("2 of 2 keys"));
    assert!(synod(&mut engine, "members").contains("4 voters"));
}

#[test]
fn a_released_installation_is_upgraded_and_never_founded_again() {
    let Some(network) = Network::create() else { return };
    let Some(released) = released_files() else { return };
    let image = Image::get();
    let mut engine = Engine::new(&network, &image, &file_in(released.path()));
    succeeds(engine.run(&format!("{COMPOSE} up --wait")));
    synod(&mut engine, "put color blue");
    write(&engine.file(), file_in(Path::new(REPOSITORY)));
    let upgrade = documented("upgrade with Compose");

    let impatient = upgrade.replace("--timeout 5m", "--timeout 1s");
    fails(engine.run(&format!("{COMPOSE} stop synod-3\n{impatient}")), "not ready: node ");
    assert_eq!(engine.starts, 3);
    succeeds(engine.run(&format!("{COMPOSE} up --wait synod-3\n{upgrade}")));
    assert_eq!(engine.starts, 6);
    assert_eq!(synod(&mut engine, "get color"), "blue\n");
    lose_all_data(&mut engine);
}
