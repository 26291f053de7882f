//! Plays `docker compose`: the real Compose validates and expands the file, and its services then run in the image.

use crate::container::{Container, Names, Spec, volume};
use crate::hosts::{Host, Network};
use crate::image::{Image, check_health};
use crate::procedure::Procedure;
use crate::tools::{REPOSITORY, attempt, items, poll, strings, text, wait_until, write};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

pub(crate) const OPEN_FILE: &str = "dist/compose.yaml";
pub(crate) const PASSWORD_FILE: &str = "dist/compose.password.yaml";

/// Passes a script's variables on to the real Compose, and to the next script. Each script has its own `PATH`.
const KEEP_VARIABLES: &str = r#"[ ! -e variables ] || . ./variables
docker() { (unset PATH; export -p) >variables; command docker "$@"; }"#;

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
    /// The services that the current command has run to their end.
    completed: BTreeSet<String>,
    pub(crate) hosts: BTreeMap<String, Host>,
    names: Names,
    /// How often a service that keeps running was started.
    pub(crate) starts: usize,
    directory: TempDir,
}

impl<'a> Engine<'a> {
    /// Its directory has a copy of both Compose files.
    pub(crate) fn new(network: &'a Network, image: &'a Image) -> Engine<'a> {
        let directory = tempfile::tempdir().unwrap();
        let engine = Engine {
            network,
            image,
            running: BTreeMap::new(),
            one_off: None,
            completed: BTreeSet::new(),
            hosts: BTreeMap::new(),
            names: Names::new(directory.path()),
            starts: 0,
            directory,
        };
        engine.copy_files(Path::new(REPOSITORY));
        engine
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Takes both Compose files from `repository`.
    pub(crate) fn copy_files(&self, repository: &Path) {
        for file in [OPEN_FILE, PASSWORD_FILE] {
            write(&self.path(file), fs::read(repository.join(file)).unwrap());
        }
    }

    /// Replaces a text in a file.
    pub(crate) fn edit(&self, file: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap();
        assert!(text.contains(old), "{file} lacks {old}");
        write(&self.path(file), text.replace(old, new));
    }

    /// Removes the volumes that have `part` in their names.
    pub(crate) fn remove_volumes(&self, part: &str) {
        for volume in fs::read_dir(self.path("volumes")).unwrap().map(Result::unwrap) {
            if volume.file_name().to_string_lossy().contains(part) {
                fs::remove_dir_all(volume.path()).unwrap();
            }
        }
    }

    /// Runs shell commands. Returns the exit code and the output. As in a terminal, later commands still have the
    /// variables that were exported for `docker`.
    pub(crate) fn run(&mut self, script: &str) -> (i32, String) {
        let mut shell = Command::new("sh");
        shell.arg("-c").current_dir(&self.directory);
        let script = format!("{KEEP_VARIABLES}\n{script}");
        Procedure::start(shell, &["docker"], &script)
            .finish(|call| self.answer(call).unwrap_or_else(|message| as_failure(&message)))
    }

    /// The services as the real Compose expands them, with the full names of their volumes.
    fn services(&self, flags: &[&str]) -> Result<Value, String> {
        let mut compose = Command::new("sh");
        compose.args(["-c", r#". ./variables; docker-compose "$@" config --format json"#, "sh"]);
        let (_, output) = attempt(compose.args(flags).current_dir(&self.directory));
        let mut project: Value = serde_json::from_str(&output.replace("$$", "$")).map_err(|_| output)?;
        let mut services = project["services"].take();
        let mounts = services.as_object_mut().unwrap().values_mut().filter_map(|of| of["volumes"].as_array_mut());
        for mount in mounts.flatten().filter(|mount| mount["type"] == "volume") {
            mount["source"] = project["volumes"][text(&mount["source"])]["name"].clone();
        }
        Ok(services)
    }

    /// The shell code that completes the call, or the message with which it fails.
    fn answer(&mut self, call: &[&str]) -> Result<String, String> {
        let ["docker", "compose", words @ ..] = call else { panic!("{call:?}") };
        let (file, words) = words.split_at(if words[0] == "-f" { 2 } else { 0 });
        let services = self.services(file)?;
        self.completed.clear();
        let flags = words[1..].iter().take_while(|word| word.starts_with('-')).count();
        let (flags, rest) = words[1..].split_at(flags);
        match (words[0], rest) {
            ("up", []) if flags == ["--wait"] => self.up_all(&services)?,
            ("up", [name]) => {
                self.up(&services, name)?;
                if flags == ["--wait"] {
                    self.wait_until_healthy(name);
                }
            }
            ("stop" | "down", []) => {
                for name in Vec::from_iter(self.running.keys().cloned()).iter() {
                    self.stop(name);
                }
            }
            ("stop", [name]) => self.stop(name),
            ("exec", [name, command @ ..]) => return Ok(as_shell_code(&self.running[*name].container.exec(command))),
            ("run", [name, command @ ..]) => {
                if !flags.contains(&"--no-deps") {
                    self.up_dependencies(&services, name)?;
                }
                let mut service = services[name].clone();
                if let Some(program) = flags.iter().find_map(|flag| flag.strip_prefix("--entrypoint=")) {
                    service["entrypoint"] = [program].into();
                }
                let mut spec = self.spec(&service, command);
                let command = std::mem::replace(&mut spec.command, vec!["cat".into()]);
                let container = Container::start(self.host("one-off"), spec);
                return Ok(as_shell_code(&self.one_off.insert(container).exec(&command)));
            }
            _ => panic!("{call:?}"),
        }
        Ok(String::new())
    }

    /// Plays `up --wait`. A service that another one depends on with `service_completed_successfully` must exit with 0.
    /// All other services must become healthy.
    fn up_all(&mut self, services: &Value) -> Result<(), String> {
        let all = services.as_object().unwrap();
        let completes = |name: &&String| {
            let mut conditions = all.values().map(|other| &other["depends_on"][name]["condition"]);
            conditions.any(|condition| condition == "service_completed_successfully")
        };
        let started = all.keys().filter(|name| all[*name]["scale"] != 0);
        let (tasks, daemons): (Vec<_>, Vec<_>) = started.partition(completes);
        daemons.iter().try_for_each(|name| self.up(services, name))?;
        tasks.iter().try_for_each(|name| self.complete(services, name))?;
        for name in daemons.iter() {
            self.wait_until_healthy(name);
        }
        Ok(())
    }

    /// Runs a service to its end, once in each command. The error is its log.
    fn complete(&mut self, services: &Value, name: &str) -> Result<(), String> {
        if !self.completed.insert(name.into()) {
            return Ok(());
        }
        self.up_dependencies(services, name)?;
        let spec = self.spec(&services[name], &[]);
        let mut task = Container::start(self.host(name), spec);
        if task.wait() == 0 { Ok(()) } else { Err(task.log()) }
    }

    fn up_dependencies(&mut self, services: &Value, name: &str) -> Result<(), String> {
        let dependencies = || services[name]["depends_on"].as_object().into_iter().flatten();
        for (other, dependency) in dependencies() {
            match text(&dependency["condition"]) {
                "service_completed_successfully" => self.complete(services, other)?,
                _ => self.up(services, other)?,
            }
        }
        let awaited = dependencies().filter(|(_, dependency)| dependency["condition"] == "service_healthy");
        for (other, _) in awaited {
            self.wait_until_healthy(other);
        }
        Ok(())
    }

    /// Starts a service, or replaces its container if the definition has changed.
    fn up(&mut self, services: &Value, name: &str) -> Result<(), String> {
        self.up_dependencies(services, name)?;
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
        Ok(())
    }

    fn stop(&mut self, name: &str) {
        if let Some(Running { mut container, .. }) = self.running.remove(name) {
            // A node that is still starting would not handle SIGTERM yet.
            poll("the node listens", || !name.starts_with("synod-") || container.log().contains("listening on"));
            let code = container.terminate();
            let has_no_cluster = name == "archive" && container.log().contains("has stalled");
            assert!(code == 0 || (code == 3 && has_no_cluster), "{name} has exited with {code}");
            self.names.set(name, None);
        }
    }

    fn wait_until_healthy(&mut self, name: &str) {
        let Running { service, container } = self.running.get_mut(name).unwrap();
        assert_ne!(service["healthcheck"]["disable"], true, "Compose 2 cannot wait for {name}");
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
        let mut spec =
            self.image.spec_of(text(&service["image"]), service["hostname"].as_str().unwrap_or("0123456789ab"));
        let command = match command {
            [] => strings(&service["command"]),
            given => given.iter().map(|word| word.to_string()).collect(),
        };
        let words = [strings(&service["entrypoint"]), command].concat();
        if !words.is_empty() {
            spec.command = words;
        }
        if let Some(directory) = service["working_dir"].as_str() {
            spec.command.splice(..0, ["env".into(), format!("--chdir={directory}")]);
        }
        if let Some(user) = service["user"].as_str() {
            assert_eq!(strings(&service["cap_drop"]), ["ALL"]);
            let kept = String::from_iter(items(&service["cap_add"]).flat_map(|name| [",+", text(name)]));
            let bounds = format!("--bounding-set=-all{}", kept.to_lowercase());
            spec.command.splice(..0, ["setpriv".into(), "--inh-caps=-all".into(), bounds]);
            spec.user = user.parse().unwrap();
        }
        let variables = service["environment"].as_object().into_iter().flatten();
        spec.env.extend(variables.map(|(name, value)| (name.clone(), text(value).into())));
        for mount in items(&service["volumes"]) {
            let target = text(&mount["target"]);
            let named = self.path("volumes").join(text(&mount["source"]));
            let source = match text(&mount["type"]) {
                "bind" => text(&mount["source"]).into(),
                _ if named.exists() => named,
                _ => volume(named, self.image.owner(target)),
            };
            spec.mounts.push((source, target.into(), if mount["read_only"] == true { "ro" } else { "rw" }));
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

fn as_failure(message: &str) -> String {
    format!("echo {} >&2; exit 1", shlex::try_quote(message).unwrap())
}

/// Code that runs the command with the shell's input and output.
fn as_shell_code(command: &Command) -> String {
    let variables = command.get_envs().map(|(name, value)| format!("{}={}", name.display(), value.unwrap().display()));
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<String> = variables.chain(words.map(|word| word.display().to_string())).collect();
    format!("exec env -i {}", shlex::try_join(words.iter().map(String::as_str)).unwrap())
}
