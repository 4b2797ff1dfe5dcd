//! The names that types had in version 0.1.0.

/// The old name of [`ClusterTraffic`](crate::ClusterTraffic).
#[deprecated(note = "renamed to ClusterTraffic")]
pub type Chatter = crate::ClusterTraffic;

/// The old name of [`RequestInfo`](crate::RequestInfo).
#[deprecated(note = "renamed to RequestInfo")]
pub type Facts = crate::RequestInfo;

/// The old name of [`HostedExecutor`](crate::HostedExecutor).
#[deprecated(note = "renamed to HostedExecutor")]
pub type Hosted = crate::HostedExecutor;

/// The old name of [`ExecutorContext`](crate::ExecutorContext).
#[deprecated(note = "renamed to ExecutorContext")]
pub type Parts = crate::ExecutorContext;

/// The old name of [`ControlSettings`](crate::ControlSettings).
#[deprecated(note = "renamed to ControlSettings")]
pub type Pidbox = crate::ControlSettings;

/// The old name of [`TaskEntry`](crate::TaskEntry).
#[deprecated(note = "renamed to TaskEntry")]
pub type Served = crate::TaskEntry;
