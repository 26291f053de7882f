//! Replies to clients of protocol versions 6 and 7, which cannot decode the errors of actions that version 8 has added.
//!
//! These clients keep running while their cluster is upgraded. They must see that a transaction has failed, and why.

use synod_proto::kv::{ActionAnswer, ActionError, Answer, Done};
use synod_proto::wire::{Outcome, Served};

/// Gives every action of a rolled back transaction the error of the write that has failed.
pub(super) fn replace_new_errors(outcome: &mut Outcome) {
    let Outcome::Done(Served::Done(Done { answer: Answer::Txn(txn), .. })) = outcome else { return };
    let rollback = txn.rollback();

    for answer in &mut txn.answers {
        let ActionAnswer::Failed(error) = answer else { continue };
        if let Some((_, cause)) = rollback {
            *error = cause;
        }
        if *error == ActionError::HeldLock {
            *error = ActionError::LeaseExists;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ActionError::{HeldLock, LeaseExists, NoLease, RolledBack, TooLarge};
    use synod_paxos::Slot;
    use synod_proto::kv::TxnAnswer;

    fn outcome_of(errors: &[ActionError]) -> Outcome {
        let answers = errors.iter().copied().map(ActionAnswer::Failed).collect();
        let answer = Answer::Txn(TxnAnswer { held: true, answers });
        Outcome::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer }))
    }

    #[test]
    fn older_client_gets_only_errors_that_it_knows() {
        for (errors, expected) in [
            (&[RolledBack, NoLease, RolledBack][..], &[NoLease; 3][..]),
            (&[RolledBack, HeldLock], &[LeaseExists; 2]),
            (&[HeldLock], &[LeaseExists]),
            (&[TooLarge, NoLease], &[TooLarge, NoLease]),
        ] {
            let mut outcome = outcome_of(errors);
            replace_new_errors(&mut outcome);
            assert_eq!(outcome, outcome_of(expected));
        }
    }
}
