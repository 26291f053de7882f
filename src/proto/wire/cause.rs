//! Why a request was refused, where several causes share one [`Code`].

use super::code::Code;

/// A cause that a program may need to tell from others with the same code. Its number is its byte on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalCause {
    /// The cause is the memory quota, not a full disk.
    OverQuota = 1,
    /// The client's own cached replies leave no space for another. It can free them by giving up on its writes whose
    /// outcome is unknown.
    OwnReplies = 2,
    /// The cached replies of other clients leave no space.
    OtherReplies = 3,
    /// The cluster or its leader still uses an older protocol version.
    UpgradeUnfinished = 4,
    /// The node's users file lacks the client's secret. Other nodes may have a newer file.
    UnknownSecret = 5,
    /// The node's users file lacks the user of the client's certificate. Other nodes may have a newer file.
    UnknownCertificate = 6,
    /// The cluster's users or settings have changed since the client read them.
    ConfigChanged = 7,
}

impl RefusalCause {
    pub(super) const ALL: [RefusalCause; 7] = [
        RefusalCause::OverQuota,
        RefusalCause::OwnReplies,
        RefusalCause::OtherReplies,
        RefusalCause::UpgradeUnfinished,
        RefusalCause::UnknownSecret,
        RefusalCause::UnknownCertificate,
        RefusalCause::ConfigChanged,
    ];

    /// `None`: a later release has added that cause.
    pub(super) fn from_byte(byte: u8) -> Option<RefusalCause> {
        RefusalCause::ALL.into_iter().find(|cause| *cause as u8 == byte)
    }

    /// The code of a refusal with this cause.
    pub fn code(self) -> Code {
        match self {
            RefusalCause::OverQuota => Code::NoSpace,
            RefusalCause::OwnReplies | RefusalCause::OtherReplies => Code::Busy,
            RefusalCause::UpgradeUnfinished => Code::NotSupported,
            RefusalCause::UnknownSecret | RefusalCause::UnknownCertificate => Code::Forbidden,
            RefusalCause::ConfigChanged => Code::Refused,
        }
    }
}
