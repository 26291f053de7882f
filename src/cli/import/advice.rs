//! The commands that an import suggests: how to continue it, and how to import a key that it has left out.

use super::ImportArgs;
use crate::Global;
use crate::global::cluster_flags;
use crate::shell_words::{flag, saved_key, shell_word};
use std::os::unix::ffi::OsStrExt;

/// How far the merge of a list has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListPlace {
    pub(super) line: u64,
    /// The number of saved elements that were certainly added.
    pub(super) elements: usize,
}

/// The words of the running command, quoted for a shell.
pub(super) struct Advice {
    /// The flags for the cluster and for reading the file, which every suggested command needs.
    common_flags: Vec<String>,
    /// The flags that say which keys are written, and how.
    write_flags: Vec<String>,
    /// `--key`, which names the key in the file even if `--as` has renamed it.
    key_flag: Option<String>,
    file: String,
}

impl Advice {
    pub(super) fn new(global: &Global, args: &ImportArgs) -> Advice {
        let skips = args.skip_unsupported.then(|| "--skip-unsupported".to_owned());
        let allows = args.allow_incomplete.then(|| "--allow-incomplete".to_owned());
        let key_flag = args.key.as_ref().map(|key| flag("--key", key.as_bytes()));
        let write_flags = [
            args.if_absent.then(|| "--if-absent".to_owned()),
            args.merge.then(|| "--merge".to_owned()),
            args.list_end.map(|end| format!("--list-end {}", end.name())),
            key_flag.clone(),
            args.new_key.as_ref().map(|key| flag("--as", key.as_bytes())),
        ];

        Advice {
            common_flags: cluster_flags(global).into_iter().chain(skips).chain(allows).collect(),
            write_flags: write_flags.into_iter().flatten().collect(),
            key_flag,
            file: shell_word(args.file.as_os_str().as_bytes()),
        }
    }

    /// `line`: the first one that may not be written. `list`: the last place in the merge of a list.
    pub(super) fn to_continue(&self, line: u64, list: Option<ListPlace>) -> String {
        // All earlier lines are finished before the merge of a list begins.
        let start = match list.filter(|list| list.line >= line) {
            Some(list) => list_flags(list),
            None => format!("--from-line {line}"),
        };
        let flags = [&self.write_flags[..], &[start]].concat();
        format!("to continue: {}", self.command(&flags))
    }

    /// The command names the key, because another run over the whole file would refuse the lists that this run has created.
    pub(super) fn to_name_list_end(&self, key: &[u8]) -> String {
        let mut flags = self.write_flags.clone();
        flags.push("--list-end right".into());
        flags.extend(self.key_flag.is_none().then(|| flag("--key", key)));
        format!("to merge it at its right end: {}", self.command(&flags))
    }

    /// The command names the key, because this run goes on to merge the later lines.
    pub(super) fn to_finish_list(&self, key: &[u8], list: ListPlace) -> String {
        let mut flags = self.write_flags.clone();
        // An argument cannot hold a zero byte. Without `--key`, the command refuses the later lists, which does no harm.
        if self.key_flag.is_none() && !key.contains(&0) {
            flags.push(flag("--key", key));
        }
        flags.push(list_flags(list));
        format!("to add the rest of the list: {}", self.command(&flags))
    }

    pub(super) fn to_rename(&self, key: &[u8]) -> String {
        if key.contains(&0) {
            return "an argument cannot hold its zero byte; to import it under another key, edit the export".into();
        }
        let key_flag = self.key_flag.clone().unwrap_or_else(|| flag("--key", key));
        let flags = ["--if-absent".into(), key_flag, flag("--as", &saved_key(key))];
        format!("to import it under another key: {}", self.command(&flags))
    }

    fn command(&self, flags: &[String]) -> String {
        format!("synod import {} {}", [&self.common_flags, flags].concat().join(" "), self.file)
    }
}

fn list_flags(list: ListPlace) -> String {
    format!("--from-line {} --after-element {}", list.line, list.elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_for_a_busy_list_names_its_key_once() {
        let place = ListPlace { line: 7, elements: 500 };
        let mut advice = Advice {
            common_flags: Vec::new(),
            write_flags: vec!["--merge".into()],
            key_flag: None,
            file: "saved".into(),
        };
        let expected =
            "to add the rest of the list: synod import --merge --key jobs --from-line 7 --after-element 500 saved";
        assert_eq!(advice.to_finish_list(b"jobs", place), expected);

        // With `--as`, the key in the cluster is not the key in the file.
        advice.write_flags.push("--key jobs".into());
        advice.key_flag = Some("--key jobs".into());
        assert_eq!(advice.to_finish_list(b"renamed", place), expected);
    }
}
