//! A lock as redis-py makes it: a key with a random token, which expires. Dropping a [`RedisLock`] does not release it.

use std::time::Duration;

use celeriac_broker::Error;
use redis::Value;
use uuid::Uuid;

use crate::client::RedisClient;

pub(super) struct RedisLock<'a> {
    client: &'a RedisClient,
    /// Its key, as the scripts take it.
    keys: Vec<String>,
    token: String,
}

impl<'a> RedisLock<'a> {
    /// `None` when somebody else holds it.
    pub(super) async fn acquire(
        client: &'a RedisClient,
        key: String,
        expires: Duration,
    ) -> Result<Option<Self>, Error> {
        let token = Uuid::new_v4().simple().to_string();
        let millis = expires.as_millis().max(1).to_string();
        let mut keys = vec![key];
        // A script may write even when Redis is full, a plain SET may not.
        let lock = client.call_with(&client.scripts.lock, &mut keys, |call| call.arg(&token).arg(&millis));
        Ok((lock.await? == Value::Int(1)).then_some(RedisLock { client, keys, token }))
    }

    pub(super) async fn release(mut self) -> Result<(), Error> {
        let client = self.client;
        client.call_with(&client.scripts.unlock, &mut self.keys, |call| call.arg(&self.token)).await.map(drop)
    }
}
