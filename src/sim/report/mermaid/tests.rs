use super::*;
use crate::{Options, Transcript, attempt};
use synod_paxos::time::Time;

/// Errors in a diagram: undeclared participants, and characters that end a text.
fn faults_of(diagram: &str) -> Vec<String> {
    let mut lines = diagram.lines();
    let mut faults = Vec::new();
    if lines.next() != Some("sequenceDiagram") {
        faults.push("it does not begin as a sequence diagram".to_string());
    }
    let mut declared = BTreeSet::new();
    for line in lines.map(str::trim) {
        if let Some(participant) = line.strip_prefix("participant ") {
            declared.insert(participant.to_string());
            continue;
        }
        let (head, text) = line.split_once(": ").unwrap_or((line, ""));
        let ends: Vec<&str> = match head.strip_prefix("Note over ") {
            Some(ends) => ends.split(',').collect(),
            None => head.split("->>").flat_map(|part| part.split("-x")).collect(),
        };
        let known = ends.iter().all(|end| declared.contains(*end));
        let text = without_entities(&text.replace("<br/>", " "));
        let is_plain = !text.contains([';', '#', '<', '>', '%', '"']) && text.split(' ').all(|word| word != "end");
        if !known || ends.len() > 2 || text.is_empty() || !is_plain {
            faults.push(line.to_string());
        }
    }
    faults
}

fn without_entities(text: &str) -> String {
    let mut parts = text.split('#');
    let first = parts.next().unwrap_or_default().to_string();
    parts.fold(first, |text, part| match part.split_once(';') {
        Some((number, rest)) if number.parse::<u32>().is_ok() => format!("{text}_{rest}"),
        _ => format!("{text}#{part}"),
    })
}

#[test]
fn a_run_makes_a_valid_diagram_of_bounded_length() {
    for seed in 1..6 {
        let options =
            Options { fault_duration: std::time::Duration::from_secs(3), service: Some(false), ..Options::new(seed) };
        let transcript = Transcript::whole();
        attempt(&options, &transcript).expect("it holds");
        let lines = transcript.lines();
        for upto in [lines.len() / 3, lines.len()] {
            let drawn = diagram(&lines[..upto], "so it is");
            assert_eq!(faults_of(&drawn), Vec::<String>::new(), "seed {seed}:\n{drawn}");
            let participants = 12;
            assert!(drawn.lines().count() <= SCENES_MAX + participants + 2, "seed {seed}");
        }
    }
}

#[test]
fn mermaid_syntax_is_escaped_in_texts() {
    let end = Host::Client(0);
    let text = "put k=#1; del <b> end \"x\"".to_string();
    let message = LineKind::Message { from: end, to: Host::Node(0), text: text.clone(), way: Transit::Lost("cut off") };
    let lines = [message, LineKind::Violation { text }].map(|scene| Line { at: Time::ZERO, scene });
    let drawn = diagram(&lines, "an end; of it");
    assert_eq!(faults_of(&drawn), Vec::<String>::new(), "{drawn}");
    assert!(drawn.contains("c0-xn1: put k=#35;1#59; del #60;b#62; #101;nd #34;x#34; (cut off)"), "{drawn}");
}

#[test]
fn long_notes_have_several_lines() {
    let text = "a word ".repeat(30);
    let folded = folded(text.trim());
    assert!(folded.iter().all(|line| line.chars().count() <= NOTE_WIDTH), "{folded:?}");
    assert_eq!(folded.join(" "), text.trim());
}
