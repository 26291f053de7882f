//! `machine`, `writes`, `watch`: scenarios of the client machine. `random`: the machine with random faults.
//! `cluster`: staying with one cluster. `progress`: attempts on a slow link.
//! `blocking`, `asynchronous`, `locks`, `tls`: the clients with sockets, against `node`. Its answers, and those in `random`, are from `store`: the
//! state machine without agreement.

mod asynchronous;
mod blocking;
mod cluster;
mod locks;
mod machine;
mod members;
pub(super) mod node;
mod progress;
mod random;
mod script;
mod store;
mod tls;
mod watch;
mod writes;
