//! How the gateway follows the users: those of the cluster's table, or of the node's file while there is no table.
//!
//! Invariants:
//! * `permit-by-present-file`: When the users change, the node closes every connection whose client has lost anything,
//!   before it delivers a later reply or change. So no session has to know what it has open, and a retry or a program
//!   cannot carry old rights into new users.
//! * `open-only-once-current`: A node that requires TLS takes "no users" for true only after it has been current once
//!   since its start. A node that replays the log from its beginning would otherwise show old data to any certificate.
//! * `only-current-node-forbids`: At a node that may be out of date, a denial is a transient error. So a new user or
//!   secret survives a node that has yet to apply it.
//!
//! Not here: which users are in force ([`access`](crate::access)), and who may change them (`config_requests`).

use super::Gateway;
use crate::access::sources::Decision;
use crate::access::{Access, LoadedFile, UserTable};
use crate::client::Client;
use crate::front::OWN_SESSION;
use crate::monitor::drops::DropReason;
use crate::port::Port;
use crate::shared::Shared;
use std::time::Duration;
use synod_engine::connections::Security;
use synod_engine::machine::{FoundingUsers, Input, Machine};
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::cluster_config::StoredConfig;

/// A node is current while its state is at most this old.
const CURRENT_AGE_MAX: Duration = Duration::from_secs(1);
/// The same in heartbeats, if that is longer. A healthy follower's age reaches three of them.
const CURRENT_HEARTBEATS_MAX: u32 = 5;

impl Gateway {
    /// Takes the node's changed users file.
    pub fn set_users_file(&mut self, file: LoadedFile, now: Time) {
        self.shared.sources.set_file(file);
        announce_file(&mut self.shared);
        self.follow_sources(now);
    }

    /// Takes the users of a table that the machine has applied, and tells the machine that they admit all further requests.
    pub(super) fn follow_table(&mut self, stored: &StoredConfig, now: Time) {
        let users_slot = stored.users_slot;
        if users_slot != self.shared.sources.number() {
            // The user of a relayed command is known only to its sender, and a retry would run under the new users.
            let is_relayed = |_: &Gateway, client: &Client| client.remote.is_none() && client.id != OWN_SESSION;
            self.close_clients(is_relayed, "the users have changed while its relayed command ran", now);
        }

        self.shared.sources.set_table(users_slot, &stored.config.users, &stored.config.users_history);
        self.follow_sources(now);
        self.shared.inputs.push(Input::UsersInForce { users_slot }.into());
    }

    /// What connections must present now. It changes with the users.
    pub fn security(&self) -> Security {
        self.shared.security()
    }

    /// Whether only users are admitted.
    pub fn has_users(&self) -> bool {
        matches!(self.shared.access, Access::Users(_))
    }

    /// Whether a start without the node's users file would admit nobody whom the node refuses for want of a user.
    pub fn is_users_file_superseded(&self) -> bool {
        self.shared.sources.table().is_some_and(|table| table.users().is_some() || !self.has_users())
    }

    /// Turns rules off, for a lesson.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Whom the node admits.
    pub fn access(&self) -> &Access {
        &self.shared.access
    }

    /// Notes that the node's state counts as current until this time. The gateway finds that out by itself, unless a
    /// test plays the machine.
    pub fn set_current_until(&mut self, until: Time, now: Time) {
        self.shared.current_until = until;
        if !self.shared.sources.has_been_current {
            self.shared.sources.has_been_current = true;
            self.follow_sources(now);
        }
    }

    /// Finds out whether the node is still current, if a decision may depend on that.
    #[inline]
    pub(super) fn check_age(&mut self, machine: &Machine, now: Time) {
        if !self.shared.access.is_open() && !self.shared.is_current(now) {
            self.read_age(machine, now);
        }
    }

    #[cold]
    fn read_age(&mut self, machine: &Machine, now: Time) {
        let age_max = CURRENT_AGE_MAX.max(CURRENT_HEARTBEATS_MAX * machine.settings().heartbeat);
        if let Some(age) = machine.replica().age(now)
            && age < age_max
        {
            self.set_current_until(now + (age_max - age), now);
        }
    }

    /// Puts in force what follows from the file and the table.
    fn follow_sources(&mut self, now: Time) {
        let Decision { access, status } = self.shared.sources.decide(&self.shared.config);
        if status.problem != self.shared.users_status.problem {
            match &status.problem {
                Some(problem) => log::warn!("{problem}"),
                None => log::info!("--users agrees with the cluster's users again"),
            }
        }
        self.shared.users_status = status;

        let before = std::mem::replace(&mut self.shared.access, access);
        if self.rules.permit_by_present_file {
            let why = "its user was removed, or has lost a right or this secret";
            self.close_clients(|gateway, client| gateway.has_lost_access(client, &before), why, now);
        }
        announce_rights(&mut self.shared);
    }

    fn close_clients(&mut self, must_close: impl Fn(&Gateway, &Client) -> bool, why: &'static str, now: Time) {
        let clients = self.table.sorted().into_iter().map(|connection| &connection.client);
        let closed: Vec<u64> = clients.filter(|client| must_close(self, client)).map(|client| client.id).collect();
        for id in closed {
            self.drop_client(id, DropReason::Forbidden, why, now);
        }
    }

    fn has_lost_access(&self, client: &Client, before: &Access) -> bool {
        if client.remote.is_none() {
            return false;
        }
        if !self.shared.access.is_open() {
            return self.shared.access.takes_from(&client.identity, before);
        }

        // Without users, only a certificate admits a client. The other ports check that again with each request, and
        // their handshake may be unfinished.
        let is_admitted = client.port == Some(Port::Binary) || before.user(&client.identity).is_some();
        is_admitted && self.shared.security().check_client(&client.channel).is_err()
    }
}

/// Gives the machine this node's users file, from which it would create the cluster's table.
pub(super) fn announce_file(shared: &mut Shared) {
    // The text was parsed when it was loaded, so this cannot fail.
    if let Some(Ok(first)) = shared.sources.file.as_ref().map(|file| UserTable::founded_by(&file.text)) {
        let founding = FoundingUsers { users: first.text().to_owned(), history: first.history() };
        shared.inputs.push(Input::FoundingUsers(Box::new(founding)).into());
    }
}

/// Tells the machine what each user may write, for the rights that only a leader can check.
pub(super) fn announce_rights(shared: &mut Shared) {
    if let Some(users) = shared.sources.of_cluster() {
        shared.inputs.push(Input::WritableKeys(users.writable_keys()).into());
    }
}
