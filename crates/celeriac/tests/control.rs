//! Remote control: `Control`, `Inspect`, `BroadcastOptions`, `Reply`, `ControlError`.

use std::time::Duration;

use anyhow::{Result, bail};
use celeriac::control::{AddConsumer, BroadcastOptions, Control, Inspect, Reply};
use celeriac::{App, Map, Value};

use crate::running::{DEADLINE, Running, in_memory};
use crate::tasks::add;

const NODE: &str = "w1@test";

#[tokio::test]
async fn a_worker_answers_each_command_and_each_question() -> Result<()> {
    let app = in_memory("control").config(|config| config.worker_pool_restarts = true).build()?;
    let worker = Running::start(&app, NODE).await?;
    // Its queues can be changed once it consumes them.
    app.send(add::new(1, 2)).await?.get_timeout(DEADLINE).await?;
    let options = BroadcastOptions {
        destination: vec![NODE.to_owned()],
        pattern: None,
        reply: true,
        timeout: DEADLINE,
        limit: None,
    };
    tell(&app.control().options(options)).await?;
    ask(&app.control().destination([NODE]).timeout(DEADLINE).inspect()).await?;
    broadcast(&app).await?;
    assert_eq!(app.control().purge().await?, 0);
    app.control().destination([NODE]).shutdown().await?;
    worker.ended().await?;
    app.close().await;
    Ok(())
}

/// Every command that changes something is answered.
async fn tell(control: &Control) -> Result<()> {
    let stamps = Map::from_iter([("customer", Value::from("7"))]);
    let (soft, hard) = (Some(Duration::from_secs(1)), Some(Duration::from_secs(2)));
    let consumer = AddConsumer {
        exchange: Some("extra".to_owned()),
        exchange_type: Some("direct".to_owned()),
        routing_key: Some("extra".to_owned()),
        options: Map::new(),
    };
    let replies = [
        ("revoke", control.revoke(["id-1"]).await?),
        ("terminate", control.terminate(["id-2"], "SIGTERM").await?),
        ("revoke_by_stamped_headers", control.revoke_by_stamped_headers(stamps, None).await?),
        ("rate_limit", control.rate_limit("tasks.add", "100/s").await?),
        ("time_limit", control.time_limit("tasks.add", soft, hard).await?),
        ("add_consumer", control.add_consumer("extra", consumer).await?),
        ("cancel_consumer", control.cancel_consumer("extra").await?),
        ("pool_grow", control.pool_grow(1).await?),
        ("pool_shrink", control.pool_shrink(1).await?),
        ("pool_restart", control.pool_restart(None, false).await?),
        ("autoscale", control.autoscale(4, 1).await?),
        ("enable_events", control.enable_events().await?),
        ("disable_events", control.disable_events().await?),
        ("heartbeat", control.heartbeat().await?),
        ("ping", control.ping().await?),
    ];
    for (command, replies) in replies {
        let [Reply { node, value }] = replies.as_slice() else { bail!("{command}: {replies:?}") };
        let is_refused = value.as_map().is_some_and(|value| value.get("error").is_some());
        // The worker was started without `--autoscale`.
        assert_eq!((node.as_str(), is_refused), (NODE, command == "autoscale"), "{command}: {value:?}");
    }
    Ok(())
}

/// Every question is answered.
async fn ask(inspect: &Inspect) -> Result<()> {
    let answers = [
        ("ping", inspect.ping().await?),
        ("stats", inspect.stats().await?),
        ("active", inspect.active().await?),
        ("reserved", inspect.reserved().await?),
        ("scheduled", inspect.scheduled().await?),
        ("registered", inspect.registered(["rate_limit"]).await?),
        ("active_queues", inspect.active_queues().await?),
        ("revoked", inspect.revoked().await?),
        ("conf", inspect.conf(true).await?),
        ("report", inspect.report().await?),
        ("clock", inspect.clock().await?),
        ("cluster", inspect.cluster().await?),
        ("query_task", inspect.query_task(["id-1"]).await?),
        ("memsample", inspect.memsample().await?),
        ("memdump", inspect.memdump(1).await?),
        ("objgraph", inspect.objgraph("Request", 1, 1).await?),
        ("hello", inspect.hello("w2@test", None).await?),
        ("ping by name", inspect.request("ping", Map::new(), |_| {}).await?),
    ];
    for (question, answers) in answers {
        assert!(answers.get(NODE).is_some(), "{question}: {answers:?}");
    }
    Ok(())
}

async fn broadcast(app: &App) -> Result<()> {
    let control = app.control().pattern("w*@test", "glob").reply().timeout(DEADLINE).limit(1);
    let mut heard = Vec::new();
    let replies = control.broadcast_with("ping", Map::new(), |reply| heard.push(reply.clone())).await?;
    assert_eq!((replies.len(), &heard), (1, &replies));
    assert_eq!(control.broadcast("ping", Map::new()).await?, replies);
    Ok(())
}
