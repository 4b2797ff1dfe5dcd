//! The settings that `AppBuilder::postgres` makes, and what takes precedence over them.

use celeriac::{App, AppBuilder};

const URL: &str = "postgresql://shop@127.0.0.1:1/shop";
const OTHER: &str = "postgresql://shop@127.0.0.1:1/other";

#[celeriac::task(concurrency_limit = 1)]
async fn waits() {}

#[celeriac::task]
fn blocks() {}

fn builder() -> AppBuilder {
    App::builder("shop").without_environment().task(waits)
}

/// Those of the broker, the results and the limits, without their parameters.
fn databases(app: &App) -> [String; 3] {
    let limits = app.limit_store().unwrap().display_url().to_owned();
    let urls = [app.transport().display_url(), app.result_store().display_url(), limits];
    urls.map(|url| url.rsplit('/').next().unwrap().to_owned())
}

#[tokio::test]
async fn one_call_sets_up_a_service() {
    let app = builder().postgres(URL).build().unwrap();
    assert_eq!(databases(&app), ["shop"; 3]);
    assert!(app.config().task_acks_late && app.config().celeriac_keep_revokes == Some(true));
    assert!(app.settings().concurrency >= 32);
    assert_eq!(app.postgres_schemas().unwrap().len(), 1);
    assert_eq!(builder().postgres(URL).task(blocks).build().unwrap().config().worker_concurrency, None);
    let error = builder().postgres("redis://:s3cret@127.0.0.1:1").build().unwrap_err().to_string();
    assert!(error.contains("postgresql://") && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn other_settings_win_in_any_order() {
    let state = |builder: AppBuilder| {
        builder.result_backend(OTHER).broker("redis://127.0.0.1:1/3").config(|config| {
            (config.worker_concurrency, config.celeriac_keep_revokes) = (Some(3), Some(false));
        })
    };
    for builder in [state(builder()).postgres(URL), state(builder().postgres(URL))] {
        let app = builder.build().unwrap();
        assert_eq!(databases(&app), ["3", "other", "shop"]);
        assert_eq!((app.settings().concurrency, app.config().celeriac_keep_revokes), (3, Some(false)));
    }
}

/// The command line copies the app like this.
#[tokio::test]
async fn results_and_limits_follow_the_broker_to_another_database() {
    let app = builder().postgres(URL).build().unwrap();
    let moved = AppBuilder::from(&app).broker(OTHER);
    assert_eq!(databases(&moved.clone().build().unwrap()), ["other"; 3]);
    assert_eq!(databases(&moved.result_backend(URL).build().unwrap()), ["other", "shop", "other"]);
}
