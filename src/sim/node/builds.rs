//! The builds that a node may run: the newest, and those of the releases.

use super::SimNode;
use fastrand::Rng;
use synod_engine::machine::Settings;
use synod_proto::wire::hello::{self, PROTOCOL_VERSION_MAX};

/// A build of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Build {
    /// Highest version of the protocol that it knows.
    pub version: u16,
    /// Its feature bits.
    pub features: u64,
}

/// The feature bits of 0.2.0: all that are older than `FEATURE_CLOCKS`.
const FEATURES_OF_VERSION_2: u64 = hello::FEATURES & (hello::FEATURE_CLOCKS - 1);

/// The feature bits of 0.3.0.
const FEATURES_OF_VERSION_3: u64 = hello::FEATURES & (2 * hello::FEATURE_PROGRESS - 1);

/// The feature bits of 0.4.0.
const FEATURES_OF_VERSION_4: u64 = FEATURES_OF_VERSION_3 | hello::FEATURE_PAUSE;

/// Index 0 is the newest build. Index N is the release whose highest protocol version is N.
pub(super) const BUILDS: [Build; 8] = [
    Build { version: PROTOCOL_VERSION_MAX, features: hello::FEATURES },
    Build { version: 1, features: FEATURES_OF_VERSION_2 & !(hello::FEATURE_LOG_TIME | hello::FEATURE_DEBUG) },
    Build { version: 2, features: FEATURES_OF_VERSION_2 },
    Build { version: 3, features: FEATURES_OF_VERSION_3 },
    Build { version: 4, features: FEATURES_OF_VERSION_4 },
    Build { version: 5, features: hello::FEATURES },
    Build { version: 6, features: hello::FEATURES },
    Build { version: 7, features: hello::FEATURES },
];

impl SimNode {
    /// The build of the current or next process.
    pub(crate) fn build(&self) -> Build {
        let Settings { version, features, .. } = self.settings;
        Build { version, features }
    }

    fn set_build(&mut self, build: Build) {
        self.settings.version = build.version;
        self.settings.features = build.features;
    }

    /// Selects another build for the next starts: in half of all cases the newest.
    pub(crate) fn change_build(&mut self, rng: &mut Rng) -> Build {
        let drawn = BUILDS[rng.usize(..) % (2 * BUILDS.len()) % BUILDS.len()];
        let is_newest = drawn == self.build() || rng.bool();
        self.set_build(if is_newest && self.build() != BUILDS[0] { BUILDS[0] } else { drawn });
        self.build()
    }

    /// Selects the newest build for the next starts.
    pub(crate) fn upgrade(&mut self) {
        self.set_build(BUILDS[0]);
    }

    /// Selects the release with an older version for the next starts.
    pub(crate) fn downgrade(&mut self, version: u16) {
        self.set_build(BUILDS[usize::from(version)]);
    }

    /// The cluster has changed to a version of the protocol that this build does not know. A real build of that age
    /// refuses the files of the newer version; this one reads them, so the simulator ends it.
    pub(super) fn is_outdated(&self) -> bool {
        let machine = self.machine();
        machine.is_some_and(|machine| machine.state().version() > self.settings.version)
    }
}
