"""`make test-interface`: a Rust program that compiles with the last release still compiles."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from interface import Interface, broken

REPOSITORY = Path(__file__).resolve().parents[2]

ADVICE = """
Programs may rely on each of these, so restore it, and make your change in another way:
* A new field: keep the value in the type that uses the struct, behind a method.
* Another signature or type: add a new item, and keep the old one as an adapter in the package's released.rs.
* A moved or renamed item: re-export it under its old path, as src/old_paths.rs does.
* A new method of a trait: give it a default body.
* A lost trait, such as Clone or Send: give the new field a type that has it.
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
]


def reexported(items):
    """The interface of a crate that, like `synod`, takes its items from another package."""
    manifest = '[package]\nname = "{}"\nedition = "2021"\n[lib]\npath = "lib.rs"\n'
    workspace = '[dependencies]\npart.path = "part"\n[workspace]\ndefault-members = [".", "part"]\n'
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        (root / "part").mkdir()
        (root / "Cargo.toml").write_text(manifest.format("top") + workspace)
        (root / "lib.rs").write_text("#[doc(hidden)] pub use part::*;")
        (root / "part/Cargo.toml").write_text(manifest.format("part"))
        (root / "part/lib.rs").write_text("\n".join(["#![allow(dead_code)]", *items]))
        return Interface(root, "top", root / "target")


class Compatibility(unittest.TestCase):
    def test_planted_breaks_are_found(self):
        before, after = zip(*BREAKS.values(), *HARMLESS, strict=True)
        found = broken(reexported(before), reexported(after))
        self.assertEqual({line.replace(".", " ").replace("::", " ").split()[1] for line in found}, set(BREAKS))

    def test_last_release_is_kept(self):
        commit = (REPOSITORY / "tests/upgrade/releases").read_text().splitlines()[-1].split()[0]
        target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
        with tempfile.TemporaryDirectory() as sources:
            archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY)
            subprocess.run(["tar", "-xf", "-", "-C", sources], input=archive, check=True)
            release = Interface(Path(sources), "synod", target)
        self.assertIn("synod::client::blocking::Client", dict(release.paths))
        found = broken(release, Interface(REPOSITORY, "synod", target))
        if found:
            self.fail(f"this was true of {commit}, and no longer is:\n" + "\n".join([*found, ADVICE]))


if __name__ == "__main__":
    unittest.main()
