//! Fills or drains a queue of no-op tasks with apalis. [`Args`] has the command line.
//!
//! `persist_results` stays on in the tuned settings: without it, apalis acknowledges nothing. On Redis,
//! `lock_tasks` searches the whole queue for each task, so the default speed falls as the queue grows.

use anyhow::{Result, bail};
use apalis::prelude::*;
use library::Args;

const QUEUE: &str = "library";
/// Tasks that are sent in one request.
const BULK: usize = 500;

/// A macro, because a function for both storages would need a page of trait bounds.
macro_rules! fill_or_drain {
    ($args:expr, $storage:expr) => {{
        let (args, mut storage) = ($args, $storage);
        if args.fill {
            for first in (0..args.count).step_by(BULK) {
                storage.push_bulk((first..args.count).take(BULK).collect()).await?;
            }
            return Ok(());
        }
        let worker = WorkerBuilder::new("w1").backend(storage).concurrency(args.concurrency).build(noop);
        let stop = async {
            library::all_run().await;
            Ok::<_, WorkerError>(())
        };
        worker.run_until(stop).await?;
        library::report()
    }};
}

async fn noop(_number: u64) {
    library::count();
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse()?;
    match args.url.split_once(':') {
        #[cfg(feature = "apalis-redis")]
        Some(("redis", _)) => redis(&args).await,
        #[cfg(feature = "apalis-sqlite")]
        Some(("sqlite", path)) => sqlite(&args, path).await,
        _ => bail!("this build has no storage for {}", args.url),
    }
}

#[cfg(feature = "apalis-redis")]
async fn redis(args: &Args) -> Result<()> {
    use apalis_redis::{Config, RedisStorage};

    let mut config = Config::default().queue(QUEUE);
    if let Some(ahead) = args.ahead {
        config = config.batch_size(ahead).lock_tasks(false).emit_events(false);
    }
    let connection = apalis_redis::connect(args.url.as_str()).await?;
    fill_or_drain!(args, RedisStorage::<u64>::new(connection).with_config(config))
}

#[cfg(feature = "apalis-sqlite")]
async fn sqlite(args: &Args, path: &str) -> Result<()> {
    use apalis_sqlite::{Config, SqliteConnectOptions, SqlitePoolOptions, SqliteStorage};

    let (mut config, mut pool) = (Config::default().queue(QUEUE), SqlitePoolOptions::new());
    if let Some(ahead) = args.ahead {
        config = config.batch_size(ahead).lock_tasks(false);
        // `setup` turns on WAL for the file, but a large cache for one connection only.
        pool = pool.max_connections(1);
    }
    let pool = pool.connect_with(SqliteConnectOptions::new().filename(path).create_if_missing(true)).await?;
    SqliteStorage::setup(&pool).await?;
    if args.ahead.is_some() {
        // As in celeriac: with `OFF`, a power failure can corrupt the file.
        sqlx::query("PRAGMA synchronous = NORMAL").execute(&pool).await?;
    }
    fill_or_drain!(args, SqliteStorage::<u64>::new(&pool).with_config(config))
}
