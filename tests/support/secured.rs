//! A cluster with users, and clients that sign in as one of them.

use super::http::Request;
use super::redis::Redis;
use super::run::{Run, synod};
use super::{PATIENCE, TLS, TestCluster, start_cluster};
use std::collections::BTreeMap;
use std::process::Command;
use synod::client::blocking::Client;
use synod::client::{Options, Security};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};
use synod_gateway::access::{Reuse, UserTable, UserTableError};

/// A script that does enough work to enter the slow log, and then increments its key.
pub const SLOW_SCRIPT: &str = "for i = 1, 250000 do end return redis.call('incr', KEYS[1])";

pub struct Secured {
    pub cluster: TestCluster,
    pub users_file: String,
    secrets: BTreeMap<String, String>,
    _directory: tempfile::TempDir,
}

impl Secured {
    /// Each of the `users` is a name and its rights. The Redis port also accepts clients without TLS.
    pub fn start(nodes: u16, users: &[&str], flags: &[&str]) -> Secured {
        let directory = super::directory();
        let file = directory.path().join("users").display().to_string();
        let add = |line: &str| synod(["user", "add", "--users", &file]).args(line.split(' ')).run().ok().stdout;
        add("--no-secret admin admin");
        let name = |line: &str| line.split(' ').next().expect("a name").to_owned();
        let secrets = users.iter().map(|line| (name(line), add(line).trim().into())).collect();
        let own =
            [TLS, "--users", &file, "--redis-listen", REDIS_ADDRESS, "--redis-plaintext", "--api-listen", API_ADDRESS];
        Secured {
            cluster: start_cluster(nodes, &[&own, flags].concat()),
            users_file: file,
            secrets,
            _directory: directory,
        }
    }

    pub fn secret(&self, user: &str) -> &str {
        &self.secrets[user]
    }

    pub fn synod(&self, user: &str, line: &str) -> Command {
        let mut command = self.cluster.synod(line.split(' '));
        command.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY").env("SYNOD_SECRET", &self.secrets[user]);
        command
    }

    pub fn redis(&self, user: &str, node: u16) -> Redis {
        let mut redis = Redis::connect(self.cluster.redis_address(node));
        assert_eq!(redis.call(&["AUTH", &self.secrets[user]]), "+OK");
        redis
    }

    pub fn request(&self, user: &str, line: &str) -> Request {
        Request::new(line).headers([format!("Authorization: Bearer {}", self.secrets[user])])
    }
}

/// Changes the cluster's users as the user `admin`, and waits until all running nodes have applied that.
pub fn edit_users(cluster: &mut TestCluster, edit: impl FnOnce(&mut UserTable) -> Result<(), UserTableError>) {
    let slot = edit_users_as(cluster, cluster.security().expect("the certificates can be read"), edit);
    for id in cluster.ids() {
        if cluster.is_running(id) {
            cluster.wait_for_status(id, |status| status["config_slot"].as_u64() >= Some(slot));
        }
    }
}

/// Changes the cluster's users, and returns the slot of that change.
pub fn edit_users_as(
    cluster: &TestCluster,
    security: Security,
    edit: impl FnOnce(&mut UserTable) -> Result<(), UserTableError>,
) -> u64 {
    let options = Options { timeout: PATIENCE, ..Options::random().expect("randomness") };
    let mut client = Client::connect_with(&cluster.addresses(), options, security).expect("a client");

    let stored = client.cluster_config(false).expect("the cluster has a table");
    let mut config = stored.config.clone();
    let mut users = UserTable::new(&config.users, &config.users_history).expect("its users are valid");
    edit(&mut users).expect("the change is valid");
    config.users = users.text().into();
    config.users_history = users.history();
    client.replace_cluster_config(stored.slot, config, false).expect("the table is replaced").slot.0
}

/// Gives the cluster the users of this file.
pub fn apply_users(cluster: &mut TestCluster, file: impl AsRef<std::path::Path>) {
    let text = std::fs::read_to_string(file).expect("the file can be read");
    edit_users(cluster, |users| users.apply(&text, Reuse::Refuse));
}
