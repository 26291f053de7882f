//! A terminal that shows a picture, and gets its own state back however the command ends: by its own decision, by
//! Ctrl-C or SIGTERM, or while Ctrl-Z suspends it.
//!
//! Not here: what the picture shows ([`super::table`]).

use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use synod_command::console::{print_all, signals};

/// The second screen of the terminal, without a cursor, and without a new line after the last column.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &[u8] = b"\x1b[?7h\x1b[?25h\x1b[?1049l";
/// Size if the terminal does not know its own.
const SIZE_DEFAULT: (usize, usize) = (80, 24);

/// The terminal. Dropping the last clone, or a signal, gives it back.
pub(super) struct Screen(Arc<Mutex<State>>);

struct State {
    /// How the terminal was before. `None`: standard input is none.
    before: Option<Termios>,
    is_shown: bool,
}

impl Screen {
    /// Takes over the terminal and shows an empty screen. The terminal is restored on exit and during Ctrl-Z.
    ///
    /// # Errors
    /// The terminal cannot be set up, or a signal handler cannot be installed.
    pub(super) fn open() -> io::Result<Screen> {
        let state = State { before: tcgetattr(io::stdin()).ok(), is_shown: false };
        let state = Arc::new(Mutex::new(state));

        let at_end = state.clone();
        signals::clean_up_with(move || lock(&at_end).leave())?;

        let at_stop = state.clone();
        signals::on_each(&[Signal::TSTP.as_raw()], move |_| {
            let mut state = lock(&at_stop);
            state.leave();
            let _ = kill_process(getpid(), Signal::STOP); // returns when the shell continues this process
            let _ = state.enter();
        })?;

        lock(&state).enter()?;
        Ok(Screen(state))
    }

    /// Draws the lines over the old ones. They are cut to the size of the terminal.
    pub(super) fn draw(&self, lines: &[String]) -> io::Result<()> {
        let state = lock(&self.0);
        if state.is_shown {
            let (columns, rows) = size();
            print_all(picture(lines, columns, rows).as_bytes())
        } else {
            Ok(())
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        lock(&self.0).leave();
    }
}

impl State {
    fn enter(&mut self) -> io::Result<()> {
        if let Some(before) = &self.before {
            tcsetattr(io::stdin(), OptionalActions::Now, &with_single_keys(before.clone()))?;
        }
        self.is_shown = true;
        print_all(ENTER)
    }

    fn leave(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            // If the terminal is gone, there is nothing to restore.
            let _ = print_all(LEAVE);
            if let Some(before) = &self.before {
                let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
            }
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Each key is read at once and not shown. Ctrl-C and Ctrl-Z still send signals; Ctrl-\ would end the process without a
/// chance to restore the terminal, so it has no effect.
fn with_single_keys(mut modes: Termios) -> Termios {
    modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
    modes.special_codes[SpecialCodeIndex::VMIN] = 1;
    modes.special_codes[SpecialCodeIndex::VTIME] = 0;
    modes.special_codes[SpecialCodeIndex::VQUIT] = 0;
    modes
}

/// Columns and rows.
fn size() -> (usize, usize) {
    match tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
        _ => SIZE_DEFAULT,
    }
}

/// All lines in one write. Each one replaces an old one, and nothing is erased before, so the picture does not flicker.
fn picture(lines: &[String], columns: usize, rows: usize) -> String {
    let lines = lines.iter().take(rows).map(|line| {
        let shown: String = line.chars().filter(|char| !char.is_control()).take(columns).collect();
        format!("{shown}\x1b[K")
    });
    format!("\x1b[H{}\x1b[J", lines.collect::<Vec<String>>().join("\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_picture_fits_the_terminal_and_contains_no_foreign_escapes() {
        let lines = ["long line", "a\x1b[2Jb", "third"].map(String::from);
        assert_eq!(picture(&lines, 4, 2), "\x1b[Hlong\x1b[K\r\na[2J\x1b[K\x1b[J");
    }
}
