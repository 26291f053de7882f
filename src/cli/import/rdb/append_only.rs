//! The append-only directory of Redis 7: a base that is a dump, files with the commands since then, and a manifest.

use std::fs;
use std::path::{Path, PathBuf};
use synod_command::text;

/// A manifest has a short line for each of a few files.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// The refusal of a base without its directory.
pub(super) const LONE_BASE: &str = "this is the base of an append-only directory, and lacks the later writes in its incr.aof \
    files. Import the directory, or add --allow-incomplete";

/// The way to a dump that includes the later commands.
const REMEDY: &str = "run redis-server with `--appendonly yes` on a copy of its data, fetch a dump with \
    `redis-cli --rdb dump.rdb`, and import that";

/// The base of a directory, if it holds all data. The error says what it lacks.
pub(in crate::import) fn whole_base(directory: &Path) -> Result<PathBuf, String> {
    let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", text::name(path));
    let entries = fs::read_dir(directory).map_err(|error| error.to_string())?.flatten().map(|entry| entry.path());
    let manifests: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|end| end == "manifest")).collect();
    let [manifest] = &manifests[..] else {
        return Err(
            "this is a directory, and not one of Redis' append-only directories, which have one manifest".into()
        );
    };

    let lines = text::read(manifest, MANIFEST_BYTES_MAX).map_err(|error| error.to_string())?;
    let mut base = None;
    let mut command_bytes = 0u64;
    for line in lines.lines().map(str::trim) {
        let words = shlex::split(line).unwrap_or_else(|| vec![line.into()]);
        let field =
            |name: &str| words.as_chunks().0.iter().find(|[key, _]| key == name).map(|[_, value]| value.as_str());
        // The types in a manifest are `b` for the base, `i` for later commands, and `h` for history. A base that is no
        // dump consists of commands too.
        match (field("file").map(|name| directory.join(name)), field("type")) {
            _ if words.is_empty() => {}
            (Some(_), Some("h")) => {} // replaced by the base
            (Some(path), Some("b")) if path.extension().is_some_and(|end| end == "rdb") => base = Some(path),
            (Some(path), Some("b" | "i")) => {
                let bytes = path.metadata().map_err(|error| failed(&path, error))?.len();
                command_bytes = command_bytes.saturating_add(bytes);
            }
            _ => return Err(format!("{}: this line names no file and type: {line:?}", text::name(manifest))),
        }
    }

    if command_bytes > 0 {
        return Err(format!(
            "this append-only directory has {command_bytes} bytes of commands that are in no dump; {REMEDY}"
        ));
    }
    base.ok_or_else(|| "this append-only directory has no data".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_is_whole_only_without_later_commands() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &str| fs::write(directory.path().join(name), bytes).unwrap();
        let said = || whole_base(directory.path()).unwrap_err();
        assert!(said().contains("this is a directory"));
        let lines =
            "file old.aof seq 1 type h\r\nfile \"a b.2.base.rdb\" seq 2 type b\n\nfile a.2.incr.aof seq 2 type i\n";
        write("a.manifest", lines);
        assert!(said().contains("a.2.incr.aof: No such file"), "{}", said());
        write("a.2.incr.aof", "");
        assert_eq!(whole_base(directory.path()), Ok(directory.path().join("a b.2.base.rdb")));
        write("a.2.incr.aof", "*1\r\n");
        assert!(said().contains("4 bytes of commands") && said().contains("redis-cli --rdb"), "{}", said());
        write("a.manifest", "file");
        assert!(said().contains("names no file"), "{}", said());
    }
}
