//! The settings of a local cluster, and the command line of each node that follows from them.

use super::LocalCluster;
use std::iter;
use std::path::PathBuf;
use synod_client::tls::Files;
use synod_node::certs::Holder;
use synod_paxos::NodeId;

/// In a flag, this stands for the address of the Redis port.
pub const REDIS_ADDRESS: &str = "{redis}";
/// In a flag, this stands for the address of the Sentinel port.
pub const SENTINEL_ADDRESS: &str = "{sentinel}";
/// In a flag, this stands for the address of the HTTP API.
pub const API_ADDRESS: &str = "{api}";
/// The flags of a node whose values are paths.
const PATH_FLAGS: [&str; 7] =
    ["--data-dir", "--users", "--tls-ca", "--tls-cert", "--tls-key", "--redis-password-file", "--started-file"];

/// The settings of a local cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of nodes, 1..=64.
    pub nodes: u16,
    /// Port of node 1. Node N has `base_port + N - 1`. Its debug port is 100 higher, its Redis port 200 higher, its
    /// Sentinel port 300, and its HTTP API 500.
    pub base_port: u16,
    /// Parent of the nodes' data directories.
    pub data_dir: PathBuf,
    /// Path of the `synodd` binary.
    pub synodd: PathBuf,
    /// Additional flags of every node. `{id}` is replaced by the node's id, [`REDIS_ADDRESS`],
    /// [`SENTINEL_ADDRESS`] and [`API_ADDRESS`] by addresses.
    pub flags: Vec<String>,
    /// Whether nodes accept encrypted connections only. The certificates are in `certs` of `data_dir`, where the first
    /// start makes them.
    pub is_tls: bool,
}

impl Options {
    /// Gives each node a Redis port at [`LocalCluster::redis_address`], unless the flags already choose an address.
    pub(crate) fn serve_redis(&mut self) {
        self.add_default("--redis-listen", REDIS_ADDRESS);
    }

    /// Gives each node an HTTP API at [`LocalCluster::api_address`], unless the flags already choose an address.
    pub(crate) fn serve_api(&mut self) {
        self.add_default("--api-listen", API_ADDRESS);
    }

    fn add_default(&mut self, name: &str, value: &str) {
        if !self.flags.iter().any(|flag| flag.starts_with(name)) {
            self.flags.extend([name, value].map(String::from));
        }
    }
}

impl LocalCluster {
    /// The shell command that starts node `id` manually, with the same ports and files, from any directory.
    pub(crate) fn command_line(&self, id: u16) -> String {
        let program = self.options.synodd.display().to_string();
        let mut flags = Vec::new();
        for word in self.flags(id) {
            match word.split_once('=') {
                Some((flag, path)) if PATH_FLAGS.contains(&flag) => flags.extend([flag.into(), path.into()]),
                _ => flags.push(word),
            }
        }

        // Paths become absolute, so that the command works from any directory.
        for index in 1..flags.len() {
            if PATH_FLAGS.contains(&flags[index - 1].as_str())
                && flags[index - 1..=index] != ["--users", "off"]
                && let Ok(path) = std::path::absolute(&flags[index])
            {
                flags[index] = path.display().to_string();
            }
        }

        let words = iter::once(program.as_str()).chain(flags.iter().map(String::as_str));
        // Quoting fails only for a NUL byte, which no running program can have in its arguments.
        shlex::try_join(words).unwrap_or_default()
    }

    /// These nodes in the format of `--cluster`.
    pub fn members(&self, ids: &[u16]) -> String {
        let members = ids.iter().map(|id| format!("{id}={}", self.address(*id)));
        members.collect::<Vec<_>>().join(",")
    }

    /// The command line arguments of node `id`. Placeholders in the extra flags are replaced by its id and its
    /// addresses.
    pub(super) fn flags(&self, id: u16) -> Vec<String> {
        let mut flags = vec!["--id".into(), id.to_string()];
        if self.uses_join {
            flags.extend(["--join".into(), self.endpoints(), "--listen".into(), self.address(id).to_string()]);
        } else {
            flags.extend(["--cluster".into(), self.members(&self.listed)]);
        }
        flags.extend(["--data-dir".into(), self.data_dir(id).display().to_string()]);

        if let Some(folder) = &self.certificates {
            let Files { ca, own } = folder.files(&Holder::Node(NodeId(id)));
            let (certificate, key) = own.unzip();
            for (name, file) in [("--tls-ca", Some(ca)), ("--tls-cert", certificate), ("--tls-key", key)] {
                flags.extend(file.into_iter().flat_map(|file| [name.into(), file.display().to_string()]));
            }
        }

        let addresses = [
            (REDIS_ADDRESS, self.redis_address(id).to_string()),
            (SENTINEL_ADDRESS, self.sentinel_address(id).to_string()),
            (API_ADDRESS, self.api_address(id).to_string()),
        ];
        let id = id.to_string();
        let own = |flag: &String| {
            let flag = flag.replace("{id}", &id);
            addresses.iter().fold(flag, |flag, (name, address)| flag.replace(name, address))
        };
        flags.extend(self.options.flags.iter().map(own));
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use std::any::TypeId;

    #[test]
    fn path_flags_are_complete() {
        let command = synod_node::flags::Arguments::command();
        let paths = command.get_arguments().filter(|flag| flag.get_value_parser().type_id() == TypeId::of::<PathBuf>());
        let mut names = Vec::from_iter(paths.map(|flag| format!("--{}", flag.get_long().unwrap())));
        names.sort_by_key(|name| PATH_FLAGS.iter().position(|known| known == name));
        assert_eq!(names, PATH_FLAGS);
    }
}
