//! A task continues from the checkpoints of each version, in Python and in Rust.

use std::fs;
use std::future::ready;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, Task, TaskError, TaskMeta, Value};
use celeriac_protocol::codec::{Accept, Serializer, decode, encode};
use celeriac_testkit::{Python, workspace_root};

/// A form of the task, the commits that have stored it, and the work of the runs that follow. The record of the flat form
/// has version 1, and that of the nested one version 2.
const RELAYS: [(&str, [&str; 2], [&str; 2]); 2] = [
    ("flat", ["2d779294", "0fe93dcd"], ["2 3", "4 5"]),
    ("nested", ["42498b9b", "0fe93dcd"], ["1.2=2 1.3=3", "1.4=4 2.1=5"]),
];

#[tokio::test]
async fn each_language_continues_from_a_stored_record_and_from_that_of_the_other() -> Result<()> {
    for (form, commits, runs) in RELAYS {
        for commit in commits {
            let file = workspace_root().join(format!("tests/stored/checkpoints/{commit}/{form}.json"));
            let stored = fs::read_to_string(file)?;
            let (python, rust) = (in_python(form, &stored)?, in_rust(form, &stored).await?);
            assert_eq!([python.0, in_rust(form, &python.1).await?.0], runs, "{commit}");
            assert_eq!([rust.0, in_python(form, &rust.1)?.0], runs, "{commit}");
        }
    }
    Ok(())
}

/// Returns the work of one run, and the record that it leaves.
fn in_python(form: &str, record: &str) -> Result<(String, String)> {
    let mut python = Python::find().command();
    python.arg(workspace_root().join("tests/stored/python/relay.py")).args([form, record]);
    let output = python.env("PYTHONPATH", workspace_root().join("python")).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let (work, record) = str::from_utf8(&output.stdout)?.split_once('\n').context("two lines")?;
    Ok((work.to_owned(), record.to_owned()))
}

async fn in_rust(form: &'static str, record: &str) -> Result<(String, String)> {
    let leg = Arc::new(Leg { form, work: Mutex::default() });
    let app = TestApp::new(App::builder("relay").task(relay).state(leg.clone()))?;
    let mut body = encode(&Value::Null, Serializer::Json, None)?;
    body.data = record.to_owned().into();
    let stored = TaskMeta::success("id.checkpoint", decode(&body, &Accept::default())?);
    app.result_store().store(&stored, None).await?;
    app.send(relay::new().task_id("id").header("celeriac_handovers", 1)).await?;
    app.run_until_idle().await;
    let record = encode(&app.result_store().fetch(&stored.id).await?.result, Serializer::Json, None)?;
    let work = leg.work.lock().expect("no panic").join(" ");
    Ok((work, String::from_utf8(record.data.to_vec())?))
}

/// One run of the relay.
struct Leg {
    form: &'static str,
    work: Mutex<Vec<String>>,
}

impl Leg {
    async fn note(&self, text: impl ToString) -> Result<Value, TaskError> {
        let mut work = self.work.lock().expect("no panic");
        if work.len() == 2 {
            return Err(TaskError::new("InterruptedError", ""));
        }
        work.push(text.to_string());
        Ok(Value::Decimal("1.10".to_owned()))
    }
}

#[celeriac::task(name = "relay", bind, resumable)]
async fn relay(task: Task, State(leg): State<Arc<Leg>>) -> Result<(), TaskError> {
    let below =
        |end| move |after: Option<u32>| ready(Ok::<_, TaskError>((after.unwrap_or(0) + 1..end).collect()));
    task.step("open", leg.note("open")).await??;
    if leg.form == "flat" {
        let mut numbers = task.each("outer", below(100), |number| *number);
        while let Some(number) = numbers.next().await?? {
            leg.note(number).await?;
        }
    }
    let fetch = |token: Option<u32>| ready(Ok::<_, TaskError>(token.unwrap_or(1)));
    let mut pages = task.pages("outer", fetch, |page| Some(page + 1));
    let count = pages.state(0)?;
    while let Some(page) = pages.next().await?? {
        let mut numbers = pages.item().each("inner", below(5), |number| *number);
        while let Some(number) = numbers.next().await?? {
            count.update(|count| *count += 1)?;
            leg.note(format!("{page}.{number}={}", count.get())).await?;
        }
    }
    Ok(())
}
