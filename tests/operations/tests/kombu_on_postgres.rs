//! kombu's transport for PostgreSQL, with clients, Celery's worker and ours. The checks are in `python/tests/postgres`.

use std::time::Duration;

use celeriac_testkit::{PgBouncer, Postgres, Process, Python, cargo_bin};

fn passes(file: &str) {
    passes_on(&Postgres::start(), file, &[]);
}

fn passes_on(server: &Postgres, file: &str, variables: &[(&str, String)]) {
    let pooler = PgBouncer::start(server);
    let mut command = Python::find().command();
    command.envs(variables.iter().cloned());
    command.args(["-X", "faulthandler", "-m", "unittest", "discover", "-s", "tests/postgres", "-p", file]);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../python"));
    command.envs([("POSTGRES_URL", server.url("postgres")), ("POOLER_URL", pooler.url("postgres"))]);
    let checks = Process::start(command.env("CELERIAC", cargo_bin("celeriac")));
    assert!(checks.wait(Duration::from_secs(600)).success(), "{}", checks.stderr());
}

#[test]
fn leases_silences_and_flower() {
    passes("test_timeouts.py");
}

#[test]
fn killed_callers_leave_one_task_for_each_committed_row() {
    passes("test_kills.py");
}

#[test]
fn workers_and_tests_of_a_django_project_get_its_transactions() {
    passes("test_projects.py");
}

#[test]
fn both_workers_and_django_s_tests_store_results() {
    passes("test_results_workers.py");
}

#[test]
fn results_work_with_psycopg2() {
    passes_on(&Postgres::start(), "test_results.py", &[("DRIVER", "psycopg2".to_owned())]);
}

/// `cargo xtask test --versions --long` runs these with the oldest and the newest packages too.
mod versions {
    use super::*;

    #[test]
    fn tasks_commit_with_their_callers() {
        let server = Postgres::start();
        let standby = server.standby();
        passes_on(&server, "test_transactions.py", &[("STANDBY_URL", standby.url("postgres"))]);
    }

    #[test]
    fn django_and_the_guides_send_in_transactions() {
        passes("test_django.py");
    }

    #[test]
    fn results_are_stored_and_awaited() {
        passes("test_results.py");
    }

    #[test]
    fn workflows_are_sent_in_batches() {
        passes("test_batches.py");
    }

    #[test]
    fn clients_work_with_psycopg2() {
        passes_on(&Postgres::start(), "test_[cf]*s.py", &[("DRIVER", "psycopg2".to_owned())]);
    }

    #[test]
    fn clients_send_and_consume() {
        passes("test_clients.py");
    }

    #[test]
    fn clients_outlast_faults() {
        passes("test_faults.py");
    }
}

mod ci {
    use super::passes;

    #[test]
    fn both_workers_serve_python_clients() {
        passes("test_workers.py");
    }
}
