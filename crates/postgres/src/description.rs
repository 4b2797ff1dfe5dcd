//! What the rest of celeriac knows about PostgreSQL as a broker.

use celeriac_broker::Capabilities;
use celeriac_broker::StandardFeature::ArgumentChecks;
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters, Quirks};
use celeriac_postgres_client::BROKER_OPTIONS;

/// A worker changes the arguments of its queues, so that a deployment needs no new queue for that.
pub static DESCRIPTION: Description = Description {
    title: "PostgreSQL",
    schemes: &["postgresql", "postgres"],
    urls: &["postgresql://"],
    capabilities: Capabilities {
        priorities: true,
        durable: true,
        fanout_queues: true,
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
        holds_countdowns: true,
        flags_revoked: true,
        joins_transactions: true,
        is_polled: true,
        may_ignore_priorities: true,
        ..Quirks::NONE
    },
};

/// `broker_transport_options` that hold without a parameter. Every send is confirmed, and the retries are those of kombu's
/// publishers, which tasks still use.
const MET: [&str; 6] = [
    "confirm_publish",
    "connect_retries_timeout",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
];

fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let url = parameters.url();
    let is_in_url = |name: &str| ["?", "&"].iter().any(|mark| url.contains(&format!("{mark}{name}=")));
    if app.tls().is_true() {
        if !is_in_url("sslmode") {
            let reason = "it does not apply to PostgreSQL; put sslmode=verify-full into the URL".to_owned();
            return Err(InvalidSetting::new("broker_use_ssl", reason));
        }
        // During a move, the app's other broker needs it.
        parameters
            .unsupported
            .push("broker_use_ssl has no effect on PostgreSQL, which follows sslmode".to_owned());
    }
    parameters.keeps_own = true;
    if let Some(timeout) = app.connect_timeout()?.filter(|_| !is_in_url("connect_timeout")) {
        // libpq takes whole seconds, and at least two.
        parameters.add("connect_timeout", timeout.as_secs_f64().ceil().clamp(2.0, u16::MAX.into()));
    }
    for (name, value) in Parameters::entries(app.options()) {
        if BROKER_OPTIONS.contains(&name) {
            // As in Python, the URL comes first.
            if !is_in_url(name) {
                parameters.add_value("", name, value)?;
            }
        } else if !MET.contains(&name) {
            parameters.report(name);
        }
    }
    Ok(())
}
