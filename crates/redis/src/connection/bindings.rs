//! Lists all bindings, from kombu's set for each exchange. Fan-out exchanges have none there.

use celeriac_broker::{Binding, Error};
use redis::Cmd;

use crate::client::RedisClient;

pub(super) async fn bindings(client: &RedisClient) -> Result<Vec<Binding>, Error> {
    let odd = |_| Error::NotAccepted("unexpected reply to SCAN".to_owned());
    let prefix = client.keys.glob("_kombu.binding.");
    let mut bindings = Vec::new();
    let mut cursor = "0".to_owned();
    loop {
        let mut scan = Cmd::new();
        scan.arg("SCAN").arg(&cursor).arg("MATCH").arg(format!("{prefix}*")).arg("COUNT").arg(1000);
        let answer = client.query(&scan).await?;
        let (next, found): (String, Vec<String>) = redis::from_redis_value(answer).map_err(odd)?;
        for key in found {
            let Some(exchange) = client.keys.exchange_of(&key) else { continue };
            let members = client.query(Cmd::new().arg("SMEMBERS").arg(&key)).await?;
            let members: Vec<String> = redis::from_redis_value(members).map_err(odd)?;
            for member in members {
                // A member has three parts: the routing key, its regular expression, and the queue.
                let parts: Vec<_> = member.split(&client.keys.options.sep).collect();
                if let [routing_key, _, queue] = parts.as_slice() {
                    bindings.push(Binding::new(*queue, exchange, *routing_key));
                }
            }
        }
        if next == "0" {
            return Ok(bindings);
        }
        cursor = next;
    }
}
