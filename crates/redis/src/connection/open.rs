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
        let closed = client.socket().closed();
        let mark = if endpoint.lost_after.is_some() { client.mark().await.ok() } else { None };
        let state = Arc::new(ConnectionState::new(&endpoint, client, mark, runtime));
        let fanout = Arc::new(FanoutSubscriptions::new(state.clone()));
        runtime.spawn(pushes::run(pushes, closed, Arc::downgrade(&state), Arc::downgrade(&fanout)));
        Ok((state, fanout))
    })
    .await
}
