//! Starts and stops the steps in order (`celery/bootsteps.py`, `Blueprint`).

use std::fmt::Write;
use std::sync::Arc;

use celeriac_broker::Error;

use super::connect::Connect;
use crate::error::GraphError;
use crate::shared::lifecycle::State;
use crate::shared::{Consumer, Include, Step};

/// Steps in the order in which they start.
pub(super) struct Blueprint(Vec<Box<dyn Step>>);

impl Blueprint {
    /// Sorts steps: each one comes after those that it requires, otherwise the given order is kept.
    pub(super) fn new(mut steps: Vec<Box<dyn Step>>) -> Result<Self, GraphError> {
        let labels: Vec<_> = steps.iter().map(|step| step.label()).collect();
        for (index, step) in steps.iter().enumerate() {
            if labels[..index].contains(&step.label()) {
                return Err(GraphError::Twice(step.label()));
            }
            if let Some(required) = step.requires().iter().find(|required| !labels.contains(required)) {
                return Err(GraphError::Unknown { step: step.label(), required });
            }
        }
        let mut ordered: Vec<Box<dyn Step>> = Vec::with_capacity(steps.len());
        while !steps.is_empty() {
            let placed = |label: &&str| ordered.iter().any(|step| step.label() == *label);
            let next = steps.iter().position(|step| step.requires().iter().all(placed));
            ordered.push(steps.remove(next.ok_or(GraphError::Cycle(steps[0].label()))?));
        }
        Ok(Blueprint(ordered))
    }

    /// Removes the steps that this worker does not have.
    pub(super) fn include(&mut self, consumer: &Consumer) {
        let transport = consumer.control_broker().transport.name();
        self.0.retain(|step| {
            let include = match step.compatible_transports() {
                Some(names) if !names.contains(&transport) => {
                    Include::No(format!("it does not work on {transport}"))
                }
                _ => step.include(consumer),
            };
            if let Include::No(reason) = &include {
                tracing::debug!("| Consumer: Without {}: {reason}", step.label());
            }
            include == Include::Yes
        });
    }

    /// Moves the steps with these labels, if any, into a nested blueprint that starts with the new step `first`.
    /// `group` wraps that blueprint in one step, which takes the position of the earliest moved step.
    pub(super) fn group(
        &mut self,
        labels: &[&str],
        first: Box<dyn Step>,
        group: impl FnOnce(Blueprint) -> Box<dyn Step>,
    ) {
        let Some(place) = self.0.iter().position(|step| labels.contains(&step.label())) else { return };
        let members = self.0.extract_if(.., |step| labels.contains(&step.label()));
        let group = group(Blueprint(std::iter::once(first).chain(members).collect()));
        self.0.insert(place, group);
    }

    /// Whether one step starts before another.
    pub(super) fn precedes(&self, one: &str, other: &str) -> bool {
        self.0.iter().skip_while(|step| step.label() != one).skip(1).any(|step| step.label() == other)
    }

    /// The graph in the language of `dot`.
    pub(super) fn dot(&self) -> String {
        let mut dot = "digraph bootsteps {\n  rankdir=LR;\n".to_owned();
        for step in &self.0 {
            let _ = writeln!(dot, "  \"{}\";", step.label());
            for required in step.requires() {
                let _ = writeln!(dot, "  \"{}\" -> \"{required}\";", step.label());
            }
        }
        dot + "}\n"
    }

    /// Starts all steps in order, and reports each state to `enter`. If one fails, all are stopped again.
    pub(super) async fn start(
        &mut self,
        consumer: &Arc<Consumer>,
        enter: impl Fn(State),
    ) -> Result<(), Error> {
        for index in 0..self.0.len() {
            let step = &mut self.0[index];
            let state = match step.label() {
                Connect::LABEL => State::Connecting,
                // A step before the connection counts as connecting, or each retry would reset that state's timer.
                _ if step.precedes() == Some(Connect::LABEL) => State::Connecting,
                label => State::Starting(label),
            };
            enter(state);
            tracing::debug!("| Consumer: Starting {}", step.label());
            if let Err(error) = step.start(consumer).await {
                self.stop().await;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Stops taking new work, the last step first.
    pub(super) async fn quiet(&mut self) {
        for step in self.0.iter_mut().rev() {
            step.quiet().await;
        }
    }

    /// Stops all steps, the last one first.
    pub(super) async fn stop(&mut self) {
        for step in self.0.iter_mut().rev() {
            tracing::debug!("| Consumer: Stopping {}", step.label());
            step.stop().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;

    struct Named(&'static str, &'static [&'static str]);

    #[async_trait]
    impl Step for Named {
        fn label(&self) -> &'static str {
            self.0
        }

        fn requires(&self) -> &'static [&'static str] {
            self.1
        }

        async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), Error> {
            Ok(())
        }

        async fn stop(&mut self) {}
    }

    fn ordered(steps: &[(&'static str, &'static [&'static str])]) -> Result<Vec<&'static str>, GraphError> {
        let steps = steps.iter().map(|(label, requires)| Box::new(Named(label, requires)) as Box<dyn Step>);
        Blueprint::new(steps.collect()).map(|blueprint| blueprint.0.iter().map(|step| step.label()).collect())
    }

    #[test]
    fn steps_start_after_the_required_ones_and_otherwise_in_the_given_order() {
        let order = ordered(&[("d", &["c", "b"]), ("a", &[]), ("c", &["a"]), ("b", &[])]);
        assert_eq!(order, Ok(vec!["a", "c", "b", "d"]));
    }

    #[test]
    fn steps_that_cannot_be_ordered_are_refused() {
        assert_eq!(ordered(&[("a", &[]), ("a", &[])]), Err(GraphError::Twice("a")));
        assert_eq!(ordered(&[("a", &["x"])]), Err(GraphError::Unknown { step: "a", required: "x" }));
        assert_eq!(ordered(&[("a", &["b"]), ("b", &["a"])]), Err(GraphError::Cycle("a")));
    }
}
