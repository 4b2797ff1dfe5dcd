//! The settings in the variables of the environment.

use std::env;

use celeriac_worker::settings::{Config, ExtraConfig, SettingError};

/// Applies the variables `CELERIAC_SETTING`. Returns a line for each one whose value is invalid.
pub(crate) fn apply(config: &mut Config, extra: &mut ExtraConfig) -> Vec<String> {
    let mut invalid = Vec::new();
    for (name, value) in env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else { continue };
        let Some(setting) = name.strip_prefix("CELERIAC_").map(str::to_lowercase) else { continue };
        // An empty URL leaves the program's, as with the variables of Celery.
        if matches!(&*setting, "control_url" | "limits_url") && value.is_empty() {
            continue;
        }
        // The names of celeriac's own settings have the same prefix.
        let done = match set(config, extra, &setting, value) {
            Err(SettingError::Unknown(_)) => set(config, extra, &format!("celeriac_{setting}"), value),
            done => done,
        };
        match done {
            // Other programs may use the prefix too.
            Ok(()) | Err(SettingError::Unknown(_)) => {}
            Err(error) => invalid.push(format!("{name}: {error}")),
        }
    }
    invalid
}

/// Applies Celery's variables for the broker and the result store.
pub(crate) fn apply_urls(config: &mut Config) {
    if let Some(url) = variable("CELERY_BROKER_URL") {
        config.broker_url = url;
    }
    // `django-db` names no server. An exported app's URL does.
    let is_exported = |url: &str| url == "django-db" && config.result_backend.starts_with("django-db+");
    if let Some(url) = variable("CELERY_RESULT_BACKEND").filter(|url| !is_exported(url)) {
        config.result_backend = url;
    }
}

/// The value of a variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Sets one setting by its name.
pub(crate) fn set(
    config: &mut Config,
    extra: &mut ExtraConfig,
    name: &str,
    value: &str,
) -> Result<(), SettingError> {
    // Celery has no setting of this name, only `global_keyprefix` in `result_backend_transport_options`.
    if name == "result_global_keyprefix" {
        return Err(SettingError::Unknown(name.to_owned()));
    }
    match config.set(name, value) {
        Err(SettingError::Unknown(_)) => extra.set(name, value),
        done => done,
    }
}
