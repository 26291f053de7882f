//! Why a scan ends, even if a writer adds names ahead of its cursor faster than the client reads them.
//!
//! Not here: the cursors with which a node remembers a credit (`cursors`, `key_cursors`).

/// How many more names a scan may pass at the pace that its client has chosen. Once that is used up, each page is as long as
/// the overdraft, so the pages double until they overtake the writer.
#[derive(Clone, Copy, Debug)]
pub struct ScanCredit(i64);

impl ScanCredit {
    /// The credit of a scan whose pages never grow.
    pub(crate) const UNLIMITED: ScanCredit = ScanCredit(i64::MAX);

    /// The credit of a new scan of this many names. It is twice their number, so that ordinary growth changes no page.
    pub fn new(names: u64) -> ScanCredit {
        ScanCredit(i64::try_from(names).unwrap_or(i64::MAX).saturating_mul(2))
    }

    /// The length of the next page, if the client asks for `count` names.
    pub fn page_length(self, count: u32) -> u32 {
        let overdraft = self.0.min(0).unsigned_abs();
        count.max(u32::try_from(overdraft).unwrap_or(u32::MAX))
    }

    /// What is left after a page.
    pub fn after(self, page_length: usize) -> ScanCredit {
        ScanCredit(self.0.saturating_sub_unsigned(page_length as u64))
    }
}
