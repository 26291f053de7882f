//! Running programs, and waiting.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

pub(crate) const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");
/// The commit of the last release, 0.14.0.
pub(crate) const RELEASED: &str = "880413f8";
/// Time limit of each wait, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The directory with `synod` and `synodd`.
pub(crate) fn programs() -> PathBuf {
    match env::var_os("BUILT").filter(|built| !built.is_empty()) {
        Some(built) => Path::new(REPOSITORY).join(built),
        None => Path::new(env!("CARGO_BIN_EXE_synod")).parent().unwrap().to_owned(),
    }
}

/// The directory with the programs of the last release, which `make test-dist` compiles.
pub(crate) fn released_programs() -> PathBuf {
    let directory = Path::new(REPOSITORY).join("target/releases").join(RELEASED);
    assert!(directory.exists(), "{} is missing: run `make test-dist`", directory.display());
    directory
}

/// The files of the last release. `None`, after a message: the history is missing, and the test must be skipped.
pub(crate) fn released_files() -> Option<tempfile::TempDir> {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("released.tar");
    let mut git = Command::new("git");
    git.current_dir(REPOSITORY).args(["archive", "-o"]).arg(&archive);
    let (code, output) = attempt(git.arg(RELEASED));
    if code != 0 {
        eprintln!("skipped: this test needs the history of the repository: {output}");
        return None;
    }
    run(Command::new("tar").current_dir(&directory).arg("-xf").arg(archive));
    Some(directory)
}

/// The exit code, and standard output followed by standard error.
pub(crate) fn attempt(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap_or(-1), text)
}

/// The standard output of a command that must succeed.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {}\n{text}{errors}", output.status);
    text.trim_end().to_owned()
}

/// Waits for a step of a test, and prints how long it took.
pub(crate) fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    println!("{:5.1} s until {what}", poll(what, condition).as_secs_f64());
}

#[expect(clippy::disallowed_methods, reason = "these tests run in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn poll(what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let start = now();
    while !condition() {
        assert!(start.elapsed() < PATIENCE, "timed out waiting until {what}");
        thread::sleep(start.elapsed().min(POLL_INTERVAL));
    }
    start.elapsed()
}

/// Writes a file, and creates its directory.
pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, contents).unwrap();
}

/// The elements of an array that may be missing.
pub(crate) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(crate) fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_else(|| panic!("{string} is not a string"))
}

pub(crate) fn strings(array: &Value) -> Vec<String> {
    items(array).map(|item| text(item).to_owned()).collect()
}

/// Fills `root` with these programs of this machine, and with the libraries that they and Synod need. Host names
/// resolve through `/etc/hosts` only.
pub(crate) fn make_root(root: &Path, names: &str) {
    let copy = |from: &Path, to: &Path| {
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(from, to).unwrap();
    };
    let mut ldd = Command::new("ldd");
    // A compiler from outside Debian has its libraries in a directory that the root's loader does not search.
    ldd.env("LD_LIBRARY_PATH", format!("/lib/{}-linux-gnu", env::consts::ARCH));
    ldd.args(["synod", "synodd"].map(|name| programs().join(name)));
    for name in names.split(' ') {
        let program = Path::new("/bin").join(name);
        copy(&program, &root.join("bin").join(name));
        ldd.arg(program);
    }
    for word in run(&mut ldd).split_whitespace().filter(|word| !word.ends_with(':')) {
        if let Some(library) = word.strip_prefix('/') {
            copy(Path::new(word), &root.join(library));
        }
    }
    write(&root.join("etc/nsswitch.conf"), "hosts: files\n");
    fs::create_dir_all(root.join("var/lib")).unwrap();
}
