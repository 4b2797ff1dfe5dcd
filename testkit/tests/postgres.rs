//! The faults of PostgreSQL do what they say.

use std::thread;

use celeriac_testkit::Postgres;

#[test]
fn a_standby_takes_over_with_what_it_has_got() {
    let first = Postgres::start_with(&["--work_mem=5MB"]);
    let second = first.synchronous_standby();
    first.sql("postgres", "CREATE TABLE kept AS SELECT 1 AS number");
    first.freeze();
    second.promote();
    assert_eq!(second.sql("postgres", "SELECT number, current_setting('work_mem') FROM kept"), "1|5MB");

    let third = second.standby();
    second.sql("postgres", "INSERT INTO kept VALUES (2)");
    third.catch_up_with(&second);
    third.fall_behind();
    second.sql("postgres", "INSERT INTO kept VALUES (4)");
    second.set_read_only(true);
    third.promote();
    assert_eq!(third.sql("postgres", "SELECT sum(number) FROM kept"), "3");
    assert_eq!(second.sql("postgres", "SHOW transaction_read_only"), "on");
    second.set_read_only(false);
}

#[test]
fn a_server_goes_on_after_a_freeze_and_a_stop() {
    let server = Postgres::start();
    server.freeze();
    thread::scope(|scope| {
        scope.spawn(|| server.sql("postgres", "CREATE TABLE kept AS SELECT 1"));
        server.thaw();
    });
    server.stop();
    assert!(server.log().contains("database system is shut down"));
    server.restart();
    assert_eq!(server.sql("postgres", "TABLE kept"), "1");
}
