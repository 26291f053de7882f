//! The error codes and messages for a write that the state machine has refused after it was chosen.
//!
//! Not here: the decision to refuse. Every node must decide alike, so it belongs to the state (`kv::clients`).

use super::places::no_place_for_client;
use crate::kv::session::IN_FLIGHT_MAX;
use crate::kv::{Command, Op, Refusal, State};
use crate::machine::refusals::{WRONG_TYPE, refuse, refuse_for};
use synod_proto::wire::{Code, Outcome, RefusalCause};

const LARGE_PREVIOUS: &str =
    "a write cannot return a previous value above 1 MiB: read the key, then write with its version";

const UNREAD_VALUE: &str = "the transaction would delete or replace a value that is too large for its reply: \
                            read the key, then write with a condition on its version";

/// Turns the state machine's refusal of a write into the error that its client gets.
pub(in crate::machine) fn refused<B>(refusal: Refusal, command: &Command<B>, state: &State) -> Outcome {
    let number = command.number;
    let low = command.low;
    let (code, detail) = match refusal {
        Refusal::NumberReused => (
            Code::NumberReused,
            format!("number {number} was used for another write: does a forked process use its parent's client?"),
        ),
        Refusal::TooLate => (Code::TooLate, String::new()),
        Refusal::WrongType => (Code::WrongType, WRONG_TYPE.into()),
        Refusal::TooLarge if matches!(command.op, Op::Txn(_)) => (Code::TooLarge, UNREAD_VALUE.into()),
        Refusal::TooLarge => (Code::TooLarge, LARGE_PREVIOUS.into()),
        Refusal::NumberForgotten => (
            Code::NumberForgotten,
            format!("number {number} was finished or given up by its client, or is too old to know whether it ran"),
        ),
        Refusal::Busy if number.saturating_sub(low) >= IN_FLIGHT_MAX => (
            Code::Busy,
            format!("number {number} is {IN_FLIGHT_MAX} or more above the lowest whose reply is awaited, {low}"),
        ),
        // The leader ran the program on a predicted state. That prediction was wrong, so the effects did not apply
        // (`effects-need-their-base`).
        Refusal::Busy if matches!(command.op, Op::Effects(_)) => (Code::Busy, "the program must run again".into()),
        Refusal::Busy if matches!(command.op, Op::DelPrefix { .. }) && state.has_too_many_prefix_deletes() => {
            (Code::Busy, "too many large prefix deletes are still removing their keys".into())
        }
        // The table of clients has space, so what is full is this client's own share of cached replies.
        Refusal::Busy if !command.is_keyed() && !state.clients().is_full() => {
            return refuse_for(
                RefusalCause::OwnReplies,
                format!(
                    "too many replies are kept for this client: they are kept from its lowest awaited number, {low}, on"
                ),
            );
        }
        Refusal::Busy | Refusal::SessionExpired => return no_place_for_client(),
    };

    refuse(code, detail)
}
