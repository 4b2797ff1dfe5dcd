//! `TestApp` records what is sent, and runs days of countdowns and retries in no time.
//!
//! `cargo run --example testing`

use std::time::Duration;

use celeriac::testing::TestApp;
use celeriac::{App, SendError, Task, TaskError};
use tokio::time::Instant;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[celeriac::task]
async fn remind(task: Task, name: String) -> Result<String, TaskError> {
    if task.retries() == 0 { Err(task.retry_in(DAY)) } else { Ok(name) }
}

/// The code under test.
async fn sign_up(app: &App, name: &str) -> Result<(), SendError> {
    app.send(remind::new(name.to_owned()).countdown(3 * DAY)).await?;
    Ok(())
}

// In a test: #[tokio::test(start_paused = true)]. Both need tokio's feature `test-util`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let app = TestApp::new(App::builder("testing").task(remind))?;
    let start = Instant::now();

    sign_up(&app, "Ada").await?;
    let sent = app.assert_sent(remind::new("Ada".to_owned()));
    assert_eq!(sent.countdown, Some(3 * DAY));

    app.run_until_idle().await;
    let name = app.result::<String>(sent.id).get().await?;
    let days = start.elapsed().as_secs() / DAY.as_secs();
    println!("reminded {name} after {days} days and {} attempts", app.sent().len());
    Ok(())
}
