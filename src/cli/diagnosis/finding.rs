//! A judgement about a node or a cluster, in the form in which `status` and `doctor` present it.

use super::Diagnosis;

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// The check has found no problem.
    Fine,
    /// A change may help.
    Hint,
    /// Something must be changed.
    Change,
}

/// One result of an examination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    /// The subject, a stable name.
    pub(crate) subject: &'static str,
    /// The node concerned; `None`: this machine, or the cluster.
    pub(crate) node: Option<u64>,
    pub(crate) text: String,
    /// What to change. Empty if nothing.
    pub(crate) advice: String,
    /// Whether this finding is the diagnosis, and says only that some nodes do not answer.
    pub(crate) is_node_down: bool,
}

impl Finding {
    pub(crate) fn fine(subject: &'static str, text: impl Into<String>) -> Finding {
        Finding::new(Level::Fine, subject, text, "")
    }

    pub(crate) fn hint(subject: &'static str, text: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding::new(Level::Hint, subject, text, advice)
    }

    pub(crate) fn change(subject: &'static str, text: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding::new(Level::Change, subject, text, advice)
    }

    /// A problem whose next step depends on the other nodes, so that only the diagnosis can name it.
    pub(crate) fn symptom(subject: &'static str, text: impl Into<String>) -> Finding {
        Finding::change(subject, text, "")
    }

    pub(crate) fn diagnosis(diagnosis: &Diagnosis) -> Finding {
        let level = if diagnosis.is_outside_cluster() { Level::Hint } else { Level::Change };
        let is_node_down = matches!(diagnosis, Diagnosis::NodeDown { .. });
        Finding { is_node_down, ..Finding::new(level, "diagnosis", diagnosis.finding(), diagnosis.next_step()) }
    }

    pub(crate) fn new(
        level: Level,
        subject: &'static str,
        text: impl Into<String>,
        advice: impl Into<String>,
    ) -> Finding {
        let text = text.into();
        let advice = advice.into();
        Finding { level, subject, node: None, text, advice, is_node_down: false }
    }

    /// Says so if the finding rests on fewer nodes than there are.
    pub(crate) fn within(mut self, checked: usize, all: usize) -> Finding {
        if checked < all {
            self.text += &format!(" (only {checked} of {all} checked)");
        }
        self
    }

    pub(crate) fn at(mut self, node: u64) -> Finding {
        self.node = Some(node);
        self
    }

    /// The text, and below it any advice, as `status` and `members` print them.
    pub(crate) fn lines(&self) -> String {
        if self.advice.is_empty() {
            format!("{}\n", self.text)
        } else {
            format!("{}\n-> {}\n", self.text, self.advice)
        }
    }
}

impl Level {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Level::Fine => "ok",
            Level::Hint => "hint",
            Level::Change => "change",
        }
    }
}
