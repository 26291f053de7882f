//! `dist/compose.yaml` and the documented procedures. Not here: what stands in for Docker (`engine.rs`).

mod password;
mod upgrade;

use crate::archive;
use crate::container::{Container, volume};
use crate::engine::{Engine, OPEN_FILE};
use crate::hosts::{Host, Network};
use crate::http::Request;
use crate::image::Image;
use crate::procedure::{documented, fails, succeeds};
use crate::server::{Server, redis};
use crate::tools::{REPOSITORY, items, run, wait_until};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const CLIENT: &str = "docker compose run --rm --no-deps -T client --timeout 60s";

fn synod(engine: &mut Engine<'_>, words: &str) -> String {
    succeeds(engine.run(&format!("{CLIENT} {words}")))
}

fn has_setting(engine: &mut Engine<'_>, setting: &str) -> bool {
    synod(engine, "settings").lines().any(|line| line == setting)
}

/// Starts the cluster of the file that this block of the manual chooses.
fn start(engine: &mut Engine<'_>, choice: &str) {
    succeeds(engine.run(&[documented(choice), documented("start with Compose")].concat()));
}

/// Removes the data volumes. `up` must then fail, and leave the nodes waiting.
fn lose_all_data(engine: &mut Engine<'_>) {
    succeeds(engine.run("docker compose down"));
    engine.remove_volumes("data-");
    fails(engine.run("docker compose up --wait"), "synod init --restored");
    fails(engine.run("docker compose exec -T synod-1 synod ready"), "not ready");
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

fn assert_is_private(engine: &Engine<'_>, file: &str) {
    assert_eq!(engine.path(file).metadata().unwrap().mode() & 0o777, 0o600, "{file}");
}

/// The cluster must have two keys. `users` is the file with its users, or nothing.
fn back_up_and_restore(engine: &mut Engine<'_>, users: &str) {
    // A backup takes none of a node's memory: it runs in another container, and temporary files are on disk.
    assert!(engine.running.values().all(|node| node.service["tmpfs"].is_null()));
    succeeds(engine.run("docker compose stop synod-1"));
    succeeds(engine.run(&format!("backup=monday.snap\n{}", documented("back up with Compose"))));
    assert_is_private(engine, "monday.snap");

    let restore = documented("restore with Compose");
    fails(engine.run(&format!("backup=mnday.snap\n{restore}")), "mnday.snap");
    assert_eq!(engine.running.len(), 2, "the procedure went on after an error");
    lose_all_data(engine);
    assert!(succeeds(engine.run(&format!("backup=monday.snap users={users}\n{restore}"))).contains("2 of 2 keys"));
}

/// Adds a documented service and its volumes to a file.
fn add_service(engine: &Engine<'_>, file: &str, volumes: &[&str]) {
    let service = documented(&format!("under services, with {} under volumes", volumes.join(" and ")));
    engine.edit(file, "\nservices:\n", &format!("\nservices:\n{service}"));
    for volume in volumes {
        engine.edit(file, "\nvolumes:\n", &format!("\nvolumes:\n  {volume}:\n"));
    }
}

fn add_a_node(engine: &mut Engine<'_>) {
    add_service(engine, OPEN_FILE, &["data-4"]);
    let starts = engine.starts;
    succeeds(engine.run(documented("add a node with Compose")));
    succeeds(engine.run(documented("start with Compose")));
    assert_eq!(engine.starts, starts + 1);
    assert!(synod(engine, "members").contains("4 voters"));
}

/// Turns the archiver on, and salvages the moment before a mistake, after all nodes have stopped.
fn archive_and_salvage(engine: &mut Engine<'_>) {
    let starts = engine.starts;
    succeeds(engine.run(documented("archive with Compose")));
    assert_eq!(engine.starts, starts + 1, "only the archiver starts");
    let moment = archive::make_a_mistake(&engine.running["archive"].container, "/var/lib/synod/archive");
    let salvage = documented("salvage a moment with Compose");
    succeeds(engine.run(&format!("docker compose stop; moment={moment} backup=good.snap\n{salvage}")));
    archive::assert_precedes_the_mistake(&engine.path("good.snap"));
    assert_is_private(engine, "good.snap");
}

#[test]
fn the_cluster_is_founded_once_is_restored_and_grows() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let mut engine = Engine::new(&network, &image);
    start(&mut engine, "choose the file without a password");
    synod(&mut engine, "put color blue");
    succeeds(engine.run("docker compose down && docker compose up --wait"));
    let machine = network.add_host(99);
    the_published_ports_serve(&engine, &machine, &image);
    the_web_ui_opens_but_not_for_other_sites(&engine, &machine);
    for port in ["7501", "7502", "7503"] {
        let request = Request::new("GET /v1/keys/color").version_1_0().host(format!("127.0.0.1:{port}"));
        assert!(browse(&engine, &machine, port, &request).1.contains("blue"), "the libraries' default address");
    }
    back_up_and_restore(&mut engine, "");
    synod(&mut engine, "del color");
    let export = documented("export keys from a backup with Compose").replace("app/", "color");
    succeeds(engine.run(&format!("backup=monday.snap\n{export}")));
    succeeds(engine.run(documented("import missing keys with Compose")));
    assert!(synod(&mut engine, "get color").contains("blue"));
    add_a_node(&mut engine);

    engine.edit(OPEN_FILE, "3=synod-3:7001", "3=synod-3:7001,4=synod-4:7001");
    engine.edit(OPEN_FILE, "--timeout=10m", "--timeout=1m");
    let restore = documented("restore with Compose").replace("1 2 3", "1 2 3 4");
    assert!(succeeds(engine.run(&format!("backup=monday.snap\n{restore}"))).contains("2 of 2 keys"));
    assert!(synod(&mut engine, "members").contains("4 voters"));
    archive_and_salvage(&mut engine);
}

/// Deletes a queue, and brings its job back.
fn repair_a_queue(engine: &mut Engine<'_>, machine: &Host) {
    let mistake: [&[&str]; 3] =
        [&["RPUSH", "queue:mail", "old"], &["DEL", "queue:mail"], &["RPUSH", "queue:mail", "new"]];
    // In a pipeline, the delete would share a revision with the next push, and leave no trace.
    for command in mistake {
        assert_eq!(redis(machine, &engine.hosts["synod-1"], 7201, &[command]), [":1"]);
    }
    let mut revision = None;
    wait_until("the archive has the mistake", || {
        let (_, changes) = engine.run(documented("find a mistake with Compose"));
        let delete = changes.lines().find(|line| line.ends_with("\tdel\tqueue:mail"));
        revision = delete.and_then(|line| line.split('\t').next()?.parse::<u64>().ok());
        revision.is_some()
    });
    succeeds(engine.run(&format!(
        "revision={}\n{}",
        revision.unwrap(),
        documented("undo from the archive with Compose")
    )));
}

#[test]
fn an_archive_repairs_a_mistake_and_the_loss_of_all_volumes() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let mut engine = Engine::new(&network, &image);
    let shipped = volume(engine.path("shipped"), 65532);
    succeeds(engine.run(&format!("echo ARCHIVE_DIR={} >>dist/.env", shipped.display())));
    start(&mut engine, "choose the file without a password");
    succeeds(engine.run(documented("archive with Compose")));
    wait_until("the archive has a backup", || engine.run("ls shipped/archive/*/backup.snap").0 == 0);
    repair_a_queue(&mut engine, &network.add_host(99));

    // A prune deletes the saved id of a cluster that still has its data.
    engine.remove_volumes("founding");
    succeeds(engine.run("docker compose up --wait && docker compose down"));

    engine.remove_volumes("");
    succeeds(engine.run("chown -R 0:0 shipped/archive"));
    fails(engine.run("docker compose run --rm init"), "archive");
    succeeds(engine.run("chown -R 65532:65532 shipped"));
    fails(engine.run("docker compose up --wait"), "ARCHIVE_DIR has an archive of cluster");
    wait_until("the archiver waits", || engine.running["archive"].container.log().contains("has stalled"));
    for block in ["salvage a moment with Compose", "restore with Compose"] {
        succeeds(engine.run(&format!("backup=last.snap\n{}", documented(block))));
    }
    assert!(synod(&mut engine, "export __db5__:queue:").contains(r#"["old"]"#));

    fs::copy(Path::new(REPOSITORY).join("tests/cli/redis-7.0.rdb"), engine.path("dump.rdb")).unwrap();
    let before = synod(&mut engine, "list --count");
    succeeds(engine.run(documented("import a dump with Compose")));
    assert_ne!(synod(&mut engine, "list --count"), before);
}
