//! What the command line and the environment change in the settings.

use std::env;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use celeriac_worker::Autoscale;

use super::error::Error;
use super::options::{self, Given};
use super::{node, settings, values};
use crate::{App, AppBuilder, Config, GossipMode, Settings, environment};

/// The longest interval of heartbeats with which a worker counts as alive.
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_hours(24);

/// Applies the file of `--config`, the environment, and then the other options before the command.
///
/// # Errors
/// When the file cannot be loaded, or a variable has an invalid value.
pub(super) fn global(mut app: AppBuilder, options: &Given) -> Result<AppBuilder, Error> {
    let given = |option: &str| options.value::<String>(option).filter(|value| !value.is_empty());
    match given("config") {
        Some(file) if file.ends_with(".json") || file.contains('/') || Path::new(&file).is_file() => {
            app = app.config_file(file)?;
        }
        // Any other value is taken for a Python module, which is what Celery's `--config` names.
        Some(name) => eprintln!("--config {name} has no effect: there is no such file"),
        None => {}
    }
    let config = &mut app.config;
    if let Some(invalid) = environment::apply(config).into_iter().next() {
        return Err(Error::Usage(invalid));
    }
    environment::apply_urls(config);
    if let Some(url) = given("broker") {
        config.broker_url = url;
    }
    if let Some(url) = given("result-backend") {
        config.result_backend = url;
    }
    Ok(app)
}

/// Builds the app again with the environment and with `words`, the *global* options, which stand before a command.
///
/// # Errors
/// When an option or a setting is invalid.
pub fn configured(app: App, words: &[String]) -> Result<App, Error> {
    // The last argument of `options::add` chooses the global options, not those of `worker`.
    let command =
        options::add(clap::Command::new("celeriac").no_binary_name(true).args_override_self(true), true);
    let usage = |error: clap::Error| {
        Error::Usage(error.to_string().trim_start_matches("error: ").trim_end().to_owned())
    };
    let given = Given(command.try_get_matches_from(words).map_err(usage)?);
    change_directory(&given)?;
    Ok(global(AppBuilder::from(&app), &given)?.build()?)
}

pub(super) fn change_directory(options: &Given) -> Result<(), Error> {
    let Some(folder) = options.value::<PathBuf>("workdir") else { return Ok(()) };
    env::set_current_dir(&folder).map_err(|error| Error::file(&folder, error))
}

/// Applies a worker's arguments, `setting=value`, then its options.
///
/// # Errors
/// [`Error::Usage`] when an argument is no setting, or has an invalid value.
pub(super) fn worker(config: &mut Config, options: &Given, arguments: &[String]) -> Result<(), Error> {
    settings::assign_all(config, arguments)?;
    // As in Celery, zero leaves the setting unchanged.
    if let Some(concurrency) = options.value::<usize>("concurrency").filter(|concurrency| *concurrency > 0) {
        config.worker_concurrency = Some(concurrency);
    }
    if let Some(multiplier) = options.value::<u16>("prefetch-multiplier").filter(|multiplier| *multiplier > 0)
    {
        config.worker_prefetch_multiplier = Some(multiplier);
    }
    config.worker_disable_prefetch |= options.flag("disable-prefetch");
    let gossip = options.value::<String>("gossip").and_then(|mode| GossipMode::from_name(&mode));
    config.celeriac_gossip = gossip.unwrap_or(config.celeriac_gossip);
    config.worker_send_task_events |= options.flag("task-events");
    config.task_time_limit = options.value("time-limit").or(config.task_time_limit);
    config.task_soft_time_limit = options.value("soft-time-limit").or(config.task_soft_time_limit);
    Ok(())
}

/// Checks that the heartbeats are frequent enough for the leader of the cluster, which watches all workers.
///
/// # Errors
/// [`Error::Usage`] when the interval of the heartbeats is too long.
pub fn heartbeat(settings: &Settings) -> Result<(), Error> {
    let is_watched = settings.heartbeat && settings.gossip && settings.gossip_mode != GossipMode::Classic;
    if settings.heartbeat_interval > MAX_HEARTBEAT_INTERVAL && is_watched {
        let text =
            "--heartbeat-interval must be at most one day; use --without-heartbeat to turn heartbeats off";
        return Err(Error::Usage(text.to_owned()));
    }
    Ok(())
}

/// Adds the options for which there is no setting: name, queues, cluster.
///
/// # Errors
/// [`Error::Usage`] when there is no queue left to consume, or a file's name has an unknown `%` letter.
pub(super) fn node(mut settings: Settings, options: &Given) -> Result<Settings, Error> {
    settings.hostname = options.value("hostname").unwrap_or(settings.hostname);
    settings.gossip = !options.flag("without-gossip");
    settings.mingle = !options.flag("without-mingle");
    settings.heartbeat = !options.flag("without-heartbeat");
    let interval = options.value("heartbeat-interval").filter(|interval: &Duration| !interval.is_zero());
    settings.heartbeat_interval = interval.unwrap_or(settings.heartbeat_interval);
    heartbeat(&settings)?;
    let statedb = options.value::<String>("statedb");
    let statedb = statedb.map(|name| node::file_name(&name, &settings.hostname)).transpose();
    settings.statedb = statedb.map_err(Error::Usage)?.map(Into::into);
    revokes(&mut settings)?;
    // As in Celery, a maximum of zero is no autoscaling.
    let bounds = options.value::<values::Autoscale>("autoscale").filter(|bounds| bounds.max > 0);
    if let Some(values::Autoscale { max, min }) = bounds {
        settings.concurrency = min.max(1);
        settings.autoscale = Some(Autoscale { max, min, keepalive: autoscale_keepalive()? });
    }
    if let Some(values::List(queues)) = options.value("queues") {
        (settings.consume_from, settings.exclude_queues) = (queues, Vec::new());
    }
    if let Some(values::List(queues)) = options.value("exclude-queues") {
        settings.exclude_queues.extend(queues);
    }
    if settings.consumed().is_empty() {
        return Err(Error::Usage("no queue is left to consume from; check -Q and -X".to_owned()));
    }
    Ok(settings)
}

/// Reads from the environment how many revokes are remembered, and for how long.
///
/// # Errors
/// [`Error::Usage`] when a variable has an invalid value.
pub fn revokes(settings: &mut Settings) -> Result<(), Error> {
    settings.revokes_max = number("CELERY_WORKER_REVOKES_MAX")?.unwrap_or(settings.revokes_max);
    settings.revoke_expires = seconds("CELERY_WORKER_REVOKE_EXPIRES")?.unwrap_or(settings.revoke_expires);
    Ok(())
}

/// How long a pool that has grown keeps its size: `AUTOSCALE_KEEPALIVE` in the environment.
///
/// # Errors
/// [`Error::Usage`] when it has an invalid value.
pub fn autoscale_keepalive() -> Result<Duration, Error> {
    Ok(seconds("AUTOSCALE_KEEPALIVE")?.unwrap_or(Duration::from_secs(30)))
}

fn seconds(name: &str) -> Result<Option<Duration>, Error> {
    let Some(seconds) = number::<f64>(name)? else { return Ok(None) };
    let wrong = |_| Error::Usage(format!("{name}: expected a number of seconds, 0 or more, not {seconds}"));
    Duration::try_from_secs_f64(seconds).map(Some).map_err(wrong)
}

/// A number from a variable of the environment (`celery/worker/state.py`).
fn number<T: FromStr>(name: &str) -> Result<Option<T>, Error> {
    let Some(text) = environment::verbatim(name) else { return Ok(None) };
    values::number(&text)
        .map(Some)
        .map_err(|_| Error::Usage(format!("{name}: {text:?} is not a valid number")))
}

#[cfg(test)]
mod tests {
    use super::super::{args, unsupported};
    use super::*;

    /// An option that is read by another name or type than the table has panics.
    #[test]
    fn reads_every_option() {
        let words =
            ["hello", "-b", "memory://", "--result-backend", "", "worker", "-c", "3", "--gossip", "classic"];
        let words =
            words.into_iter().chain(["--time-limit", "1.5", "--autoscale", "2,4", "-Q", "a,b", "-X", "b"]);
        let parsed = args::parse(words.chain(["-E", "-n", "w1@here", "task_acks_late=1"])).unwrap();
        let args::Command::Worker(worker) = &parsed.command else { panic!("{:?}", parsed.command) };
        let mut config = global(App::builder("hello"), &parsed.global).unwrap().config;
        super::worker(&mut config, &parsed.options, &worker.settings).unwrap();
        unsupported::refuse(&parsed.options).unwrap();
        assert_eq!(unsupported::notes(&parsed.options), [""; 0]);
        let expected = Config {
            broker_url: "memory://".to_owned(),
            worker_concurrency: Some(3),
            celeriac_gossip: GossipMode::Classic,
            task_time_limit: Some(Duration::from_millis(1500)),
            worker_send_task_events: true,
            task_acks_late: true,
            ..Config::default()
        };
        assert_eq!(config, expected);
        let settings = node(config.worker_settings().unwrap(), &parsed.options).unwrap();
        assert_eq!((settings.hostname.as_str(), settings.consumed()), ("w1@here", vec!["a".to_owned()]));
        let bounds = settings.autoscale.map(|bounds| (bounds.max, bounds.min));
        assert_eq!((settings.concurrency, bounds), (2, Some((4, 2))));
    }
}
