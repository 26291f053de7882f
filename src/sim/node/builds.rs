//! The builds that a node may run: the newest, and those of the releases from which a cluster upgrades node by node.
//!
//! A build is named by the highest version of the protocol that it knows.

use super::SimNode;
use fastrand::Rng;
use synod_proto::wire::hello::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};

impl SimNode {
    /// The build of the current or next process.
    pub(crate) fn build(&self) -> u16 {
        self.settings.version
    }

    pub(crate) fn has_newest_build(&self) -> bool {
        self.build() == PROTOCOL_VERSION_MAX
    }

    /// Selects another build for the next starts. An older node gets the newest one in at least half of all cases.
    pub(crate) fn change_build(&mut self, rng: &mut Rng) -> u16 {
        let drawn = rng.u16(PROTOCOL_VERSION_MIN..PROTOCOL_VERSION_MAX);
        if !self.has_newest_build() && (drawn == self.build() || rng.bool()) {
            self.upgrade();
        } else {
            self.settings.version = drawn;
        }
        self.build()
    }

    /// Selects the newest build for the next starts.
    pub(crate) fn upgrade(&mut self) {
        self.settings.version = PROTOCOL_VERSION_MAX;
    }

    /// Selects an older build for the next starts.
    pub(crate) fn downgrade(&mut self, rng: &mut Rng) {
        self.settings.version = rng.u16(PROTOCOL_VERSION_MIN..PROTOCOL_VERSION_MAX);
    }

    /// The cluster has changed to a version of the protocol that this build does not know. A real build of that age
    /// refuses the files of the newer version; this one reads them, so the simulator ends it.
    pub(super) fn is_outdated(&self) -> bool {
        let machine = self.machine();
        machine.is_some_and(|machine| machine.state().version() > self.settings.version)
    }
}
