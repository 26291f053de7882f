//! The name in a certificate: one URI, which names one node or one user of one cluster.

use std::fmt::{self, Display, Formatter, Write};
use std::str::FromStr;
use synod_paxos::ids::NodeId;

const SCHEME: &str = "synod://";

/// Who a certificate speaks for, as `synod://CLUSTER/node/3` or `synod://CLUSTER/user/alice`.
///
/// Two names are equal if their URIs have the same bytes. So each name has one spelling, and [`Name::from_str`] refuses
/// every other one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// The cluster's name.
    pub cluster: String,
    /// The node or the user.
    pub who: Who,
}

/// A node or a user. One is never the other, whatever they are called.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Who {
    /// A node.
    Node(NodeId),
    /// A user.
    User(String),
}

/// The text is not the URI of a node or a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameError;

impl Display for Name {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(SCHEME)?;
        encode(&self.cluster, f)?;
        match &self.who {
            Who::Node(node) => write!(f, "/node/{}", node.0),
            Who::User(user) => {
                f.write_str("/user/")?;
                encode(user, f)
            }
        }
    }
}

impl Display for Who {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Who::Node(node) => write!(f, "node {}", node.0),
            Who::User(user) => write!(f, "user {user:?}"),
        }
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Name, NameError> {
        let path = text.strip_prefix(SCHEME).ok_or(NameError)?;
        let mut parts = path.split('/');
        let (Some(cluster), Some(kind), Some(who), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(NameError);
        };

        let who = match kind {
            "node" => Who::Node(NodeId(who.parse().map_err(|_| NameError)?)),
            "user" => Who::User(decode(who)?),
            _ => return Err(NameError),
        };
        let cluster = decode(cluster)?;
        let is_empty = cluster.is_empty() || matches!(&who, Who::User(user) if user.is_empty());
        let name = Name { cluster, who };

        // Each name has only one spelling, so a variant such as `node/03` is refused.
        if is_empty || name.who == Who::Node(NodeId(0)) || name.to_string() != text {
            return Err(NameError);
        }
        Ok(name)
    }
}

/// Writes every byte except `A-Z a-z 0-9 - . _ ~` as `%` and two digits.
fn encode(text: &str, f: &mut Formatter<'_>) -> fmt::Result {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            f.write_char(char::from(byte))?;
        } else {
            write!(f, "%{byte:02X}")?;
        }
    }
    Ok(())
}

fn decode(text: &str) -> Result<String, NameError> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        if first == b'%' {
            let digits = after.get(..2).and_then(|digits| std::str::from_utf8(digits).ok());
            let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
            bytes.push(byte.ok_or(NameError)?);
            rest = &after[2..];
        } else {
            bytes.push(first);
            rest = after;
        }
    }
    String::from_utf8(bytes).map_err(|_| NameError)
}

impl Display for NameError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a name is synod://CLUSTER/node/NUMBER or synod://CLUSTER/user/NAME")
    }
}

impl std::error::Error for NameError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_spelling() {
        let user = |cluster: &str, user: &str| Name { cluster: cluster.into(), who: Who::User(user.into()) };
        let node = Name { cluster: "synod".into(), who: Who::Node(NodeId(3)) };
        for (name, text) in [
            (node, "synod://synod/node/3"),
            (user("synod", "alice"), "synod://synod/user/alice"),
            (user("a/b", "node/3"), "synod://a%2Fb/user/node%2F3"),
            (user("é", "a@b.example"), "synod://%C3%A9/user/a%40b.example"),
        ] {
            assert_eq!(name.to_string(), text);
            assert_eq!(text.parse(), Ok(name));
        }
    }

    #[test]
    fn no_other_text_is_a_name() {
        for text in [
            "",
            "synod",
            "https://synod/node/3",
            "synod://synod/node/03",
            "synod://synod/node/+3",
            "synod://synod/node/0",
            "synod://synod/node/65536",
            "synod://synod/node/3/",
            "synod://synod/node",
            "synod:///node/3",
            "synod://synod/user/",
            "synod://synod/admin/alice",
            "Synod://synod/user/alice",
            "synod://synod/user/%61lice",
            "synod://synod/user/a%2fb",
            "synod://synod/user/a%2",
            "synod://synod/user/%FF",
            "synod://synod/user/a b",
        ] {
            assert_eq!(text.parse::<Name>(), Err(NameError), "{text:?}");
        }
    }
}
