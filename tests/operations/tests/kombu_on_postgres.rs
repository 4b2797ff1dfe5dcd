//! kombu's transport for PostgreSQL, with clients, Celery's worker and ours. The checks are in `python/tests/postgres`.

use std::time::Duration;

use celeriac_testkit::{PgBouncer, Postgres, Process, Python, cargo_bin};

fn passes(file: &str) {
    let server = Postgres::start();
    let pooler = PgBouncer::start(&server);
    let mut command = Python::find().command();
    command.args(["-X", "faulthandler", "-m", "unittest", "discover", "-s", "tests/postgres", "-p", file]);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../python"));
    command.envs([("POSTGRES_URL", server.url("postgres")), ("POOLER_URL", pooler.url("postgres"))]);
    let checks = Process::start(command.env("CELERIAC", cargo_bin("celeriac")));
    assert!(checks.wait(Duration::from_secs(600)).success(), "{}", checks.stderr());
}

#[test]
fn leases_silences_and_flower() {
    passes("test_patience.py");
}

mod ci {
    use super::passes;

    #[test]
    fn clients_send_and_consume() {
        passes("test_clients.py");
    }

    #[test]
    fn clients_outlast_faults() {
        passes("test_faults.py");
    }

    #[test]
    fn both_workers_serve_python_clients() {
        passes("test_workers.py");
    }
}
