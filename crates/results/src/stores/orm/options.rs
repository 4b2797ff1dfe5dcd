//! Reads the URL of a store.

use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_postgres_client::Address;

use super::tables::{Layout, Name};

/// The URL parameters that the store accepts beside libpq's.
const OWN: [&str; 3] = ["query_timeout", "pool_size", "cleanup"];
/// Further parameters, for Celery's tables only. They stand for `database_table_names` and `database_table_schemas`.
const TABLES: [&str; 4] = ["task_table", "task_schema", "group_table", "group_schema"];

/// All that a URL says.
pub(crate) struct Options {
    pub(super) address: Address,
    pub(super) layout: Layout,
    pub(super) query_timeout: Duration,
    pub(super) pool_size: usize,
    /// Whether the store deletes expired results. It is off by default, because an app may keep old results on purpose,
    /// by not running `celery.backend_cleanup`.
    pub(super) cleanup: bool,
}

impl Options {
    /// The error says what is wrong with the URL.
    pub(super) fn read(url: &BrokerUrl) -> Result<Self, String> {
        let is_django = url.scheme.starts_with("django-db");
        let further: Vec<_> = OWN.into_iter().chain(TABLES.into_iter().filter(|_| !is_django)).collect();
        let address = Address::read(url, &further)?;
        let name =
            |schema, table, default| Name::new(address.text(schema), address.text(table).unwrap_or(default));
        let layout = if is_django {
            Layout::Django
        } else {
            let tasks = name("task_schema", "task_table", "celery_taskmeta");
            Layout::Celery { tasks, groups: name("group_schema", "group_table", "celery_tasksetmeta") }
        };
        Ok(Options {
            layout,
            query_timeout: Duration::from_secs(address.number("query_timeout", 30)?.into()),
            pool_size: address.number("pool_size", 4)?.into(),
            cleanup: match address.text("cleanup") {
                None | Some("false") => false,
                Some("true") => true,
                Some(other) => return Err(format!("cleanup must be true or false, not {other:?}")),
            },
            address,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(parameter: &str) -> Result<Options, String> {
        Options::read(
            &BrokerUrl::parse(&format!("django-db+postgresql://localhost/shop?{parameter}")).unwrap(),
        )
    }

    #[test]
    fn invalid_parameters_are_named() {
        assert!(!read("").unwrap().cleanup);
        for parameter in ["pool_size=0", "cleanup=1", "task_table=results"] {
            let error = read(parameter).err().unwrap();
            assert!(error.contains(parameter.split('=').next().unwrap()), "{parameter}: {error}");
        }
    }
}
