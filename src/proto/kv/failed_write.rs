//! Reading the answer of a transaction that an action has failed. Every port and client reports that as an error.
//!
//! An answer alone does not name the action, and does not tell whether its failure is [tolerated](tolerates_failures). So the
//! sender notes the [`KeyWrites`] of its transaction before it gives that away.

use super::txn::{Action, ActionAnswer, ActionError, Txn, TxnAnswer, tolerates_failures};
use bytes::Bytes;
use std::fmt;

/// The actions of a transaction that can make it fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrites {
    then: Vec<Option<Noted>>,
    otherwise: Vec<Option<Noted>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Noted {
    name: &'static str,
    key: Bytes,
    /// Whether the transaction has failed with it only if the answer shows a rollback. A cluster of version 8 goes on after
    /// a failed `get` or action on a lease.
    needs_rollback: bool,
}

/// The action that has made its transaction fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedWrite {
    /// Whether the conditions held, which says in which branch the action is.
    pub held: bool,
    /// The action's place in its branch, from 0.
    pub index: usize,
    /// See [`Action::name`].
    pub name: &'static str,
    /// Its key, or the id of its lease.
    pub key: Bytes,
    /// Why it has failed.
    pub error: ActionError,
}

impl KeyWrites {
    /// Notes the actions of `txn`.
    pub fn of(txn: &Txn) -> KeyWrites {
        KeyWrites { then: note(&txn.then), otherwise: note(&txn.otherwise) }
    }

    /// The action that has made the transaction fail, by the `answers` of the branch that ran; `None`: it has not failed.
    pub fn first_failed(&self, held: bool, answers: &[ActionAnswer]) -> Option<FailedWrite> {
        let branch = if held { &self.then } else { &self.otherwise };
        branch.iter().zip(answers).enumerate().find_map(|(index, (noted, answer))| {
            let error = answer.own_error()?;
            let Noted { name, key, needs_rollback } = noted.clone()?;
            let has_failed = !needs_rollback || answers.contains(&ActionAnswer::Failed(ActionError::RolledBack));
            has_failed.then_some(FailedWrite { held, index, name, key, error })
        })
    }
}

/// Each action of a branch; `None`: it cannot fail, or its failure is tolerated.
fn note(branch: &[Action]) -> Vec<Option<Noted>> {
    let is_tolerant = tolerates_failures(branch);
    let has_others_to_undo = branch.len() > 1 && !branch.iter().all(|action| matches!(action, Action::Get { .. }));

    let noted = |action: &Action| {
        if !action.can_fail() || (is_tolerant && !action.writes_key()) {
            return None;
        }
        let needs_rollback = has_others_to_undo && !action.writes_key();
        Some(Noted { name: action.name(), key: action.key().clone(), needs_rollback })
    };
    branch.iter().map(noted).collect()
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
    /// If several actions were rolled back: the place of the one that has failed, and its error.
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
    fn failed_renewal_or_read_counts_only_if_it_was_rolled_back() {
        let failed = message(true, &[Failed(NoLease), Failed(RolledBack), Failed(RolledBack)]);
        assert!(failed.unwrap().starts_with("then[0] (keep_alive \"l\") failed"));
        assert_eq!(message(true, &[Failed(NoLease), Done, Number(1)]), None);
        assert_eq!(message(false, &[Failed(TooLarge), Done]), None);
    }

    #[test]
    fn branch_with_nothing_to_roll_back_fails_unless_it_is_tolerant() {
        let fails = |then: &[Action]| {
            let answers = vec![Failed(NoLease); then.len()];
            KeyWrites::of(&Txn::default().then(then.to_vec())).first_failed(true, &answers).is_some()
        };

        assert!(fails(&[Action::grant("l", std::time::Duration::from_secs(1))]));
        assert!(fails(&[Action::get("a"), Action::get("b")]));
        assert!(!fails(&[Action::keep_alive("l")]));
        assert!(!fails(&[Action::revoke("l"), Action::revoke("m")]));
        assert!(!fails(&[Action::get("lock/a"), Action::get("lock/b")]));
    }
}
