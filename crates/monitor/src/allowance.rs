//! A rate limit for the monitor's questions to a large cluster. No I/O: the caller passes the time, in seconds.
//!
//! An [`Allowance`] is a token bucket, kept as the time at which it has paid for all questions so far. Each question reaches all
//! workers, whichever it names, so a token is one delivery to each worker. An idle cluster with linear gossip has 1.2 of those a
//! second, and the monitor's two allowances together stay below a tenth.

/// The tokens that one allowance gains in a second, and the most that it holds.
const RATE: f64 = 0.045;
const BURST: f64 = 1.0;

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// When the questions so far are paid for.
    paid: f64,
}

impl Allowance {
    /// The cost of a question with its replies. Without a destination, all reply.
    pub(crate) fn cost(destinations: usize, workers: usize) -> f64 {
        1.0 + if destinations == 0 { 1.0 } else { destinations as f64 / workers.max(1) as f64 }
    }

    /// Books a question, and returns for how long it has to wait.
    pub(crate) fn book(&mut self, cost: f64, now: f64) -> f64 {
        // The clock may have been set back.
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
