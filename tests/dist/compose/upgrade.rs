//! A secured cluster with the files and programs of the last release is upgraded.

use super::password::generated_password;
use super::{has_setting, lose_all_data, start, synod};
use crate::engine::Engine;
use crate::hosts::{Host, Network};
use crate::image::{Image, RELEASED_TAG};
use crate::procedure::{documented, fails, succeeds};
use crate::server::{check_password, redis};
use crate::tools::{REPOSITORY, released_files, write};
use std::path::Path;

const UP: &str = "docker compose up --wait";

/// Runs the manual's procedure with the files of `repository` and the image with this tag.
fn switch(engine: &mut Engine<'_>, repository: &Path, tag: &str) {
    let starts = engine.starts;
    engine.copy_files(repository);
    succeeds(engine.run(&format!("export SYNOD_IMAGE=synod:{tag}\n{}", documented("upgrade with Compose"))));
    assert_eq!(engine.starts, starts + 3);
    assert_eq!(synod(engine, "get color"), "blue\n");
}

/// Whether each node lets the user with this secret in.
fn admits(engine: &Engine<'_>, machine: &Host, secret: &str) -> [bool; 3] {
    ["synod-1", "synod-2", "synod-3"]
        .map(|node| redis(machine, &engine.hosts[node], 7201, &[&["AUTH", secret]]) == ["+OK"])
}

fn upgrade_stops_while_a_node_is_down(engine: &mut Engine<'_>) {
    let starts = engine.starts;
    let impatient = documented("upgrade with Compose").replace("--timeout 5m", "--timeout 1s");
    succeeds(engine.run("docker compose stop synod-3"));
    fails(engine.run(&format!("export SYNOD_IMAGE=synod:2\n{impatient}")), "not ready: node ");
    assert_eq!(engine.starts, starts);
    succeeds(engine.run(&format!("export SYNOD_IMAGE=synod:{RELEASED_TAG}\n{UP}")));
}

#[test]
fn released_installation_is_upgraded_rolled_back_and_restored() {
    let Some(network) = Network::create() else { return };
    let Some(released) = released_files() else { return };
    let image = Image::get();
    let machine = network.add_host(99);
    let mut engine = Engine::new(&network, &image);
    engine.copy_files(released.path());
    write(&engine.path("dist/.env"), format!("SYNOD_IMAGE=synod:{RELEASED_TAG}\nSYNOD_EVICT=db=1\n"));
    start(&mut engine, "choose the file with a password");
    let added = succeeds(engine.run("docker compose run --rm -T credentials user add guest read"));
    let guest = added.lines().find(|line| line.starts_with("syn_")).expect(&added);
    check_password(&machine, &engine.hosts["synod-1"], &generated_password(&engine));

    upgrade_stops_while_a_node_is_down(&mut engine);
    switch(&mut engine, Path::new(REPOSITORY), "2");
    switch(&mut engine, released.path(), RELEASED_TAG);
    switch(&mut engine, Path::new(REPOSITORY), "2");
    fails(engine.run(&format!("(export SYNOD_SETTINGS=redis-flush=off; {UP})")), "finish-upgrade");
    succeeds(engine.run("unset SYNOD_SETTINGS; docker compose run --rm --no-deps client finish-upgrade"));
    assert!(has_setting(&mut engine, "evict=db=1"));
    assert_eq!(admits(&engine, &machine, guest), [true; 3]);
    succeeds(engine.run(&format!("backup=monday.snap\n{}", documented("back up with Compose"))));

    // All nodes keep the file that has this user, and `init` sees that file at every `up`.
    succeeds(engine.run("docker compose stop synod-3"));
    synod(&mut engine, "user remove guest");
    succeeds(engine.run(UP));
    assert_eq!(admits(&engine, &machine, guest), [false; 3]);

    engine.edit("dist/.env", "SYNOD_EVICT=db=1", "SYNOD_EVICT=db=2");
    succeeds(engine.run(UP));
    assert!(has_setting(&mut engine, "evict=db=2"));

    write(&engine.path("users"), synod(&mut engine, "user list --file"));
    lose_all_data(&mut engine);
    let restore = documented("restore with Compose");
    fails(engine.run(&format!("backup=monday.snap\n{restore}")), "guest");
    succeeds(engine.run(&format!("backup=monday.snap users=users\n{restore}")));
    assert_eq!(admits(&engine, &machine, guest), [false; 3]);
    assert!(has_setting(&mut engine, "evict=db=2"), "the variable has changed since the backup");
    check_password(&machine, &engine.hosts["synod-3"], &generated_password(&engine));
}
