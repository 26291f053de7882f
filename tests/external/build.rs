//! Tells the tests where `synod` and `synodd` are. Cargo does so only for the package that has the programs.

use std::path::PathBuf;

fn main() {
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let programs = out.ancestors().find(|path| path.ends_with("build"));
    let programs = programs.expect("OUT_DIR is below PROFILE/build");
    for name in ["synod", "synodd"] {
        let path = programs.with_file_name(name);
        println!("cargo::rustc-env=CARGO_BIN_EXE_{name}={}", path.display());
    }
    println!("cargo::rerun-if-changed=build.rs");
}
