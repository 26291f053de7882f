//! Lessons in text: one on a terminal, all of them on a page.

use super::{LESSONS, Lesson};
use crate::sim::shrink::SmallestRun;
use crate::sim::{Line, mermaid, narrate};
use std::fmt::Write;
use synod_node::console::counted;

/// Indents a note to the text of its line.
const NOTE_INDENT: usize = 19;

const HEAD: &str = "\
# Lessons: rules broken on purpose

Each lesson breaks one rule of the protocol in the code that a node runs. The simulator runs small clusters until its
checker reports a violation, and reduces that run as far as it can. With the rule kept, the same seed succeeds.

A diagram shows the decisive steps of the smallest run: arrows are messages, and boxes are events at a node.
For comparison, `docs/paxos.md` has such a diagram of a real cluster for each phase of the protocol, and
`synod trace --mermaid` draws your own. To find the code of a rule, search for its name with underscores, such as
`rules.confirm_reads`.
";

/// The lessons by topic, in teaching order.
pub fn list() -> String {
    let mut list = String::from("Each lesson breaks one rule, and shows the steps that lead to the damage.\n");
    put(&mut list, format_args!("Begin with: synod lesson {}", LESSONS[0].name));
    for topic in LESSONS.chunk_by(|one, next| one.topic == next.topic) {
        put(&mut list, format_args!("\n{}", topic[0].topic));
        for lesson in topic {
            put(&mut list, format_args!("  {:<26}{}", lesson.name, lesson.rule));
        }
    }
    list
}

/// The page of all lessons, each with its smallest run.
pub fn page(told: &[(&Lesson, SmallestRun)]) -> String {
    let mut page = String::from(HEAD);
    page.push('\n');
    for lesson in &LESSONS {
        put(&mut page, format_args!("* [{0}](#{0}): {1}", lesson.name, lesson.rule));
    }
    for (lesson, smallest) in told {
        page.push('\n');
        page.push_str(&lesson.text());
        let (lines, name) = (smallest.transcript.lines(), lesson.name);
        page.push('\n');
        for (number, mark) in (1..).zip(lesson.marks(&lines)) {
            put(&mut page, format_args!("{number}. {}", mark.note));
        }
        let diagram = lesson.diagram(&lines);
        put(&mut page, format_args!("\n    make lesson LESSON={name}\n\n```mermaid\n{diagram}```"));
    }
    page
}

impl Lesson {
    /// The text above the diagram.
    pub fn text(&self) -> String {
        let Lesson { name, rule, broken, look, .. } = self;
        format!("## {name}\n\n**The rule.** {rule}\n\n**Broken.** {broken}\n\n**Look for.** {look}\n")
    }

    /// The steps of the lesson as a Mermaid diagram.
    fn diagram(&self, lines: &[Line]) -> String {
        let steps: Vec<&Line> = self.marks(lines).iter().map(|mark| &lines[mark.line]).collect();
        mermaid::draw(&steps, narrate::why(self.shows), 0)
    }

    /// The lesson for a terminal. `holds`: the seed succeeds with the rule kept. `is_whole`: with all lines of the run
    /// and a diagram, instead of only the steps.
    pub fn story(&self, smallest: &SmallestRun, holds: bool, is_whole: bool) -> String {
        let (lines, name) = (smallest.transcript.lines(), self.name);
        let mut told = format!(
            "lesson {name}\n\nthe rule:  {}\nbroken:    {}\nlook for:  {}\n\nthe smallest run that fails: {}\n",
            self.rule,
            self.broken,
            self.look,
            smallest.size()
        );
        let marks = self.marks(&lines);
        if !is_whole {
            let (steps, all) = (marks.len(), counted(lines.len() as u64, "line"));
            put(&mut told, format_args!("its {steps} decisive steps (--whole shows all {all}, and a diagram):"));
        }
        told.push('\n');
        let mut marks = (1..).zip(marks).peekable();
        for (place, line) in lines.iter().enumerate() {
            match marks.next_if(|(_, mark)| mark.line == place) {
                Some((number, mark)) => {
                    put(&mut told, format_args!("{number}.{line}\n{:NOTE_INDENT$}^ {}", "", mark.note))
                }
                None if is_whole => put(&mut told, format_args!("  {line}")),
                None => {}
            }
        }
        let kept = if holds { "holds" } else { "FAILS, too, which is a defect" };
        put(&mut told, format_args!("\nwhy it is wrong: {}", narrate::why(self.shows)));
        put(&mut told, format_args!("with the rule kept, the same seed {kept}"));
        put(&mut told, format_args!("to run it again: {}", smallest.options.command()));
        if is_whole {
            put(&mut told, format_args!("\n```mermaid\n{}```", self.diagram(&lines)));
        }
        if let Some(next) = LESSONS.iter().skip_while(|lesson| lesson.name != name).nth(1) {
            put(&mut told, format_args!("\nnext: synod lesson {}", next.name));
        }
        told
    }
}

fn put(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a string takes all");
}
