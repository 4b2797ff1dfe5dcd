//! The result store as a user of SQL sees it. `results.sql` has the functions that stand in for clients and workers.

mod expiry;
mod retrying;
mod view;

use crate::support::*;

async fn store() -> Database<'static> {
    prepare(Database::new()).await
}

async fn store_in(encoding: &str) -> Database<'static> {
    let first = Database::new();
    let name = format!("{}_{}", first.name, encoding.to_lowercase());
    first.sql(&format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'"));
    prepare(Database { name, ..first }).await
}

async fn prepare(database: Database<'_>) -> Database<'_> {
    migrate(&database.url()).await;
    database.sql(include_str!("results.sql"));
    database
}

/// Bytes as an expression that any encoding can hold.
fn bytes(bytes: impl AsRef<[u8]>) -> String {
    format!("'\\x{}'::bytea", String::from_iter(bytes.as_ref().iter().map(|byte| format!("{byte:02x}"))))
}

/// The first column of a query's rows, sorted and joined by spaces.
fn all(database: &Database<'_>, query: &str) -> String {
    database
        .sql(&format!("SELECT string_agg(one, ' ' ORDER BY one COLLATE \"C\") FROM ({query}) AS found (one)"))
}
