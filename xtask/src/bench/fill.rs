//! Messages as Celery 5.6 sends them.

use celeriac_testkit::{AmqpProbe, Field, TaskMessage};

/// The queue of every benchmark, and Celery's default.
pub const QUEUE: &str = "celery";

/// Puts a persistent message of a task into [`QUEUE`]. It goes off when the probe is flushed.
pub fn publish_at(probe: &mut AmqpProbe, task: &str, number: u32, eta: Option<&str>, padding: &str) {
    let (id, body) = (id(number), body(number, padding));
    let args = format!("({number},)");
    let message = TaskMessage {
        content_type: "application/json",
        headers: headers(task, &id, &args, eta),
        correlation_id: &id,
        reply_to: "b13cdb3b-37e1-3405-bf02-b312c707af08",
        body: body.as_bytes(),
    };
    probe.publish(QUEUE, &message);
}

/// The id of a message.
pub fn id(number: u32) -> String {
    format!("a807b12a-a70d-4bb3-9777-{number:012}")
}

/// The body of a message: JSON.
pub fn body(number: u32, padding: &str) -> String {
    let args = if padding.is_empty() { number.to_string() } else { format!(r#"{number}, "{padding}""#) };
    format!(r#"[[{args}], {{}}, {{"callbacks": null, "errbacks": null, "chain": null, "chord": null}}]"#)
}

fn headers<'a>(task: &'a str, id: &'a str, args: &'a str, eta: Option<&'a str>) -> Vec<(&'a str, Field<'a>)> {
    vec![
        ("lang", Field::Text("py")),
        ("task", Field::Text(task)),
        ("id", Field::Text(id)),
        ("shadow", Field::Void),
        ("eta", eta.map_or(Field::Void, Field::Text)),
        ("expires", Field::Void),
        ("group", Field::Void),
        ("group_index", Field::Void),
        ("retries", Field::Int(0)),
        ("timelimit", Field::List(vec![Field::Void, Field::Void])),
        ("root_id", Field::Text(id)),
        ("parent_id", Field::Void),
        ("argsrepr", Field::Text(args)),
        ("kwargsrepr", Field::Text("{}")),
        ("origin", Field::Text("gen19433@example")),
        ("ignore_result", Field::Bool(true)),
        ("replaced_task_nesting", Field::Int(0)),
        ("stamped_headers", Field::Void),
        ("stamps", Field::Table(Vec::new())),
    ]
}
