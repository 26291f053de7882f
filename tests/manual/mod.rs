//! The manual and the help texts agree with the code, and their examples run.

mod bounds;
mod changelog;
mod debug_fields;
mod documents;
mod examples;
mod help;
mod invariants;
mod live_move;
mod opentofu;
mod own_prefix;
mod procedures;
mod protocol_md;
mod readme;
mod recipes;
mod setup_hosts;
mod site_loss;
mod tour;
