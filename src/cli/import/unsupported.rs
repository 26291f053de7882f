//! The keys of other programs that Synod cannot store. They fail the import, unless it has `--skip-unsupported`.

use synod_command::console::counted;

/// Maximum number of keys that the warnings name.
pub(super) const NAMED_MAX: usize = 1000;

/// The default refuses all such keys.
#[derive(Debug, Default)]
pub(super) struct Unsupported {
    is_skipped: bool,
    count: u64,
    /// A warning for each of the first keys.
    named: Vec<String>,
}

impl Unsupported {
    pub(super) fn new(is_skipped: bool) -> Unsupported {
        Unsupported { is_skipped, ..Unsupported::default() }
    }

    pub(super) fn is_skipped(&self) -> bool {
        self.is_skipped
    }

    /// Notes a key that is left out, or refuses it. `finding` names the key, and says why Synod cannot store it.
    pub(super) fn leave_out(&mut self, finding: &str) -> Result<(), String> {
        if !self.is_skipped {
            return Err(format!("{finding}; --skip-unsupported leaves out such keys"));
        }

        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(format!("left out {finding}"));
        }
        Ok(())
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let total =
            (self.count > 0).then(|| format!("left out {} that Synod cannot store", counted(self.count, "key")));
        self.named.iter().cloned().chain(total).collect()
    }
}
