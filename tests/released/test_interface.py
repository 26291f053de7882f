"""`make test-interface`: the Rust library changes only as the changelog announces."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from interface import Interface, broken, unannounced

REPOSITORY = Path(__file__).resolve().parents[2]

# The modules that the manual shows, and what Cargo must document for them. `paxos` has types of their signatures.
PROMISED = ["synod::client", "synod::kv"]
PACKAGES = [f"--package={name}" for name in ("synod", "synod-client", "synod-proto", "synod-paxos")]
SELECTION = [*PACKAGES, "--no-default-features", "--features=synod/tls,synod-client/tools"]

ADVICE = """
Programs may rely on each of these. Restore it, unless users gain from the break. If they do, add the upgrade step to
the newest section of CHANGELOG.md, and name the item there by its whole path, such as `synod::client::Options::seed`.
See "Promised boundaries" in docs/internals/architecture.md."""

# For each name: a released item, and a change that breaks a program.
BREAKS = {
    "removed": ("pub fn removed() {}", "fn removed() {}"),
    "argument": ("pub fn argument(_: u32) {}", "pub fn argument(_: u64) {}"),
    "result": ("pub fn result() -> Option<u8> { None }", "pub fn result() -> Option<i8> { None }"),
    "bound": ("pub fn bound<T>(_: T) {}", "pub fn bound<T: Copy>(_: T) {}"),
    "constant": ("pub const fn constant() {}", "pub fn constant() {}"),
    "Literal": ("pub struct Literal { pub a: u8 }", "pub struct Literal { pub a: u8, pub b: u8 }"),
    "Field": ("pub struct Field(pub u8, u8);", "pub struct Field(pub u16, u8);"),
    "Variant": ("pub enum Variant { A, B }", "pub enum Variant { A }"),
    "Derive": ("#[derive(Clone)] pub struct Derive;", "pub struct Derive;"),
    "Sent": ("pub struct Sent(u8);", "pub struct Sent(std::rc::Rc<u8>);"),
    "Required": ("pub trait Required {}", "pub trait Required { fn new_one(&self); }"),
    "Method": (
        "pub struct Method; impl Method { pub fn get(&self) {} }",
        "pub struct Method; impl Method { pub fn get(&mut self) {} }",
    ),
}
HARMLESS = [
    ("pub enum Grown { A }", "pub enum Grown { A, B }"),
    ("#[non_exhaustive] pub struct Open {}", "#[non_exhaustive] pub struct Open { pub a: u8 }"),
    ("pub struct Moved;", "mod home { pub struct New; } pub use home::{New, New as Moved};"),
    ("pub fn takes(_old: Moved) {}", "pub fn takes(_new: New) {}"),
    ("#[doc(hidden)] pub fn hidden() {}", ""),
    ("pub struct Own; #[doc(hidden)] impl Own { pub fn hidden() {} }", "pub struct Own;"),
]


def reexported(items):
    """The interface of a crate that, like `synod`, takes its items from another package."""
    manifest = '[package]\nname = "{}"\nedition = "2021"\n[lib]\npath = "lib.rs"\n'
    workspace = '[dependencies]\npart.path = "part"\n[workspace]\ndefault-members = [".", "part"]\n'
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        (root / "part").mkdir()
        (root / "Cargo.toml").write_text(manifest.format("top") + workspace)
        (root / "lib.rs").write_text("pub mod promised { pub use part::*; } pub use part as other;")
        (root / "part/Cargo.toml").write_text(manifest.format("part"))
        (root / "part/lib.rs").write_text("\n".join(["#![allow(dead_code)]", *items]))
        return Interface(root, "top", root / "target")


class Compatibility(unittest.TestCase):
    def test_planted_breaks_are_found(self):
        before, after = zip(*BREAKS.values(), *HARMLESS, strict=True)
        found = broken(reexported(before), reexported(after), ["top::promised"])
        self.assertEqual({line.replace(".", " ").replace("::", " ").split()[2] for line in found}, set(BREAKS))
        self.assertTrue(all(line.startswith("top::promised::") for line in found), found)

    def test_only_named_items_are_announced(self):
        announced = ["top::kv::Old is a struct", "top::kv::Old::new is const", "top::kv::Kept.field is u8"]
        others = ["top::kv::Older is a struct", "top::kv::Kept is a struct"]
        changelog = "In `top::kv`, `top::kv::Old` and `top::kv::Kept::field` are gone. `Older` stays."
        self.assertEqual(unannounced(announced + others, changelog, ["top::kv"]), others)

    def test_last_release_is_kept(self):
        commit, version, *_ = (REPOSITORY / "tests/upgrade/releases").read_text().splitlines()[-1].split()
        unreleased, _ = (REPOSITORY / "CHANGELOG.md").read_text().split(f"\n## {version}\n")
        target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
        with tempfile.TemporaryDirectory() as sources:
            archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY)
            subprocess.run(["tar", "-xf", "-", "-C", sources], input=archive, check=True)
            release = Interface(Path(sources), "synod", target, SELECTION)
        self.assertIn("synod::client::blocking::Client", dict(release.paths))
        current = Interface(REPOSITORY, "synod", target, SELECTION)
        found = unannounced(broken(release, current, PROMISED), unreleased, PROMISED)
        if found:
            self.fail(f"this was true of {commit}, and no longer is:\n" + "\n".join([*found, ADVICE]))


if __name__ == "__main__":
    unittest.main()
