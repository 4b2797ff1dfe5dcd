//! An app that starts threads and opens sockets when it is imported.

use serde_json::json;

use super::assert_same;
use super::hosted;
use crate::project::{Program, stop};

#[test]
fn threads_and_sockets_of_the_import_do_no_harm() {
    let run = |program: Program| {
        let project = hosted("threaded", "threaded");
        // Short-lived children are forked all the time, while the threads run.
        let worker = project.worker(program, &["-c", "2", "-n", "w1@test", "--max-tasks-per-child", "10"]);
        let told = project.json(&["client.py"]);
        stop(&worker);
        told
    };
    let (celery, ours) = (run(Program::Celery), run(Program::Celeriac));
    assert_same(&celery, &ours);
    assert_eq!(ours["results"], json!((0..200).map(|n| 2 * n).collect::<Vec<_>>()), "{ours}");
}
