//! All kinds of clients, and which of them gets an event.
//!
//! | module | contents |
//! |---|---|
//! | `library`, `client`, `operations` | clients of the binary port; one of them, and what it asks for |
//! | `lanes`, `watchers`, `lockers` | clients that run operations, watch a range, or take turns at a lock |
//! | `caller` | a client whose operations the service phase chooses |
//! | `leases`, `loads` | operations on leases, and imports of lists |
//! | `large_strings` | edits of a string in pages |
//! | `redis_clients`, `http_clients` | clients of the Redis port, and of the HTTP API |
//! | `users` | clients as users, and what each may do |

mod caller;
pub mod client;
pub(super) mod http_clients;
pub(super) mod lanes;
pub(super) mod large_strings;
pub(super) mod leases;
pub(super) mod library;
mod loads;
pub(super) mod lockers;
pub(super) mod operations;
pub(super) mod redis_clients;
pub(super) mod users;
pub(super) mod watchers;

use super::cluster::Cluster;
use super::cluster::connections::ToClient;
use super::cluster::setup;
use super::options::Options;
use super::prng::Prng;
use super::report::Violation;
use caller::Caller;
use client::SimClient;
use http_clients::HttpClients;
use lanes::Lanes;
use library::{Library, Program};
use lockers::Lockers;
use redis_clients::RedisClients;
use std::ops::Range;
use synod_client::machine::Input;
use watchers::Watchers;

/// The state of each kind of client. Their hosts are in [`Cluster::clients`].
pub(super) struct Clients {
    pub library: Library,
    pub lanes: Lanes,
    pub watchers: Watchers,
    pub lockers: Lockers,
    pub caller: Caller,
    pub redis: RedisClients,
    pub http: HttpClients,
}

/// The indexes of the watchers, lockers, Redis clients and HTTP clients. Ordinary clients come before them.
pub(super) type Kinds = [Range<usize>; 4];

/// The hosts of the clients that a seed draws.
pub(super) fn hosts(options: &Options) -> (Vec<SimClient>, Kinds) {
    let prng = Prng::new(options.seed);
    let mut hosts = setup::clients(options, options.size(), prng);
    let kinds = [watchers::clients, lockers::clients, redis_clients::hosts, http_clients::hosts].map(|draw| {
        let first = hosts.len();
        hosts.extend(draw(options, prng));
        first..hosts.len()
    });
    (hosts, kinds)
}

impl Clients {
    /// Only ordinary clients.
    pub(super) fn new(prng: Prng) -> Clients {
        Clients {
            library: Library::new(),
            lanes: Lanes::default(),
            watchers: Watchers::default(),
            lockers: Lockers::default(),
            caller: Caller::default(),
            redis: RedisClients::new(prng),
            http: HttpClients::default(),
        }
    }

    /// Starts the other kinds.
    pub(super) fn begin(&mut self, cluster: &mut Cluster, [watchers, lockers, redis, http]: Kinds) {
        self.library.has_other_writers =
            !redis.is_empty() || !http.is_empty() || large_strings::is_drawn(&cluster.options);
        self.watchers.begin(cluster, watchers);
        self.lockers.begin(cluster, lockers);
        self.redis.begin(cluster, redis);
        self.http.begin(cluster, http);
    }

    fn program_of(&mut self, cluster: &Cluster, client: usize) -> (&mut Library, &mut dyn Program) {
        let program: &mut dyn Program = if cluster.watchers.contains(&client) {
            &mut self.watchers
        } else if self.lockers.contains(client) {
            &mut self.lockers
        } else if self.caller.client == Some(client) {
            &mut self.caller
        } else {
            &mut self.lanes
        };
        (&mut self.library, program)
    }

    /// A lane of a client is due.
    pub(super) fn submit(&mut self, cluster: &mut Cluster, client: usize, lane: usize) -> Result<(), Violation> {
        let (library, program) = self.program_of(cluster, client);
        program.on_due(library, cluster, client, lane)
    }

    /// A deadline of a client's state machine has come.
    pub(super) fn wake(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        cluster.clients[client].wake_at = None;
        let (library, program) = self.program_of(cluster, client);
        library.input(cluster, client, Input::Deadline, program)
    }

    /// Passes on what an event of a connection has for a client, if anything.
    pub(super) fn deliver(&mut self, cluster: &mut Cluster, to: Option<ToClient>) -> Result<(), Violation> {
        match to {
            None => Ok(()),
            Some(to) if self.redis.contains(to.client) => self.redis.on_event(cluster, to.client, to.event),
            Some(to) if self.http.contains(to.client) => self.http.on_event(cluster, to.client, to.event),
            Some(to) => {
                let (library, program) = self.program_of(cluster, to.client);
                library.on_event(cluster, to, program)
            }
        }
    }

    /// A client crashes and is replaced.
    pub(super) fn crash(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let (library, program) = self.program_of(cluster, client);
        library.crash(cluster, client, program)?;
        if self.http.contains(client) {
            self.http.on_lost(cluster, client);
        }
        if self.redis.contains(client) {
            self.redis.end_conversation(cluster, client)?;
        }
        Ok(())
    }

    /// Replaces every client with one that does nothing yet.
    pub(super) fn stop(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        (0..cluster.clients.len()).try_for_each(|client| self.library.replace_client(cluster, client))
    }

    /// Whether all have done what they must do after the faults.
    pub(super) fn are_served(&self, cluster: &Cluster) -> bool {
        self.lanes.are_served(cluster) && self.redis.are_served() && self.http.are_served()
    }
}
