//! What `Control`, `Cluster` and the `Receiver` of events need to reach workers.
//!
//! An `App` has these parts. The command `celeriac` also builds them from the settings of a Python app.

use std::fmt;
use std::sync::Arc;

use celeriac_broker::{Error, PublisherConnection, StandardFeature};
use celeriac_worker::control::Codec;
use celeriac_worker::{Producer, Settings};

/// The settings and the connections of a client of workers.
pub struct ClientParts {
    /// The settings of the workers, which name the exchanges and queues.
    pub settings: Settings,
    /// The connections, and the logical clock.
    pub producer: Arc<Producer>,
    /// The serializer of remote control that only a Python app has, such as that of signed messages.
    pub codec: Option<Arc<dyn Codec>>,
}

impl ClientParts {
    /// The connection to the broker that carries events and remote control.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if that broker cannot broadcast.
    pub(crate) fn control_publisher(&self) -> Result<&Arc<PublisherConnection>, Error> {
        let publisher = self.producer.control_publisher();
        if publisher.transport().supports(StandardFeature::Broadcast) {
            return Ok(publisher);
        }
        let what = "broadcast: events and remote control need a second broker (celeriac_control_url)";
        Err(Error::Unsupported { transport: publisher.transport().name(), what })
    }
}

impl fmt::Debug for ClientParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientParts").finish_non_exhaustive()
    }
}
