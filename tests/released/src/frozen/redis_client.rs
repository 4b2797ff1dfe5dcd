//! The exhaustive types of `celeriac-redis-client`.

use celeriac_redis_client::Dialect;

enums! {
    Dialect { Kombu, Celery }
}
