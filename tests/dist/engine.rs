//! Plays `docker compose`: the real Compose validates and expands the file, and its services then run in the image.

use crate::container::{Container, Names, Spec, volume};
use crate::hosts::{Host, Network};
use crate::image::{Image, check_health};
use crate::procedure::Procedure;
use crate::tools::{items, poll, run, strings, text, wait_until, write};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

pub(crate) struct Running {
    /// The definition with which it was created.
    pub(crate) service: Value,
    pub(crate) container: Container,
}

pub(crate) struct Engine<'a> {
    network: &'a Network,
    image: &'a Image,
    pub(crate) running: BTreeMap<String, Running>,
    /// The container of the latest `run`.
    one_off: Option<Container>,
    pub(crate) hosts: BTreeMap<String, Host>,
    names: Names,
    /// How often a service that keeps running was started.
    pub(crate) starts: usize,
    directory: TempDir,
}

impl<'a> Engine<'a> {
    pub(crate) fn new(network: &'a Network, image: &'a Image, file: &str) -> Engine<'a> {
        let directory = tempfile::tempdir().unwrap();
        let engine = Engine {
            network,
            image,
            running: BTreeMap::new(),
            one_off: None,
            hosts: BTreeMap::new(),
            names: Names::new(directory.path()),
            starts: 0,
            directory,
        };
        write(&engine.file(), file);
        engine
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.directory.path().join("dist/compose.yaml")
    }

    pub(crate) fn remove_volume(&self, name: &str) {
        fs::remove_dir_all(self.directory.path().join(name)).unwrap();
    }

    /// Runs shell commands. Returns the exit code and the output.
    pub(crate) fn run(&mut self, script: &str) -> (i32, String) {
        let mut shell = Command::new("sh");
        shell.arg("-c").current_dir(&self.directory);
        Procedure::start(shell, &["docker"], script).finish(|call| self.answer(call))
    }

    fn answer(&mut self, call: &[&str]) -> String {
        let (["docker", "compose", "-f", "dist/compose.yaml", words @ ..] | ["docker", "compose", words @ ..]) = call
        else {
            panic!("{call:?}");
        };
        let mut config = Command::new("docker-compose");
        config.arg("-f").arg(self.file()).args(["config", "--format", "json"]);
        let services = serde_json::from_str::<Value>(&run(&mut config)).unwrap()["services"].take();
        let flags = words[1..].iter().take_while(|word| word.starts_with('-')).count();
        let (flags, rest) = words[1..].split_at(flags);
        match (words[0], rest) {
            ("up", []) if flags == ["--wait"] => return self.up_all(&services),
            ("up", [name]) => {
                self.up(&services, name);
                if flags == ["--wait"] {
                    self.wait_until_healthy(name);
                }
            }
            ("stop" | "down", []) => {
                Vec::from_iter(self.running.keys().cloned()).iter().for_each(|name| self.stop(name))
            }
            ("stop", [name]) => self.stop(name),
            ("exec", [name, command @ ..]) => return as_shell_code(&self.running[*name].container.exec(command)),
            ("run", [name, command @ ..]) => {
                if !flags.contains(&"--no-deps") {
                    self.up_dependencies(&services, name);
                }
                let mut spec = self.spec(&services[name], command);
                let command = std::mem::replace(&mut spec.command, vec!["cat".into()]);
                let container = Container::start(self.host("one-off"), spec);
                return as_shell_code(&self.one_off.insert(container).exec(&command));
            }
            _ => panic!("{call:?}"),
        }
        String::new()
    }

    /// Plays `up --wait`. A service that another one depends on with `service_completed_successfully` must exit with 0.
    /// All other services must become healthy.
    fn up_all(&mut self, services: &Value) -> String {
        let all = services.as_object().unwrap();
        let completes = |name: &&String| {
            let mut conditions = all.values().map(|other| &other["depends_on"][name]["condition"]);
            conditions.any(|condition| condition == "service_completed_successfully")
        };
        let started = all.keys().filter(|name| all[*name]["scale"] != 0);
        let (tasks, daemons): (Vec<_>, Vec<_>) = started.partition(completes);
        daemons.iter().for_each(|name| self.up(services, name));
        for name in tasks {
            let spec = self.spec(&services[name], &[]);
            let mut task = Container::start(self.host(name), spec);
            if task.wait() != 0 {
                return format!("echo {}; exit 1", shlex::try_quote(&task.log()).unwrap());
            }
        }
        daemons.iter().for_each(|name| self.wait_until_healthy(name));
        String::new()
    }

    fn up_dependencies(&mut self, services: &Value, name: &str) {
        for (other, dependency) in services[name]["depends_on"].as_object().into_iter().flatten() {
            assert_eq!(dependency["condition"], "service_started");
            self.up(services, other);
        }
    }

    /// Starts a service, or replaces its container if the definition has changed.
    fn up(&mut self, services: &Value, name: &str) {
        self.up_dependencies(services, name);
        let service = services[name].clone();
        if self.running.get(name).is_none_or(|running| running.service != service) {
            self.stop(name);
            let spec = self.spec(&service, &[]);
            self.host(name);
            self.names.set(name, Some(&self.hosts[name]));
            let container = Container::start(&self.hosts[name], spec);
            self.running.insert(name.into(), Running { service, container });
            self.starts += 1;
        }
    }

    fn stop(&mut self, name: &str) {
        if let Some(Running { mut container, .. }) = self.running.remove(name) {
            // A node that is still starting would not handle SIGTERM yet.
            poll("the node listens", || container.log().contains("listening on"));
            container.stop();
            self.names.set(name, None);
        }
    }

    fn wait_until_healthy(&mut self, name: &str) {
        let Running { service, container } = self.running.get_mut(name).unwrap();
        let own = service["healthcheck"].get("test");
        let test = own.unwrap_or(&self.image.config["Healthcheck"]["Test"]);
        wait_until(&format!("{name} is healthy"), || {
            assert_eq!(container.exit_code(), None, "{name} has exited");
            check_health(test, container).0 == 0
        });
    }

    fn host(&mut self, name: &str) -> &Host {
        let number = u8::try_from(self.hosts.len() + 1).unwrap();
        self.hosts.entry(name.into()).or_insert_with(|| self.network.add_host(number))
    }

    /// `command`: the words after the service's name in `run`.
    fn spec(&self, service: &Value, command: &[&str]) -> Spec {
        let mut spec = self.image.spec(service["hostname"].as_str().unwrap_or("0123456789ab"));
        assert!(service["command"].is_null());
        let mut words = strings(&service["entrypoint"]);
        words.extend(command.iter().map(|word| word.to_string()));
        if !words.is_empty() {
            spec.command = words;
        }
        let variables = service["environment"].as_object().unwrap().iter();
        spec.env.extend(variables.map(|(name, value)| (name.clone(), text(value).into())));
        for mount in items(&service["volumes"]) {
            let target = text(&mount["target"]);
            let source = volume(self.directory.path().join(text(&mount["source"])), self.image.owner(target));
            spec.mounts.push((source, target.into(), "rw"));
        }
        // A volume of the image that the service does not name is new in each container, like a tmpfs.
        let mut unnamed = Vec::from_iter(self.image.config["Volumes"].as_object().unwrap().keys().cloned());
        unnamed.retain(|path| spec.mounts.iter().all(|(_, target, _)| target != path));
        for target in [unnamed, strings(&service["tmpfs"])].concat() {
            let source = tempfile::tempdir_in(&self.directory).unwrap().keep();
            spec.mounts.push((volume(source, spec.user), target, "rw"));
        }
        spec.mounts.push(self.names.mount());
        spec
    }
}

/// Code that runs the command with the shell's input and output.
fn as_shell_code(command: &Command) -> String {
    let variables = command.get_envs().map(|(name, value)| format!("{}={}", name.display(), value.unwrap().display()));
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<String> = variables.chain(words.map(|word| word.display().to_string())).collect();
    format!("exec env -i {}", shlex::try_join(words.iter().map(String::as_str)).unwrap())
}
