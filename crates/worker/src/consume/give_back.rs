//! Returns a task to its queue as a copy that counts its deaths (`request/deaths.rs`).

use std::time::Duration;

use celeriac_protocol::{TaskHeaders, TaskMessage};

use crate::publish::Producer;
use crate::request::{Origin, Request, with_deaths};

impl Request {
    /// Returns it to the end of its queue with this count of fatal deliveries. With a reason, it does not run
    /// again.
    pub async fn give_back_counted(&mut self, producer: &Producer, deliveries: u32, reason: Option<&str>) {
        self.give_back(producer, with_deaths(&self.info, deliveries, self.info.runs_alone(), reason)).await;
    }

    /// The same for a task that has died with its worker, and has to wait.
    pub(super) async fn postpone(
        &mut self,
        producer: &Producer,
        deaths: u32,
        delay: Duration,
        is_alone: bool,
    ) {
        let headers = with_deaths(&self.info, deaths, is_alone, None);
        let eta = if delay.is_zero() { headers.eta } else { Some(producer.now() + delay) };
        self.give_back(producer, TaskHeaders { eta, ..headers }).await;
    }

    async fn give_back(&mut self, producer: &Producer, headers: TaskHeaders) {
        let info = self.info.clone();
        // Its own exchange may route to other queues as well.
        let (exchange, routing_key) = (String::new(), info.origin.queue.to_string());
        let origin = Origin { exchange, routing_key, ..info.origin.clone() };
        let message = TaskMessage { headers, properties: info.properties.clone(), body: info.body.clone() };
        match producer.forward(&origin, message).await {
            Ok(()) => self.ack_for_copy(),
            Err(error) => {
                tracing::error!("Requeueing {} without its delivery count: {error}", info.label());
                self.refuse(true);
            }
        }
    }
}
