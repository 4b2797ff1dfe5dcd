//! Calls: `TaskCall`, `Call`, `CallOptions`, `Expires`, `Signature`.

use std::time::Duration;

use anyhow::{Context, Result};
use celeriac::{Call, CallOptions, Expires, Map, Signature, TaskCall, Value};

use crate::tasks::add;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn each_method_of_a_call_sets_its_option() -> Result<()> {
    let time = chrono::DateTime::from_timestamp(4_102_444_800, 0).context("a time")?;
    let named = Map::from_iter([("source", Value::from("test"))]);
    let call = TaskCall::<i64>::new("tasks.add")
        .arg(&1)
        .args(vec![2.into()])
        .kwarg("z", &3)
        .kwargs(named.clone())
        .countdown(SECOND)
        .eta(time)
        .expires(SECOND)
        .expires_at(time)
        .queue("slow")
        .exchange("tasks")
        .routing_key("slow.add")
        .priority(3)
        .header("source", "test")
        .headers(Map::new())
        .time_limit(SECOND * 3)
        .soft_time_limit(SECOND * 2)
        .ignore_result(true)
        .serializer("msgpack")
        .compression("zstd")
        .task_id("call-1")
        .shadow("tasks.sum")
        .link(add::new(1, 2))
        .link_error(add::new(3, 4))
        .into_call()?;
    let options = CallOptions {
        task_id: Some("call-1".to_owned()),
        countdown: Some(SECOND),
        eta: Some(time),
        expires: Some(Expires::At(time)),
        queue: Some("slow".to_owned()),
        exchange: Some("tasks".to_owned()),
        routing_key: Some("slow.add".to_owned()),
        priority: Some(3),
        headers: named,
        time_limit: Some(SECOND * 3),
        soft_time_limit: Some(SECOND * 2),
        ignore_result: Some(true),
        serializer: Some("msgpack".to_owned()),
        compression: Some("zstd".to_owned()),
        shadow: Some("tasks.sum".to_owned()),
        ..CallOptions::default()
    };
    assert_eq!(call.options, options);
    assert_eq!((call.task.as_str(), call.args.as_slice()), ("tasks.add", &[1.into(), 2.into()][..]));
    assert_eq!(call.kwargs.get("z"), Some(&Value::Int(3)));
    assert_eq!((call.embed.callbacks.len(), call.embed.errbacks.len()), (1, 1));
    Ok(())
}

#[test]
fn a_call_becomes_a_signature_and_a_call_again() -> Result<()> {
    let signature = add::new(1, 2).queue("slow").immutable().into_signature()?;
    let expected = Signature {
        kwargs: Map::new(),
        options: Map::from_iter([("queue", Value::from("slow"))]),
        subtask_type: None,
        immutable: true,
        other: Map::new(),
        ..Signature::new("tasks.add", vec![1.into(), 2.into()])
    };
    assert_eq!(signature, expected);
    assert_eq!((expected.task.as_str(), expected.args.len()), ("tasks.add", 2));
    assert_eq!(Signature::from_value(signature.clone().into_value())?, signature);
    let call = Call::from_signature(signature, Some(7.into()));
    assert_eq!(call.args, Call::new("tasks.add", vec![1.into(), 2.into()]).args);
    Ok(())
}
