//! Passes the checkpoints of one call between the Python packages of 0.4.0 and 0.4.1, today's, and a task in Rust.

use std::future::ready;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, Task, TaskError, TaskMeta, Value};
use celeriac_protocol::codec::{Accept, Serializer, decode, encode};
use celeriac_testkit::{Python, TempDir, skip, workspace_root};

/// The first releases with checkpoints of version 1, and of version 2.
const RELEASES: [(&str, &str); 2] = [("0.4.0", "2d779294"), ("0.4.1", "42498b9b")];

/// Who runs which form of the task from the last record, and the work that it has to do.
const FLAT: &[(&str, &str, &str)] = &[
    ("0.4.0", "flat", "open 1"),
    ("Python", "flat", "2 3"),
    ("0.4.0", "flat", "4 5"),
    ("Rust", "flat", "6 7"),
    ("0.4.0", "flat", "8 9"),
    ("0.4.1", "flat", "10 11"),
    ("Python", "flat", "12 13"),
];
const NESTED: &[(&str, &str, &str)] = &[
    ("Python", "nested", "open 1.1=1"),
    ("Rust", "nested", "1.2=2 1.3=3"),
    ("Python", "nested", "1.4=4 2.1=5"),
    ("Rust", "nested", "2.2=6 2.3=7"),
    ("0.4.0", "flat", "open 1"),
];
const NESTED_WITH_RELEASE: &[(&str, &str, &str)] = &[
    ("0.4.1", "nested", "open 1.1=1"),
    ("Python", "nested", "1.2=2 1.3=3"),
    ("0.4.1", "nested", "1.4=4 2.1=5"),
    ("Rust", "nested", "2.2=6 2.3=7"),
    ("0.4.1", "nested", "2.4=8 3.1=9"),
];
const FROM_RUST: &[(&str, &str, &str)] =
    &[("Rust", "nested", "open 1.1=1"), ("Python", "nested", "1.2=2 1.3=3"), ("0.4.0", "flat", "open 1")];

pub async fn check() -> Result<()> {
    let (old, root) = (TempDir::new(), workspace_root());
    let archive = old.path().join("python.tar");
    for (release, commit) in RELEASES {
        let mut git = Command::new("git");
        git.args(["archive", &format!("--prefix={release}/"), commit, "python/celeriac", "--output"]);
        if !git.arg(&archive).current_dir(root).status().is_ok_and(|status| status.success()) {
            skip("the checkpoints of the releases need the history in git");
            return Ok(());
        }
        ensure!(Command::new("tar").arg("-xf").arg(&archive).current_dir(old.path()).status()?.success());
    }
    for runs in [FLAT, NESTED, NESTED_WITH_RELEASE, FROM_RUST] {
        let mut record = "null".to_owned();
        for &(who, form, expected) in runs {
            let (work, next) = match who {
                "Rust" => in_rust(form, &record).await?,
                "Python" => in_python(root, form, &record)?,
                release => in_python(&old.path().join(release), form, &record)?,
            };
            ensure!(work == expected, "{who} does {work:?} instead of {expected:?} after {record}");
            record = next;
        }
    }
    Ok(())
}

fn in_python(source: &Path, form: &str, record: &str) -> Result<(String, String)> {
    let mut python = Python::find().command();
    python.arg(workspace_root().join("tests/released/python/relay.py")).args([form, record]);
    let output = python.env("PYTHONPATH", source.join("python")).output()?;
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
