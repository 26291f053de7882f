//! How far writers have outrun a kind of background work, such as the removal of expired keys.
//!
//! The size of a backlog would be the wrong measure. If a million keys expire together, removing them all at once would
//! stall every client, and removing them slowly does no harm. Only a backlog that grows needs a faster pace.

/// Measures how many items the store has gained since the work last kept up.
#[derive(Debug, Default)]
pub struct BacklogGrowth {
    /// The lowest number of items since then; `None` before the first measurement.
    lowest: Option<usize>,
}

impl BacklogGrowth {
    /// Returns the growth. `items` may include those that are not due, which are cheaper to count together.
    /// `is_behind`: whether the last round of work has left due items.
    pub fn measure(&mut self, items: usize, is_behind: bool) -> usize {
        let lowest = match self.lowest {
            Some(lowest) if is_behind => lowest.min(items),
            _ => items,
        };
        self.lowest = Some(lowest);
        items - lowest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_counts_only_while_behind() {
        let mut growth = BacklogGrowth::default();
        let rounds = [(900, true), (1_000, false), (800, true), (850, true), (950, true), (990, false)];
        assert_eq!(rounds.map(|(items, is_behind)| growth.measure(items, is_behind)), [0, 0, 0, 50, 150, 0]);
    }
}
