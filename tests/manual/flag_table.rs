//! The table of flags in `docs/reference/node.md` names the same flags as `synodd --help`, with the same defaults.

use clap::Arg;
use std::collections::BTreeMap;

const PAGE: &str = include_str!("../../docs/reference/node.md");

/// Each flag in the table, with its default. The flags of one row have the same default.
fn documented() -> BTreeMap<String, String> {
    let (_, table) = PAGE.split_once("| flag | default | meaning |\n|---|---|---|\n").expect("the page has the table");
    let mut flags = BTreeMap::new();
    for row in table.lines().map_while(|line| line.strip_prefix("| ")) {
        let row = row.replace('`', "");
        let [names, default, _] = Vec::from_iter(row.split(" | "))[..] else { panic!("not three cells: {row}") };
        for name in names.split(", ") {
            assert!(flags.insert(name.to_owned(), default.to_owned()).is_none(), "{name} has two rows");
        }
    }
    flags
}

/// The default as the table must give it. Where a node computes it at startup, the flag's help describes it.
fn default(flag: &Arg) -> String {
    let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
    let described = help.split_once("[default: ").and_then(|(_, rest)| rest.strip_suffix(']'));
    let value = flag.get_default_values().iter().filter_map(|value| value.to_str()).find(|value| !value.is_empty());
    let otherwise = if flag.is_required_set() {
        "required"
    } else if flag.get_action().takes_values() {
        "none"
    } else {
        "off"
    };
    value.or(described).unwrap_or(otherwise).to_owned()
}

#[test]
fn the_table_has_every_flag_with_its_default_and_no_other() {
    let mut documented = documented();
    let mut wrong = Vec::new();
    for flag in synod_node::help::definition().get_arguments().filter(|flag| !flag.is_hide_set()) {
        for name in flag.get_long_and_visible_aliases().expect("a long name") {
            let name = format!("--{name}");
            let default = default(flag);
            match documented.remove(&name) {
                None => wrong.push(format!("{name} is missing; its default is: {default}")),
                Some(shown) if shown != default => {
                    wrong.push(format!("the default of {name} is {default}, not {shown}"))
                }
                Some(_) => {}
            }
        }
    }
    wrong.extend(documented.keys().map(|name| format!("{name} is not a flag of synodd")));
    assert!(wrong.is_empty(), "docs/reference/node.md is wrong:\n{}", wrong.join("\n"));
}
