//! A client of the library that runs one operation at a time, while its caller lets time pass.

use super::library::{Library, Program};
use crate::cluster::Cluster;
use crate::report::Violation;
use crate::world::World;
use std::time::Duration;
use synod_client::End;
use synod_client::machine::Input;
use synod_proto::wire::RequestOp;

/// The current or last call.
#[derive(Debug, Default)]
pub(crate) struct Caller {
    /// The host that has made it.
    pub client: Option<usize>,
    token: u64,
    end: Option<End>,
}

impl Program for Caller {
    fn on_due(&mut self, _: &mut Library, _: &mut Cluster, _: usize, _: usize) -> Result<(), Violation> {
        unreachable!("a caller has no lanes")
    }

    fn on_finished(&mut self, _: &mut Library, _: &mut Cluster, _: usize, _: u64, end: &End) -> Result<(), Violation> {
        self.end = Some(end.clone());
        Ok(())
    }
}

impl World {
    /// Runs an operation on a host that has no other connections. It does not become part of the history.
    pub(crate) fn call(&mut self, client: usize, op: RequestOp, timeout: Duration) -> Result<End, Violation> {
        let token = self.clients.caller.token + 1;
        let deadline = self.cluster.now + timeout;
        self.clients.caller = Caller { client: Some(client), token, end: None };
        let input = Input::Submit { token, op, deadline };
        self.clients.library.input(&mut self.cluster, client, input, &mut self.clients.caller)?;
        loop {
            match self.clients.caller.end.take() {
                Some(end) => return Ok(end),
                None => self.step()?,
            }
        }
    }
}
