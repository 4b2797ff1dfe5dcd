//! Opens a connection, and starts to dispatch what Redis sends over it.

use std::sync::Arc;

use celeriac_broker::Error;

use super::pushes;
use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::endpoint::Endpoint;
use crate::fanout::FanoutSubscriptions;
use crate::io::IO;

pub(crate) async fn open(
    endpoint: &Endpoint,
) -> Result<(Arc<ConnectionState>, Arc<FanoutSubscriptions>), Error> {
    let endpoint = endpoint.clone();
    IO.run(async move {
        let runtime = IO.handle()?;
        let (client, pushes) = RedisClient::open(&endpoint).await?;
        let closed = client.socket().closed();
        let mut state = ConnectionState::new(&endpoint, client, runtime);
        // Only a worker has lease terms. After a reconnect, it compares these values with the server's: a changed mark
        // means a restart, and a changed epoch means lost data.
        if endpoint.terms.is_some() {
            state.mark = state.client.mark().await.ok();
            state.epoch = crate::owner::vanished::epoch(&state.client).await;
        }
        let state = Arc::new(state);
        let fanout = Arc::new(FanoutSubscriptions::new(state.clone()));
        runtime.spawn(pushes::run(pushes, closed, Arc::downgrade(&state), Arc::downgrade(&fanout)));
        Ok((state, fanout))
    })
    .await
}
