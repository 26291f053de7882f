//! The result of one check.

use crate::report::Violation;

pub(super) type CheckResult = Result<(), Violation>;

pub(super) fn fail(rule: &'static str, text: String) -> CheckResult {
    Err(Violation { rule, text })
}
