//! Paths that releases had, and that the project itself no longer uses. Programs may, so they keep compiling
//! (`tests/released_paths.rs`). New code names the package that has the item.

#![allow(missing_docs, reason = "each item is documented at its home")]

/// Further items of `synod::kv`.
pub(crate) mod kv {
    pub use synod_engine::kv::{
        Access, Collection, Expiry, Garbage, HoldsCollection, Key, LeaseNumber, Lifetime, Notice, Overlay,
        REVISION_GAP, Ran, Recorded, Run, SpaceCheck, State, Stored, Terms, Timeline, Tree, TreeRange, What, clients,
        item, key_usage, session, snapshot, state,
    };
}

/// Further items of `synod::wire`.
pub(crate) mod wire {
    pub use synod_engine::storage::state_codec as state;
}

/// Further modules of `synod`.
pub(crate) mod modules {
    pub use synod_command::{self as command, text};
    pub use synod_engine::{salvage, storage, version};
    pub use synod_gateway::access;
    pub use synod_lab::{cluster, playground, stage};
    pub use synod_node::{certs, console, environment};
    pub use synod_platform::process;
    pub use synod_proto::units;
    pub use synod_sim as sim;

    pub mod machine {
        pub use synod_engine::machine::{Directive as Effect, *};

        pub mod io {
            pub use synod_engine::machine::io::{Directive as Effect, *};
        }
    }

    pub mod node {
        pub use synod_engine::{connections, damage, env, fatal, input, recover, scrub, snapshots, turn};
        pub use synod_gateway::monitor::{event_log, metrics, readiness, status};
        pub use synod_gateway::{Port, check_api_request, faults, http};
        pub use synod_node::*;
    }

    pub mod redis {
        pub use synod_gateway::redis::*;

        pub mod run {
            pub use synod_gateway::redis::run::{RedisCommand as DataCommand, *};
        }
    }

    pub mod workload {
        pub use synod_workload::*;

        pub mod check {
            pub use crate::cli::check::{CheckArgs, run};
            pub use synod_workload::check::*;
        }
    }

    pub mod trace {
        pub use crate::cli::explain::sentences::{self as explain, explain};
        pub use synod_gateway::trace::*;
    }
}
