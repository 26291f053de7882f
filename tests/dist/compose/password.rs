//! `dist/compose.password.yaml`: its credentials, and the procedures that it shares with the other file.

use super::{
    add_a_node, add_service, archive_and_salvage, assert_is_private, back_up_and_restore, has_setting, start, synod,
};
use crate::container::volume;
use crate::engine::{Engine, OPEN_FILE, PASSWORD_FILE};
use crate::hosts::{Host, Network};
use crate::image::Image;
use crate::procedure::{documented, fails, succeeds};
use crate::server::check_password;
use crate::tools::{attempt, programs, run, wait_until, write};
use std::collections::BTreeSet;
use std::fs;

/// The password that the manual's commands have generated.
pub(super) fn generated_password(engine: &Engine<'_>) -> String {
    let variables = fs::read_to_string(engine.path("dist/.env")).unwrap();
    variables.lines().find_map(|line| line.strip_prefix("REDIS_PASSWORD=")).unwrap().into()
}

/// The nodes' private keys. Each node must see only one.
fn keys(engine: &Engine<'_>) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for node in engine.running.values() {
        let mounts = Vec::from_iter(node.container.spec().mounts.iter().map(|(_, path, mode)| (path.as_str(), *mode)));
        assert_eq!(mounts, [("/var/lib/synod", "rw"), ("/etc/synod", "ro"), ("/etc/hosts", "ro")]);
        assert_eq!(run(&mut node.container.exec(&["ls", "-A", "/etc/synod"])), "ca.crt\ntls.crt\ntls.key");
        assert!(keys.insert(run(&mut node.container.exec(&["cat", "/etc/synod/tls.key"]))));
    }
    keys
}

fn other_ports_need_a_user(engine: &mut Engine<'_>, machine: &Host) {
    let output = succeeds(engine.run(documented("add a user with Compose")));
    let secret = output.lines().find(|line| line.starts_with("syn_")).expect(&output);
    let ip = engine.hosts["synod-2"].ip();
    let mut stranger = machine.command(programs().join("synod"));
    fails(attempt(stranger.args(["--endpoints", &format!("{ip}:7001"), "get", "color"])), "need TLS");
    for port in [7101, 7501] {
        let get = |scheme: &str, flags: &[&str]| {
            let mut curl = machine.command("curl");
            curl.args(["-sS", "--noproxy", "*", "--connect-to", &format!("::{ip}:")]).args(flags);
            run(curl
                .arg("--cacert")
                .arg(engine.path("ca.crt"))
                .arg(format!("{scheme}://127.0.0.1:{port}/v1/keys/color")))
        };
        assert!(get("http", &[]).contains("need TLS"));
        assert!(get("https", &["--include"]).starts_with("HTTP/1.1 401"));
        wait_until("the new user can read", || get("https", &["--oauth2-bearer", secret]).contains("blue"));
    }
}

/// `up` applies a changed variable, and leaves alone what a command has changed.
fn change_settings(engine: &mut Engine<'_>) {
    let starts = engine.starts;
    succeeds(engine.run(documented("change a setting with Compose")));
    assert!(has_setting(engine, "redis-flush=off") && has_setting(engine, "limit=shop/:100MiB"));

    synod(engine, "settings set redis-flush=on");
    engine.edit("dist/.env", "limit=shop/:100MiB", "limt=shop/:100MiB");
    fails(engine.run("docker compose up --wait"), "limt");
    engine.edit("dist/.env", " limt=shop/:100MiB", "");
    succeeds(engine.run("docker compose up --wait"));
    assert!(has_setting(engine, "redis-flush=on") && has_setting(engine, "limit="));
    assert_eq!(engine.starts, starts, "no node restarts");
}

fn renew_the_certificates(engine: &mut Engine<'_>) {
    let before = keys(engine);
    succeeds(engine.run("docker compose down && docker compose up --wait"));
    assert_eq!(keys(engine), before, "a second run keeps the certificates");
    succeeds(engine.run(documented("renew the certificates with Compose")));
    assert!(keys(engine).is_disjoint(&before));
    wait_until("all nodes have the new certificates", || {
        engine.running.values().all(|node| node.container.log().contains("the TLS files were reloaded"))
    });
}

/// The cluster must have the user `ops`.
fn lose_the_ca(engine: &mut Engine<'_>) {
    let read = |engine: &mut Engine<'_>, file: &str| {
        succeeds(engine.run(&format!("docker compose exec -T synod-2 cat /etc/synod/{file}")))
    };
    let ca = read(engine, "ca.crt");
    let back_up = documented("back up the CA with Compose");
    succeeds(engine.run(back_up));
    assert_is_private(engine, "ca.tar");
    succeeds(engine.run("docker compose down"));
    engine.remove_volumes("_ca");
    succeeds(engine.run("docker compose up --wait"));
    assert!(synod(engine, "user list").contains("ops"));
    assert_ne!(read(engine, "ca.crt"), ca);

    succeeds(engine.run("docker compose down"));
    engine.remove_volumes("_ca");
    succeeds(engine.run(&back_up.replace("-cf - . >ca.tar", "-xf - <ca.tar")));
    succeeds(engine.run("docker compose up --wait"));
    assert_eq!(read(engine, "ca.crt"), ca);
}

/// Both readers need the admin's certificate for that.
fn undo_from_files(engine: &mut Engine<'_>) {
    succeeds(engine.run("docker compose up --wait"));
    let written: serde_json::Value = serde_json::from_str(&synod(engine, "put mistake 1 --output json")).unwrap();
    for (reader, source) in
        [("data-reader", "--data-dir /var/lib/synod/data"), ("archive-reader", "--archive /var/lib/synod/archive")]
    {
        let undo = format!("docker compose run --rm -T {reader} undo {} --dry-run {source}", written["revision"]);
        wait_until(reader, || engine.run(&undo).1.contains("\tmistake\t"));
    }
}

#[test]
fn every_procedure_works_with_a_password() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let machine = network.add_host(99);
    let mut engine = Engine::new(&network, &image);
    fails(engine.run(&format!("docker compose -f {PASSWORD_FILE} up --wait")), "set REDIS_PASSWORD");
    start(&mut engine, "choose the file with a password");
    let password = generated_password(&engine);
    check_password(&machine, &engine.hosts["synod-1"], &password);
    synod(&mut engine, "put size 9");
    other_ports_need_a_user(&mut engine, &machine);
    change_settings(&mut engine);
    renew_the_certificates(&mut engine);
    lose_the_ca(&mut engine);

    let starts = engine.starts;
    succeeds(engine.run(&format!("export SYNOD_IMAGE=synod:2\n{}", documented("upgrade with Compose"))));
    assert_eq!(engine.starts, starts + 3);
    write(&engine.path("users"), synod(&mut engine, "user list --file"));
    back_up_and_restore(&mut engine, "users");

    // A new machine has no credentials either.
    succeeds(engine.run("docker compose down"));
    engine.remove_volumes("");
    succeeds(engine.run(&format!("backup=monday.snap users=users\n{}", documented("restore with Compose"))));

    add_service(&engine, PASSWORD_FILE, &["secured-data-4", "tls-4"]);
    engine.edit(PASSWORD_FILE, "- ca:/ca\n", "- ca:/ca\n      - tls-4:/out/node-4\n");
    add_a_node(&mut engine);
    assert_eq!(keys(&engine).len(), 4);
    check_password(&machine, &engine.hosts["synod-4"], &password);

    let shipped = volume(engine.path("shipped"), 65532);
    succeeds(engine.run(&format!("echo ARCHIVE_DIR={} >>dist/.env", shipped.display())));
    archive_and_salvage(&mut engine);
    assert!(shipped.join("archive").is_dir());
    undo_from_files(&mut engine);
    assert_eq!(engine.run(&format!("grep -rlF {password} volumes shipped")), (1, String::new()));
}

#[test]
fn other_file_never_opens_the_data() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let mut engine = Engine::new(&network, &image);
    // With this variable, both files are one project.
    succeeds(
        engine.run(&format!("export COMPOSE_PROJECT_NAME=shop\n{}", documented("replace an application's Redis"))),
    );
    check_password(&network.add_host(99), &engine.hosts["synod-3"], &generated_password(&engine));
    assert!(has_setting(&mut engine, "evict=db=1"));
    let variables = &engine.running["synod-3"].container.spec().env;
    assert_eq!(variables["SYNOD_REDIS_TIMEOUT"], "4s");
    assert_eq!(variables["SYNOD_INSECURE"], "");

    fails(engine.run(&format!("docker compose -f {OPEN_FILE} up --wait")), "records that cluster");
    assert!(engine.running.values().all(|node| node.container.log().contains("0 keys up to slot 0")));
    succeeds(engine.run("docker compose up --wait"));
    assert_eq!(synod(&mut engine, "get color"), "blue\n");
}

#[test]
fn application_includes_the_cluster() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let mut engine = Engine::new(&network, &image);
    let password = r#""a $long ${pass} $$wörd # \n" "#;
    write(&engine.path("compose.yaml"), documented("your application's compose.yaml"));
    write(&engine.path(".env"), format!("REDIS_PASSWORD='{password}'\n"));
    let variables = succeeds(engine.run("mkdir synod && mv dist synod && docker compose run --rm app env"));
    assert!(variables.contains(&format!("REDIS_PASSWORD={password}\n")), "{variables}");
    check_password(&network.add_host(99), &engine.hosts["synod-1"], password);
    assert_eq!(synod(&mut engine, "get color"), "blue\n");
}
