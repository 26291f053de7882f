//! Golden scripts from outside: reading one, replaying it, and writing it with its output.
//!
//! A script either has the complete output of its commands, which must match the replay, or none.
//!
//! A script may have 1,000 commands, 1 MiB and nine nodes, and its run 10,000 events. If it includes the output of an
//! earlier run, the replay must produce the same output. Otherwise the playground refuses it, and shows the first line
//! that differs.

use super::scene;
use crate::stage::Stage;
use serde_json::{Value, json};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Maximum size of a script with its output.
pub const BYTES_MAX: usize = 1 << 20;
/// Maximum number of commands.
pub const COMMANDS_MAX: usize = 1_000;
const LINE_BYTES_MAX: usize = 1_000;
/// Maximum length of a text from the script that an error quotes, in characters.
const QUOTED_MAX: usize = 200;

/// A script whose first step creates the cluster.
pub struct Script {
    pub(super) steps: Vec<Step>,
    /// The comment after the last step.
    pub(super) conclusion: Vec<String>,
}

/// A line of commands.
pub(super) struct Step {
    line: usize,
    /// The lines of the comment before it.
    pub(super) comment: Vec<String>,
    pub(super) commands: String,
    /// The recorded output, with the numbers of its lines.
    pub(super) output: Vec<(usize, String)>,
}

/// A script that has been played to its end.
pub struct Run {
    pub(super) stage: Stage,
    /// The script with its output.
    pub text: String,
}

/// Why a script cannot be read or played.
#[derive(Debug)]
pub struct ScriptError {
    /// `None`: the script as a whole.
    line: Option<usize>,
    cause: String,
}

impl ScriptError {
    fn whole(cause: impl Into<String>) -> ScriptError {
        let line = None;
        let cause = cause.into();
        ScriptError { line, cause }
    }

    fn at(line: usize, cause: impl Into<String>) -> ScriptError {
        let line = Some(line);
        let cause = cause.into();
        ScriptError { line, cause }
    }

    fn too_large() -> ScriptError {
        ScriptError::whole(format!("the script is too long: the maximum is {BYTES_MAX} bytes"))
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

impl std::error::Error for ScriptError {}

impl Script {
    /// Reads a file as editors save it: UTF-8, or UTF-16 with a byte order mark, with any kind of line end.
    ///
    /// # Errors
    /// It is not a script, or is too long.
    pub fn parse(bytes: &[u8]) -> Result<Script, ScriptError> {
        if bytes.len() > BYTES_MAX {
            return Err(ScriptError::too_large());
        }

        let text = synod_command::text::decode(bytes);
        let text =
            text.map_err(|_| ScriptError::whole("the file is not text in UTF-8: it is damaged, or not a script"))?;
        let mut steps = Vec::<Step>::new();
        let mut comment = Vec::new();
        let mut count = 0;
        for (line, text) in (1..).zip(text.lines().map(str::trim)) {
            if let Some(text) = text.strip_prefix('#') {
                comment.push(text.trim().to_owned());
            } else if let Some(commands) = text.strip_prefix('>') {
                count += commands.split(';').count();
                if count > COMMANDS_MAX {
                    let cause = format!("the script is too long: the maximum is {COMMANDS_MAX} commands");
                    return Err(ScriptError::at(line, cause));
                }
                if text.len() > LINE_BYTES_MAX {
                    let cause = format!("the line is too long: the maximum is {LINE_BYTES_MAX} bytes");
                    return Err(ScriptError::at(line, cause));
                }
                steps.push(Step {
                    line,
                    comment: std::mem::take(&mut comment),
                    commands: commands.trim().into(),
                    output: Vec::new(),
                });
            } else if !text.is_empty() {
                let cause = "this is not a script, which begins with comments (#) and `> cluster 3`";
                let step = steps.last_mut().ok_or(ScriptError::at(line, cause))?;
                step.output.push((line, text.into()));
            }
        }

        match steps.first() {
            Some(first) if first.commands.starts_with("cluster") => {}
            Some(first) => return Err(ScriptError::at(first.line, "the first command must be `cluster`")),
            None => return Err(ScriptError::whole("the script has no commands, such as `> cluster 3`")),
        }

        // The comments after the last command are the conclusion.
        Ok(Script { steps, conclusion: comment })
    }

    /// The lines of commands. The first one creates the cluster.
    pub fn commands(&self) -> Vec<&str> {
        self.steps.iter().map(|step| step.commands.as_str()).collect()
    }

    /// The commands and comments, for the page.
    pub(super) fn outline(&self) -> Value {
        let step = |step: &Step| json!({ "command": step.commands, "comment": step.comment });
        json!({ "steps": Vec::from_iter(self.steps.iter().map(step)), "conclusion": self.conclusion })
    }

    /// Plays the script.
    ///
    /// # Errors
    /// A command is impossible, the recorded output differs, the run is too long, or a node fails an assertion.
    pub fn play(&self) -> Result<Run, ScriptError> {
        self.play_and_watch(|_| {})
    }

    /// As [`Script::play`], and shows the stage to `watch` after each line.
    pub(super) fn play_and_watch(&self, mut watch: impl FnMut(&Stage)) -> Result<Run, ScriptError> {
        let is_recorded = self.steps.iter().any(|step| !step.output.is_empty());
        let mut stage = Stage::with_journal();
        let mut text = String::new();
        let comment = |lines: &[String]| String::from_iter(lines.iter().map(|line| format!("# {line}\n")));

        for step in &self.steps {
            // With a rule switched off, a node may contradict itself, and then it stops as a real one would.
            let played = catch_unwind(AssertUnwindSafe(|| stage.play(&step.commands))).unwrap_or_else(|panic| {
                let assertion = synod_sim::text_of(panic.as_ref());
                Err(format!("a node stops at a failed assertion: {assertion}"))
            });
            let output = played.map_err(|cause| ScriptError::at(step.line, cause))?;
            watch(&stage);

            // A value may contain line ends.
            let output = Vec::from_iter(output.iter().flat_map(|line| line.split(['\r', '\n'])));
            if is_recorded {
                step.compare(&output)?;
            }

            text += &format!("{}> {}\n", comment(&step.comment), step.commands);
            text.extend(output.iter().flat_map(|line| [line, "\n"]));
            if text.len() > BYTES_MAX {
                return Err(ScriptError::too_large());
            }
        }

        text += &comment(&self.conclusion);
        Ok(Run { stage, text })
    }
}

impl Step {
    /// Compares the recorded output with that of the replay, ignoring the amount of white space.
    fn compare(&self, played: &[&str]) -> Result<(), ScriptError> {
        for at in 0..played.len().max(self.output.len()) {
            let (line, difference) = match (self.output.get(at), played.get(at)) {
                (Some((_, recorded)), Some(played)) if recorded.split_whitespace().eq(played.split_whitespace()) => {
                    continue;
                }
                (Some((line, recorded)), Some(played)) => {
                    (*line, format!("the script has {}, but the run gives {}", quoted(recorded), quoted(played)))
                }
                (Some((line, recorded)), None) => {
                    (*line, format!("{} is neither a command nor its output", quoted(recorded)))
                }
                (None, played) => (self.line, format!("the output {} is missing", quoted(played.unwrap_or(&"")))),
            };

            let advice = "The file is damaged, or from another version of Synod. To run its commands anyway, keep only the \
                          lines that begin with > or #";
            return Err(ScriptError::at(line, format!("{difference}. {advice}")));
        }
        Ok(())
    }
}

impl Run {
    /// The checker's sentence, if agreement is broken, or a failure has happened that a `never` command forbids.
    pub fn conflict(&self) -> Option<&str> {
        self.stage.journal().conflict.as_deref()
    }

    /// All that the page shows of the run.
    pub fn scene(&self) -> Value {
        let mut scene = scene::of(&self.stage);
        scene["script"] = self.text.as_str().into();
        scene
    }
}

fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
