//! Random requests from a grammar.
//!
//! In a form, `a|b` is a choice, `[ … ]` is optional, `{ … }` comes one to three times, and `%name` is one of the grammar's
//! named choices. `%count` is the number of repetitions in the next `{ … }`.

use fastrand::Rng;

/// The choices for each `%name`.
pub struct Grammar(pub &'static [(&'static str, &'static str)]);

impl Grammar {
    /// The words of a request in one of these forms, which are separated by line breaks.
    pub fn request(&self, rng: &mut Rng, forms: &str) -> Vec<String> {
        let forms = Vec::from_iter(forms.lines());
        let mut words = Vec::new();
        let form = Vec::from_iter(forms[rng.usize(..forms.len())].split_whitespace());
        self.expand(rng, &form, &mut words);
        words
    }

    pub fn choose(&self, rng: &mut Rng, choices: &str) -> String {
        let choices: Vec<&str> = choices.split('|').collect();
        match choices[rng.usize(..choices.len())] {
            name if name.starts_with('%') => self.choose(rng, self.0.iter().find(|row| row.0 == name).unwrap().1),
            word => word.to_string(),
        }
    }

    fn expand(&self, rng: &mut Rng, mut form: &[&str], words: &mut Vec<String>) {
        let mut announced = None;
        while let Some(token) = form.first() {
            let mut depth = 0;
            let mut is_end = |token: &&str| {
                depth += i32::from(matches!(*token, "[" | "{")) - i32::from(matches!(*token, "]" | "}"));
                depth == 0
            };
            let end = form.iter().position(&mut is_end).unwrap();
            match *token {
                "[" if rng.bool() => self.expand(rng, &form[1..end], words),
                "[" => {}
                "{" => {
                    for _ in 0..announced.take().unwrap_or(rng.usize(1..=3)) {
                        self.expand(rng, &form[1..end], words);
                    }
                }
                "%count" => words.push(announced.insert(rng.usize(1..=3)).to_string()),
                choices => words.push(self.choose(rng, choices)),
            }
            form = &form[end + 1..];
        }
    }
}
