//! The messages of `google.pubsub.v1` with the fields that this transport uses. Declaring them here saves
//! the build a protobuf compiler.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

pub(crate) const CREATE_TOPIC: &str = "/google.pubsub.v1.Publisher/CreateTopic";
pub(crate) const GET_TOPIC: &str = "/google.pubsub.v1.Publisher/GetTopic";
pub(crate) const PUBLISH: &str = "/google.pubsub.v1.Publisher/Publish";
pub(crate) const CREATE_SUBSCRIPTION: &str = "/google.pubsub.v1.Subscriber/CreateSubscription";
pub(crate) const GET_SUBSCRIPTION: &str = "/google.pubsub.v1.Subscriber/GetSubscription";
pub(crate) const UPDATE_SUBSCRIPTION: &str = "/google.pubsub.v1.Subscriber/UpdateSubscription";
pub(crate) const DELETE_SUBSCRIPTION: &str = "/google.pubsub.v1.Subscriber/DeleteSubscription";
pub(crate) const PULL: &str = "/google.pubsub.v1.Subscriber/Pull";
pub(crate) const STREAMING_PULL: &str = "/google.pubsub.v1.Subscriber/StreamingPull";
pub(crate) const ACKNOWLEDGE: &str = "/google.pubsub.v1.Subscriber/Acknowledge";
pub(crate) const MODIFY_ACK_DEADLINE: &str = "/google.pubsub.v1.Subscriber/ModifyAckDeadline";
pub(crate) const SEEK: &str = "/google.pubsub.v1.Subscriber/Seek";

/// A request to get or delete a topic or a subscription.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Resource {
    #[prost(string, tag = "1")]
    pub path: String,
}

/// A `Duration` or a `Timestamp`, which have the same fields.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Time {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Topic {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "8")]
    pub message_retention_duration: Option<Time>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Subscription {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub topic: String,
    #[prost(int32, tag = "5")]
    pub ack_deadline_seconds: i32,
    #[prost(message, optional, tag = "8")]
    pub message_retention_duration: Option<Time>,
    #[prost(message, optional, tag = "11")]
    pub expiration_policy: Option<ExpirationPolicy>,
    #[prost(string, tag = "12")]
    pub filter: String,
    #[prost(message, optional, tag = "13")]
    pub dead_letter_policy: Option<DeadLetterPolicy>,
    #[prost(bool, tag = "16")]
    pub enable_exactly_once_delivery: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeadLetterPolicy {
    #[prost(string, tag = "1")]
    pub dead_letter_topic: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExpirationPolicy {
    #[prost(message, optional, tag = "1")]
    pub ttl: Option<Time>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpdateSubscriptionRequest {
    #[prost(message, optional, tag = "1")]
    pub subscription: Option<Subscription>,
    #[prost(message, optional, tag = "2")]
    pub update_mask: Option<FieldMask>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FieldMask {
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PubsubMessage {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(btree_map = "string, string", tag = "2")]
    pub attributes: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub message_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PublishRequest {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(message, repeated, tag = "2")]
    pub messages: Vec<PubsubMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PullRequest {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(int32, tag = "3")]
    pub max_messages: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct StreamingPullRequest {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(int32, tag = "5")]
    pub stream_ack_deadline_seconds: i32,
    #[prost(int64, tag = "7")]
    pub max_outstanding_messages: i64,
}

/// The response of `Pull` and of `StreamingPull`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PullResponse {
    #[prost(message, repeated, tag = "1")]
    pub received_messages: Vec<ReceivedMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ReceivedMessage {
    #[prost(string, tag = "1")]
    pub ack_id: String,
    #[prost(message, optional, tag = "2")]
    pub message: Option<PubsubMessage>,
    #[prost(int32, tag = "3")]
    pub delivery_attempt: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AcknowledgeRequest {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(string, repeated, tag = "2")]
    pub ack_ids: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ModifyAckDeadlineRequest {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(int32, tag = "3")]
    pub ack_deadline_seconds: i32,
    #[prost(string, repeated, tag = "4")]
    pub ack_ids: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SeekRequest {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(message, optional, tag = "2")]
    pub time: Option<Time>,
}

/// `google.rpc.Status`, in the trailers of a failed call.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StatusDetails {
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Any {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// `google.rpc.ErrorInfo`, a detail of a status. Its `metadata` maps each refused ack id to the reason.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ErrorInfo {
    #[prost(btree_map = "string, string", tag = "3")]
    pub metadata: BTreeMap<String, String>,
}

impl From<std::time::Duration> for Time {
    fn from(time: std::time::Duration) -> Self {
        Time { seconds: time.as_secs().cast_signed(), nanos: time.subsec_nanos().cast_signed() }
    }
}
