//! The verbs of the language, which are the first words of statements.

use clap::ValueEnum;
use synod_command::Verb;

/// A verb that is not a data command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Keyword {
    Expect,
    Let,
    Param,
    Keys,
    Values,
    Load,
    Warmup,
    Client,
    Clients,
    Wait,
    Barrier,
    Repeat,
    For,
    Attempt,
    Mix,
    End,
    Sleep,
    Print,
    Fault,
    Kill,
    Start,
}

/// The names of all verbs.
pub fn verbs() -> Vec<String> {
    let keywords = Keyword::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let keywords = keywords.map(|keyword| keyword.get_name().to_owned());
    Verb::names().map(str::to_owned).chain(keywords).collect()
}
