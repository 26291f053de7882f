//! Begins *surveys*, by which a node with `--join` looks for its cluster: it resolves those addresses, and dials each
//! result.

use super::Server;
use crate::address::Address;
use crate::connection::Connection;
use crate::limits::{PROBES_MAX, RESOLVED_FOR_INIT};
use crate::link::Link;
use std::io;
use std::net::SocketAddr;
use synod_client::tls::Session;
use synod_engine::connections::{ANYONE, Role, State};
use synod_engine::machine::{Machine, Probe};
use synod_gateway::Port;
use synod_paxos::time::Time;

impl Server {
    /// Begins a survey, if one is due. It uses the results of earlier look-ups, so a slow name server delays no other
    /// address. Only a survey for `synod init` waits for new ones.
    pub(super) fn survey(&mut self, machine: &Machine, now: Time) {
        if !self.connections.is_survey_due(now) {
            return;
        }
        if machine.identity().is_checking_init() && self.awaits_look_ups(now) {
            return self.connections.postpone_survey(now);
        }
        self.look_ups_until = None;

        let uses_tls = self.tls.dials_with_tls(ANYONE);
        let mut probes = Vec::new();
        for index in 0..self.join.len() {
            let name = self.join[index].text.clone();
            self.join[index].look_up(now, true, |name| self.resolver.ask(name));
            let probe = |address: String, reason: String| Probe { name: name.clone(), address, result: Err(reason) };
            let remotes = match self.join[index].all() {
                Ok(remotes) if probes.len() + remotes.len() <= PROBES_MAX => remotes.to_vec(),
                Ok(_) => {
                    let reason = format!("--join resolves to more than {PROBES_MAX} addresses");
                    probes.push((probe(name.clone(), reason), None));
                    continue;
                }
                Err(error) => {
                    probes.push((probe(name.clone(), error.to_string()), None));
                    continue;
                }
            };

            for remote in remotes {
                let session = if uses_tls { self.tls.session(ANYONE) } else { None };
                probes.push(match self.dial_probe(remote, session, now) {
                    // The probe counts as failed, with an empty reason, until its connection reports a result.
                    Ok(number) => (probe(remote.to_string(), String::new()), Some(number)),
                    Err(error) => (probe(remote.to_string(), error.to_string()), None),
                });
            }
        }

        let ended = self.connections.begin_survey(now, probes);
        self.inputs.extend(ended.map(Into::into));
    }

    /// Looks up again the names whose results are too old for `synod init`. Returns whether to wait for one.
    fn awaits_look_ups(&mut self, now: Time) -> bool {
        let until = *self.look_ups_until.get_or_insert_with(|| {
            for address in &mut self.join {
                address.forget_before(now - RESOLVED_FOR_INIT);
                address.look_up(now, false, |name| self.resolver.ask(name));
            }
            now + RESOLVED_FOR_INIT
        });
        now < until && self.join.iter().any(Address::is_being_looked_up)
    }

    fn dial_probe(&mut self, remote: SocketAddr, session: Option<Session>, now: Time) -> io::Result<u64> {
        let number = self.links.next_number();
        let mut connection = Connection::new(self.connect(remote, number)?, remote, now);
        connection.decide(session, now);
        let state = State::new(Role::Dialling(ANYONE), now);
        self.links.insert(Link::new(connection, Port::Binary, Some(state)));
        self.arm(number);
        Ok(number)
    }
}
