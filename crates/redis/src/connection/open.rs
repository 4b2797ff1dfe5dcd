use std::sync::Arc;

use celeriac_broker::Error;

use super::pushes;
use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::endpoint::Endpoint;
use crate::fanout::FanoutSubscriptions;
use crate::io::IO;

/// Opens a connection, and starts to dispatch what Redis sends over it.
pub(crate) async fn open(
    endpoint: &Endpoint,
) -> Result<(Arc<ConnectionState>, Arc<FanoutSubscriptions>), Error> {
    let endpoint = endpoint.clone();
    IO.run(async move {
        let runtime = IO.handle()?;
        let (client, pushes) = RedisClient::open(&endpoint).await?;
        // A full Redis has no room for a new mark, and must still be drained.
        let mark = if endpoint.lost_after.is_some() { client.mark().await.ok() } else { None };
        let state = Arc::new(ConnectionState::new(&endpoint, client, mark, runtime));
        let fanout = Arc::new(FanoutSubscriptions::new(state.clone()));
        runtime.spawn(pushes::run(pushes, Arc::downgrade(&state), Arc::downgrade(&fanout)));
        Ok((state, fanout))
    })
    .await
}
