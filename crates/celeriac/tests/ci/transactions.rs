//! Tasks that commit with a transaction of tokio-postgres. `cargo xtask neighbours --compile` tests sqlx.

mod kills;
mod refusals;
mod routes;
mod sending;
mod support;
