use std::time::Duration;

use celeriac_broker::backoff::jitter;

use crate::Error;

/// The retry policy for a store that is unavailable (`celery/backends/base.py`, `store_result`). It applies
/// after the retries that a store makes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// Whether callers retry, too, when they read results (`result_backend_always_retry`). Workers always
    /// retry, because a result that is not stored is lost.
    pub always: bool,
    /// `result_backend_max_retries`; `None` means no limit.
    pub limit: Option<u32>,
    /// `result_backend_base_sleep_between_retries_ms`: the first delay. It doubles with each retry.
    pub base: Duration,
    /// `result_backend_max_sleep_between_retries_ms`: the maximum delay.
    pub max: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        Retry { always: false, limit: None, base: Duration::from_millis(10), max: Duration::from_secs(10) }
    }
}

impl Retry {
    /// Repeats a request until it succeeds. `what` describes it in the log.
    ///
    /// # Errors
    /// The last error, when it is not recoverable or there are no retries left.
    pub async fn insist<T, F>(&self, what: &str, mut ask: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut tries = 0;
        loop {
            match ask().await {
                Err(error) if error.is_recoverable() && self.limit.is_none_or(|limit| tries < limit) => {
                    let pause = jitter(self.base.saturating_mul(2u32.saturating_pow(tries)).min(self.max));
                    tries = tries.saturating_add(1);
                    tracing::warn!(
                        "The result store has failed for {what}, retry {tries} in {:.2}s: {error}",
                        pause.as_secs_f64()
                    );
                    tokio::time::sleep(pause).await;
                }
                answer => return answer,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_recoverable_errors_are_retried_up_to_the_limit() {
        let away = || Error::Unavailable { store: "redis://".to_owned(), reason: "away".to_owned() };
        let asked = Cell::new(0);
        let ask = |answers: u32, last: Result<(), Error>| {
            asked.set(asked.get() + 1);
            let answer = if asked.get() < answers { Err(away()) } else { last };
            async move { answer }
        };
        let retry = Retry { limit: Some(3), ..Retry::default() };
        assert_eq!(retry.insist("a", || ask(4, Ok(()))).await, Ok(()));
        assert_eq!(asked.replace(0), 4);
        assert_eq!(retry.insist("a", || ask(5, Ok(()))).await, Err(away()));
        assert_eq!(asked.replace(0), 4);
        assert_eq!(
            Retry::default().insist("a", || ask(200, Err(Error::Disabled))).await,
            Err(Error::Disabled)
        );
        assert_eq!(asked.get(), 200);
    }
}
