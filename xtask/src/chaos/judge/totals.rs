//! Compares the plays of all deployments together. A harm in a few plays of ten passes the replays of each one.

use std::collections::BTreeMap;
use std::fmt;

use super::Harm;

/// By so many seconds two waits differ by chance.
const WAIT_NOISE: usize = 3;
/// How many standard deviations of a fair coin the worse plays may exceed the better ones by. Five to none fail.
const DEVIATIONS: f64 = 2.0;

/// The counts of one harm in two plays that ran side by side.
#[derive(Debug, Clone, Copy)]
pub struct Pair {
    pub harm: Harm,
    pub ours: usize,
    pub celery: usize,
}

impl Pair {
    pub fn is_worse(&self) -> bool {
        self.ours > self.celery + self.noise()
    }

    fn is_better(&self) -> bool {
        self.celery > self.ours + self.noise()
    }

    fn noise(&self) -> usize {
        if self.harm == Harm::Wait { WAIT_NOISE } else { 0 }
    }
}

#[derive(Default)]
pub struct Totals(BTreeMap<Harm, Total>);

#[derive(Default)]
struct Total {
    ours: usize,
    celery: usize,
    worse: usize,
    better: usize,
}

impl Totals {
    pub fn have_passed(&self) -> bool {
        !self.0.values().any(Total::has_failed)
    }
}

impl Total {
    fn has_failed(&self) -> bool {
        let (worse, better) = (self.worse as f64, self.better as f64);
        self.ours > self.celery && worse - better > DEVIATIONS * (worse + better).sqrt()
    }
}

impl FromIterator<Pair> for Totals {
    fn from_iter<T: IntoIterator<Item = Pair>>(pairs: T) -> Self {
        let mut totals = Totals::default();
        for pair in pairs.into_iter().filter(|pair| !pair.harm.is_deviation()) {
            let total = totals.0.entry(pair.harm).or_default();
            total.ours += pair.ours;
            total.celery += pair.celery;
            total.worse += usize::from(pair.is_worse());
            total.better += usize::from(pair.is_better());
        }
        totals
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(harm, total @ Total { ours, celery, worse, better })| {
            let verdict = if total.has_failed() { ": FAILED" } else { "" };
            writeln!(
                f,
                "{harm:?} in all: {ours}, Celery {celery}; worse in {worse} runs, better in {better}{verdict}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(harm: Harm, plays: &[(usize, usize, usize)]) -> bool {
        let pairs = plays.iter().flat_map(|&(times, ours, celery)| vec![Pair { harm, ours, celery }; times]);
        pairs.collect::<Totals>().have_passed()
    }

    #[test]
    fn a_harm_in_three_plays_of_ten_fails_but_chance_does_not() {
        assert!(!passes(Harm::Lost, &[(6, 1, 0), (14, 0, 0)]));
        assert!(passes(Harm::Lost, &[(6, 1, 0), (3, 0, 1), (11, 0, 0)]));
        assert!(passes(Harm::Wait, &[(20, 3, 1)]) && !passes(Harm::Wait, &[(20, 8, 1)]));
    }
}
