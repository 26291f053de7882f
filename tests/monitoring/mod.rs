//! What operators see of a running cluster: metrics, alerts, traces, the debug port and the commands that show them.

mod alerts;
mod commands;
mod debug_port;
mod du;
mod http;
mod incidents;
mod load;
mod prometheus;
mod slow_peers;
mod trace_collection;
