//! `dist/compose.yaml` and its documented procedures. Not here: what stands in for Docker (`engine.rs`).

use crate::container::Container;
use crate::engine::Engine;
use crate::hosts::Network;
use crate::image::Image;
use crate::procedure::{documented, fails, succeeds};
use crate::tools::{REPOSITORY, items, released_files, run, write};
use std::fs;
use std::path::Path;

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
fn the_published_ports_serve(engine: &Engine<'_>, network: &Network, image: &Image) {
    let mut outside = image.spec("outside");
    outside.command = vec!["cat".into()];
    let outside = Container::start(&network.add_host(99), outside);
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

#[test]
fn the_cluster_is_founded_once_is_restored_and_grows() {
    let Some(network) = Network::create() else { return };
    let (image, file) = (Image::get(), file_in(Path::new(REPOSITORY)));
    let mut engine = Engine::new(&network, &image, &file);
    let start = documented("start with Compose");
    succeeds(engine.run(start));
    synod(&mut engine, "put color blue");
    succeeds(engine.run(&format!("{COMPOSE} down\n{start}")));
    the_published_ports_serve(&engine, &network, &image);
    succeeds(engine.run(&format!("backup=monday.snap\n{}", documented("back up with Compose"))));

    let restore = documented("restore with Compose");
    fails(engine.run(&format!("backup=mnday.snap\n{restore}")), "mnday.snap");
    assert_eq!(engine.running.len(), 3, "the procedure went on after an error");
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
