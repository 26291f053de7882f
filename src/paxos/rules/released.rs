//! The form in which earlier releases exported the switches. The project itself does not use it.

use super::Switches;

/// The first three [`Switches`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Switches` describes them")]
pub struct Basics {
    pub ballots: bool,
    pub promises: bool,
    pub adoption: bool,
}

impl Default for Basics {
    fn default() -> Basics {
        Basics { ballots: true, promises: true, adoption: true }
    }
}

impl From<Basics> for Switches {
    fn from(Basics { ballots, promises, adoption }: Basics) -> Switches {
        Switches { ballots, promises, adoption, ..Switches::default() }
    }
}
