//! Damage that was found in this node's files and is not repaired yet.
//!
//! Not here: finding damage (`storage::scrub`), repairing it (`snapshots::repair`).

use crate::machine::DamageFinding;

/// Maximum number of findings that are kept. Further damage is counted and logged, but not shown and not counted as
/// repaired.
const FINDINGS_MAX: usize = 64;

/// The kind of finding with which a stranded node reports that it cannot write to its directory (`exit-keeps-data`).
pub const UNWRITABLE: &str = "unwritable";

/// Findings of damage, with counts since the start.
#[derive(Clone, Debug, Default)]
pub struct DamageLog {
    findings: Vec<DamageFinding>,
    found: u64,
    repaired: u64,
}

impl DamageLog {
    /// Adds a finding. False if it was known already.
    pub fn add(&mut self, finding: DamageFinding) -> bool {
        if self.findings.contains(&finding) {
            return false;
        }
        if self.findings.len() < FINDINGS_MAX || finding.kind == UNWRITABLE {
            self.findings.push(finding);
        }
        self.found += 1;
        true
    }

    /// Removes the findings for which `is_repaired` holds, counts them as repaired and returns them.
    pub(crate) fn repair(&mut self, is_repaired: impl Fn(&DamageFinding) -> bool) -> Vec<DamageFinding> {
        let findings = std::mem::take(&mut self.findings);
        let (repaired, left): (Vec<_>, Vec<_>) = findings.into_iter().partition(is_repaired);
        self.findings = left;
        self.repaired += repaired.len() as u64;
        repaired
    }

    /// Damage that is not repaired, in the order in which it was found.
    pub fn findings(&self) -> &[DamageFinding] {
        &self.findings
    }

    /// Findings since the start, including those of the start itself.
    pub fn found(&self) -> u64 {
        self.found
    }

    /// Findings that were repaired since the start.
    pub fn repaired(&self) -> u64 {
        self.repaired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(offset: u64) -> DamageFinding {
        DamageFinding { file: "wal".into(), offset, kind: "checksum", what: "it differs".into() }
    }

    #[test]
    fn repeated_findings_are_counted_once_and_repaired_findings_are_removed() {
        let mut log = DamageLog::default();
        assert!(log.add(finding(1)) && log.add(finding(2)) && !log.add(finding(1)));
        assert_eq!(log.repair(|found| found.offset == 1), [finding(1)]);
        assert_eq!((log.findings(), log.found(), log.repaired()), (&[finding(2)][..], 2, 1));
        assert!(log.add(finding(1)), "it is damaged again");
    }

    #[test]
    fn findings_are_bounded() {
        let mut log = DamageLog::default();
        for offset in 0..100 {
            assert!(log.add(finding(offset)));
        }
        assert_eq!((log.findings().len(), log.found()), (FINDINGS_MAX, 100));
    }
}
