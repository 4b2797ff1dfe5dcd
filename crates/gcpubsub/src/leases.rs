//! Acknowledges messages and changes their deadlines.
//!
//! A *receipt* is the ack id of one delivery. With exactly-once delivery, the service can refuse single receipts of a
//! request, temporarily or permanently (`_process_requests` in Google's `streaming_pull_manager.py`).

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use prost::Message;
use tokio::time::Instant;
use tonic::Status;

use crate::api::{
    self, AcknowledgeRequest, ErrorInfo, ModifyAckDeadlineRequest, StatusDetails, Subscription,
};
use crate::client::{CALL_TIMEOUT, Client};
use crate::routing::Routed;

/// The receipts that the service has refused. It delivers their messages again.
type Refused = HashSet<String>;

pub(crate) struct Leases {
    client: Arc<Client>,
    subscription: String,
    /// The subscription's acknowledgement deadline.
    pub duration: Duration,
}

impl Leases {
    pub(crate) fn new(client: Arc<Client>, subscription: &Subscription) -> Self {
        // This is the range that the service allows.
        let seconds = subscription.ack_deadline_seconds.clamp(10, 600).unsigned_abs();
        Leases {
            client,
            subscription: subscription.name.clone(),
            duration: Duration::from_secs(seconds.into()),
        }
    }

    pub(crate) async fn acknowledge(&self, receipts: &[String]) -> Result<Refused, Error> {
        let request = |ack_ids| AcknowledgeRequest { subscription: self.subscription.clone(), ack_ids };
        self.change(api::ACKNOWLEDGE, receipts, request).await
    }

    pub(crate) async fn extend(&self, receipts: &[String], lease: Duration) -> Result<Refused, Error> {
        let request = |ack_ids| ModifyAckDeadlineRequest {
            subscription: self.subscription.clone(),
            ack_deadline_seconds: lease.as_secs() as i32,
            ack_ids,
        };
        self.change(api::MODIFY_ACK_DEADLINE, receipts, request).await
    }

    async fn change<Q: Routed>(
        &self,
        method: &'static str,
        receipts: &[String],
        request: impl Fn(Vec<String>) -> Q,
    ) -> Result<Refused, Error> {
        let mut refused = Refused::new();
        for batch in receipts.chunks(self.client.options.ack_modify_batch_size) {
            refused.extend(self.change_batch(method, batch.to_vec(), &request).await?);
        }
        Ok(refused)
    }

    /// Sends one request, and repeats it with the temporarily refused receipts until none is left.
    async fn change_batch<Q: Routed>(
        &self,
        method: &'static str,
        mut pending: Vec<String>,
        request: impl Fn(Vec<String>) -> Q,
    ) -> Result<Refused, Error> {
        // A second attempt has to fit into the rest of the lease.
        let limit = CALL_TIMEOUT.min(self.duration / 4);
        // Other leases wait for this request, and must not expire because of a few receipts.
        let last_retry = Instant::now() + self.duration / 3;
        let (mut retries, mut refused) = (self.client.retries(method), Refused::new());
        while !pending.is_empty()
            && let Err(status) = self.client.attempt::<Q, ()>(method, request(pending.clone()), limit).await
        {
            let Error::Precondition(reason) = self.client.error(&status) else {
                retries.after(&status).await?;
                continue;
            };
            // The receipts that the status does not name are done with. If it names none, only a warning is logged.
            let failures = failures(&status);
            let may_retry = |receipt: &String| {
                Instant::now() < last_retry
                    && failures.get(receipt).is_some_and(|why| why.starts_with("TRANSIENT_"))
            };
            pending.retain(|receipt| failures.contains_key(receipt));
            let lost: Vec<_> = pending.extract_if(.., |receipt| !may_retry(receipt)).collect();
            if !lost.is_empty() || pending.is_empty() {
                tracing::warn!("Pub/Sub: messages of {} may be delivered again: {reason}", self.subscription);
            }
            refused.extend(lost);
            if !pending.is_empty() {
                retries.pause().await;
            }
        }
        Ok(refused)
    }
}

/// Why the service has refused each receipt.
fn failures(status: &Status) -> BTreeMap<String, String> {
    let details = StatusDetails::decode(status.details()).unwrap_or_default().details.into_iter();
    let infos = details.filter(|detail| detail.type_url.ends_with("/google.rpc.ErrorInfo"));
    infos.flat_map(|info| ErrorInfo::decode(info.value).unwrap_or_default().metadata).collect()
}
