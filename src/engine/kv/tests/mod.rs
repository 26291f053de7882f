//! Tests of the whole state: entries are applied, and answers are checked.

mod details;
mod entries;
mod history;
mod leases;
mod model;
mod programs;
mod serial;
mod users;
