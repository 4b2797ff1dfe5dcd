//! Loops over the queries of Django and SQLAlchemy. The Python package's tests run the same checks on SQLite.

use std::time::Duration;

use celeriac_testkit::{Postgres, Process, Python};

#[test]
fn interrupted_loops_give_the_rows_of_their_queries_on_postgres() {
    let server = Postgres::start();
    let mut command = Python::find().command();
    command.args(["-m", "unittest", "discover", "-s", "tests/queries"]);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../python"));
    let checks = Process::start(command.env("SHOP_DATABASE", server.url("postgres")).env("SHOP_SEEDS", "60"));
    assert!(checks.wait(Duration::from_secs(600)).success(), "{}", checks.stderr());
}
