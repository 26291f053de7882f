//! `synod check`: checks a history for linearizability, or converts it to another format.

use super::{CliError, CliResult, Exit};
use clap::Args;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_command::console::{print, print_error};
use synod_command::text::{self, escape};
use synod_workload::check::{Method, Verdict, check_by, edn, exit_code, verdict_json, verdict_text};
use synod_workload::history::{History, ReadError};

/// The beginning of a long input, which is parsed before the rest is read.
const HEAD_BYTES: u64 = 1 << 20;
/// With this many bad lines in it, the rest is not read.
const HEAD_BAD_LINES_MAX: u64 = 100;

/// Check that a history is linearizable (exit code 0), or show why it is not (exit code 1)
///
/// Reads the output of `synod run --history`: JSON Lines, or Jepsen's EDN. Exit code 4 means that the check was
/// undecided within --max-time, or that no operation completed. Exit code 6 means that the input is not a history; the
/// invalid lines are reported.
///
/// Synod's replies include a slot and a revision, which define an order of all operations. The check replays that
/// order, verifies every reply, and compares the order with real time. Without slots, it searches for an order.
#[derive(Args, Clone, Debug)]
pub(super) struct CheckArgs {
    /// The history file; `-` reads standard input
    pub(super) file: PathBuf,
    /// Give up after this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = synod_proto::units::parse_duration)]
    pub(super) max_time: Duration,
    /// How to check [default: replay if every reply has a slot, otherwise search]
    #[arg(long, value_enum, value_name = "replay|search", hide_possible_values = true)]
    pub(super) method: Option<Method>,
    /// Draw the violation, if there is one, as an SVG diagram
    #[arg(long, value_name = "FILE")]
    pub(super) svg: Option<PathBuf>,
    /// Instead of checking, print the history as EDN for Jepsen's checkers
    #[arg(long, conflicts_with_all = ["jsonl", "svg", "method"])]
    pub(super) edn: bool,
    /// Instead of checking, print the history as JSON Lines
    #[arg(long, conflicts_with_all = ["edn", "svg", "method"])]
    pub(super) jsonl: bool,
}

/// Runs `synod check`. `as_json`: print the verdict as one line of JSON.
pub(super) fn execute(args: &CheckArgs, as_json: bool) -> CliResult {
    let name = text::name(&args.file);
    convert_or_check(args, as_json).or_else(|error| match error {
        ReadError::Io(cause) if cause.kind() == io::ErrorKind::BrokenPipe => Ok(Exit::Done), // the reader has stopped
        ReadError::Io(cause) => Err(CliError::usage(format!("{name}: {cause}"))),
        ReadError::Malformed(lines) => Err(CliError::new(Exit::DAMAGED, format!("{name} is not a history:\n{lines}"))),
    })
}

fn convert_or_check(args: &CheckArgs, as_json: bool) -> Result<Exit, ReadError> {
    let text = read(&args.file)?;
    let input = text.as_bytes();

    if args.edn {
        edn::to_edn(input, io::stdout().lock())?;
        Ok(Exit::Done)
    } else if args.jsonl {
        edn::to_jsonl(input, io::stdout().lock())?;
        Ok(Exit::Done)
    } else {
        Ok(check_history(&edn::read_either(input)?, args, as_json))
    }
}

/// Reads a history as text. `-` is standard input.
fn read(file: &Path) -> Result<String, ReadError> {
    if file == Path::new("-") {
        read_from(io::stdin().lock())
    } else {
        read_from(File::open(file).map_err(ReadError::Io)?)
    }
}

/// Reads the text of a history. It may be as large as memory, so its length has no bound. Instead, long input must
/// begin like a history, so that a wrong file is refused before all of it is read.
fn read_from(input: impl Read) -> Result<String, ReadError> {
    let decode = |bytes| text::decode(bytes).map_err(|fault| ReadError::Io(io::Error::other(fault.to_string())));
    let mut input = text::stream::utf8(input);
    let mut bytes = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes).map_err(ReadError::Io)?;

    if bytes.len() as u64 == HEAD_BYTES {
        // Cut between two characters.
        let end = bytes.iter().rposition(u8::is_ascii).map_or(bytes.len(), |last| last + 1);
        let head = decode(bytes[..end].to_vec())?;
        // The cut itself may break the last event, which may be the only one. So a malformed head is refused only if it
        // has many bad lines, or does not even begin like JSON or EDN.
        let begins_well = head.trim_start().starts_with(['{', '[', '(', '#', ';']);
        if let Err(ReadError::Malformed(bad)) = edn::read_either(head.as_bytes())
            && (bad.count >= HEAD_BAD_LINES_MAX || !begins_well)
        {
            return Err(ReadError::Malformed(bad));
        }

        input.read_to_end(&mut bytes).map_err(ReadError::Io)?;
    }
    decode(bytes)
}

fn check_history(history: &History, args: &CheckArgs, as_json: bool) -> Exit {
    let method = args.method.unwrap_or_else(|| Method::of(history));
    let verdict = check_by(method, history, args.max_time);

    let text = if as_json {
        escape::json_line(verdict_json(&verdict))
    } else {
        verdict_text(&verdict, args.max_time)
    };
    // The exit code reports the verdict, even if it could not be printed.
    let _ = print(text.as_bytes());

    if let (Verdict::Violation(_, violation), Some(path)) = (&verdict, &args.svg)
        && let Err(error) = std::fs::write(path, violation.svg())
    {
        print_error(&format!("{}: {error}", path.display()));
    }
    exit_code(&verdict).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_that_is_no_history_is_refused_by_its_beginning() {
        for piece in ["\0", "y", &format!("{}\n", "y".repeat(999)), &format!("{{\"key\":\"{}\"}}\n", "k".repeat(999))] {
            let bytes = piece.repeat(2 * HEAD_BYTES as usize / piece.len());
            let mut rest = bytes.as_bytes();
            assert!(read_from(&mut rest).is_err(), "{piece}");
            assert!(!rest.is_empty(), "all of {piece} was read");
        }
        let value = "ü".repeat(HEAD_BYTES as usize);
        let long = format!(r#"{{"process":0,"type":"invoke","f":"put","key":"k","value":"{value}","time":1}}"#);
        assert!(read_from(long.as_bytes()).is_ok_and(|text| text == long));
    }

    #[test]
    fn the_exit_code_says_how_it_ended() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history");
        let svg = directory.path().join("out.svg");
        let put = r#"{"process":0,"type":"invoke","f":"put","key":"k","value":1,"time":1}
{"process":0,"type":"ok","f":"put","key":"k","value":1,"time":2}
{"process":0,"type":"invoke","f":"get","key":"k","value":null,"time":3}
"#;
        let got = |value| {
            format!("{put}{{\"process\":0,\"type\":\"ok\",\"f\":\"get\",\"key\":\"k\",\"value\":{value},\"time\":4}}")
        };
        let args = |max_time| CheckArgs {
            file: file.clone(),
            max_time: Duration::from_secs(max_time),
            method: None,
            svg: Some(svg.clone()),
            edn: false,
            jsonl: false,
        };
        let table = [
            ("", 60, Exit::Unknown),
            (put.lines().next().unwrap_or_default(), 60, Exit::Unknown),
            (&got(1), 60, Exit::Done),
            (&got(1), 0, Exit::Unknown),
            (&format!("{put}nonsense"), 60, Exit::DAMAGED),
            ("{:process 0}", 60, Exit::DAMAGED),
        ];
        for (text, max_time, code) in table {
            std::fs::write(&file, text).unwrap();
            for as_json in [false, true] {
                assert_eq!(execute(&args(max_time), as_json).unwrap_or_else(CliError::report), code, "{text}");
            }
            assert!(!svg.exists());
        }
        std::fs::write(&file, format!("\u{feff}{}", got(2).replace('\n', "\r\n"))).unwrap();
        assert_eq!(execute(&args(60), false).unwrap_or_else(CliError::report), Exit::No);
        assert!(std::fs::read_to_string(&svg).unwrap().ends_with("</svg>\n"));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(execute(&args(60), false).unwrap_or_else(CliError::report), Exit::Usage);
    }
}
