//! Scenarios of the whole module over the simulated disk, and a few over the real one.

mod crashes;
mod damage;
mod directory;
mod golden;
mod log;
mod restore;
mod reuse;
mod scrub;
mod unreadable;
