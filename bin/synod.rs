//! The `synod` command: a client and its tools.

use std::process::ExitCode;

fn main() -> ExitCode {
    synod_cli::main()
}
