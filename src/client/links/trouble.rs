//! Why a connection ended, and whether another attempt can help.

use synod_proto::wire::message::ErrorCode;

/// Why a connection ended.
#[derive(Clone, Debug)]
pub(crate) struct Trouble {
    pub(crate) detail: String,
    /// Another attempt is useless for now: wrong version, wrong cluster, or invalid bytes.
    pub(crate) lasting: bool,
    /// The node belongs to another cluster than the one that this client is bound to.
    pub(super) is_foreign: bool,
}

impl Trouble {
    pub(crate) fn passing(detail: impl Into<String>) -> Trouble {
        Trouble { detail: detail.into(), lasting: false, is_foreign: false }
    }

    pub(crate) fn lasting(detail: impl Into<String>) -> Trouble {
        Trouble { detail: detail.into(), lasting: true, is_foreign: false }
    }

    /// The meaning of an ERROR frame for a new connection.
    pub(super) fn said(code: ErrorCode, detail: &str) -> Trouble {
        let lasting = !matches!(
            code,
            ErrorCode::TooSlow
                | ErrorCode::TooManyConnections
                | ErrorCode::SlowReader
                | ErrorCode::ShuttingDown
                | ErrorCode::Replaced
        );
        let detail = match code {
            ErrorCode::NotAllowed if !detail.is_empty() => detail.to_owned(),
            _ => format!("the node said {code}: {detail}"),
        };
        Trouble { lasting, ..Trouble::passing(detail) }
    }

    /// Describes the failures of several addresses. Addresses with the same failure are listed together.
    pub(super) fn summary(failures: &[(&str, &Trouble)]) -> String {
        let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
        for (address, Trouble { detail, .. }) in failures {
            match reasons.iter_mut().find(|(known, _)| known == detail) {
                Some((_, addresses)) => addresses.push(address),
                None => reasons.push((detail, vec![address])),
            }
        }
        let lines = reasons.iter().map(|(detail, addresses)| format!("{}: {detail}", addresses.join(", ")));
        lines.collect::<Vec<_>>().join("; ")
    }
}
