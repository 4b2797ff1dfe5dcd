//! What the command line and the environment change in the settings.

use std::env;
use std::str::FromStr;
use std::time::Duration;

use celeriac_worker::Autoscale;
use celeriac_worker::settings::SettingError;

use super::error::Error;
use super::options::{self, Given};
use super::{node, settings, values};
use crate::{App, Config, ExtraConfig, GossipMode, Settings};

/// The longest interval of heartbeats with which a worker counts as alive.
const SLOWEST: Duration = Duration::from_secs(86_400);

/// Applies the environment, then the options before the command.
///
/// # Errors
/// [`Error::Usage`] when a variable has an invalid value.
pub(super) fn global(config: &mut Config, extra: &mut ExtraConfig, options: &Given) -> Result<(), Error> {
    for (name, value) in env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else { continue };
        let Some(setting) = name.strip_prefix("CELERIAC_").map(str::to_lowercase) else { continue };
        // An empty URL leaves the program's, as with the variables of Celery below.
        if setting == "control_url" && value.is_empty() {
            continue;
        }
        // The names of celeriac's own settings have the same prefix.
        let done = match settings::set(config, extra, &setting, value) {
            Err(SettingError::Unknown(_)) => {
                settings::set(config, extra, &format!("celeriac_{setting}"), value)
            }
            done => done,
        };
        match done {
            // Other programs may use the prefix too.
            Ok(()) | Err(SettingError::Unknown(_)) => {}
            Err(error) => return Err(Error::Usage(format!("{name}: {error}"))),
        }
    }
    let given = |option: &str, variable: &str| {
        options.value::<String>(option).or_else(|| env::var(variable).ok()).filter(|url| !url.is_empty())
    };
    if let Some(url) = given("broker", "CELERY_BROKER_URL") {
        config.broker_url = url;
    }
    if let Some(url) = given("result-backend", "CELERY_RESULT_BACKEND") {
        config.result_backend = url;
    }
    Ok(())
}

/// The app as the environment and the options before a command change it.
///
/// # Errors
/// When an option or a setting is invalid.
pub fn configured(app: App, words: &[String]) -> Result<App, Error> {
    let command =
        options::add(clap::Command::new("celeriac").no_binary_name(true).args_override_self(true), true);
    let usage = |error: clap::Error| {
        Error::Usage(error.to_string().trim_start_matches("error: ").trim_end().to_owned())
    };
    let given = Given(command.try_get_matches_from(words).map_err(usage)?);
    if let Some(folder) = given.value::<std::path::PathBuf>("workdir") {
        env::set_current_dir(&folder).map_err(|error| Error::file(&folder, error))?;
    }
    let (mut config, mut extra) = (app.config().clone(), app.extra_config().clone());
    global(&mut config, &mut extra, &given)?;
    Ok(app.with_all_config(config, extra)?)
}

/// `celeriac_control_url` from the environment.
pub fn control_url() -> Option<String> {
    env::var("CELERIAC_CONTROL_URL").ok().filter(|url| !url.is_empty())
}

/// Applies a worker's arguments, `setting=value`, then its options.
///
/// # Errors
/// [`Error::Usage`] when an argument is no setting, or has an invalid value.
pub(super) fn worker(
    config: &mut Config,
    extra: &mut ExtraConfig,
    options: &Given,
    arguments: &[String],
) -> Result<(), Error> {
    settings::assign_all(config, extra, arguments)?;
    // As in Celery, zero leaves the setting.
    if let Some(concurrency) = options.value::<usize>("concurrency").filter(|concurrency| *concurrency > 0) {
        config.worker_concurrency = Some(concurrency);
    }
    if let Some(multiplier) = options.value::<u16>("prefetch-multiplier").filter(|multiplier| *multiplier > 0)
    {
        config.worker_prefetch_multiplier = multiplier;
    }
    config.worker_disable_prefetch |= options.flag("disable-prefetch");
    let gossip = options.value::<String>("gossip").and_then(|mode| GossipMode::from_name(&mode));
    config.celeriac_gossip = gossip.unwrap_or(config.celeriac_gossip);
    config.worker_send_task_events |= options.flag("task-events");
    config.task_time_limit = options.value("time-limit").or(config.task_time_limit);
    config.task_soft_time_limit = options.value("soft-time-limit").or(config.task_soft_time_limit);
    Ok(())
}

/// Checks that the heartbeats are frequent enough for the workers that listen for all.
///
/// # Errors
/// [`Error::Usage`] when the interval of the heartbeats is too long.
pub fn heartbeat(settings: &Settings) -> Result<(), Error> {
    let is_watched = settings.heartbeat && settings.gossip && settings.gossip_mode != GossipMode::Classic;
    if settings.heartbeat_interval > SLOWEST && is_watched {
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
        settings.consume_from = queues;
    }
    if let Some(values::List(queues)) = options.value("exclude-queues") {
        settings.exclude_queues = queues;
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

/// A time from a variable of the environment.
fn seconds(name: &str) -> Result<Option<Duration>, Error> {
    let seconds: Option<f64> = number(name)?;
    let time = seconds.map(|seconds| {
        let wrong =
            |_| Error::Usage(format!("{name}: expected a number of seconds, 0 or more, not {seconds}"));
        Duration::try_from_secs_f64(seconds).map_err(wrong)
    });
    time.transpose()
}

/// A number from a variable of the environment (`celery/worker/state.py`).
fn number<T: FromStr>(name: &str) -> Result<Option<T>, Error> {
    let text = env::var(name).ok().filter(|text| !text.is_empty());
    let read = |text: String| {
        values::number(&text).map_err(|_| Error::Usage(format!("{name}: {text:?} is not a valid number")))
    };
    text.map(read).transpose()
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
        let (mut config, mut extra) = (Config::default(), ExtraConfig::default());
        global(&mut config, &mut extra, &parsed.global).unwrap();
        super::worker(&mut config, &mut extra, &parsed.options, &worker.settings).unwrap();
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
