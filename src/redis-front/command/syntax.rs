//! Turns a command's line of syntax into the `arguments` of COMMAND DOCS, from which redis-cli makes its help and hints.
//!
//! | syntax | meaning |
//! |---|---|
//! | `NX`, `*` | this very word |
//! | `member`, `count` | a value, whose type follows from the last word of its name ([`TYPES`]) |
//! | `a b\|c` | either `a` and `b`, or `c` |
//! | `(a b)`, `[a b]` | a group, and an optional group |
//! | `a...` | one or more |

use crate::resp::Reply;

/// Redis' types of values, and the names that have them. Any other value is a string.
const TYPES: [(&str, &str); 4] = [
    ("key", "key"),
    ("pattern", "pattern"),
    ("integer", "bit count cursor db index integer length ms offset rank seconds version"),
    ("double", "decimal height latitude longitude radius score timeout weight width"),
];

/// A word, a value, or a group of further arguments.
#[derive(Debug, Default)]
struct Argument {
    /// A group has the name of its first part.
    name: &'static str,
    /// The type, as COMMAND DOCS names it.
    kind: &'static str,
    is_optional: bool,
    is_repeated: bool,
    parts: Vec<Argument>,
}

/// Parses a line of syntax, and holds the rest of it.
struct Parser(&'static str);

/// The arguments in a line of syntax, for a command that has `key_specs` key specifications.
pub(super) fn arguments(syntax: &'static str, key_specs: usize) -> Reply {
    // The first key belongs to the first specification, and all further keys belong to the last one.
    let mut spec_indexes = std::iter::once(0).chain(std::iter::repeat(key_specs.saturating_sub(1)));
    let arguments = Parser(syntax).sequence();
    Reply::Array(arguments.iter().map(|argument| argument.describe(&mut spec_indexes)).collect())
}

impl Parser {
    fn take(&mut self, sign: &str) -> bool {
        let Some(rest) = self.0.trim_start().strip_prefix(sign) else { return false };
        self.0 = rest;
        true
    }

    fn sequence(&mut self) -> Vec<Argument> {
        std::iter::from_fn(|| self.argument()).collect()
    }

    /// `None`: the sequence has ended.
    fn argument(&mut self) -> Option<Argument> {
        let mut argument = if self.take("[") {
            Argument { is_optional: true, ..self.alternatives("]") }
        } else if self.take("(") {
            self.alternatives(")")
        } else {
            self.word()?
        };
        argument.is_repeated |= self.take("...");
        Some(argument)
    }

    fn alternatives(&mut self, closing_bracket: &str) -> Argument {
        let mut alternatives = vec![Argument::group("block", self.sequence())];
        while self.take("|") {
            alternatives.push(Argument::group("block", self.sequence()));
        }
        assert!(self.take(closing_bracket), "a line of syntax lacks `{closing_bracket}` before `{}`", self.0);
        Argument::group("oneof", alternatives)
    }

    fn word(&mut self) -> Option<Argument> {
        let text = self.0.trim_start();
        let (name, rest) = text.split_at(text.find([' ', '|', ')', ']', '.']).unwrap_or(text.len()));
        if name.is_empty() {
            return None;
        }
        self.0 = rest;
        Some(Argument { name, kind: type_of(name), ..Argument::default() })
    }
}

fn type_of(word: &str) -> &'static str {
    if !word.starts_with(char::is_lowercase) {
        return "pure-token";
    }
    let noun = word.rsplit_once('-').map_or(word, |(_, noun)| noun);
    let found = TYPES.into_iter().find(|(_, names)| names.split(' ').any(|name| name == noun));
    found.map_or("string", |(kind, _)| kind)
}

impl Argument {
    /// A group of one argument is that argument.
    fn group(kind: &'static str, mut parts: Vec<Argument>) -> Argument {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        Argument { name: parts[0].name, kind, parts, ..Argument::default() }
    }

    /// `spec_indexes` has the index of the key specification for each key that follows.
    fn describe(&self, spec_indexes: &mut impl Iterator<Item = usize>) -> Reply {
        let mut fields = vec![("name", Reply::text(self.name.to_lowercase())), ("type", Reply::text(self.kind))];
        match self.kind {
            "pure-token" => fields.push(("token", Reply::text(self.name))),
            "key" => fields.extend(spec_indexes.next().map(|index| ("key_spec_index", Reply::count(index)))),
            _ => {}
        }

        let flags = [("optional", self.is_optional), ("multiple", self.is_repeated)];
        let flags =
            Vec::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(Reply::Status(flag))));
        if !flags.is_empty() {
            fields.push(("flags", Reply::Set(flags)));
        }

        if !self.parts.is_empty() {
            let parts = self.parts.iter().map(|part| part.describe(spec_indexes));
            fields.push(("arguments", Reply::Array(parts.collect())));
        }
        Reply::fields(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table::descriptions;
    use synod_redis::spec::NO_KEY;

    /// The words of the shortest request, if `has_options` is false. Otherwise those with every option, once.
    fn example(argument: &Argument, has_options: bool) -> Vec<&Argument> {
        if argument.is_optional && !has_options {
            return Vec::new();
        }
        let parts = argument.parts.iter().map(|part| example(part, has_options));
        match argument.kind {
            "block" => parts.flatten().collect(),
            "oneof" => parts.min_by_key(Vec::len).unwrap(),
            _ => vec![argument],
        }
    }

    #[test]
    fn syntax_agrees_with_arity_and_keys() {
        for command in descriptions() {
            let name = command.name;
            let mut parser = Parser(command.syntax);
            let whole = Argument { kind: "block", parts: parser.sequence(), ..Argument::default() };
            assert_eq!(parser.0, "", "{name}");

            let [shortest, longest] = [false, true].map(|has_options| example(&whole, has_options));
            assert_eq!(name.split('|').count() + shortest.len(), usize::from(command.arity.unsigned_abs()), "{name}");
            let can_grow = longest.len() > shortest.len() || command.syntax.contains("...");
            // COMMAND has subcommands, and QUIT ignores further words.
            assert_eq!(can_grow, command.arity < 0 && !matches!(name, "command" | "quit"), "{name}");
            assert_eq!(longest.iter().any(|word| word.kind == "key"), command.keys != NO_KEY, "{name}");
        }
    }
}
