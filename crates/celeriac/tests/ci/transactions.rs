//! Tasks that commit with a transaction of tokio-postgres. `cargo xtask neighbours --compile` tests sqlx.

mod cancelling;
mod kills;
mod refusals;
mod retrying;
mod routes;
mod schema;
mod sending;
mod support;
mod test_app;
