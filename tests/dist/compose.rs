//! `dist/compose.yaml`: Compose validates and expands it, and its services run in the image.

use crate::container::{Container, Names, Spec, volume};
use crate::hosts::Network;
use crate::image::{Image, check_health};
use crate::tools::{REPOSITORY, items, run, strings, text, wait_until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

fn spec_of(service: &Value, image: &Image, names: &Names, volumes: &Path) -> Spec {
    let mut spec = image.spec(text(&service["hostname"]));
    assert!(strings(&service["command"]).is_empty() && strings(&service["entrypoint"]).is_empty());
    let variables = service["environment"].as_object().unwrap().iter();
    spec.env
        .extend(variables.map(|(name, value)| (name.clone(), text(value).into())));
    for mount in items(&service["volumes"]) {
        let target = text(&mount["target"]);
        let source = volume(volumes.join(text(&mount["source"])), image.owner(target));
        spec.mounts.push((source, target.into(), "rw"));
    }
    spec.mounts.push(names.mount());
    spec
}

#[test]
fn three_services_form_a_cluster_and_keep_their_data() {
    let mut config = Command::new("docker-compose");
    config.args(["-f", "dist/compose.yaml", "config", "--format", "json"]);
    let config: Value = serde_json::from_str(&run(config.current_dir(REPOSITORY))).unwrap();
    let services: Vec<(&String, &Value)> = config["services"].as_object().unwrap().iter().collect();
    assert_eq!(services.len(), 3);

    let Some(network) = Network::create() else { return };
    let (image, directory) = (Image::get(), tempfile::tempdir().unwrap());
    let mut names = Names::new(directory.path());
    let hosts = [1, 2, 3].map(|number| network.add_host(number));
    let mut up = |index: usize| {
        let (name, service) = services[index];
        names.set(name, Some(&hosts[index]));
        Container::start(&hosts[index], spec_of(service, &image, &names, directory.path()))
    };
    let test = &services[0].1["healthcheck"]["test"];
    let is_healthy = |node: &Container| check_health(test, node).0 == 0;

    // The other names do not resolve yet. The node must wait for them, and neither exit nor found a cluster alone.
    let first = up(0);
    wait_until("the first node misses a peer", || {
        first.log().contains("synod-3:7001 is unreachable")
    });
    let (code, reason) = check_health(test, &first);
    assert!(code == 1 && reason.starts_with("not ready: "), "{code}: {reason}");
    let mut nodes = [first, up(1), up(2)];
    wait_until("all are healthy", || nodes.iter().all(is_healthy));
    run(&mut nodes[0].synod("put color blue"));

    nodes.iter_mut().for_each(Container::stop);
    let nodes = [0, 1, 2].map(up);
    wait_until("all are healthy again", || nodes.iter().all(is_healthy));

    // A client outside reaches the published ports, but cannot resolve the names that the nodes advertise.
    let mut outside = image.spec("outside");
    outside.command = vec!["cat".into()];
    let outside = Container::start(&network.add_host(9), outside);
    for (index, host) in hosts.iter().enumerate() {
        for port in items(&services[index].1["ports"]) {
            assert_eq!(port["host_ip"], "127.0.0.1");
            assert!(
                nodes[index].log().contains(&format!("0.0.0.0:{} (", port["target"])),
                "{port}"
            );
        }
        let synod = |words| {
            run(outside
                .synod(words)
                .env("SYNOD_ENDPOINTS", format!("{}:7001", host.ip())))
        };
        assert_eq!(synod("get color"), "blue");
        synod("put size 9");
    }
}
