//! A histogram of durations that any thread can add to.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::exposition::Exposition;

/// The upper bounds of the buckets in seconds. Tasks take from under a millisecond to hours.
const BOUNDS: [f64; 15] =
    [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3600.0];

#[derive(Default)]
pub(super) struct Histogram {
    /// Not cumulative. The last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    microseconds: AtomicU64,
}

impl Histogram {
    /// Adds a duration. A negative one counts as zero: the clock may have been set back.
    pub(super) fn observe(&self, seconds: f64) {
        self.buckets[BOUNDS.partition_point(|bound| *bound < seconds)].fetch_add(1, Relaxed);
        self.microseconds.fetch_add((seconds * 1e6).round() as u64, Relaxed);
    }

    pub(super) fn write(&self, out: &mut Exposition, label: (&str, &str)) {
        let bounds = BOUNDS.iter().map(|bound| format!("{bound:?}")).chain(["+Inf".to_owned()]);
        let mut count = 0;
        for (bound, bucket) in bounds.zip(&self.buckets) {
            count += bucket.load(Relaxed);
            out.suffixed("_bucket", &[label, ("le", &bound)], count);
        }
        out.suffixed("_sum", &[label], self.microseconds.load(Relaxed) as f64 / 1e6);
        out.suffixed("_count", &[label], count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let histogram = Histogram::default();
        for seconds in [-1.0, f64::NAN, 1.0, 1.5, 4000.0] {
            histogram.observe(seconds);
        }
        let mut out = Exposition::default();
        histogram.write(out.histogram("t", "Time."), ("a", "b"));
        let text = out.finish();
        for (bound, count) in [("0.001", 2), ("0.5", 2), ("1.0", 3), ("3600.0", 4), ("+Inf", 5)] {
            assert!(text.contains(&format!("t_bucket{{a=\"b\",le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.ends_with("t_sum{a=\"b\"} 4002.5\nt_count{a=\"b\"} 5\n"), "{text}");
    }
}
