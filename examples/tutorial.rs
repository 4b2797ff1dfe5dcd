//! The service of `docs/guides/tutorial-rust.md`. `python3 -m xtask.docs --write` copies it from there.

use std::time::Duration;

use anyhow::{Result, ensure};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router, extract};
use celeriac::extract::State;
use celeriac::workflow::chord;
use celeriac::{App, AppBuilder, AsyncResult, ResultError, Shutdown, TaskStatus};
use sqlx::PgPool;
use tokio::signal::unix::{SignalKind, signal};

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS texts (name text PRIMARY KEY, body text NOT NULL);
    CREATE TABLE IF NOT EXISTS reports (title text PRIMARY KEY, task text NOT NULL)";

#[celeriac::task(autoretry_for = (sqlx::Error,), retry_backoff = 2, retry_jitter = false, max_retries = 10)]
async fn count(State(pool): State<PgPool>, name: String) -> Result<usize> {
    let body: String =
        sqlx::query_scalar("SELECT body FROM texts WHERE name = $1").bind(&name).fetch_one(&pool).await?;
    ensure!(!body.is_empty(), "{name} is empty");
    Ok(body.split_whitespace().count())
}

#[celeriac::task]
async fn total(counts: Vec<usize>) -> usize {
    counts.iter().sum()
}

async fn set_up(pool: &PgPool) -> Result<AppBuilder> {
    sqlx::raw_sql(TABLES).execute(pool).await?;
    let builder = App::builder("wordcount").postgres(std::env::var("DATABASE_URL")?);
    Ok(builder.state(pool.clone()).task(count).task(total))
}

async fn start(app: &App, pool: &PgPool, title: &str, names: &[String]) -> Result<AsyncResult<usize>> {
    let mut tx = pool.begin().await?;
    let workflow = chord(names.iter().cloned().map(count::new), total::s());
    let report = app.start_in(celeriac::sqlx!(&mut tx), workflow).await?;
    let insert = sqlx::query("INSERT INTO reports VALUES ($1, $2)");
    insert.bind(title).bind(report.id()).execute(&mut *tx).await?;
    tx.commit().await?;
    Ok(report)
}

type Shared = extract::State<(App, PgPool)>;
type Reply = (StatusCode, String);

async fn create(shared: Shared, title: extract::Path<String>, names: Json<Vec<String>>) -> Reply {
    let (app, pool) = &*shared;
    match start(app, pool, &title, &names).await {
        Ok(report) => (StatusCode::ACCEPTED, format!("{}\n", report.id())),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

async fn show(extract::State((app, _)): Shared, extract::Path(id): extract::Path<String>) -> Reply {
    let result = app.result::<usize>(id);
    if result.status().await == Ok(TaskStatus::Unknown) {
        return (StatusCode::NOT_FOUND, "no such task\n".to_owned());
    }
    match result.get_timeout(Duration::from_secs(10)).await {
        Ok(words) => (StatusCode::OK, format!("{words} words\n")),
        Err(ResultError::Timeout) => (StatusCode::ACCEPTED, "not ready\n".to_owned()),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt::init();
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let app = set_up(&pool).await?.config(|config| config.worker_send_task_events = true).build()?;
    let worker = app.worker();

    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
    };

    let routes = Router::new().route("/reports/{title}", post(create)).route("/tasks/{id}", get(show));
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let shutdown = worker.shutdown_handle().reached(Shutdown::Warm);
    let server = axum::serve(listener, routes.with_state((app, pool))).with_graceful_shutdown(shutdown);

    let (worked, served) = tokio::join!(worker.run_until(stop), server);
    worked?;
    served?;
    tracing::info!("stopped");
    Ok(())
}

#[cfg(test)]
mod tests {
    use celeriac::testing::TestApp;

    use super::*;

    #[sqlx::test]
    async fn a_report_waits_for_a_late_text(pool: PgPool) -> Result<()> {
        let app = TestApp::new(set_up(&pool).await?)?;
        let report = start(&app, &pool, "first", &["late".to_owned()]).await?;
        app.advance(Duration::from_secs(62)).await;
        assert_eq!(app.sent().last().map(|call| call.retries), Some(6));

        sqlx::query("INSERT INTO texts VALUES ('late', 'here at last')").execute(&pool).await?;
        app.advance(Duration::from_secs(64)).await;
        assert_eq!(report.get().await?, 3);
        Ok(())
    }

    #[sqlx::test]
    async fn a_duplicate_title_sends_nothing(pool: PgPool) -> Result<()> {
        let app = TestApp::new(set_up(&pool).await?)?;
        start(&app, &pool, "first", &["a".to_owned()]).await?;
        assert!(start(&app, &pool, "first", &["b".to_owned()]).await.is_err());
        assert_eq!(app.sent(), [app.assert_sent(count::new("a".to_owned()))]);
        Ok(())
    }
}
