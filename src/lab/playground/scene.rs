//! A run as JSON, in the form that the web UI's diagram and cards take. Times are steps, and fractions order the events
//! within a step.

use crate::stage::Stage;
use crate::stage::journal::Journal;
use crate::stage::records::{Fate, MessageRecord, Tone};
use serde_json::{Value, json};

pub(super) fn of(stage: &Stage) -> Value {
    let journal = stage.journal();
    let messages = journal.messages.iter().enumerate();
    let syncs = journal.syncs.iter().enumerate().map(|(index, sync)| {
        json!({
            "id": format!("sync {index}"), "node": sync.node.0, "records": sync.records,
            "from_us": time(journal, sync.from), "to_us": sync.to.map(|to| time(journal, to)),
        })
    });

    let notes = journal.notes.iter().enumerate().map(|(index, note)| {
        let tone = match note.tone {
            Tone::Plain => None,
            Tone::Good => Some("done"),
            Tone::Bad | Tone::Conflict => Some("failed"),
        };
        json!({
            "id": format!("note {index}"), "node": note.node.0, "at_us": time(journal, note.at), "text": note.text,
            "tone": tone, "mark": note.tone == Tone::Conflict,
        })
    });

    let waiting = stage
        .waiting()
        .into_iter()
        .map(|waiting| json!({ "id": waiting.index, "is_delayed": waiting.is_delayed, "moves": waiting.moves }));
    let cards = stage.cards().into_iter().map(|card| {
        let rows = card.rows.iter();
        let rows =
            rows.map(|row| json!({ "label": format!("slot {}", row.slot), "text": row.text, "tone": row.state }));
        json!({
            "id": card.id.0, "role": card.role, "problem": card.problems.join(", "), "facts": card.facts,
            "rows": Vec::from_iter(rows), "moves": stage.moves_of(card.id),
        })
    });

    json!({
        "messages": Vec::from_iter(messages.map(|(index, record)| message(journal, index, record))),
        "syncs": Vec::from_iter(syncs),
        "notes": Vec::from_iter(notes),
        "cards": Vec::from_iter(cards),
        "waiting": Vec::from_iter(waiting),
        "next": stage.next_move(),
        "is_idle": stage.is_idle(),
        "conflict": journal.conflict,
    })
}

fn message(journal: &Journal, index: usize, message: &MessageRecord) -> Value {
    let (state, received, reason) = match message.fate {
        Fate::Flying => ("flying", None, None),
        Fate::Arrived(at) => ("ok", Some(time(journal, at)), None),
        Fate::Lost(reason) => ("lost", None, Some(reason)),
    };
    json!({
        "id": index, "from": message.from, "to": message.to, "kind": message.kind,
        "ballot": message.ballot.map(|ballot| ballot.to_string()), "slot": message.slot.map(|slot| slot.0),
        "last_slot": message.last_slot.map(|slot| slot.0),
        "value": message.value, "fields": message.fields, "why": message.why, "mark": message.is_rescue,
        "sent_us": time(journal, message.sent), "received_us": received, "state": state, "reason": reason,
    })
}

fn time(journal: &Journal, moment: usize) -> f64 {
    let step = journal.step_ends.partition_point(|end| *end <= moment);
    let start = step.checked_sub(1).map_or(0, |before| journal.step_ends[before]);
    let end = journal.step_ends.get(step).copied().unwrap_or(moment + 1);
    // Few digits keep recordings short, and still tell the events of the longest run apart.
    const PARTS: usize = 100_000;
    (step * PARTS + (moment - start) * PARTS / (end - start)) as f64 / PARTS as f64
}
