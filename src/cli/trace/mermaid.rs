//! A trace as a Mermaid sequence diagram.
//!
//! Not here: what is shown ([`super::scene`]), and Mermaid's syntax ([`synod_command::diagram`]).

use super::scene::{CLIENTS, Kind, Scene};
use synod_command::diagram::Diagram;

/// The text of the diagram.
pub(super) fn diagram(scene: &Scene) -> String {
    let mut diagram = Diagram::default();
    let has_clients = scene.events.iter().any(|event| event.from == CLIENTS);
    for (lane, name) in scene.lanes().iter().enumerate().skip(usize::from(!has_clients)) {
        diagram.participant(id(lane), Some(name));
    }

    if let Some(incomplete) = &scene.incomplete {
        diagram.note(format!("{},{}", id(usize::from(!has_clients)), id(scene.nodes.len())), &[incomplete]);
    }

    for event in &scene.events {
        let from = id(event.from);
        let to = id(event.to);
        match event.kind {
            Kind::Message => diagram.message(from, to, &event.label),
            Kind::Lost => diagram.lost(from, to, &event.label),
            Kind::Sync | Kind::Note => diagram.note(from, &[&event.label]),
        }
    }

    diagram.finish()
}

fn id(lane: usize) -> String {
    match lane {
        CLIENTS => "c".into(),
        lane => format!("n{lane}"),
    }
}
