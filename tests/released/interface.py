"""The public interface of a crate as a set of statements, read from rustdoc's JSON.

A program that compiles with one version also compiles with another in which all those statements still hold.
Nearly all of `synod` is re-exported from its packages, which `cargo semver-checks` does not follow.
Items with `#[doc(hidden)]` are not part of the interface.
"""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

RUSTDOC_FLAGS = "-Z unstable-options --output-format json --document-hidden-items --cap-lints allow"
# A program on stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}


@dataclass(frozen=True)
class Item:
    crate: str
    id: str


class Interface:
    def __init__(self, workspace: Path, root: str, target: Path, selection: Sequence[str] = ()) -> None:
        """Documents the workspace in Cargo's directory `target`, and finds the public paths of the crate `root`.

        `selection` has Cargo's flags for packages and features.
        """
        shutil.rmtree(target / "doc", ignore_errors=True)
        command = [os.environ.get("CARGO", "cargo"), "doc", "--quiet", "--lib", "--no-deps", "--document-private-items"]
        command += ["--manifest-path", str(workspace / "Cargo.toml"), "--target-dir", str(target), *selection]
        variables = {"RUSTDOC": str(Path(__file__).resolve().with_name("rustdoc")), "RUSTDOCFLAGS": RUSTDOC_FLAGS}
        subprocess.run(command, env=os.environ | variables, check=True)
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in (target / "doc").glob("*.json")}
        self.definitions = {
            (summary["kind"], *summary["path"]): Item(name, number)
            for name, crate in self.crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        self.paths = list(self.walk(root, Item(root, str(self.crates[root]["root"]))))
        self.names: dict[Item | str, str] = {}

    def statements(self, release: Interface, modules: Sequence[str]) -> set[str]:
        """Describes the items in `modules`. Each has its shortest path in `release`, so a move changes nothing."""

        def is_promised(path: str) -> bool:
            return any(is_within(path, module) for module in modules)

        released = {path for path, _ in release.paths}
        paths = [(path, item) for path, item in self.paths if path in released]
        paths.sort(key=lambda pair: (not is_promised(pair[0]), len(pair[0]), pair[0]), reverse=True)
        self.names = {item: path for path, item in paths}
        found = set()
        for path, item in paths:
            if not is_promised(path):
                continue
            if isinstance(item, str):
                found.add(f"{path} is {item}")
            elif self.names[item] == path or self.inner(item)[0] not in ("struct", "enum", "trait"):
                found.update(self.describe(path, item))
            else:
                found.add(f"{path} is {self.names[item]}")
        return found

    def entry(self, item: Item) -> Any:
        return self.crates[item.crate]["index"][item.id]

    def inner(self, item: Item) -> tuple[str, Any]:
        [(kind, inner)] = self.entry(item)["inner"].items()
        return kind, inner

    def is_public(self, item: Item) -> bool:
        # Variants, their fields and the items of traits have the visibility "default".
        entry = self.entry(item)
        return entry["visibility"] in ("public", "default") and "doc(hidden)" not in str(entry["attrs"])

    def children(self, parent: Item, numbers: list[int]) -> list[Item]:
        return [Item(parent.crate, str(number)) for number in numbers]

    def resolve(self, crate: str, number: int) -> Item | str:
        """The definition of an item, or its path if it is not in the workspace."""
        summary = self.crates[crate]["paths"].get(str(number))
        if summary is None or summary["crate_id"] == 0:
            return Item(crate, str(number))
        if summary["path"][0] in self.crates:
            definition = (summary["kind"], *summary["path"])
            return self.definitions[definition]
        return "::".join(summary["path"])

    def walk(self, path: str, item: Item | str) -> Iterator[tuple[str, Item | str]]:
        yield path, item
        if isinstance(item, Item) and self.inner(item)[0] == "module":
            for name, child in self.exports(item):
                yield from self.walk(f"{path}::{name}", child)

    def exports(self, module: Item) -> list[tuple[str, Item | str]]:
        named: list[tuple[str, Item | str]] = []
        globbed = []
        for child in filter(self.is_public, self.children(module, self.inner(module)[1]["items"])):
            kind, inner = self.inner(child)
            if kind != "use":
                named.append((self.entry(child)["name"], child))
            elif isinstance(source := self.resolve(module.crate, inner["id"]), Item) and inner["is_glob"]:
                globbed += self.exports(source)
            else:
                named.append((inner["name"], source))
        shadowing = dict(named)
        return named + [(name, item) for name, item in globbed if name not in shadowing]

    def describe(self, path: str, item: Item) -> Iterator[str]:
        kind, inner = self.inner(item)
        if kind == "function":
            inputs = [parameter for _name, parameter in inner["sig"]["inputs"]]
            signature = inner["sig"] | {"inputs": inputs} | inner["generics"] | inner["header"] | {"is_const": None}
            yield f"{path} is a function {self.render(item.crate, signature)}"
            if inner["header"]["is_const"]:
                yield f"{path} is const"
        elif kind == "macro":
            yield f"{path} is a macro"
        else:
            shape = {part: inner.get(part) for part in ("type", "generics", "bounds", "is_dyn_compatible")}
            yield f"{path} is a {kind} {self.render(item.crate, shape)}"
        if kind in ("struct", "variant"):
            yield from self.describe_fields(path, item)
        if kind == "enum":
            yield from self.describe_members(path, self.children(item, inner["variants"]))
        if kind == "trait":
            members = self.children(item, inner["items"])
            yield from self.describe_members(path, members)
            yield f"{path} requires only {sorted(self.entry(it)['name'] for it in members if self.is_required(it))}"
        if kind in ("struct", "enum", "trait"):
            blocks = self.children(item, inner["implementations" if kind == "trait" else "impls"])
            for block in filter(self.is_public, blocks):
                yield from self.describe_impl(path, block)

    def is_required(self, member: Item) -> bool:
        kind, inner = self.inner(member)
        return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]

    def describe_members(self, path: str, members: list[Item]) -> Iterator[str]:
        for member in filter(self.is_public, members):
            yield from self.describe(f"{path}::{self.entry(member)['name']}", member)

    def describe_fields(self, path: str, item: Item) -> Iterator[str]:
        form = self.inner(item)[1]["kind"]
        [numbers] = form.values() if isinstance(form, dict) else [[]]
        fields = self.children(item, numbers["fields"] if isinstance(numbers, dict) else numbers)
        for field in filter(self.is_public, fields):
            yield f"{path}.{self.entry(field)['name']} is {self.render(item.crate, self.inner(field)[1])}"
        if all(map(self.is_public, fields)) and "non_exhaustive" not in str(self.entry(item)["attrs"]):
            yield f"{path} can be built from {sorted(self.entry(field)['name'] for field in fields)}"

    def describe_impl(self, path: str, block: Item) -> Iterator[str]:
        inner = self.inner(block)[1]
        members = self.children(block, inner["items"])
        head = self.render(block.crate, {part: inner[part] for part in ("trait", "for", "generics")})
        if inner["trait"] is None:
            yield from (f"{statement} in {head}" for statement in self.describe_members(path, members))
            return
        is_usable = "UNNAMED" not in head and inner["trait"]["path"] not in UNSTABLE_TRAITS
        if is_usable and not inner["blanket_impl"] and not inner["is_negative"]:
            yield f"{path} has the impl {head}"
            yield from self.describe_members(path, [it for it in members if self.inner(it)[0] == "assoc_type"])

    def render(self, crate: str, value: Any) -> str:
        """A type or signature as text that does not depend on rustdoc's ids, or on how the source spells a path."""
        if isinstance(value, list):
            return f"[{', '.join(self.render(crate, element) for element in value)}]"
        if not isinstance(value, dict):
            return str(value)
        if "id" in value:
            item = self.resolve(crate, value["id"])
            name = item if isinstance(item, str) else self.names.get(item, "UNNAMED")
            if isinstance(item, Item) and self.inner(item)[0] == "type_alias":
                name = self.render(item.crate, self.inner(item)[1]["type"])
            return name + self.render(crate, value["args"] or {})
        if list(value) in (["resolved_path"], ["primitive"], ["generic"], ["type"], ["angle_bracketed"]):
            return self.render(crate, *value.values())
        parts = [f"{key}: {text}" for key, part in value.items() if part and (text := self.render(crate, part))]
        return f"({', '.join(parts)})" if parts else ""


def is_within(text: str, path: str) -> bool:
    """Whether a path or a statement is about the item `path`, or about one of its members."""
    return re.match(rf"{re.escape(path)}\b", text) is not None


def broken(release: Interface, current: Interface, modules: Sequence[str]) -> list[str]:
    """The statements about these modules of `release` that do not hold for `current`."""
    return sorted(release.statements(release, modules) - current.statements(release, modules))


def unannounced(statements: Sequence[str], changelog: str, modules: Sequence[str]) -> list[str]:
    """The statements whose items `changelog` does not name by path. Naming one of `modules` announces nothing."""
    named = set(re.findall(r"`(\w+(?:::\w+)+)`", changelog)) - set(modules)
    return [text for text in statements if not any(is_within(text.replace(".", "::"), path) for path in named)]
