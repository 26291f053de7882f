//! What earlier releases promised, as far as it can be tested without their programs. `tests/upgrade` runs those.

mod archive;
mod names;
pub(crate) mod stored;
