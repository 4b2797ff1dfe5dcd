//! A program installs and checks its own schema.

use std::process::ExitCode;

use celeriac::postgres::{Schema, SchemaState};
use celeriac::{App, cli};

use super::support::Database;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_migrates_and_checks_the_database_of_its_option() {
    let database = Database::new();
    let app = App::builder("shop").postgres("postgresql://nobody@127.0.0.1:1/shop").build().unwrap();
    let url = database.url();
    let run = |command| cli::run(app.clone(), ["shop", "-b", &url, "postgres", command]);
    assert_eq!(run("check"), ExitCode::FAILURE);
    assert_eq!(database.sql("SELECT to_regnamespace('celeriac')"), "");
    assert_eq!([run("migrate"), run("check")], [ExitCode::SUCCESS; 2]);
    assert!(!Schema::new(&url).unwrap().migrate().await.unwrap().has_changed);
}

#[tokio::test]
async fn the_script_installs_all_that_a_role_needs() {
    let database = Database::new();
    let role = format!("{}_app", database.name);
    database.sql(&format!("CREATE ROLE {role}"));
    let schema = Schema::new(&format!("{}?options=-c%20role%3D{role}", database.url())).unwrap();
    assert!(schema.migrate().await.is_err() && schema.script(None).is_err());
    database.server.script(&database.name, &schema.script(Some(&role)).unwrap());
    assert!(matches!(schema.check().await, Ok(SchemaState::Ready(_))));
    database.sql(&format!("REVOKE INSERT ON celeriac.result FROM {role}"));
    assert!(matches!(schema.check().await, Ok(SchemaState::Forbidden(_))));
}
