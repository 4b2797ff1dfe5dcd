//! Durations in buckets, from which percentiles follow within 5 %. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The buckets are logarithmic: their bounds double after so many. The history stores their numbers, so this is fixed.
pub(crate) const PER_DOUBLING: u8 = 8;
/// The number of the bucket that ends at a millisecond. The last bucket, 255, begins after six days.
pub(crate) const MILLISECOND: u8 = 3 * PER_DOUBLING;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Histogram {
    buckets: BTreeMap<u8, u64>,
    pub sum: f64,
    max: f64,
}

/// The seconds at which a bucket ends.
pub(crate) fn bound(bucket: f64) -> f64 {
    0.001 * ((bucket - f64::from(MILLISECOND)) / f64::from(PER_DOUBLING)).exp2()
}

impl Histogram {
    pub(crate) fn add(&mut self, seconds: f64) {
        let bucket = ((seconds / 0.001).log2() * f64::from(PER_DOUBLING)).ceil() + f64::from(MILLISECOND);
        *self.buckets.entry(bucket as u8).or_default() += 1;
        (self.sum, self.max) = (self.sum + seconds, self.max.max(seconds));
    }

    pub(crate) fn merge(&mut self, other: &Histogram) {
        other.buckets.iter().for_each(|(bucket, count)| *self.buckets.entry(*bucket).or_default() += count);
        (self.sum, self.max) = (self.sum + other.sum, self.max.max(other.max));
    }

    pub(crate) fn count(&self) -> u64 {
        self.count_through(u8::MAX)
    }

    pub(crate) fn count_through(&self, bucket: u8) -> u64 {
        self.buckets.range(..=bucket).map(|(_, count)| count).sum()
    }

    /// The duration that this share of all does not exceed, estimated as the middle of its bucket.
    pub(crate) fn percentile(&self, share: f64) -> Option<f64> {
        let (rank, mut seen) = ((self.count() as f64 * share).ceil() as u64, 0);
        let (bucket, _) = self.buckets.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        })?;
        Some(bound(f64::from(*bucket) - 0.5).min(self.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_merged_parts_are_within_five_percent() {
        assert_eq!(Histogram::default().percentile(0.5), None);
        for scale in [0.001, 0.03, 1.0, 400.0] {
            let mut parts = [Histogram::default(), Histogram::default()];
            (1..=100).for_each(|number| parts[number % 2].add(number as f64 * scale));
            let [mut all, rest] = parts;
            all.merge(&rest);
            for (share, exact) in [(0.5, 50.0), (0.95, 95.0)] {
                assert!(
                    (all.percentile(share).unwrap() / scale / exact - 1.0).abs() < 0.05,
                    "{scale} {share}"
                );
            }
        }
    }

    #[test]
    fn extreme_durations_have_a_bucket() {
        let mut histogram = Histogram::default();
        histogram.add(0.0);
        assert_eq!(histogram.percentile(0.5), Some(0.0));
        histogram.add(1e12);
        assert_eq!((histogram.count_through(0), histogram.count()), (1, 2));
    }
}
