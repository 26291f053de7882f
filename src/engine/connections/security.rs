//! Who may say what on a connection: the rules of `--tls-mode`, without any cryptography.
//!
//! `node-shows-its-certificate`: with TLS required, nobody becomes node N without the certificate of node N, neither by
//! a HELLO that arrives nor by the answer to a dial.

use synod_paxos::NodeId;
use synod_proto::name::{Name, Who};
use synod_proto::wire::HelloKind;
use synod_proto::wire::hello::{FEATURE_TLS_REQUIRED, FEATURE_USERS};
use synod_proto::wire::message::ErrorCode;

/// What a node asks of its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Security {
    /// The node has no certificate: everybody is believed.
    #[default]
    Off,
    /// Connections with and without TLS are accepted, for the change from one to the other. This protects nobody.
    Allow,
    /// Every connection uses TLS. A node shows its certificate.
    Require {
        /// Clients may come without a user's certificate, because each request is authorized. Most of them show a secret,
        /// and the certificate of a voter may change the users.
        takes_secrets: bool,
    },
}

/// How a connection is protected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Channel {
    /// By nothing.
    #[default]
    Plain,
    /// By TLS. The other side has this certificate, or none.
    Tls(Option<Name>),
}

impl Channel {
    /// Whose certificate the other side has shown.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Channel::Plain => None,
            Channel::Tls(name) => name.as_ref(),
        }
    }
}

impl Security {
    /// The feature bits by which a node's HELLO reports it.
    pub fn features(self) -> u64 {
        match self {
            Security::Off | Security::Allow => 0,
            Security::Require { takes_secrets: false } => FEATURE_TLS_REQUIRED,
            Security::Require { takes_secrets: true } => FEATURE_TLS_REQUIRED | FEATURE_USERS,
        }
    }

    /// Whether the other side of `channel` may be what its HELLO says.
    pub(super) fn check(self, hello: &HelloKind, channel: &Channel) -> Result<(), (ErrorCode, String)> {
        let checked = match hello {
            HelloKind::Node(node) => self.check_node(node.node, channel),
            HelloKind::Client { .. } => self.check_client(channel),
        };
        checked.map_err(|detail| (ErrorCode::NotAllowed, detail))
    }

    /// Whether the other side of `channel` may speak as `node`. With TLS, it must show the certificate of that node.
    fn check_node(self, node: NodeId, channel: &Channel) -> Result<(), String> {
        let name = match (self, channel) {
            (Security::Off, _) | (Security::Allow, Channel::Plain) => return Ok(()),
            (Security::Require { .. }, Channel::Plain) => {
                return Err(format!(
                    "nodes need TLS here (--tls-mode require): start node {} with --tls-cert, --tls-key and --tls-ca",
                    node.0
                ));
            }
            (_, Channel::Tls(name)) => name,
        };

        match name {
            Some(name) if name.who == Who::Node(node) => Ok(()),
            Some(name) => Err(format!("this is not node {}: the certificate is that of {}", node.0, name.who)),
            None => Err(format!("node {} presented no certificate", node.0)),
        }
    }

    /// Whether the other side of `channel` may be some node.
    pub(super) fn may_be_node(self, channel: &Channel) -> bool {
        let is_node = channel.name().is_some_and(|name| matches!(name.who, Who::Node(_)));
        is_node || !matches!(self, Security::Require { .. })
    }

    /// Whether a client may come over `channel`.
    pub fn check_client(self, channel: &Channel) -> Result<(), String> {
        let Security::Require { takes_secrets } = self else {
            return Ok(());
        };

        match channel {
            Channel::Plain => {
                Err("clients need TLS here (--tls-mode require): give --tls-ca, and --tls-cert and --tls-key of a user"
                    .into())
            }
            Channel::Tls(_) if takes_secrets => Ok(()),
            Channel::Tls(Some(name)) if matches!(name.who, Who::Node(_)) => {
                Err(format!("a client needs the certificate of a user, and this is that of {}", name.who))
            }
            Channel::Tls(None) => {
                Err("clients need the certificate of a user here: give --tls-cert and --tls-key".into())
            }
            Channel::Tls(Some(_)) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::wire::Hello;

    #[test]
    fn only_the_certificate_of_a_node_makes_a_node() {
        let tls = |who| {
            let cluster = "test".into();
            Channel::Tls(Some(Name { cluster, who }))
        };
        let node = |id| tls(Who::Node(NodeId(id)));
        let user = tls(Who::User("3".into()));
        let require = |takes_secrets| Security::Require { takes_secrets };
        // security, channel, may be node 3, may be a client
        for (security, channel, as_node, as_client) in [
            (Security::Off, Channel::Plain, true, true),
            (Security::Allow, Channel::Plain, true, true),
            (Security::Allow, node(3), true, true),
            (Security::Allow, node(2), false, true),
            (Security::Allow, Channel::Tls(None), false, true),
            (require(false), Channel::Plain, false, false),
            (require(true), Channel::Plain, false, false),
            (require(false), node(3), true, false),
            (require(false), node(2), false, false),
            (require(false), user.clone(), false, true),
            (require(false), Channel::Tls(None), false, false),
            (require(true), Channel::Tls(None), false, true),
            (require(true), user, false, true),
            (require(true), node(2), false, true),
        ] {
            let found = (
                security.check_node(NodeId(3), &channel).is_ok(),
                security.check(&Hello::of_client(String::new(), 0).kind, &channel).is_ok(),
            );
            assert_eq!(found, (as_node, as_client), "{security:?} {channel:?}");
        }
    }
}
