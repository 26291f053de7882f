//! A lesson as text, for `synod lesson`: its script is played with the rule broken, and once more with the rule kept.
//!
//! Not here: the scripts ([`catalog`]), and the simulator's search for each broken rule ([`synod_sim::lessons`]).

use super::catalog;
use super::script::{Run, Script, ScriptError};
use crate::stage::journal::Journal;
use crate::stage::records::{Fate, MessageRecord, NoteRecord, Tone};
use std::collections::BTreeSet;
use synod_command::diagram::Diagram;
use synod_sim::lessons::{LESSONS, Lesson};

/// A step with more heartbeats than this only lets time pass, and the diagram leaves them out.
const HEARTBEATS_MAX: usize = 4;
/// Length of a line on the terminal, in characters.
const WIDTH: usize = 110;

const HEAD: &str = "\
# Lessons: rules broken on purpose

Each lesson breaks one rule of the protocol in the code that a node runs, and plays a short script that ends in the
damage. With the rule kept, the same moves do no harm. `synod playground --lesson NAME` opens a script, and lets you
change it.

In a diagram, arrows are messages and boxes are events at a node. To find the code of a rule, search for its name with
underscores, such as `rules.confirm_reads`.
";

/// A lesson whose script has been played.
pub struct Played {
    lesson: &'static Lesson,
    script: Script,
    /// The run with the rule broken.
    pub broken: Run,
    /// The same moves with the rule kept.
    pub kept: Run,
}

impl Played {
    /// Plays the script of a lesson.
    ///
    /// # Errors
    /// The nodes do not do what the script has recorded, which is a defect.
    pub fn new(lesson: &'static Lesson) -> Result<Played, ScriptError> {
        let script = Script::parse(catalog::script_of(lesson).as_bytes())?;
        let moves = String::from_iter(script.commands().iter().map(|commands| format!("> {commands}\n")));
        let kept = moves.replace(&format!(" {}=off", lesson.name.replace('-', "_")), "");
        Ok(Played { lesson, broken: script.play()?, kept: Script::parse(kept.as_bytes())?.play()?, script })
    }

    /// Whether the script fails with the rule broken, and only then.
    pub fn is_shown(&self) -> bool {
        self.broken.conflict().is_some() && self.kept.conflict().is_none()
    }

    /// The lesson for a terminal. `is_whole`: with the commands, all their output and a diagram, instead of only the
    /// answers to the client.
    pub fn story(&self, is_whole: bool) -> String {
        let Lesson { name, rule, broken, look, seed, .. } = self.lesson;
        let mut told = format!("lesson {name}\n\n");
        for (label, text) in [("the rule:  ", rule), ("broken:    ", broken), ("look for:  ", look)] {
            told += &wrapped(label, text);
        }
        told.push('\n');

        for (number, step) in self.script.steps.iter().enumerate() {
            if number > 0 {
                told += &wrapped(&format!("{number:>2}. "), &step.comment.join(" "));
            }
            if is_whole {
                told += &format!("      > {}\n", step.commands);
            }
            let shown = step.output.iter().filter(|(_, line)| is_whole || is_answer(line));
            told.extend(shown.map(|(_, line)| format!("      {line}\n")));
        }

        told += &format!("\n{}", wrapped("VIOLATION  ", self.verdict()));
        told += &wrapped("why:       ", &self.script.conclusion.join(" "));
        let kept = self.kept.conflict().map_or("do no harm", |_| "FAIL, too, which is a defect");
        told += &format!("\nwith the rule kept, the same moves {kept}\n");

        told += &format!("to change them: synod playground --lesson {name}\n");
        if is_whole {
            told += &format!("the simulator finds it, too: {}\n", self.lesson.options(*seed).command());
            told += &format!("\n```mermaid\n{}```\n", diagram(self.broken.stage.journal()));
        } else {
            told += &format!("all messages, and a diagram: synod lesson {name} --whole\n");
        }
        if let Some(next) = LESSONS.iter().skip_while(|lesson| lesson.name != *name).nth(1) {
            told += &format!("\nnext: synod lesson {}\n", next.name);
        }
        told
    }

    fn verdict(&self) -> &str {
        self.broken.conflict().unwrap_or("None was found, which is a defect.")
    }
}

/// These lessons as one Markdown page.
pub fn page(lessons: &[Played]) -> String {
    let mut page = format!("{HEAD}\n");
    page.extend(lessons.iter().map(|Played { lesson, .. }| format!("* [{0}](#{0}): {1}\n", lesson.name, lesson.rule)));
    for played in lessons {
        page += &format!("\n{}\n", played.lesson.text());
        let steps = played.script.steps.iter().enumerate().skip(1);
        page.extend(steps.map(|(number, step)| format!("{number}. {}\n", step.comment.join(" "))));
        page += &format!("\n**Violation.** {}\n\n{}\n", played.verdict(), played.script.conclusion.join(" "));
        page += &format!("\n```mermaid\n{}```\n", diagram(played.broken.stage.journal()));
    }
    page
}

/// Whether a line of output is one that a client sees.
fn is_answer(line: &str) -> bool {
    matches!(line.split(' ').nth(1), Some("answers" | "wakes:"))
}

/// A paragraph after its label, with a hanging indent.
fn wrapped(label: &str, text: &str) -> String {
    let mut lines = label.to_owned();
    let mut length = 0;
    for word in text.split_whitespace() {
        if length > 0 && label.len() + length + 1 + word.len() > WIDTH {
            lines += &format!("\n{:1$}", "", label.len());
            length = 0;
        }
        let word = if length > 0 { format!(" {word}") } else { word.into() };
        lines += &word;
        length += word.len();
    }
    lines + "\n"
}

/// An arrow or a box of the diagram.
enum Event<'a> {
    Message(&'a MessageRecord),
    Note(&'a NoteRecord),
}

/// The run as a Mermaid diagram. An arrow is drawn at the moment when its message arrives or, if it is lost, was sent.
fn diagram(journal: &Journal) -> String {
    let step_of = |moment: usize| journal.step_ends.partition_point(|end| *end <= moment);
    let is_heartbeat =
        |message: &MessageRecord| matches!(&*message.kind, "HEARTBEAT" | "HEARTBEAT_ACK" | "PROGRESS" | "FREE_MEMORY");
    let mut heartbeats = vec![0; journal.step_ends.len() + 1];
    for message in journal.messages.iter().filter(|message| is_heartbeat(message)) {
        heartbeats[step_of(message.sent)] += 1;
    }

    let arrows = journal.messages.iter().filter_map(|message| match message.fate {
        _ if is_heartbeat(message) && heartbeats[step_of(message.sent)] > HEARTBEATS_MAX => None,
        Fate::Flying => None,
        Fate::Arrived(at) => Some((at, Event::Message(message))),
        Fate::Lost(_) => Some((message.sent, Event::Message(message))),
    });
    let mut events = Vec::from_iter(arrows.chain(journal.notes.iter().map(|note| (note.at, Event::Note(note)))));
    events.sort_by_key(|(at, _)| *at);

    // Node 0 stands for the client in a message, and for the whole cluster in a note.
    let name = |node: u16| if node == 0 { "client".into() } else { format!("n{node}") };
    let nodes = BTreeSet::from_iter(events.iter().flat_map(|(_, event)| match event {
        Event::Message(message) => [message.from, message.to],
        Event::Note(note) => [0, note.node.0],
    }));
    let across = format!("client,{}", name(nodes.last().copied().unwrap_or_default()));
    let mut out = Diagram::default();
    for node in &nodes {
        out.participant(name(*node), None);
    }

    for (_, event) in events {
        match event {
            Event::Message(message @ MessageRecord { from, to, fate: Fate::Lost(_), .. }) => {
                out.lost(name(*from), name(*to), &label(message));
            }
            Event::Message(message) => out.message(name(message.from), name(message.to), &label(message)),
            Event::Note(note) if note.tone == Tone::Conflict => out.note(&across, &["VIOLATION", &note.text]),
            Event::Note(note) if note.node.0 == 0 => out.note(&across, &[&note.text]),
            Event::Note(note) => out.note(name(note.node.0), &[&note.text]),
        }
    }
    out.finish()
}

fn label(message: &MessageRecord) -> String {
    let ballot = message.ballot.map(|ballot| ballot.to_string());
    let slot = match (message.slot, message.last_slot) {
        _ if !message.kind.starts_with("ACCEPT") => None,
        (Some(first), Some(last)) => Some(format!("slots {first} to {last}")),
        (slot, _) => slot.map(|slot| format!("slot {slot}")),
    };
    let parts = [Some(message.kind.clone()), ballot, slot, message.value.clone()];
    Vec::from_iter(parts.into_iter().flatten()).join(" ")
}
