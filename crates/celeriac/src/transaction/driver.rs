//! The transactions of database drivers.

use std::error::Error;

use async_trait::async_trait;
use celeriac_broker::transaction::{CallerTransaction, DriverError};
use tokio_postgres::types::Type;

/// An open transaction of PostgreSQL, for [`App::send_in`](crate::App::send_in).
///
/// `&tokio_postgres::Transaction` implements it, and [`sqlx!`](crate::sqlx!) adapts a transaction of sqlx. Any other
/// driver needs a few lines:
///
/// ```
/// use std::error::Error;
///
/// /// A client that has run `BEGIN`.
/// struct Begun<'a>(&'a tokio_postgres::Client);
///
/// impl celeriac::Transaction for Begun<'_> {
///     async fn query(&mut self, sql: &str, text: &str, bytes: &[u8]) -> Result<String, Box<dyn Error + Send + Sync>> {
///         Ok(self.0.query_one(sql, &[&text, &bytes]).await?.try_get("answer")?)
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transaction that celeriac can send in",
    note = "pass `celeriac::sqlx!(&mut tx)` for sqlx, `&tx` for tokio-postgres, or `&*tx` for deadpool-postgres"
)]
pub trait Transaction: Send {
    /// Runs a statement whose `$1` is a `text` and whose `$2` is a `bytea`. It has one row with the `text` column `answer`,
    /// which this returns. Behind PgBouncer, the statement should have no name.
    ///
    /// # Errors
    /// That of the driver, which the caller gets as [`TransactionError::Statement`](crate::TransactionError::Statement).
    fn query(
        &mut self,
        sql: &str,
        text: &str,
        bytes: &[u8],
    ) -> impl Future<Output = Result<String, Box<dyn Error + Send + Sync>>> + Send;
}

impl Transaction for &tokio_postgres::Transaction<'_> {
    async fn query(&mut self, sql: &str, text: &str, bytes: &[u8]) -> Result<String, DriverError> {
        let row = self.client().query_typed_one(sql, &[(&text, Type::TEXT), (&bytes, Type::BYTEA)]).await?;
        Ok(row.try_get(0)?)
    }
}

/// Adapts a transaction of sqlx for [`App::send_in`](crate::App::send_in): `app.send_in(celeriac::sqlx!(&mut tx), call)`.
///
/// It takes a `&mut sqlx::Transaction`, or a `&mut PgConnection` that is in one. A pool does not compile, and a connection
/// outside a transaction gets an error.
///
/// It expands to calls of whatever `sqlx` names in your module, so your program chooses the version, from 0.8 on. Its
/// statements have no names, which suits PgBouncer. Before 0.8.6, sqlx names them all, so they go into its cache there.
#[macro_export]
macro_rules! sqlx {
    ($transaction:expr $(,)?) => {{
        struct SqlxTransaction<'a>(&'a mut sqlx::PgConnection);

        impl $crate::Transaction for SqlxTransaction<'_> {
            async fn query(
                &mut self,
                sql: &str,
                text: &str,
                bytes: &[u8],
            ) -> ::std::result::Result<
                ::std::string::String,
                ::std::boxed::Box<dyn ::std::error::Error + ::std::marker::Send + ::std::marker::Sync>,
            > {
                // A version that names a statement which is not persistent never closes it.
                static NAMES_ALL: ::std::sync::OnceLock<bool> = ::std::sync::OnceLock::new();
                if NAMES_ALL.get().is_none() {
                    let is_named = sqlx::query_scalar::<sqlx::Postgres, bool>(
                        "SELECT EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE statement = current_query())",
                    );
                    let _ = NAMES_ALL.set(is_named.persistent(false).fetch_one(&mut *self.0).await?);
                }
                let is_cached = NAMES_ALL.get() == ::std::option::Option::Some(&true);
                // `QueryBuilder` is the only API for SQL that is not `'static` which is the same in all versions of
                // sqlx.
                let mut builder = sqlx::QueryBuilder::<sqlx::Postgres>::new(sql);
                let query = builder.build_query_scalar().bind(text).bind(bytes).persistent(is_cached);
                ::std::result::Result::Ok(query.fetch_one(&mut *self.0).await?)
            }
        }

        SqlxTransaction($transaction)
    }};
}

/// A transaction as the broker takes it.
pub(crate) struct Joined<T>(pub T);

#[async_trait]
impl<T: Transaction> CallerTransaction for Joined<T> {
    async fn query(&mut self, sql: &str, text: &str, bytes: &[u8]) -> Result<String, DriverError> {
        self.0.query(sql, text, bytes).await
    }
}
