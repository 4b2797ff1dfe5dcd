//! A rate limit for the monitor's questions to a large cluster. No I/O: the caller passes the time, in seconds.
//!
//! A *question* is a remote control command that expects replies. The broker delivers it to all workers, even if it
//! names only a few, so its cost is counted in tokens of one message per worker.
//!
//! An [`Allowance`] is a token bucket, stored as the time at which all questions so far are paid for. The monitor has
//! one for its loops and one for its pages. Together they stay below a tenth of the traffic of an idle cluster with
//! celeriac's gossip, which is 1.2 tokens a second.

/// The tokens that one allowance gains in a second, and the most that it holds.
const RATE: f64 = 0.045;
const BURST: f64 = 1.0;

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// When the questions so far are paid for.
    paid: f64,
}

impl Allowance {
    /// One token for the question, plus the share of the workers that reply. Without a destination, all reply.
    pub(crate) fn cost(destinations: usize, workers: usize) -> f64 {
        1.0 + if destinations == 0 { 1.0 } else { destinations as f64 / workers.max(1) as f64 }
    }

    /// Books a question, and returns for how long it has to wait.
    pub(crate) fn book(&mut self, cost: f64, now: f64) -> f64 {
        // Unused time counts for at most `BURST` tokens. The wait is at most an hour, in case the clock was set back.
        let begin = self.paid.clamp(now - BURST / RATE, now + 3600.0);
        self.paid = begin + cost / RATE;
        (begin - now).max(0.0)
    }

    /// Books a question only if it need not wait.
    pub(crate) fn take(&mut self, cost: f64, now: f64) -> bool {
        let is_paid = !(now..now + 3600.0).contains(&self.paid);
        if is_paid {
            self.book(cost, now);
        }
        is_paid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_pages_and_loops_cost_a_tenth_of_the_idle_traffic_at_most() {
        let (mut of_pages, mut of_loops, mut next, mut spent) =
            (Allowance::default(), Allowance::default(), [0.0; 5], 0.0);
        let cost = Allowance::cost(50, 1000);
        for now in (1000..4600).map(f64::from) {
            spent += cost * (0..100).filter(|_| of_pages.take(cost, now)).count() as f64;
            for next in next.iter_mut().filter(|next| **next <= now) {
                *next = now + of_loops.book(cost, now);
                spent += cost;
            }
        }
        assert!((0.06..0.1).contains(&(spent / 3600.0 / 1.2)), "{spent}");
    }
}
