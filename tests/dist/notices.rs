//! `dist/THIRD-PARTY-NOTICES` has the licence of every crate that is compiled into the programs.

use crate::tools::{REPOSITORY, items, run, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

const TARGET: &str = "x86_64-unknown-linux-gnu";
const INTRODUCTION: &str = "\
Synod's programs contain code of the projects below. Where a project offers the MIT licence among others, Synod uses it
under that one.

They also contain the Rust standard library, Copyright (c) The Rust Project Developers, under the MIT licence, whose
terms are the same as below. The programs of `make release` contain GCC's runtime libraries too, under the GCC Runtime
Library Exception, which places no condition on them.
";

fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    run(cargo.current_dir(REPOSITORY).args(arguments.split(' ')))
}

/// `NAME vVERSION` of each crate that is linked, or that supplies C or C++ sources to a build script.
fn compiled_in() -> BTreeSet<String> {
    let tree = |edges: &str| cargo(&format!("tree --locked -p synod --prefix none --target {TARGET} -e {edges}"));
    let linked = tree("normal,no-proc-macro");
    let all = tree("normal,build");
    let lines = linked.lines().chain(all.lines().filter(|line| line.contains("-src v")));
    lines.map(|line| line.trim_end_matches(" (*)").into()).collect()
}

/// The contents of the licence files of a package that apply.
fn licences(package: &Value) -> Vec<String> {
    let mut find = Command::new("find");
    find.arg(Path::new(text(&package["manifest_path"])).parent().unwrap());
    let found = run(find.args("-type f ( -ipath */licen[sc]e* -o -name NOTICE* )".split(' ')));
    let mut files: Vec<&str> = found.lines().collect();
    files.sort_unstable();
    let name = |file: &&str| file.rsplit('/').next().unwrap().to_owned();
    if !text(&package["license"]).contains(" AND ") && files.iter().any(|file| name(file).contains("MIT")) {
        files.retain(|file| name(file).contains("MIT") || name(file).contains("NOTICE"));
    }
    let read = |file| {
        let contents = fs::read_to_string(file).unwrap();
        let lines: Vec<&str> = contents.trim().lines().map(str::trim_end).collect();
        lines.join("\n")
    };
    files.into_iter().map(read).collect()
}

fn notices() -> String {
    let metadata = cargo(&format!("metadata --locked --format-version 1 --filter-platform {TARGET}"));
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let compiled_in = compiled_in();
    let packages = || items(&metadata["packages"]).filter(|package| !package["source"].is_null());
    let mut crates_by_licence: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for package in packages() {
        let name = text(&package["name"]);
        if !compiled_in.contains(&format!("{name} v{}", text(&package["version"]))) {
            continue;
        }
        // `mlua-sys` leaves the file to `mlua`, in the same repository.
        let parent = packages().filter(|other| name.strip_suffix("-sys") == other["name"].as_str());
        let mut candidates = [package].into_iter().chain(parent).map(licences);
        let found = candidates.find(|found| !found.is_empty());
        for licence in found.unwrap_or_else(|| panic!("{name} has no licence file")) {
            crates_by_licence.entry(licence).or_default().insert(name);
        }
    }
    let section = |(licence, crates): (String, BTreeSet<&str>)| {
        format!("\n==== {} ====\n\n{licence}\n", Vec::from_iter(crates).join(", "))
    };
    let sections: BTreeSet<String> = crates_by_licence.into_iter().map(section).collect();
    INTRODUCTION.to_owned() + &String::from_iter(sections)
}

#[test]
fn the_notices_match_the_dependencies() {
    let file = Path::new(REPOSITORY).join("dist/THIRD-PARTY-NOTICES");
    let notices = notices();
    assert!(notices.contains("Roblox Corporation") && notices.contains("Lua.org"));
    if env::var_os("RECORD").is_some() {
        fs::write(&file, &notices).unwrap();
    }
    let is_current = fs::read_to_string(file).unwrap() == notices;
    assert!(is_current, "run `RECORD=1 make test-dist FILTER=notices`, and review the diff");
}
