//! Reads the requests of remote control.

use celeriac_protocol::Message;
use celeriac_protocol::codec::Foreign;
use celeriac_protocol::control::Request;

use crate::broker::topology::decode;
use crate::shared::Consumer;

/// Whether a request is for all workers.
pub(super) fn is_broadcast(request: &Request) -> bool {
    request.destination.is_none() && request.pattern.is_none()
}

/// Also returns whether the program's codec was needed.
pub(super) async fn read_request(consumer: &Consumer, message: &Message) -> Result<(Request, bool), String> {
    let accept = consumer.settings.accept.with_foreign(Foreign::Keep);
    let (body, foreign) = decode(consumer.codec.as_deref(), message, &accept).await?;
    let request = Request::read(body).map_err(|error| error.to_string())?;
    Ok((request, foreign))
}
