// The checks of one version of sqlx. They follow the guide's example, and use its imports.

use std::time::Duration;

use celeriac::testing::TestApp;
use celeriac::workflow::group;
use celeriac_testkit::{PgBouncer, Postgres};
use sqlx::{Connection, Executor, PgConnection};

const ORDERS: &str = "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY, item text)";

pub async fn check(server: &Postgres, pooler: &PgBouncer) -> anyhow::Result<()> {
    the_guide_works(server).await?;
    // Only a future that is `Send` can be spawned.
    let database = server.fresh_database();
    tokio::spawn(savepoints(pooler.url(&database))).await??;
    let ids = "SELECT string_agg(task_id, ' ' ORDER BY id) FROM \"my-tasks\".message";
    assert_eq!(server.sql(&database, ids), "first released member other-member");
    Ok(())
}

async fn the_guide_works(server: &Postgres) -> anyhow::Result<()> {
    let database = server.fresh_database();
    let url = server.url(&database);
    server.sql(&database, ORDERS);
    let pool = sqlx::PgPool::connect(&url).await?;
    let builder = || App::builder("shop").broker(&url).result_backend("memory://shop").task(send_receipt);

    let test = TestApp::new(builder())?;
    place_order(&test, &pool, "tea").await?;
    test.assert_sent(send_receipt::new(1));
    assert_eq!(server.sql(&database, "SELECT to_regnamespace('celeriac')"), "");

    let app = builder().build()?;
    let mut outside = pool.acquire().await?;
    let error = app.send_in(celeriac::sqlx!(&mut outside), send_receipt::new(1)).await.unwrap_err();
    assert!(error.to_string().contains("no open transaction"), "{error}");
    let mut tx = pool.begin().await?;
    let mut counts = Vec::new();
    for _ in 0..3 {
        app.send_in(celeriac::sqlx!(&mut tx), send_receipt::new(1)).await?;
        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM pg_prepared_statements");
        counts.push(count.fetch_one(&mut *tx).await?);
    }
    assert_eq!(counts[1], counts[2], "each send leaves a prepared statement");
    tx.rollback().await?;
    let own = app.clone();
    tokio::spawn(async move { place_order(&own, &pool, "coffee").await }).await??;
    let id = server.sql(&database, "SELECT task_id FROM celeriac.message");
    tokio::spawn(app.worker().run());
    Ok(app.result::<()>(id).get_timeout(Duration::from_secs(90)).await?)
}

/// The pooler forgets named statements, so this runs none of its own.
async fn savepoints(url: String) -> anyhow::Result<()> {
    let app = App::builder("shop").broker(format!("{url}?schema=my-tasks")).build()?;
    let call = |id: &str| send_receipt::new(1).task_id(id);
    let options = url.parse::<sqlx::postgres::PgConnectOptions>()?.extra_float_digits(None);
    let mut connection = PgConnection::connect_with(&options).await?;

    let mut tx = connection.begin().await?;
    app.send_in(celeriac::sqlx!(&mut tx), call("dropped")).await?;
    drop(tx);

    let mut tx = connection.begin().await?;
    app.send_in(celeriac::sqlx!(&mut tx), call("first")).await?;
    for id in ["undone", "released"] {
        let mut savepoint = tx.begin().await?;
        app.send_in(celeriac::sqlx!(&mut savepoint), call(id)).await?;
        if id == "undone" { savepoint.rollback().await? } else { savepoint.commit().await? }
    }
    let borrowed: &mut PgConnection = &mut tx;
    app.start_in(celeriac::sqlx!(borrowed), group([call("member"), call("other-member")])).await?;
    borrowed.execute("SELECT 1").await?;
    tx.commit().await?;
    Ok(())
}
