//! The log on standard error: lines of env_logger in UTC with milliseconds. The journal gets a priority instead of the time.
//!
//! Logging never blocks the event loop: see `LogQueue`.

use super::limits::LAST_LINES_TIMEOUT;
use super::log_queue::{Blocking, LogQueue};
use super::service_manager::{journal_lines, logs_to_journal};
use env_logger::fmt::Formatter;
use env_logger::fmt::style::{AnsiColor, Style};
use env_logger::{Builder, Logger, Target, WriteStyle};
use log::{Level, Log, Metadata, Record};
use regex_lite::Regex;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

/// The queue of this process, after [`start`] was called.
static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Writes to the queue through two loggers. Warnings and errors take the `urgent` one, whose lines may use extra space
/// in the queue, so that a flood of other lines does not crowd them out.
struct QueuedLog {
    urgent: Logger,
    ordinary: Logger,
    /// If set, only messages that match it are logged.
    pattern: Option<Regex>,
    queue: Arc<LogQueue>,
}

/// The output of an env_logger, which writes each line with one call.
struct Lines {
    queue: Arc<LogQueue>,
    is_urgent: bool,
}

/// Starts the log. `RUST_LOG` filters it (default `info`). Colours are used only on a terminal, and never with
/// `NO_COLOR`. Panics are logged, too.
pub fn start() -> io::Result<()> {
    // A separate file descriptor, because a write that blocks must not hold the lock of `io::stderr`.
    let out = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let queue = LogQueue::start(Blocking(out), |dropped| {
        log::warn!("{dropped} lines of this log were dropped: they were not read in time");
    })?;

    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "info".to_owned());
    let log = QueuedLog::new(&queue, &filter);
    let level = log.ordinary.filter();
    if log::set_boxed_logger(Box::new(log)).is_ok() {
        log::set_max_level(level);
    }
    let _ = QUEUE.set(queue);

    std::panic::set_hook(Box::new(|panic| {
        let trace = Backtrace::capture();
        let thread = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let trace = match trace.status() {
            BacktraceStatus::Captured => format!("\n{trace}"),
            _ => String::new(),
        };
        write_last_message(&format!("thread '{thread}' {panic}{trace}"));
    }));
    Ok(())
}

/// Writes the last message of the process, whatever the filter. Lines that wait before it are written only if that
/// takes less than `LAST_LINES_TIMEOUT`. Returns false if the log was not started.
pub(crate) fn write_last_message(words: &str) -> bool {
    let Some(queue) = QUEUE.get() else { return false };
    if !queue.flush(LAST_LINES_TIMEOUT) {
        queue.clear();
    }
    queue.push(bare_line(Level::Error, words).as_bytes(), true);
    queue.flush(LAST_LINES_TIMEOUT);
    true
}

/// Like `write_last_message`, but also before the log was started.
pub fn write_failure(words: &str) {
    if !write_last_message(words) {
        let _ = io::stderr().write_all(bare_line(Level::Error, words).as_bytes());
    }
}

/// A line that shows no time and no level.
fn bare_line(level: Level, words: &str) -> String {
    if logs_to_journal() {
        journal_lines(level, words)
    } else {
        format!("{words}\n")
    }
}

impl QueuedLog {
    /// `filter` has the syntax of `RUST_LOG`: levels by module, then optionally `/` and a regular expression.
    fn new(queue: &Arc<LogQueue>, filter: &str) -> QueuedLog {
        let (levels, pattern) = filter.split_once('/').unzip();
        let levels = levels.unwrap_or(filter);
        let warn = |error: &regex_lite::Error| {
            let warning = format!("warning: ignoring the regular expression in RUST_LOG: {error}");
            queue.push(bare_line(Level::Warn, &warning).as_bytes(), true);
        };
        QueuedLog {
            urgent: logger(queue, levels, true),
            ordinary: logger(queue, levels, false),
            pattern: pattern.and_then(|pattern| Regex::new(pattern).inspect_err(warn).ok()),
            queue: Arc::clone(queue),
        }
    }
}

fn logger(queue: &Arc<LogQueue>, levels: &str, is_urgent: bool) -> Logger {
    let queue = Arc::clone(queue);
    // env_logger detects a terminal only for its own standard targets.
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || std::env::var_os("TERM").is_some_and(|value| value == "dumb")
        || !io::stderr().is_terminal();
    let style = if is_plain { WriteStyle::Never } else { WriteStyle::Always };

    let mut builder = Builder::new();
    builder.write_style(style);
    if let Ok(style) = std::env::var("RUST_LOG_STYLE") {
        builder.parse_write_style(&style);
    }
    builder.format(if logs_to_journal() { write_journal_line } else { write_line });
    builder.parse_filters(levels).target(Target::Pipe(Box::new(Lines { queue, is_urgent }))).build()
}

/// The level stays in the text, for those who search the output of `journalctl` for it.
fn write_journal_line(out: &mut Formatter, record: &Record<'_>) -> io::Result<()> {
    let level = record.level();
    out.write_all(journal_lines(level, &format!("[{level:<5}] {}", record.args())).as_bytes())
}

/// Writes a line in env_logger's default format. The time is formatted by `humantime`, which Synod needs anyway to
/// parse durations.
#[expect(clippy::disallowed_methods, reason = "people read these times")]
fn write_line(out: &mut Formatter, record: &Record<'_>) -> io::Result<()> {
    let time = humantime::format_rfc3339_millis(SystemTime::now());
    let level = record.level();
    let level_style = out.default_level_style(level);
    let is_plain = level_style == Style::new();
    let dim = if is_plain { Style::new() } else { AnsiColor::BrightBlack.on_default() };
    let text = record.args().to_string().replace('\n', "\n    ");
    writeln!(out, "{dim}[{dim:#}{time} {level_style}{level:<5}{level_style:#}{dim}]{dim:#} {text}")
}

impl Log for QueuedLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.ordinary.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if let Some(pattern) = &self.pattern
            && !pattern.is_match(&record.args().to_string())
        {
            return;
        }

        if record.level() <= Level::Warn {
            self.urgent.log(record);
        } else {
            self.ordinary.log(record);
        }
    }

    fn flush(&self) {
        self.queue.flush(LAST_LINES_TIMEOUT);
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(line, self.is_urgent);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    /// One line of the log, without the digits of its time.
    fn line(style: WriteStyle) -> String {
        let file = tempfile::tempfile().expect("a file");
        let target = file.try_clone().expect("the same file");
        let logger = Builder::new()
            .write_style(style)
            .parse_filters("info")
            .target(Target::Pipe(Box::new(target)))
            .format(write_line)
            .build();
        let record = Record::builder().level(Level::Warn).args(format_args!("first\nsecond")).build();
        logger.log(&record);
        let mut text = vec![0; 200];
        let length = file.read_at(&mut text, 0).expect("what was written");
        let text = String::from_utf8_lossy(&text[..length]).into_owned();
        let time = text.find("20").expect("a year")..text.find("Z ").expect("the time in UTC");
        assert_eq!(time.len(), "2026-01-31T12:00:00.000".len(), "{text}");
        text.replacen(&text[time], "TIME", 1)
    }

    #[test]
    fn a_line_has_time_level_and_text_and_colour_only_where_it_is_wanted() {
        assert_eq!(line(WriteStyle::Never), "[TIMEZ WARN ] first\n    second\n");
        let coloured = "\x1b[90m[\x1b[0mTIMEZ \x1b[33mWARN \x1b[0m\x1b[90m]\x1b[0m first\n    second\n";
        assert_eq!(line(WriteStyle::Always), coloured);
    }

    #[test]
    fn a_filter_may_end_in_a_regular_expression() {
        let logged = |filter| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let queue = LogQueue::start(Blocking(file.reopen().expect("the same file")), |_| {}).expect("a thread");
            let log = QueuedLog::new(&queue, filter);
            log.log(&Record::builder().args(format_args!("n2 leads")).build());
            log.log(&Record::builder().args(format_args!("n3 follows")).build());
            assert!(queue.flush(std::time::Duration::from_secs(20)));
            let text = std::fs::read_to_string(file.path()).expect("what was written");
            ["leads", "follows", "ignoring"].map(|word| text.contains(word))
        };
        assert_eq!(logged("info"), [true, true, false]);
        assert_eq!(logged("info/^n[0-9] (leads|ends)$"), [true, false, false]);
        assert_eq!(logged("warn/leads"), [false, false, false]);
        assert_eq!(logged("info/("), [true, true, true]);
    }
}
