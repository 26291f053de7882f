//! What a turn has to know about its inputs before it hands them to the machine.

use crate::input::TurnInput;
use crate::machine::Input;
use synod_paxos::RECORD_BYTES;
use synod_paxos::{Entry, Message};

/// With at least this many requests per connection, on average, clients send without waiting for answers.
const PIPELINED_REQUESTS: usize = 4;

/// Whether the clients send without waiting for answers.
pub(super) fn is_pipelined(inputs: &[TurnInput]) -> bool {
    let asked = inputs.iter().filter_map(|input| match input.as_machine()? {
        Input::Client { id, .. } => Some(id.connection),
        _ => None,
    });

    let mut requests = 0;
    let mut connections = 0;
    let mut last = None;
    for connection in asked {
        requests += 1;
        // The requests of one connection are adjacent.
        connections += usize::from(last.replace(connection) != Some(connection));
    }
    requests > 0 && requests >= PIPELINED_REQUESTS * connections
}

/// Bytes of the entries that `input` may append to the log. Barriers do not count: they may use the reserve for promises.
pub(super) fn entry_bytes(input: &TurnInput) -> usize {
    let bytes = |entry: &Entry| if entry.is_unstamped() { 0 } else { entry.body.len() + RECORD_BYTES };
    match input.as_machine() {
        Some(Input::Paxos { message, .. }) => match message {
            Message::Accept { entry, .. } => bytes(entry),
            Message::Chosen { entries, .. } => entries.iter().map(bytes).sum(),
            Message::RecoverAnswer(answer) => {
                let shown = answer.promise.accepted.iter();
                shown.map(|shown| bytes(&shown.entry)).sum()
            }
            _ => 0,
        },
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Author;
    use crate::machine::RequestId;
    use synod_proto::wire::{Request, RequestOp};

    fn requests(connection: u64, count: usize) -> impl Iterator<Item = Input> {
        (0..count as u64).map(move |request| Input::Client {
            id: RequestId { connection, request },
            request: Request::without_session(RequestOp::Status),
            author: Author::NOBODY,
        })
    }

    #[test]
    fn clients_that_send_without_waiting_are_recognised_by_their_requests() {
        // The number of requests on each connection.
        let table: [(&[usize], bool); 6] = [
            (&[], false),
            (&[1, 1, 1, 1, 1, 1, 1], false),
            (&[PIPELINED_REQUESTS - 1], false),
            (&[PIPELINED_REQUESTS], true),
            (&[2 * PIPELINED_REQUESTS, 1], true),
            (&[2 * PIPELINED_REQUESTS - 2, 1], false),
        ];
        for (counts, expected) in table {
            let each = counts.iter().zip(1..).flat_map(|(count, id)| requests(id, *count));
            let inputs = std::iter::once(Input::Shutdown).chain(each);
            let inputs: Vec<TurnInput> = inputs.map(TurnInput::from).collect();
            assert_eq!(is_pipelined(&inputs), expected, "{counts:?}");
        }
    }
}
