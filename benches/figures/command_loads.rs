//! Turns the lines of command_loads.txt into requests. That file's header describes its notation.

use bytes::Bytes;
use synod_redis::spec::Spec;
use synod_redis::table;

const LINES: &str = include_str!("command_loads.txt");
const LIBRARY: &str = "#!lua name=l@\nredis.register_function{function_name='f@', flags={'no-writes'}, \
    callback=function(keys, args) return redis.call('hmget', keys[1], unpack(args)) end}";
const VALUE: &[u8] = b"0123456789abcdef";
const STRING_BYTES_PER_ELEMENT: usize = 100;
/// A prime, so that its multiples reach every element.
const STRIDE: usize = 7919;

/// The words of a command.
pub(crate) type Request = Vec<Bytes>;

/// A measured command, and the commands around it.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) before: &'static str,
    pub(crate) command: &'static str,
    pub(crate) after: &'static str,
}

/// What the placeholders stand for.
#[derive(Clone, Default)]
pub(crate) struct Values {
    pub(crate) key: usize,
    pub(crate) elements: usize,
    pub(crate) arguments: usize,
    pub(crate) uses: usize,
    pub(crate) dump: Bytes,
    pub(crate) script_hash: Bytes,
    pub(crate) libraries: Bytes,
}

/// The commands that create the keys.
pub(crate) fn fills() -> impl Iterator<Item = &'static str> {
    LINES.lines().filter_map(|line| line.strip_prefix('='))
}

impl Load {
    /// All loads. Panics if a command has none.
    pub(crate) fn all() -> Vec<Load> {
        let lines = LINES.lines().filter(|line| !line.is_empty() && !line.starts_with(['/', '=']));
        let loads = Vec::from_iter(lines.map(|line| {
            let (before, rest) = line.split_once('{').unwrap_or(("", line));
            let (command, after) = rest.split_once('}').unwrap_or((rest, ""));
            Load { before, command, after }
        }));
        let names = Vec::from_iter(loads.iter().map(Load::name));
        let missing = Vec::from_iter(table::all().map(|spec| spec.name).filter(|name| !names.contains(name)));
        assert!(missing.is_empty(), "command_loads.txt has no load for {missing:?}");
        loads
    }

    /// The name of the measured command in the table of commands.
    pub(crate) fn name(&self) -> &'static str {
        self.spec().name
    }

    pub(crate) fn spec(&self) -> &'static Spec {
        let words = Values { elements: 1, arguments: 1, ..Values::default() }.expand(self.command).remove(0);
        table::find(&words).unwrap_or_else(|error| panic!("{}: {error:?}", self.command))
    }

    /// Whether the number of arguments changes the load.
    pub(crate) fn has_arguments(&self) -> bool {
        let mut words = self.before.split(' ').chain(self.command.split(' '));
        words.any(|word| word == "N" || word.starts_with('['))
    }
}

impl Values {
    /// The requests for commands in the notation of command_loads.txt.
    pub(crate) fn expand(&self, commands: &str) -> Vec<Request> {
        let mut requests = vec![Request::new()];
        let commands = commands.replace(';', " ;");
        let mut rest = &Vec::from_iter(commands.split_whitespace())[..];
        while let Some(first) = rest.first() {
            let closed_by = |bracket| 1 + rest.iter().take_while(|word| !word.contains::<char>(bracket)).count();
            let (length, times) = match first.chars().next() {
                Some('[') => (closed_by(']'), self.arguments),
                Some('«') => (closed_by('»'), self.elements),
                _ => (1, 1),
            };
            let group;
            (group, rest) = rest.split_at(length);
            for (index, word) in (0..times).flat_map(|index| group.iter().map(move |word| (index, *word))) {
                match requests.last_mut() {
                    Some(words) if !word.starts_with(';') => words.push(self.word(word, index)),
                    _ => requests.push(Request::new()),
                }
            }
        }
        requests.retain(|words| !words.is_empty());
        requests
    }

    fn word(&self, pattern: &str, index: usize) -> Bytes {
        if pattern.starts_with("return") {
            return pattern.to_owned().into(); // a script
        } else if pattern == "LIBRARY" {
            return LIBRARY.replace('@', &self.key.to_string()).into();
        } else if pattern == "LIBRARIES" {
            return self.libraries.clone();
        }
        let mut word = Vec::new();
        for sign in pattern.chars() {
            let mut push = |text: String| word.extend_from_slice(text.as_bytes());
            match sign {
                '[' | ']' | '«' | '»' => {}
                '@' => push(self.key.to_string()),
                'N' => push(self.arguments.to_string()),
                'S' => push(self.elements.to_string()),
                'T' => push(self.uses.to_string()),
                '#' => push(format!("{:06}", 1 + (index + self.uses) * STRIDE % self.elements)),
                '%' if pattern.starts_with('%') => push((1 + index).to_string()),
                '%' => push(format!("{:06}", 1 + index)),
                'V' => word.extend_from_slice(VALUE),
                'B' => word = vec![b'x'; STRING_BYTES_PER_ELEMENT * self.elements],
                'D' => return self.dump.clone(),
                'H' => return self.script_hash.clone(),
                _ => word.push(sign as u8),
            }
        }
        word.into()
    }
}
