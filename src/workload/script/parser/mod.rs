//! Parses a script into a [`Program`] in one pass. Open blocks are on a stack, and their jump targets are set when they
//! end.

mod declarations;

use super::arguments::{duration, fault, misplaced, no_arguments, node, number, only_argument, usage};
use super::error::{Position, ScriptError, ScriptErrorKind};
use super::expect;
use super::lexer::{Word, statements};
use super::program::{Barrier, CommandTemplate, Expression, Group, MAIN, Operator, Program, RESULT_VARIABLES, Step};
use super::template::{Part, Template, is_name, substitute};
use super::verbs::Keyword;
use bytes::Bytes;
use clap::ValueEnum;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use synod_command::{DataCommand, ParseError, TxnLines, Verb};

/// Bound for rounds of a loop and operations per second, larger than any practical number.
const NUMBER_MAX: u64 = 1 << 53;

/// The meaning of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Name {
    Variable(usize),
    Keys(usize),
    Values(usize),
    Group(usize),
    Barrier(usize),
    Parameter,
}

/// An open block.
struct Block {
    kind: Kind,
    verb: &'static str,
    at: Position,
    /// Index of the block's first step.
    head: usize,
}

enum Kind {
    Client,
    Loop,
    Mix {
        arms: Vec<(u64, usize)>,
    },
    Arm,
    Txn {
        lines: TxnLines,
        /// The words of all lines.
        words: Vec<Word>,
    },
}

/// Reads one script.
pub(super) struct Parser<'a> {
    given: &'a BTreeMap<String, String>,
    parameters: BTreeMap<String, Vec<u8>>,
    names: BTreeMap<String, Name>,
    blocks: Vec<Block>,
    /// The group whose body is being parsed.
    group: usize,
    program: Program,
}

impl<'a> Parser<'a> {
    pub(super) fn new(given: &'a BTreeMap<String, String>) -> Parser<'a> {
        let main = Group { name: "main".to_owned(), copies: 1, pipeline: 1, rate: None, entry: 0, counted: true };
        let results = RESULT_VARIABLES.iter().enumerate();
        Parser {
            given,
            parameters: BTreeMap::new(),
            names: results.map(|(slot, name)| ((*name).to_owned(), Name::Variable(slot))).collect(),
            blocks: Vec::new(),
            group: MAIN,
            program: Program {
                code: Vec::new(),
                positions: Vec::new(),
                groups: vec![main],
                keys: Vec::new(),
                values: Vec::new(),
                variables: RESULT_VARIABLES.map(str::to_owned).to_vec(),
                barriers: Vec::new(),
                expectations: Vec::new(),
            },
        }
    }

    pub(super) fn parse(mut self, text: &[u8]) -> Result<Program, ScriptError> {
        let line_after = |before: &[u8]| Position {
            line: (1..).zip(before.split(|byte| *byte == b'\n')).last().map_or(1, |(line, _)| line),
            column: 1,
        };

        if let Err(error) = std::str::from_utf8(text) {
            let at = line_after(&text[..error.valid_up_to()]);
            return Err(ScriptError::new(at, ScriptErrorKind::NotText));
        }

        for words in statements(text) {
            let parameter = |name: &str| self.parameters.get(name).cloned();
            let substituted = |word: Word| Word::new(substitute(&word.bytes, parameter), word.at);
            let words: Vec<Word> = words?.into_iter().map(substituted).collect();
            if let [verb, rest @ ..] = words.as_slice() {
                self.line(verb, rest, &words)?;
            }
        }

        if let Some(block) = self.blocks.last() {
            return Err(ScriptError::new(block.at, ScriptErrorKind::NotEnded { verb: block.verb }));
        }
        if let Some(name) = self.given.keys().find(|name| !self.parameters.contains_key(*name)) {
            let kind = ScriptErrorKind::UnknownParameter { name: name.clone() };
            return Err(ScriptError::new(Position::default(), kind));
        }

        self.emit(line_after(text), Step::End);
        self.program.check_workers()?;
        Ok(self.program)
    }

    /// Parses a line that is not blank. Within a mix it begins with a weight.
    fn line(&mut self, verb: &Word, rest: &[Word], all: &[Word]) -> Result<(), ScriptError> {
        if verb.text != "end"
            && let Some(Block { kind: Kind::Txn { lines, words }, .. }) = self.blocks.last_mut()
        {
            words.extend(all.iter().cloned());
            return add_clause(lines, all).map_err(|error| ScriptError::new(verb.at, ScriptErrorKind::Command(error)));
        }

        let in_mix = matches!(self.blocks.last(), Some(Block { kind: Kind::Mix { .. }, .. }));
        if !in_mix || verb.text == "end" {
            return self.statement(verb, rest, all);
        }

        let weight = number(verb, 0, NUMBER_MAX / 1024)?;
        self.begin_arm(weight);
        match rest {
            [] => Err(usage(verb.at, "WEIGHT COMMAND, or WEIGHT do … end")),
            [word] if word.text == "do" => {
                self.open(Kind::Arm, "do", word.at);
                Ok(())
            }
            [verb, more @ ..] => {
                let blocks = self.blocks.len();
                self.statement(verb, more, rest)?;
                if self.blocks.len() != blocks {
                    return Err(misplaced("a block", verb.at, "inside `WEIGHT do … end`"));
                }
                self.emit(verb.at, Step::EndArm);
                Ok(())
            }
        }
    }

    /// Parses one statement, which is a data command or begins with a keyword.
    fn statement(&mut self, verb: &Word, rest: &[Word], all: &[Word]) -> Result<(), ScriptError> {
        let at = verb.at;
        match Verb::parse(&verb.bytes) {
            Some(Verb::Txn) => {
                no_arguments(at, rest, "txn, then its lines, then end")?;
                let lines = TxnLines::default();
                let words = Vec::new();
                self.open(Kind::Txn { lines, words }, "txn", at);
                return Ok(());
            }
            Some(_) => {
                let command = DataCommand::parse(&texts(all));
                let command = command.map_err(|error| ScriptError::new(at, ScriptErrorKind::Command(error)))?;
                return self.command(at, command, all);
            }
            None => {}
        }

        let keyword = Keyword::from_str(&verb.text, false);
        match keyword.map_err(|_| ScriptError::new(at, ScriptErrorKind::UnknownVerb { verb: verb.text.clone() }))? {
            Keyword::Expect => self.expect(at, rest),
            Keyword::Let => self.set(at, rest),
            Keyword::Param => self.parameter(at, rest),
            Keyword::Keys => self.keys(at, rest),
            Keyword::Values => self.values(at, rest),
            Keyword::Load => self.load(at, rest),
            Keyword::Warmup => {
                let step = Step::Warmup(duration(only_argument(at, rest, "warmup 1s")?)?);
                self.main_only("warmup", at)?;
                self.emit(at, step);
                Ok(())
            }
            Keyword::Client => self.client(at, None, rest),
            Keyword::Clients => {
                let [count, rest @ ..] = rest else {
                    return Err(usage(at, "clients COUNT NAME [pipeline N] [rate N/s]"));
                };
                self.client(at, Some(count), rest)
            }
            Keyword::Wait => self.wait(at, rest),
            Keyword::Barrier => self.barrier(at, rest),
            Keyword::Repeat => {
                let times = number(only_argument(at, rest, "repeat COUNT")?, 0, NUMBER_MAX)?;
                self.begin_loop(at, "repeat", Step::Repeat { times, end: 0 })
            }
            Keyword::For => {
                let duration = duration(only_argument(at, rest, "for 10s")?)?;
                self.begin_loop(at, "for", Step::For { duration, end: 0 })
            }
            Keyword::Attempt => {
                no_arguments(at, rest, "attempt")?;
                self.begin_loop(at, "attempt", Step::Attempt { end: 0 })
            }
            Keyword::Mix => {
                no_arguments(at, rest, "mix")?;
                self.open(Kind::Mix { arms: Vec::new() }, "mix", at);
                let step = Step::Mix { arms: Vec::new(), end: 0 };
                self.emit(at, step);
                Ok(())
            }
            Keyword::End => {
                no_arguments(at, rest, "end")?;
                self.end(at)
            }
            Keyword::Sleep => {
                let step = Step::Sleep(duration(only_argument(at, rest, "sleep 20ms")?)?);
                self.emit(at, step);
                Ok(())
            }
            Keyword::Print => {
                let words: Result<_, _> = rest.iter().map(|word| self.template(word)).collect();
                self.emit(at, Step::Print(words?));
                Ok(())
            }
            Keyword::Fault => self.fault(at, rest),
            Keyword::Kill => {
                let node = node(only_argument(at, rest, "kill NODE")?)?;
                self.emit(at, Step::Kill(node));
                Ok(())
            }
            Keyword::Start => {
                let node = node(only_argument(at, rest, "start NODE")?)?;
                self.emit(at, Step::Start(node));
                Ok(())
            }
        }
    }

    fn emit(&mut self, at: Position, step: Step) -> usize {
        self.program.code.push(step);
        self.program.positions.push(at);
        self.program.code.len() - 1
    }

    fn here(&self) -> usize {
        self.program.code.len()
    }

    fn main_only(&self, verb: &'static str, at: Position) -> Result<(), ScriptError> {
        if self.blocks.is_empty() {
            return Ok(());
        }
        Err(misplaced(verb, at, "at the top of a script, outside of any block"))
    }

    fn name(&mut self, word: &Word, meaning: Name) -> Result<(), ScriptError> {
        if !is_name(&word.text) {
            let kind = ScriptErrorKind::BadName { word: word.text.clone() };
            return Err(ScriptError::new(word.at, kind));
        }
        let reserved = ["client", "copy", "round"].contains(&word.text.as_str());
        if reserved || self.names.insert(word.text.clone(), meaning).is_some() {
            let name = word.text.clone();
            return Err(ScriptError::new(word.at, ScriptErrorKind::NameTaken { name }));
        }
        Ok(())
    }

    fn find(
        &self,
        word: &Word,
        kind: &'static str,
        want: impl Fn(Name) -> Option<usize>,
    ) -> Result<usize, ScriptError> {
        let text = word.text.strip_prefix('$').unwrap_or(&word.text);
        let found = self.names.get(text).copied().and_then(want);
        found.ok_or_else(|| {
            let name = text.to_owned();
            ScriptError::new(word.at, ScriptErrorKind::UnknownName { name, kind })
        })
    }

    fn template(&self, word: &Word) -> Result<Template, ScriptError> {
        Template::parse(&word.bytes, word.at, |name| match name {
            "client" => Some(Part::Client),
            "copy" => Some(Part::Copy),
            "round" => Some(Part::Round),
            _ => match (self.names.get(name), name.strip_suffix(".next")) {
                (Some(Name::Variable(slot)), _) => Some(Part::Variable(*slot)),
                (Some(Name::Keys(keys)), _) => Some(Part::Key(*keys)),
                (Some(Name::Values(values)), _) => Some(Part::Value(*values)),
                (None, Some(space)) => match self.names.get(space) {
                    Some(Name::Keys(keys)) => Some(Part::NextKey(*keys)),
                    _ => None,
                },
                _ => None,
            },
        })
    }

    fn wait(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let group = match rest {
            [] => None,
            [name] => Some(self.find(name, "client", |name| match name {
                Name::Group(group) => Some(group),
                _ => None,
            })?),
            _ => return Err(usage(at, "wait, or wait NAME")),
        };
        self.main_only("wait", at)?;
        self.emit(at, Step::Wait { group });
        Ok(())
    }

    fn barrier(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let name = only_argument(at, rest, "barrier NAME")?;
        let barrier = match self.names.get(&name.text) {
            Some(Name::Barrier(barrier)) => *barrier,
            _ => {
                let barrier = self.program.barriers.len();
                self.name(name, Name::Barrier(barrier))?;
                self.program.barriers.push(Barrier { name: name.text.clone(), groups: BTreeSet::new() });
                barrier
            }
        };

        self.program.barriers[barrier].groups.insert(self.group);
        self.emit(at, Step::Barrier(barrier));
        Ok(())
    }

    /// Parses a `let` statement. It declares the variable if that is new.
    fn set(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        const USAGE: &str = "let NAME = WORD, or let NAME = WORD + WORD (also - * / %)";
        let (name, first, more) = match rest {
            [name, equals, first, more @ ..] if equals.text == "=" => (name, first, more),
            _ => return Err(usage(at, USAGE)),
        };

        let expression = Expression {
            first: self.template(first)?,
            rest: match more {
                [] => None,
                [operator, second] => {
                    let parsed = Operator::parse(&operator.text).ok_or_else(|| usage(operator.at, USAGE))?;
                    Some((parsed, self.template(second)?))
                }
                [_, ..] => return Err(usage(more[0].at, USAGE)),
            },
        };

        let variable = match self.names.get(&name.text) {
            Some(Name::Variable(variable)) => *variable,
            _ => {
                let variable = self.program.variables.len();
                self.name(name, Name::Variable(variable))?;
                self.program.variables.push(name.text.clone());
                variable
            }
        };

        self.emit(at, Step::Let { variable, expression });
        Ok(())
    }

    fn expect(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        if let Some(expectation) = expect::parse_run_condition(rest)? {
            self.main_only("expect of the whole run", at)?;
            self.program.expectations.push((at, expectation));
            return Ok(());
        }
        let expectation = expect::parse_result_condition(rest, at, |word| self.template(word))?;
        self.emit(at, Step::Expect(expectation));
        Ok(())
    }

    fn fault(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let [id, what @ ..] = rest else {
            return Err(usage(at, "fault NODE COMMAND, such as fault 2 acceptor down 5s"));
        };
        let node = node(id)?;
        let command = fault(texts(what));
        let at_command = what.first().map_or(at, |word| word.at);
        let command = command.map_err(|error| ScriptError::new(at_command, ScriptErrorKind::Command(error)))?;
        self.emit(at, Step::Fault { node, command });
        Ok(())
    }

    /// Adds a data command, with the names in its arguments resolved. `words`: the words of its lines.
    fn command(&mut self, at: Position, mut pattern: DataCommand, words: &[Word]) -> Result<(), ScriptError> {
        // A watch goes on where the last command of the same client has looked, so that no change is missed between them.
        pattern.watch_after("$revision");
        let checked = pattern.check_except(has_name);
        checked.map_err(|error| ScriptError::new(at, ScriptErrorKind::Command(error)))?;

        // Clap does not report columns, so a word is found by its text.
        let find = |bytes: &[u8]| {
            let found = words.iter().find(|word| word.bytes == bytes);
            found.cloned().unwrap_or_else(|| Word::new(bytes.to_vec(), at))
        };
        let mut templates = Vec::new();
        pattern.each_word(&mut |_, word: &mut Bytes| {
            templates.push(self.template(&find(word))?);
            Ok::<(), ScriptError>(())
        })?;

        let template = CommandTemplate { pattern, words: templates };
        self.emit(at, Step::Command(Box::new(template)));
        Ok(())
    }

    fn open(&mut self, kind: Kind, verb: &'static str, at: Position) {
        let head = self.here();
        self.blocks.push(Block { kind, verb, at, head });
    }

    fn begin_loop(&mut self, at: Position, verb: &'static str, step: Step) -> Result<(), ScriptError> {
        self.open(Kind::Loop, verb, at);
        self.emit(at, step);
        Ok(())
    }

    fn begin_arm(&mut self, weight: u64) {
        let here = self.here();
        if let Some(Block { kind: Kind::Mix { arms }, .. }) = self.blocks.last_mut() {
            let so_far = arms.last().map_or(0, |(sum, _)| *sum);
            arms.push((so_far + weight, here));
        }
    }

    /// Closes the innermost block, and sets the jump target of its first step.
    fn end(&mut self, at: Position) -> Result<(), ScriptError> {
        let Some(block) = self.blocks.pop() else {
            return Err(ScriptError::new(at, ScriptErrorKind::NothingToEnd));
        };

        match block.kind {
            Kind::Client => {
                self.emit(at, Step::End);
                self.group = MAIN;
            }
            Kind::Loop => {
                self.emit(at, Step::EndRound);
            }
            Kind::Arm => {
                self.emit(at, Step::EndArm);
            }
            Kind::Txn { lines, words } => {
                let file = Bytes::new();
                return self.command(block.at, DataCommand::Txn { file, lines }, &words);
            }
            Kind::Mix { arms: drawn } => {
                if drawn.last().is_none_or(|(sum, _)| *sum == 0) {
                    return Err(ScriptError::new(block.at, ScriptErrorKind::EmptyMix));
                }
                if let Step::Mix { arms, .. } = &mut self.program.code[block.head] {
                    *arms = drawn;
                }
            }
        }

        // A `do` block has no step of its own, so its first step belongs to a statement inside it, and must stay as it
        // is.
        let here = self.here();
        if let Step::Spawn { end, .. }
        | Step::Repeat { end, .. }
        | Step::For { end, .. }
        | Step::Attempt { end }
        | Step::Mix { end, .. } = &mut self.program.code[block.head]
            && !matches!(block.verb, "do")
        {
            *end = here;
        }
        Ok(())
    }
}

/// Adds a line to a transaction.
fn add_clause(lines: &mut TxnLines, words: &[Word]) -> Result<(), ParseError> {
    let words = texts(words);
    lines.add(&words)?;
    if let Ok(command) = DataCommand::parse(&words) {
        command.check_except(has_name)?;
    }
    Ok(())
}

fn texts(words: &[Word]) -> Vec<OsString> {
    words.iter().map(|word| OsString::from_vec(word.bytes.clone())).collect()
}

/// Whether a word may contain a name, which is replaced when the command runs.
fn has_name(word: &[u8]) -> bool {
    word.contains(&b'$')
}
