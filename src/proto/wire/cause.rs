//! Why a request was refused, where several causes share one [`Code`].
//!
//! A refusal has no field for the cause, so released nodes and clients recognize it by fixed words in the detail. Only this file
//! knows those words. A node builds the detail with [`RefusalCause::explain`], and a reader asks [`RefusalCause::of`].

use super::code::Code;
use std::fmt::Display;

/// The detail of [`RefusalCause::OverQuota`] begins with this.
const QUOTA_DETAIL: &str = "memory quota";
/// The detail of [`RefusalCause::UpgradeUnfinished`] contains this command.
const UPGRADE_DETAIL: &str = "synod finish-upgrade";
/// The detail of [`RefusalCause::OwnReplies`] begins with this.
const REPLIES_DETAIL: &str = "too many replies are kept for this client";
const OTHER_REPLIES_DETAIL: &str = "too many replies are kept for clients";
const UNKNOWN_SECRET_DETAIL: &str = "no user of this node has";
const UNKNOWN_CERTIFICATE_DETAIL: &str = "the client's certificate names";

/// A cause that a program may need to tell from others with the same code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    /// The cause is the memory quota, not a full disk.
    OverQuota,
    /// The client's own cached replies leave no space for another. It can free them by giving up on its writes whose
    /// outcome is unknown.
    OwnReplies,
    /// The cached replies of other clients leave no space.
    OtherReplies,
    /// The cluster or its leader still uses an older protocol version.
    UpgradeUnfinished,
    /// The node's users file lacks the client's secret. Other nodes may have a newer file.
    UnknownSecret,
    /// The node's users file lacks the user of the client's certificate. Other nodes may have a newer file.
    UnknownCertificate,
}

impl RefusalCause {
    /// The cause of a refusal, if it is one of these.
    pub fn of(code: Code, detail: &str) -> Option<RefusalCause> {
        Some(match code {
            Code::NoSpace if detail.starts_with(QUOTA_DETAIL) => RefusalCause::OverQuota,
            Code::Busy if detail.starts_with(REPLIES_DETAIL) => RefusalCause::OwnReplies,
            Code::Busy if detail.starts_with(OTHER_REPLIES_DETAIL) => RefusalCause::OtherReplies,
            Code::NotSupported if detail.contains(UPGRADE_DETAIL) => RefusalCause::UpgradeUnfinished,
            Code::Forbidden if detail.starts_with(UNKNOWN_SECRET_DETAIL) => RefusalCause::UnknownSecret,
            Code::Forbidden if detail.starts_with(UNKNOWN_CERTIFICATE_DETAIL) => RefusalCause::UnknownCertificate,
            _ => return None,
        })
    }

    /// The code of a refusal with this cause.
    pub fn code(self) -> Code {
        match self {
            RefusalCause::OverQuota => Code::NoSpace,
            RefusalCause::OwnReplies | RefusalCause::OtherReplies => Code::Busy,
            RefusalCause::UpgradeUnfinished => Code::NotSupported,
            RefusalCause::UnknownSecret | RefusalCause::UnknownCertificate => Code::Forbidden,
        }
    }

    /// The detail of a refusal with this cause. `words` are for a person, and may say anything.
    pub fn explain(self, words: impl Display) -> String {
        let words = words.to_string();
        match self {
            RefusalCause::OverQuota => format!("{QUOTA_DETAIL} {words}"),
            RefusalCause::OwnReplies => format!("{REPLIES_DETAIL}: {words}"),
            RefusalCause::OtherReplies => format!("{OTHER_REPLIES_DETAIL}: {words}"),
            RefusalCause::UnknownSecret => format!("{UNKNOWN_SECRET_DETAIL} {words}"),
            RefusalCause::UnknownCertificate => format!("{UNKNOWN_CERTIFICATE_DETAIL} {words}"),
            RefusalCause::UpgradeUnfinished if words.contains(UPGRADE_DETAIL) => words,
            RefusalCause::UpgradeUnfinished => {
                format!("{words}: run `{UPGRADE_DETAIL}` once all nodes run the new build")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_any_words_and_has_those_that_released_clients_look_for() {
        for (cause, released) in [
            (RefusalCause::OverQuota, "memory quota"),
            (RefusalCause::OwnReplies, "too many replies are kept for this client"),
            (RefusalCause::OtherReplies, "too many replies are kept for clients"),
            (RefusalCause::UpgradeUnfinished, ": run `synod finish-upgrade`"),
            (RefusalCause::UnknownSecret, "no user of this node has "),
            (RefusalCause::UnknownCertificate, "the client's certificate names "),
        ] {
            assert!(cause.explain("").starts_with(released), "{cause:?}");
            for words in ["", "why", QUOTA_DETAIL, REPLIES_DETAIL, UPGRADE_DETAIL] {
                let detail = cause.explain(words);
                assert_eq!(RefusalCause::of(cause.code(), &detail), Some(cause), "{detail}");
                assert_eq!(RefusalCause::of(Code::BadRequest, &detail), None);
            }
        }
    }
}
