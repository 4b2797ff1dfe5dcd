use std::sync::Arc;

use celeriac_broker::Transport;
use celeriac_broker::conformance::Fixture;
use celeriac_postgres::PostgresTransport;
use celeriac_testkit::{PgBouncer, postgres};

struct Database {
    url: String,
    _pooler: Option<PgBouncer>,
}

impl Database {
    fn direct() -> Self {
        Database { url: postgres().url(&postgres().fresh_database()), _pooler: None }
    }

    /// Nothing listens there, and the server's settings are the least suitable.
    fn pooled() -> Self {
        let (name, pooler) = (postgres().fresh_database(), PgBouncer::start(postgres()));
        for setting in [
            "default_transaction_isolation = serializable",
            "synchronous_commit = off",
            "search_path = ''",
            "standard_conforming_strings = off",
            "timezone = 'Asia/Kathmandu'",
            "datestyle = 'German'",
            "intervalstyle = sql_standard",
        ] {
            postgres().sql(&name, &format!("ALTER DATABASE {name} SET {setting}"));
        }
        Database { url: format!("{}?schema=Other-1", pooler.url(&name)), _pooler: Some(pooler) }
    }

    /// The role owns nothing, and has only what `celeriac postgres migrate --sql` grants.
    fn restricted() -> Self {
        let (name, port) = (postgres().fresh_database(), postgres().port());
        let url = format!("postgresql://{name}:secret@127.0.0.1:{port}/{name}");
        postgres().sql(&name, &format!("CREATE ROLE {name} LOGIN PASSWORD 'secret'"));
        postgres().sql(&name, "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC");
        postgres().script(&name, &celeriac_postgres::admin::script(&url.parse().unwrap(), None).unwrap());
        Database { url, _pooler: None }
    }
}

impl Fixture for Database {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.url.parse::<PostgresTransport>().unwrap())
    }
}

mod direct {
    use super::*;

    celeriac_broker::conformance_suite!(Database::direct());
}

mod long {
    use super::*;

    mod pooled {
        use super::*;

        celeriac_broker::conformance_suite!(Database::pooled());
    }

    mod restricted {
        use super::*;

        celeriac_broker::conformance_suite!(Database::restricted());
    }
}
