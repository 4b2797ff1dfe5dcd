//! The names that one crate takes from another. cargo-semver-checks does not follow these.

#![allow(unused_imports, reason = "the names only have to exist")]

use celeriac::broker::{
    Address as _, Binding as _, BrokerUrl as _, Capabilities as _, Connection as _, Delivery as _,
    Envelope as _, Error as _, Event as _, Exchange as _, ExchangeKind as _, Inbox as _,
    MemoryTransport as _, Message as _, Offset as _, Prefetch as _, Properties as _, Published as _,
    Queue as _, QueueKind as _, Session as _, Settlement as _, StandardFeature as _, Subscription as _,
    Topology as _, Transport as _, async_trait as _, leased as _,
};
use celeriac::cluster::{Member as _, NodeId as _};
use celeriac::events::Event as _;
use celeriac::results::{
    ChordHeader as _, ChordPart as _, Error as _, ReplyTo as _, ResultStore as _, Settings as _,
    async_trait as _, can_replace as _, register as _,
};
use celeriac::worker::{
    Arguments as _, BrokerError as _, Cluster as _, CommandError as _, Consumer as _, Counters as _,
    Dispatcher as _, GraphError as _, Handler as _, Health as _, Include as _, Member as _, NotHealthy as _,
    Probe as _, Step as _, async_trait as _,
};
use celeriac::{
    ArgumentError as _, Call as _, CallOptions as _, Compression as _, Config as _, ConfigError as _,
    Exception as _, ExchangeKind as _, Expires as _, ExtraConfig as _, Failure as _, GossipMode as _,
    Map as _, NativeTask as _, Next as _, PublishRetryPolicy as _, Queue as _, QueueKind as _, Rate as _,
    RateError as _, Registry as _, Replaced as _, RetryOptions as _, Route as _, Run as _, SendError as _,
    Serializer as _, Settings as _, Shutdown as _, ShutdownHandle as _, Signature as _, State as _,
    Task as _, TaskError as _, TaskMeta as _, TaskOptions as _, Value as _, ValueError as _, Worker as _,
    WorkerError as _, from_value as _, state as _, task as _, to_value as _, types as _,
};
use celeriac_python::host::Signal as _;
