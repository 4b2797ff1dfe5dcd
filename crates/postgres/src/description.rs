//! What the rest of celeriac knows about PostgreSQL as a broker.

use celeriac_broker::Capabilities;
use celeriac_broker::StandardFeature::ArgumentChecks;
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters, Quirks};
use celeriac_postgres_client::BROKER_OPTIONS;

/// The broker's description. It lacks `ArgumentChecks`: declaring a queue with other arguments is not refused. A
/// worker's declaration changes them instead, so that a deploy needs no new queue.
pub static DESCRIPTION: Description = Description {
    title: "PostgreSQL",
    schemes: &["postgresql", "postgres"],
    urls: &["postgresql://"],
    capabilities: Capabilities {
        priorities: true,
        durable: true,
        fanout_queues: true,
        // An acknowledged delivery can go on counting against the prefetch limit.
        kept_places: true,
        ledgers: true,
        ..Capabilities::NONE
    },
    lacks: &[ArgumentChecks],
    read_settings,
    check: Check::Postgres,
    quirks: Quirks {
        suits_disabled_prefetch: true,
        celery_has_event_loop: true,
        celery_confirms_sends: true,
        // Tasks wait for their ETA in the database, which also stores revokes and flags revoked tasks on delivery.
        holds_countdowns: true,
        flags_revoked: true,
        joins_transactions: true,
        is_polled: true,
        // Only the worker can tell that a priority has no effect.
        may_ignore_priorities: true,
        ..Quirks::NONE
    },
};

/// The `broker_transport_options` that need neither a parameter nor a warning. Every send is confirmed anyway, and the
/// retry options configure kombu's publishers, which tasks still use.
const MET: [&str; 6] = [
    "confirm_publish",
    "connect_retries_timeout",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
];

/// Turns the app's settings into parameters of the URL, and reports the options that have no effect.
fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let url = parameters.url();
    let is_in_url = |name: &str| ["?", "&"].iter().any(|mark| url.contains(&format!("{mark}{name}=")));
    if app.tls().is_true() {
        if !is_in_url("sslmode") {
            let reason = "it does not apply to PostgreSQL; put sslmode=verify-full into the URL".to_owned();
            return Err(InvalidSetting::new("broker_use_ssl", reason));
        }
        // It is only a warning, since an app that is moving from another broker still needs the setting for that one.
        parameters
            .unsupported
            .push("broker_use_ssl has no effect on PostgreSQL, which follows sslmode".to_owned());
    }
    // The URL keeps its own parameters beside those that are added here.
    parameters.keeps_own = true;
    if let Some(timeout) = app.connect_timeout()?.filter(|_| !is_in_url("connect_timeout")) {
        // libpq takes whole seconds, and at least two.
        parameters.add("connect_timeout", timeout.as_secs_f64().ceil().clamp(2.0, u16::MAX.into()));
    }
    for (name, value) in Parameters::entries(app.options()) {
        if BROKER_OPTIONS.contains(&name) {
            // As in the Python transport, a parameter in the URL overrides the option.
            if !is_in_url(name) {
                parameters.add_value(/* prefix */ "", name, value)?;
            }
        } else if !MET.contains(&name) {
            parameters.report(name);
        }
    }
    Ok(())
}
