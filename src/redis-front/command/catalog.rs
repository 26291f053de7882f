//! The replies of COMMAND: all commands as a tree, with the places of their keys.

use super::syntax;
use super::table::{self, Description};
use crate::error::Error;
use crate::resp::Reply;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::LazyLock;
use synod_redis::spec::{Keys, NO_KEY};

/// The first version of Synod with a Redis port.
const SINCE: &str = "0.2.0";

/// The commands that are no subcommands, sorted by name.
static ROOTS: LazyLock<Vec<Description>> = LazyLock::new(|| {
    let root = |command: &Description| match command.name.split_once('|') {
        None => command.clone(),
        Some((name, _)) => Description {
            name,
            syntax: "",
            arity: -2,
            flags: vec![],
            keys: NO_KEY,
            group: command.group,
            summary: "Has only subcommands",
        },
    };
    let mut roots: Vec<Description> = table::descriptions().iter().map(root).collect();
    roots.sort_by_key(|root| root.name); // stable, so that COMMAND keeps its own row
    roots.dedup_by_key(|root| root.name);
    roots
});

fn find(name: &[u8]) -> Option<&'static Description> {
    table::description(name).or_else(|| ROOTS.iter().find(|root| super::is(name, root.name)))
}

/// The commands with these names, or all.
fn named(names: &[Bytes]) -> Vec<Option<&'static Description>> {
    if names.is_empty() {
        ROOTS.iter().map(Some).collect()
    } else {
        names.iter().map(|name| find(name)).collect()
    }
}

/// The subcommands of a command.
pub(crate) fn subcommands(parent: &str) -> impl Iterator<Item = &'static Description> {
    let is_child = move |name: &str| name.strip_prefix(parent).is_some_and(|rest| rest.starts_with('|'));
    table::descriptions().iter().filter(move |command| is_child(command.name))
}

pub(crate) fn count() -> Reply {
    Reply::count(ROOTS.len())
}

pub(crate) fn list(pattern: &[u8]) -> Reply {
    let all = ROOTS.iter().flat_map(|root| std::iter::once(root).chain(subcommands(root.name)));
    let matching = all.filter(|command| synod_redis::glob::matches(pattern, command.name.as_bytes()));
    Reply::Array(matching.map(|command| Reply::text(command.name)).collect())
}

pub(crate) fn info(names: &[Bytes]) -> Reply {
    Reply::Array(named(names).into_iter().map(|found| found.map_or(Reply::Null, Description::info)).collect())
}

/// Answers COMMAND DOCS. Each command appears once, or a short request could ask for megabytes by repeating a name.
pub(crate) fn docs(names: &[Bytes]) -> Reply {
    let mut seen = BTreeSet::new();
    let commands = named(names).into_iter().flatten().filter(|command| seen.insert(command.name));
    Reply::Map(commands.map(Description::docs).collect())
}

/// Answers COMMAND GETKEYS and GETKEYSANDFLAGS: lists the keys that the request in `words` names. `words` must not be
/// empty.
pub(crate) fn keys(words: &[Bytes], with_flags: bool) -> Result<Reply, Error> {
    // The table names a subcommand `parent|subcommand`. A client must send two words for it, so a first word that
    // contains `|` is no command.
    let command = match (find(&words[0]).filter(|command| !command.name.contains('|')), words.get(1)) {
        (Some(parent), Some(word)) if subcommands(parent.name).next().is_some() => {
            find(&[parent.name.as_bytes(), b"|", word].concat())
        }
        (command, _) => command,
    };
    let command = command.ok_or(Error::new("ERR Invalid command specified"))?;

    if command.keys == NO_KEY {
        return Err(Error::new("ERR The command has no key arguments"));
    }
    if !table::fits_arity(command.arity, words.len()) {
        return Err(Error::new("ERR Invalid number of arguments specified for command"));
    }

    let keys = command.keys.find(words, command.is_write());
    // A command such as ZUNIONSTORE needs its destination and at least one source.
    let keys_min = if command.keys == Keys::IntoCounted { 2 } else { 1 };
    // A script may be called without keys.
    if keys.len() < keys_min && command.group != "scripting" {
        return Err(Error::new("ERR Invalid arguments specified for command"));
    }

    let items = keys.into_iter().map(|named| {
        if with_flags {
            Reply::Array(vec![Reply::Bulk(named.key.clone()), key_flags(named.is_written)])
        } else {
            Reply::Bulk(named.key.clone())
        }
    });
    Ok(Reply::Array(items.collect()))
}

impl Description {
    fn is_write(&self) -> bool {
        self.flags.contains(&"write")
    }

    /// The entry in the reply to COMMAND.
    pub fn info(&self) -> Reply {
        let ((first, last, step), _) = self.keys.positions();
        Reply::Array(vec![
            Reply::text(self.name),
            Reply::Number(self.arity.into()),
            Reply::Set(self.flags.iter().copied().map(Reply::Status).collect()),
            Reply::Number(first.into()),
            Reply::Number(last.into()),
            Reply::Number(step.into()),
            Reply::Set(vec![]), // ACL categories
            Reply::Set(vec![]), // tips for cluster clients
            Reply::Set(key_specs(self.keys, self.is_write())),
            Reply::Set(subcommands(self.name).map(Description::info).collect()),
        ])
    }

    /// The entry in the reply to COMMAND DOCS, with its name.
    pub(crate) fn docs(&self) -> (Reply, Reply) {
        let facts = [("summary", self.summary), ("since", SINCE), ("group", self.group)];
        let mut fields = Vec::from(facts.map(|(name, value)| (name, Reply::text(value))));
        if !self.syntax.is_empty() {
            fields.push(("arguments", syntax::arguments(self.syntax, key_specs(self.keys, self.is_write()).len())));
        }

        let children: Vec<_> = subcommands(self.name).map(Description::docs).collect();
        fields.extend((!children.is_empty()).then_some(("subcommands", Reply::Map(children))));
        (Reply::text(self.name), Reply::fields(fields))
    }
}

/// Synod's rights only tell reading from writing, so a written key has the widest flags of Redis.
fn key_flags(is_written: bool) -> Reply {
    let flags: &[&str] = if is_written { &["RW", "access", "update"] } else { &["RO", "access"] };
    Reply::Set(flags.iter().copied().map(Reply::Status).collect())
}

/// Builds the key specifications of COMMAND INFO, one for each group of keys. A specification has the group's flags,
/// where the search for its first key begins, and how to find the other keys from there.
fn key_specs(keys: Keys, is_write: bool) -> Vec<Reply> {
    let rule = |kind, fields| Reply::fields(vec![("type", Reply::text(kind)), ("spec", Reply::fields(fields))]);
    let numbers = |kind, fields: &[(&'static str, i8)]| {
        rule(kind, fields.iter().map(|(name, number)| (*name, Reply::Number((*number).into()))).collect())
    };
    let spec = |is_written, begin, find| {
        Reply::fields(vec![("flags", key_flags(is_written)), ("begin_search", begin), ("find_keys", find)])
    };
    let index = |at| numbers("index", &[("index", at)]);
    let up_to = |last, step, limit| numbers("range", &[("lastkey", last), ("keystep", step), ("limit", limit)]);

    let range = |is_written, first: i8, last: i8, step| {
        // In a key specification, a last key that is not negative is relative to the first.
        spec(is_written, index(first), up_to(if last < 0 { last } else { last - first }, step, 0))
    };
    let counted = |is_written, at| {
        spec(is_written, index(at), numbers("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)]))
    };

    match keys {
        NO_KEY => vec![],
        Keys::Range(first, last, step) => vec![range(is_write, first, last, step)],
        Keys::Counted(at) => vec![counted(is_write, at)],
        Keys::Into { target, first, last } => {
            let mut specs = vec![range(true, target, target, 1), range(false, first, last, 1)];
            // The groups are listed in the order of their positions in the command.
            specs.rotate_left(usize::from(first < target));
            specs
        }
        Keys::IntoCounted => vec![range(true, 1, 1, 1), counted(false, 2)],
        Keys::Streams => {
            // XREADGROUP begins with its group and consumer, which may have any names.
            let start = Reply::Number(if is_write { 4 } else { 1 });
            let begin = rule("keyword", vec![("keyword", Reply::text("STREAMS")), ("startfrom", start)]);
            // After STREAMS come the keys and then as many IDs. A limit of 2 says that only the first half of those
            // words are keys.
            vec![spec(is_write, begin, up_to(-1, 1, 2))]
        }
        Keys::Sort | Keys::Radius(_) => {
            // The destination follows an optional STORE, so it has no fixed position.
            vec![range(false, 1, 1, 1), spec(true, rule("unknown", vec![]), rule("unknown", vec![]))]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Protocol;

    fn shown(reply: &Reply) -> String {
        let mut bytes = Vec::new();
        reply.write(Protocol::Resp2, &mut bytes);
        let lines = str::from_utf8(&bytes).unwrap().lines().filter(|line| !line.starts_with(['$', '*']));
        lines.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn subcommands_are_listed_under_their_parents() {
        assert!(ROOTS.iter().all(|root| !root.name.contains('|')));
        let listed = shown(&list(b"*"));
        assert_eq!(shown(&list(b"strl*")), "strlen");
        assert!(table::descriptions().iter().all(|command| listed.split(' ').any(|name| name == command.name)));
        assert!(
            shown(&info(&["XINFO".into()])).starts_with("xinfo :-2 :0 :0 :0 xinfo|consumers :4 +readonly :2 :2 :1")
        );
        assert!(shown(&info(&["command".into()])).starts_with("command :-1 "));
        assert!(shown(&docs(&["config".into()])).contains("subcommands config|get summary"));
    }

    #[test]
    fn docs_ignore_a_repeated_name() {
        assert_eq!(shown(&docs(&["client".into(), "CLIENT".into()])), shown(&docs(&["client".into()])));
    }

    #[test]
    fn docs_have_the_arguments() {
        let arguments =
            |name: &'static str| shown(&docs(&[name.into()])).split_once(" arguments ").unwrap().1.to_owned();
        assert_eq!(
            arguments("pfmerge"),
            "name target-key type key key_spec_index :0 name source-key type key key_spec_index :1 flags +optional +multiple"
        );
        assert_eq!(
            arguments("zrandmember"),
            "name key type key key_spec_index :0 name count type block flags +optional \
             arguments name count type integer name withscores type pure-token token WITHSCORES flags +optional"
        );
        assert_eq!(
            arguments("client|caching"),
            "name yes type oneof arguments name yes type pure-token token YES name no type pure-token token NO"
        );
        assert!(!shown(&docs(&["dbsize".into()])).contains("arguments"));
    }

    #[test]
    fn key_specs_say_where_the_keys_are() {
        let specs = |name: &str| shown(&Reply::Array(key_specs(find(name.as_bytes()).unwrap().keys, true)));
        assert_eq!(
            specs("zunionstore"),
            "flags +RW +access +update begin_search type index spec index :1 \
             find_keys type range spec lastkey :0 keystep :1 limit :0 \
             flags +RO +access begin_search type index spec index :2 \
             find_keys type keynum spec keynumidx :0 firstkey :1 keystep :1"
        );
        assert!(
            specs("xreadgroup")
                .ends_with("STREAMS startfrom :4 find_keys type range spec lastkey :-1 keystep :1 limit :2")
        );
        assert!(specs("mset").ends_with("lastkey :-1 keystep :2 limit :0"));
        assert!(specs("copy").starts_with("flags +RO"));
    }
}
