//! The kinds of answers, and the classes of outcomes that exit codes report.

use super::error::ParseError;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use std::sync::LazyLock;
use synod_proto::kv::{ActionAnswer, ActionError, Answer};
use synod_proto::wire::{Code, Served};

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The command was executed.
    Yes,
    /// The command was executed, but a condition did not hold or a key was absent.
    No,
    /// The command is not valid.
    Invalid,
    /// The command definitely had no effect.
    NotDone,
    /// The command may have taken effect, or may still do so.
    Unknown,
}

impl Class {
    /// The class of a debug port reply that ends with `ERR code`. The code names a [`ParseError`], a [`Code`] or an
    /// [`AnswerKind`]. Any other code is a refusal.
    pub fn of_error_code(code: &str) -> Class {
        match Code::ALL.into_iter().find(|known| known.name() == code) {
            Some(Code::BadRequest | Code::TooLarge) => Class::Invalid,
            Some(code) if code.is_unknown() => Class::Unknown,
            Some(_) => Class::NotDone,
            None if code == ParseError::UNKNOWN_COMMAND => Class::Invalid,
            // A relayed command has left this node.
            None if matches!(code, "no_answer" | "peer_lost") => Class::Unknown,
            None => match AnswerKind::parse(code).map(AnswerKind::class) {
                Some(Class::No) => Class::No,
                _ => Class::NotDone,
            },
        }
    }
}

/// What an answer says, without its data. Its name appears in JSON, in `expect` statements, and after the debug port's
/// `ERR`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
#[expect(missing_docs, reason = "most are named after variants of `Served`, `Answer` and `ActionAnswer`")]
pub enum AnswerKind {
    Opened,
    Closed,
    Written,
    Exists,
    NotFound,
    CasFailed,
    Found,
    Txn,
    /// The conditions of a transaction did not hold.
    NotHeld,
    Page,
    Never,
    Version,
    Status,
    /// The answer of the debug port's `ready` on a node that cannot serve writes.
    NotReady,
    Nodes,
    Changes,
    Compacted,
    Unwatched,
    Done,
    Number,
    Length,
    Failed,
    NotANumber,
    NotADecimal,
    Overflow,
    TooLarge,
    Granted,
    Renewed,
    Revoked,
    NoLease,
    LeaseExists,
    LeaseFull,
    HeldLock,
    RolledBack,
}

static NAMES: LazyLock<Vec<PossibleValue>> = LazyLock::new(|| {
    let kinds = AnswerKind::value_variants().iter();
    kinds.filter_map(ValueEnum::to_possible_value).collect()
});

impl AnswerKind {
    /// The kind of the answer to a request.
    pub fn of(served: &Served) -> AnswerKind {
        match served {
            Served::Done(done) => match done.answer {
                Answer::Opened { .. } => AnswerKind::Opened,
                Answer::Closed => AnswerKind::Closed,
                Answer::Written { .. } | Answer::Deleted { .. } => AnswerKind::Written,
                Answer::Exists { .. } => AnswerKind::Exists,
                Answer::NotFound => AnswerKind::NotFound,
                Answer::CasFailed { .. } => AnswerKind::CasFailed,
                Answer::Found(_) => AnswerKind::Found,
                Answer::Txn(_) | Answer::Program(_) | Answer::ReplyLost => AnswerKind::Txn,
                Answer::Page(_) | Answer::Elements(_) => AnswerKind::Page,
                Answer::Never => AnswerKind::Never,
                Answer::Version(_) => AnswerKind::Version,
            },
            Served::StaleDone { .. } | Served::ReplyPart { .. } | Served::NextPart { .. } => AnswerKind::Page,
            Served::Stale { found: Some(_), .. } => AnswerKind::Found,
            Served::Stale { found: None, .. } => AnswerKind::NotFound,
            Served::Status(_) | Served::ClusterConfig(_) => AnswerKind::Status,
            Served::Nodes(_) | Served::Members(_) => AnswerKind::Nodes,
            Served::Changes(_) => AnswerKind::Changes,
            Served::Compacted { .. } => AnswerKind::Compacted,
            Served::Unwatched => AnswerKind::Unwatched,
        }
    }

    /// The kind of the answer to one action of a transaction.
    pub fn of_action(answer: &ActionAnswer) -> AnswerKind {
        match answer {
            ActionAnswer::Done => AnswerKind::Done,
            ActionAnswer::Absent => AnswerKind::NotFound,
            ActionAnswer::Found { .. } => AnswerKind::Found,
            ActionAnswer::Number(_) | ActionAnswer::Decimal(_) => AnswerKind::Number,
            ActionAnswer::Length(_) => AnswerKind::Length,
            ActionAnswer::Failed(_) => AnswerKind::Failed,
        }
    }

    /// The reason why an action failed.
    pub(crate) fn of_action_error(error: ActionError) -> AnswerKind {
        match error {
            ActionError::NotANumber => AnswerKind::NotANumber,
            ActionError::NotADecimal => AnswerKind::NotADecimal,
            ActionError::Overflow => AnswerKind::Overflow,
            ActionError::TooLarge => AnswerKind::TooLarge,
            ActionError::NoLease => AnswerKind::NoLease,
            ActionError::LeaseExists => AnswerKind::LeaseExists,
            ActionError::LeaseFull => AnswerKind::LeaseFull,
            ActionError::HeldLock => AnswerKind::HeldLock,
            ActionError::RolledBack => AnswerKind::RolledBack,
        }
    }

    /// The kind with this name.
    pub fn parse(name: &str) -> Option<AnswerKind> {
        AnswerKind::from_str(name, false).ok()
    }

    /// The name in output.
    pub fn name(self) -> &'static str {
        NAMES[self as usize].get_name()
    }

    /// How a command with this answer ended.
    pub fn class(self) -> Class {
        use AnswerKind::*;
        match self {
            Opened | Closed | Written | Found | Txn | Page | Version | Status | Nodes | Changes | Unwatched => {
                Class::Yes
            }
            Done | Number | Length | Granted | Renewed | Revoked => Class::Yes,
            Exists | NotFound | CasFailed | NotHeld | NotReady => Class::No,
            Failed | NotANumber | NotADecimal | Overflow | TooLarge | NoLease | LeaseExists | LeaseFull => Class::No,
            HeldLock | RolledBack => Class::No,
            Never | Compacted => Class::NotDone,
        }
    }
}

/// Whether the answer is a no: the command was executed, but its condition did not hold or the key was absent.
pub fn is_no(served: &Served) -> bool {
    match served {
        Served::Done(done) if matches!(&done.answer, Answer::Txn(txn) if !txn.held) => true,
        served => AnswerKind::of(served).class() == Class::No,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_of_the_debug_port_have_a_class() {
        for (class, codes) in [
            (Class::No, "not_found exists cas_failed not_held not_a_number overflow not_ready no_lease"),
            (Class::Invalid, "bad_request unknown_command too_large"),
            (Class::Unknown, "leader_lost deadline_passed"),
            (Class::NotDone, "no_quorum forbidden faults_off never compacted internal written"),
        ] {
            for code in codes.split(' ') {
                assert_eq!(Class::of_error_code(code), class, "{code}");
            }
        }
    }

    #[test]
    fn a_failed_action_keeps_its_name() {
        for error in ActionError::ALL {
            assert_eq!(AnswerKind::of_action_error(error).name(), error.name());
        }
    }
}
