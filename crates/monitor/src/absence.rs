//! Spaces out the questions about a queue that does not exist, because RabbitMQ logs an error for each. No I/O.

/// The most seconds between two questions.
const MAX_PAUSE: f64 = 300.0;

/// When a queue was first and last found missing, in seconds since 1970.
#[derive(Debug, Clone, Copy, Default)]
pub struct Absence(Option<(f64, f64)>);

impl Absence {
    pub fn note(&mut self, is_missing: bool, now: f64) {
        self.0 = is_missing.then(|| (self.0.map_or(now, |(first, _)| first), now));
    }

    /// Whether the queue is assumed to be still missing: for as long again as it has been.
    pub fn lasts(&self, now: f64) -> bool {
        self.0.is_some_and(|(first, last)| (last..last + (last - first).min(MAX_PAUSE)).contains(&now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_queue_is_asked_for_every_five_minutes_at_last() {
        let (mut absence, mut questions) = (Absence::default(), 0);
        for now in (0..86_400).step_by(2).map(f64::from) {
            if !absence.lasts(now) {
                absence.note(true, now);
                questions += 1;
            }
        }
        assert!((288..300).contains(&questions), "{questions}");
        absence.note(false, 86_400.0);
        assert!(!absence.lasts(86_400.0));
    }
}
