//! Reading the answer of a transaction in which a write of a key has failed. Every port and client reports that as an error.
//!
//! An answer alone does not tell a failed write from a failed `get` or renewal, which is harmless. So the sender notes the
//! [`KeyWrites`] of its transaction before it gives that away.

use super::txn::{Action, ActionAnswer, ActionError, Txn, TxnAnswer};
use bytes::Bytes;
use std::fmt;

/// The name and key of each action of a branch; `None`: the action writes no key.
type Branch = Vec<Option<(&'static str, Bytes)>>;

/// The actions of a transaction that write a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrites {
    then: Branch,
    otherwise: Branch,
}

/// The write of a key that has made its transaction fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedWrite {
    /// Whether the conditions held, which says in which branch the action is.
    pub held: bool,
    /// The action's place in its branch, from 0.
    pub index: usize,
    /// See [`Action::name`].
    pub name: &'static str,
    /// The key that it did not write.
    pub key: Bytes,
    /// Why it has failed.
    pub error: ActionError,
}

impl KeyWrites {
    /// Notes the writes of `txn`.
    pub fn of(txn: &Txn) -> KeyWrites {
        let write = |action: &Action| action.writes_key().then(|| (action.name(), action.key().clone()));
        KeyWrites { then: txn.then.iter().map(write).collect(), otherwise: txn.otherwise.iter().map(write).collect() }
    }

    /// The first write that has failed, by the `answers` of the branch that ran; `None`: all writes were done.
    pub fn first_failed(&self, held: bool, answers: &[ActionAnswer]) -> Option<FailedWrite> {
        let branch = if held { &self.then } else { &self.otherwise };
        branch.iter().zip(answers).enumerate().find_map(|(index, (write, answer))| {
            let error = answer.own_error()?;
            let (name, key) = write.clone()?;
            Some(FailedWrite { held, index, name, key, error })
        })
    }
}

impl FailedWrite {
    /// The action for a person, such as `then[1] (incr "stock")`.
    pub fn action(&self) -> String {
        let branch = if self.held { "then" } else { "else" };
        format!("{branch}[{}] ({} {:?})", self.index, self.name, String::from_utf8_lossy(&self.key))
    }
}

impl fmt::Display for FailedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed: {}; the transaction changed nothing", self.action(), self.error)
    }
}

impl TxnAnswer {
    /// If several actions were rolled back: the place of the write that has failed, and its error.
    pub fn rollback(&self) -> Option<(usize, ActionError)> {
        if !self.answers.contains(&ActionAnswer::Failed(ActionError::RolledBack)) {
            return None;
        }
        self.answers.iter().enumerate().find_map(|(index, answer)| Some((index, answer.own_error()?)))
    }
}

impl ActionAnswer {
    /// Why the action has failed, unless it was only rolled back because of another one.
    pub fn own_error(&self) -> Option<ActionError> {
        match self {
            ActionAnswer::Failed(error) if *error != ActionError::RolledBack => Some(*error),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ActionAnswer::{Done, Failed, Number};
    use ActionError::{NoLease, NotANumber, RolledBack, TooLarge};

    /// The words are the same in every cluster, and most clusters are not being upgraded.
    #[test]
    fn no_action_error_blames_an_upgrade() {
        for error in ActionError::ALL {
            assert!(!error.words().contains("upgrade"), "{error}");
        }
    }

    fn message(held: bool, answers: &[ActionAnswer]) -> Option<String> {
        let then = [Action::keep_alive("l"), Action::del("a"), Action::incr("b", 1)];
        let txn = Txn::default().then(then).otherwise([Action::get("a"), Action::attach("a", "l")]);
        KeyWrites::of(&txn).first_failed(held, answers).map(|failed| failed.to_string())
    }

    #[test]
    fn rollback_names_the_action_that_failed() {
        let answers = [Failed(RolledBack), Failed(RolledBack), Failed(NotANumber)];
        let expected = "then[2] (incr \"b\") failed: the value is not a whole number; the transaction changed nothing";
        assert_eq!(message(true, &answers).unwrap(), expected);
        assert_eq!(TxnAnswer { held: true, answers: answers.into() }.rollback(), Some((2, NotANumber)));
    }

    #[test]
    fn failed_read_or_renewal_is_no_failed_write() {
        assert_eq!(message(true, &[Failed(NoLease), Done, Number(1)]), None);
        assert_eq!(message(false, &[Failed(TooLarge), Done]), None);
    }
}
