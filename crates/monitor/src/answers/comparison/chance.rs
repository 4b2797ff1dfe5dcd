//! The statistics that compare how often the runs of two groups of workers have a trouble, such as a failure. No I/O.
//!
//! Each pair of numbers has the troubled runs and all runs of one group.

/// The width of a one-sided bound in standard deviations. It is too low in 6 of 1,000 comparisons, which is strict
/// because a deploy repeats its comparison many times.
const DEVIATIONS: f64 = 2.5;

/// The chance that a group gets at least so many of all troubled runs, if groups do not matter. This is Fisher's
/// exact test, one-sided. A group that has no more than its share gets 1.
pub(super) fn chance_of_so_many(own: (u64, u64), other: (u64, u64)) -> f64 {
    let [troubled, runs, other_troubled, other_runs] =
        [own.0, own.1, other.0, other.1].map(|count| count as f64);
    if troubled * other_runs <= other_troubled * runs {
        return 1.0;
    }
    let ln_choose = |all: f64, some: f64| {
        libm::lgamma(all + 1.0) - libm::lgamma(some + 1.0) - libm::lgamma(all - some + 1.0)
    };
    let ln_all_ways = ln_choose(runs + other_runs, troubled + other_troubled);
    let terms = (0..=(own.1 - own.0).min(other.0)).map(|moved| {
        (ln_choose(runs, troubled + moved as f64) + ln_choose(other_runs, other_troubled - moved as f64)
            - ln_all_ways)
            .exp()
    });
    // Each term is the chance that `moved` more of the troubled runs are in this group. The terms fall, so the rest is
    // negligible.
    terms.take_while(|term| *term > 1e-15).sum()
}

/// The most by which the true share of troubled runs may exceed that of the other group, from 0 to 1.
///
/// This is Newcombe's bound for a difference, which also holds for counts of 0.
pub(super) fn possible_rise(own: (u64, u64), other: (u64, u64)) -> f64 {
    let ([_, own, highest], [lowest, other, _]) = (interval(own), interval(other));
    (own - other + (highest - own).hypot(other - lowest)).clamp(0.0, 1.0)
}

pub(super) fn share((some, all): (u64, u64)) -> f64 {
    some as f64 / all.max(1) as f64
}

/// The lower end of Wilson's score interval, the observed share, and the upper end.
fn interval(counts: (u64, u64)) -> [f64; 3] {
    let (share, runs, square) = (share(counts), counts.1 as f64, DEVIATIONS * DEVIATIONS);
    let middle = (counts.0 as f64 + square / 2.0) / (runs + square);
    let radius = DEVIATIONS * (runs * share * (1.0 - share) + square / 4.0).sqrt() / (runs + square);
    [middle - radius, share, middle + radius]
}
