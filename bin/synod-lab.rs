//! The `synod-lab` program: the simulator, the lessons and the playground.

use std::process::ExitCode;

fn main() -> ExitCode {
    synod_lab::commands::main()
}
