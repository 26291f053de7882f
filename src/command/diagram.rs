//! Writes Mermaid sequence diagrams, which GitHub and many editors render.
//!
//! Labels may contain users' text, so every character that Mermaid or HTML could read as syntax is written as an entity.
//! Participants are named by the caller and are not escaped.
//!
//! Not here: what a diagram shows (`mermaid` for a simulated run, `synod trace` for a real cluster).

use std::fmt::Display;

/// A sequence diagram. Declare the participants first, from left to right.
#[derive(Debug)]
pub struct Diagram(String);

impl Default for Diagram {
    fn default() -> Diagram {
        Diagram("sequenceDiagram\n".into())
    }
}

impl Diagram {
    /// Declares a participant. Without a `title`, its id is shown.
    pub fn participant(&mut self, id: impl Display, title: Option<&str>) {
        let title = title.map(|title| format!(" as {}", escape(title)));
        self.0 += &format!("    participant {id}{}\n", title.unwrap_or_default());
    }

    /// Adds a message that arrived.
    pub fn message(&mut self, from: impl Display, to: impl Display, label: &str) {
        self.0 += &format!("    {from}->>{to}: {}\n", escape(label));
    }

    /// Adds a message that was lost.
    pub fn lost(&mut self, from: impl Display, to: impl Display, label: &str) {
        self.0 += &format!("    {from}-x{to}: {}\n", escape(label));
    }

    /// Adds a note over one participant, or over a span such as `n1,n3`.
    pub fn note(&mut self, over: impl Display, lines: &[impl AsRef<str>]) {
        let lines: Vec<String> = lines.iter().map(|line| escape(line.as_ref())).collect();
        self.0 += &format!("    Note over {over}: {}\n", lines.join("<br/>"));
    }

    /// The source text of the diagram.
    pub fn finish(self) -> String {
        self.0
    }
}

fn escape(text: &str) -> String {
    let escape_character = |character: char| {
        if character.is_control() {
            " ".into()
        } else if character.is_alphanumeric() || " .,:=-_/()…".contains(character) {
            character.to_string()
        } else {
            format!("#{};", u32::from(character))
        }
    };
    let text: String = text.chars().map(escape_character).collect();

    // The keyword `end` closes a block.
    let words = text.split(' ').map(|word| if word == "end" { "#101;nd" } else { word });
    words.collect::<Vec<&str>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_stay_text() {
        let mut diagram = Diagram::default();
        diagram.participant("c", Some("a;b"));
        diagram.message("c", "n1", "put k=#1; <b>\"x\"");
        diagram.lost("n1", "c", "%% the\nend (of `it`)");
        diagram.note("c,n1", &["one<br/>", "two"]);
        let expected = "sequenceDiagram
    participant c as a#59;b
    c->>n1: put k=#35;1#59; #60;b#62;#34;x#34;
    n1-xc: #37;#37; the #101;nd (of #96;it#96;)
    Note over c,n1: one#60;br/#62;<br/>two
";
        assert_eq!(diagram.finish(), expected);
    }
}
