//! Formats the event log for `tail`, as text or as JSON.

use crate::monitor::event_log::{EventLog, Position};
use serde_json::{Value, json};
use synod_command::text::escape::push_line;

/// A session that follows the event log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Follower {
    pub(super) position: Position,
    pub(super) json: bool,
}

/// Writes all events since `follower.position`, one on each line. The number of missed events comes first.
pub(super) fn write_since(event_log: &EventLog, follower: Follower, out: &mut Vec<u8>) {
    let (missed, events) = event_log.since(follower.position);
    if missed > 0 {
        let line = if follower.json {
            json!({ "missed": missed }).to_string()
        } else {
            format!("missed {missed} events")
        };
        push_line(out, &line);
    }

    for event in events {
        let line = if follower.json {
            let mut line = String::new();
            event.report().write(&mut line);
            line
        } else {
            event.to_string()
        };
        push_line(out, &line);
    }
}

/// The last `count` events as one JSON object.
pub(super) fn last_json(event_log: &EventLog, count: usize) -> Value {
    let (_, events) = event_log.since(event_log.last(count));
    json!({ "events": events.map(|event| event.report().to_json()).collect::<Vec<Value>>() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use synod_engine::event::{Event, FrameSummary, Place};
    use synod_paxos::NodeId;
    use synod_paxos::time::Time;

    #[test]
    fn events_stand_as_text_and_as_objects() {
        let mut event_log = EventLog::default();
        let summary = FrameSummary {
            name: "ACCEPT",
            ballot: None,
            slot: Some(synod_paxos::Slot(7)),
            last_slot: None,
            request: 0,
            place: Some(Place { dialled_by: NodeId(1), number: 9 }),
            delayed: Duration::ZERO,
            detail: None,
        };
        event_log.push(Time::from_millis(3), Event::Sent(NodeId(2), summary));
        let synced = Event::Synced { records: 1, up_to: 4, took: Duration::from_micros(90) };
        event_log.push(Time::from_millis(4), synced);
        let mut out = Vec::new();
        let all = |json| Follower { position: event_log.last(9), json };
        write_since(&event_log, all(false), &mut out);
        let text = String::from_utf8(out.clone()).unwrap();
        assert_eq!(text, "3.000ms -> n2 ACCEPT slot=7\n4.000ms synced records=1 up_to=4 took=90us\n");
        out.clear();
        write_since(&event_log, all(true), &mut out);
        let first = String::from_utf8(out).unwrap().lines().next().unwrap().to_string();
        assert_eq!(
            first,
            r#"{"at_us":3000,"event":"to","peer":2,"message":"ACCEPT","slot":7,"dialled_by":1,"frame":9}"#
        );
        assert_eq!(last_json(&event_log, 1)["events"][0]["took_us"], 90);
    }
}
