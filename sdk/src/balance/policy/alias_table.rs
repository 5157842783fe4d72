//! Weighted sampling with one memory read: Vose's alias method (1991).
//!
//! Each position has a column as high as its weight. Tall columns are cut to fill up short ones,
//! until all are equally high and each holds at most two positions. A draw is a random column and a
//! random height in it. For the weights a = 1, b = 4, c = 1:
//!
//! ```text
//!    b
//!    b
//!    b       →    b  b  b
//! a  b  c         a  b  c
//! ```

use super::super::hash;

/// The height of a column, in units of thresholds.
const FULL: u64 = 1 << 32;

/// Draws by weight.
#[derive(Debug)]
pub(in crate::balance) struct AliasTable(Box<[Column]>);

/// The column of one position: a draw below the threshold selects that position, any other its
/// alias. A position of weight 0 has no part of its column.
#[derive(Clone, Copy, Debug)]
#[repr(align(8))]
struct Column {
    threshold: u32,
    alias: u32,
}

impl AliasTable {
    /// Builds the table for weighted random picks in constant time, by Vose's alias method.
    /// `weights` has the weight of each position; at least one must be above 0.
    ///
    /// Each position starts with a column as high as its weight. Tall columns then fill up short
    /// ones until all are equally high. A draw below a column's `threshold` selects the column's
    /// own position, and any other draw selects its `alias`, the donor.
    pub(super) fn new(weights: &[u32]) -> Self {
        // Scale the weights so that their mean is `FULL`, the final height of every column.
        let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        let scale = FULL as f64 * weights.len() as f64 / total.max(1) as f64;
        let mut heights: Vec<u64> = weights
            .iter()
            .map(|weight| (f64::from(*weight) * scale + 0.5) as u64)
            .collect();

        // Until it is filled up, a column selects its own position at any height.
        let mut columns: Vec<Column> = (0..weights.len())
            .map(|position| Column {
                threshold: u32::MAX,
                alias: position as u32,
            })
            .collect();

        let (mut short, mut tall): (Vec<usize>, Vec<usize>) = (0..heights.len())
            .filter(|at| heights[*at] != FULL)
            .partition(|at| heights[*at] < FULL);
        while let Some(receiver) = short.pop()
            && let Some(&donor) = tall.last()
        {
            columns[receiver] = Column {
                threshold: heights[receiver] as u32,
                alias: donor as u32,
            };

            // The donor may give more than its excess. Then it is filled up in its turn.
            heights[donor] -= FULL - heights[receiver];
            if heights[donor] <= FULL {
                tall.pop();
            }
            if heights[donor] < FULL {
                short.push(donor);
            }
        }

        // A remaining column is full except for rounding, and needs no alias.
        Self(columns.into())
    }

    /// Draws a position.
    #[inline]
    pub(super) fn draw(&self, random: u64) -> usize {
        let position = hash::below((random >> 32) as u32, self.0.len() as u32);
        let column = self.0[position as usize];
        let height = random as u32;

        // Compiled without a branch, which the processor could not predict.
        let chosen = if height < column.threshold {
            position
        } else {
            column.alias
        };
        chosen as usize
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the share of each position among all draws.
    fn shares(table: &AliasTable, positions: usize) -> Vec<f64> {
        let mut shares = vec![0.0; positions];
        for (at, column) in table.0.iter().enumerate() {
            let own = if at == column.alias as usize {
                1.0
            } else {
                f64::from(column.threshold) / 2f64.powi(32)
            };
            shares[at] += own / table.0.len() as f64;
            shares[column.alias as usize] += (1.0 - own) / table.0.len() as f64;
        }
        shares
    }

    fn weight() -> impl Strategy<Value = u32> {
        prop_oneof![4 => 1u32..1000, 2 => 0u32..2, 1 => any::<u32>()]
    }

    proptest! {
        #[test]
        fn the_table_holds_every_weight(mut weights in proptest::collection::vec(weight(), 1..300), one in 1u32..9) {
            weights[0] = weights[0].max(one);
            let table = AliasTable::new(&weights);
            let total: f64 = weights.iter().map(|weight| f64::from(*weight)).sum();
            for (got, weight) in shares(&table, weights.len()).iter().zip(&weights) {
                let due = f64::from(*weight) / total;
                prop_assert!((got - due).abs() < 1e-6 / weights.len() as f64, "{got} for {due}");
                prop_assert!(*weight > 0 || *got == 0.0, "{got} for nothing");
            }
        }
    }
}
