//! Sends in transactions of two versions of sqlx, and of deadpool-postgres. `cargo xtask neighbours --compile` runs it, with
//! the example of the guide to Rust as `guide.rs`.

use celeriac::App;
use celeriac_testkit::{PgBouncer, Postgres};

macro_rules! with_version {
    ($module:ident, $version:ident) => {
        mod $module {
            use $version as sqlx;
            include!("guide.rs");
            include!("checks.rs");
        }
    };
}

with_version!(oldest, sqlx_oldest);
with_version!(newest, sqlx_newest);

async fn deadpool(server: &Postgres) -> anyhow::Result<()> {
    let database = server.fresh_database();
    let app = App::builder("shop").broker(server.url(&database)).build()?;
    let config = deadpool_postgres::Config { url: Some(server.url(&database)), ..Default::default() };
    let mut client = config.create_pool(None, deadpool_postgres::tokio_postgres::NoTls)?.get().await?;
    let caller = tokio::spawn(async move {
        let tx = client.transaction().await?;
        app.send_in(&*tx, celeriac::TaskCall::<()>::new("tasks.ping")).await?;
        anyhow::Ok(tx.commit().await?)
    });
    caller.await??;
    assert_eq!(server.sql(&database, "SELECT count(*) FROM celeriac.message"), "1");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let server = Postgres::start();
    let pooler = PgBouncer::start(&server);
    oldest::check(&server, &pooler).await?;
    newest::check(&server, &pooler).await?;
    deadpool(&server).await
}
