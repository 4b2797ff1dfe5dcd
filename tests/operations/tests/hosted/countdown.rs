//! Tasks that RabbitMQ holds until their ETA (`apps/hosted/countdown.py`).

use serde_json::json;

use super::hosted;
use crate::project::{Program, stop};

#[test]
fn tasks_of_a_quorum_queue_run_after_their_countdowns() {
    let project = hosted("", "countdown");
    let worker = project.worker(Program::Celeriac, &["-c", "2"]);
    assert_eq!(project.json(&["-m", "countdown"]), json!([0, 0, 5, 5]));
    stop(&worker);
}
