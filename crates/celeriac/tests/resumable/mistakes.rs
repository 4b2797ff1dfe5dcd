//! What is refused, and what is warned of.

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, Task, TaskError};

use super::{Notes, ok, warnings_until_idle};

async fn three(after: Option<u32>) -> Result<Vec<u32>, TaskError> {
    Ok((after.unwrap_or(0) + 1..=3).collect())
}

/// Its first run ends in a retry inside the second shop. `how` names what it does wrong.
#[celeriac::task(bind, resumable, default_retry_delay = 0)]
async fn nested(task: Task, how: String) -> Result<u32, TaskError> {
    let later = if task.retries() > 0 { &*how } else { "" };
    match later {
        "returns" => return Ok(0),
        "adds a step" => task.step("new", ok(())).await??,
        "becomes pages" => drop(task.pages("shops", three, |_| None).next().await?),
        "loses its state" => drop(task.each("shops", three, |id| *id).next().await?),
        _ => {}
    }
    let all: &[u32] = match later {
        "loses a shop" => &[10, 30],
        "gains a shop" => &[10, 15, 20, 30],
        _ => &[10, 20, 30],
    };
    let fetch = |after| ok(all.iter().copied().filter(|id| Some(*id) > after).collect());
    let mut shops = task.each("shops", fetch, |id: &u32| *id);
    let count = shops.state(0)?;
    while let Some(shop) = shops.next().await?? {
        if later == "skips the orders" {
            continue;
        }
        if how == "counts in a step" {
            shops.item().step("count", async { count.update(|count| *count += 1) }).await??;
        }
        let mut orders = shops.item().each("orders", three, |id| *id);
        match &*how {
            "interleaves" => drop(task.each("other", three, |id| *id).next().await?),
            "interleaves inside" => drop(shops.item().each("other", three, |id| *id).next().await?),
            "has no item" => orders.item().step("early", ok(())).await??,
            _ => {}
        }
        // It ignores that it has to stop.
        while let Ok(Ok(Some(order))) = orders.next().await {
            count.update(|count| *count += 1)?;
            if (shop, order, task.retries()) == (20, 2, 0) {
                return Err(task.retry());
            }
        }
    }
    match &*how {
        "counts afterwards" => count.update(|count| *count += 1)?,
        "repeats a token" => {
            let mut pages = task.pages("pages", three, |_| Some(1));
            while pages.next().await??.is_some() {}
        }
        _ => {}
    }
    Ok(count.get())
}

#[tokio::test(start_paused = true)]
async fn nested_loops_never_miss_work_silently() {
    for (how, expected, warning) in [
        ("", Ok(9), ""),
        ("returns", Ok(0), "has not reached 'shops'"),
        ("adds a step", Ok(9), "runs 'new' before 'shops'"),
        ("skips the orders", Ok(3), "has not reached 'orders'"),
        ("loses a shop", Ok(6), "with the begun item 20"),
        ("gains a shop", Ok(12), "with the begun item 20"),
        ("becomes pages", Err("its kind of source"), ""),
        ("loses its state", Err("whether it has a state"), ""),
        ("interleaves", Err("nor run beside it"), ""),
        ("interleaves inside", Err("nor run beside it"), ""),
        ("has no item", Err("no current item"), ""),
        ("counts in a step", Err("a step cannot change"), ""),
        ("counts afterwards", Err("only within its items"), ""),
        ("repeats a token", Err("the token 1 comes twice"), ""),
    ] {
        for create in [TestApp::new, TestApp::interrupting] {
            let builder =
                App::builder("test").task(nested).config(|config| config.worker_send_task_events = true);
            let app = create(builder).unwrap();
            let result = app.send(nested::new(how.to_owned())).await.unwrap();
            let warnings = warnings_until_idle(&app).await;
            assert!(
                warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
                "{how}: {warnings}"
            );
            match (result.get().await, expected) {
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{how}: {error}"),
                (count, expected) => assert_eq!(count.ok(), expected.ok(), "{how}"),
            }
        }
    }
}

#[celeriac::task(bind, resumable, autoretry, default_retry_delay = 0, max_retries = 1)]
async fn unordered(task: Task, State(notes): State<Notes>, compares: bool) -> Result<(), TaskError> {
    let all = [2, 6, 4, 1, 5];
    let fetch = |after: Option<u32>| {
        let start = all.iter().position(|id| !compares && Some(*id) == after).map_or(0, |index| index + 1);
        ok(all[start..].iter().copied().filter(|id| !compares || Some(*id) > after).take(3).collect())
    };
    let mut ids = task.each("ids", fetch, |id: &u32| *id);
    while let Some(id) = ids.next().await?? {
        notes.add(id).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn keys_in_no_order_fail_only_if_they_come_again() {
    for (compares, work) in [(false, "2 6 4 1 5"), (true, "2 6 4 2 6 4")] {
        let notes = Notes::default();
        let app = TestApp::new(App::builder("test").task(unordered).state(notes.clone())).unwrap();
        let result = app.send(unordered::new(compares)).await.unwrap();
        app.run_until_idle().await;
        let is_refused = result.get().await.is_err_and(|error| error.to_string().contains("6 comes twice"));
        assert_eq!((&*notes.all(), is_refused), (work, compares));
    }
}
