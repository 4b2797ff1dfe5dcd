//! The settings in the variables of the environment.

use std::env;

use celeriac_worker::settings::{Config, SettingError};

/// The options of the command line that have a variable with the same prefix.
const OPTIONS: [&str; 4] = ["config", "http", "liveness_file", "liveness_timeout"];
/// `celeriac export-config` replaces the secrets in URLs by variables such as `CELERIAC_BROKER_PASSWORD`. These are the
/// beginnings of their names after the prefix.
const SECRETS: [&str; 4] = ["broker_", "result_", "control_", "limits_"];

/// Applies the variables `CELERIAC_SETTING`. Returns a line for each one whose value is invalid.
pub(crate) fn apply(config: &mut Config) -> Vec<String> {
    let mut invalid = Vec::new();
    for (name, value) in env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str().map(bare)) else { continue };
        let Some(setting) = name.strip_prefix("CELERIAC_").map(str::to_lowercase) else { continue };
        // An empty URL does not replace the program's setting, as with Celery's variables.
        if matches!(&*setting, "control_url" | "limits_url") && value.is_empty() {
            continue;
        }
        // The setting `celeriac_gossip` has the variable `CELERIAC_GOSSIP`, with the prefix only once.
        let done = match set(config, &setting, value) {
            Err(SettingError::Unknown(_)) => set(config, &format!("celeriac_{setting}"), value),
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

/// A warning for each variable that is nearly one of celeriac's, and for each secret that looks damaged.
pub(crate) fn warnings() -> impl Iterator<Item = String> {
    env::vars_os().filter_map(|(name, value)| warning(name.to_str()?, value.to_str().unwrap_or_default()))
}

fn warning(name: &str, value: &str) -> Option<String> {
    if let Some(meant) = meant_by(name) {
        return Some(format!("the variable {name} has no effect; did you mean {meant}?"));
    }
    (is_secret(name) && bare(value) != value).then(|| {
        format!(
            "the variable {name} has quotes, blanks or a line end around its value, which count as part of it"
        )
    })
}

fn is_secret(variable: &str) -> bool {
    let name = variable.strip_prefix("CELERIAC_").unwrap_or_default().to_lowercase();
    SECRETS.iter().any(|start| name.starts_with(start)) && known().all(|known| known != name)
}

/// The names of all variables, in lower case and without the prefix.
fn known() -> impl Iterator<Item = &'static str> {
    let settings = Config::DECLARED.iter();
    settings.map(|setting| setting.name.trim_start_matches("celeriac_")).chain(OPTIONS)
}

/// The known variable of which this one is a misspelling. Other programs may use the prefix too, so the two may differ
/// by only one edit, or by two in a name of over 10 characters.
fn meant_by(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("CELERIAC_")?.to_lowercase();
    let name = name.trim_start_matches("celeriac_");
    let (errors, nearest) = known().map(|known| (strsim::osa_distance(name, known), known)).min()?;
    (errors == 1 || (errors == 2 && nearest.len() > 10))
        .then(|| format!("CELERIAC_{}", nearest.to_uppercase()))
}

/// Applies Celery's variables for the broker and the result store.
pub(crate) fn apply_urls(config: &mut Config) {
    if let Some(url) = variable("CELERY_BROKER_URL") {
        config.broker_url = url;
    }
    // Django's `django-db` names no server, so it must not replace the full URL from the app's exported settings.
    let is_exported = |url: &str| url == "django-db" && config.result_backend.starts_with("django-db+");
    if let Some(url) = variable("CELERY_RESULT_BACKEND").filter(|url| !is_exported(url)) {
        config.result_backend = url;
    }
}

/// The value of a variable, unless it is empty. For `CELERIAC_*`, blanks and quotes around the value are removed.
pub fn variable(name: &str) -> Option<String> {
    let value = verbatim(name)?;
    let value = if name.starts_with("CELERIAC_") { bare(&value) } else { &value };
    (!value.is_empty()).then(|| value.to_owned())
}

/// The exact value of a variable, unless it is empty. A password may have quotes and blanks.
pub(crate) fn verbatim(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// A value without the blanks, the CR and the quotes that `docker run --env-file` and others pass on.
/// `python/celeriac/compat/own_settings.py` has the same rule.
fn bare(value: &str) -> &str {
    let value = value.trim();
    let inside =
        |quote: char| value.strip_prefix(quote)?.strip_suffix(quote).filter(|text| !text.contains(quote));
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

/// Sets one setting by its name, for a variable or an argument of the command line.
pub(crate) fn set(config: &mut Config, name: &str, value: &str) -> Result<(), SettingError> {
    // Only `Config` has this name. In Celery it is `global_keyprefix` in `result_backend_transport_options`.
    if name == "result_global_keyprefix" {
        return Err(SettingError::Unknown(name.to_owned()));
    }
    config.set(name, value)
}

#[cfg(test)]
mod tests {
    use celeriac_worker::settings::celery;

    use super::*;

    #[test]
    fn a_typing_error_has_the_nearest_name() {
        for (name, meant) in [
            ("CELERIAC_RECOVER", "CELERIAC_RECOVERY"),
            ("CELERIAC_WROKER_CONCURENCY", "CELERIAC_WORKER_CONCURRENCY"),
            ("CELERIAC_HTPP", "CELERIAC_HTTP"),
        ] {
            assert_eq!(meant_by(name).as_deref(), Some(meant));
        }
    }

    #[test]
    fn a_value_loses_only_what_surrounds_it() {
        for value in ["a b", "a b\r", " a b ", "\"a b\"", "'a b' \r\n"] {
            assert_eq!(bare(value), "a b");
        }
        for value in ["", "\"", "'a\"", "\"a\" \"b\"", "it's"] {
            assert_eq!(bare(value), value);
        }
        assert_eq!(bare("' a '"), " a ");
    }

    #[test]
    fn a_damaged_secret_is_named_but_not_shown() {
        let line = warning("CELERIAC_BROKER_PASSWORD", "s3cret\r").unwrap();
        assert!(line.contains("CELERIAC_BROKER_PASSWORD") && !line.contains("s3cret"), "{line}");
        assert_eq!(warning("CELERIAC_BROKER_PASSWORD", "s3cret"), None);
        for name in ["CELERIAC_BROKER_URL", "CELERIAC_LIMITS_URL", "CELERIAC_VERSION", "BROKER_PASSWORD"] {
            assert_eq!(warning(name, "value\r"), None, "{name}");
        }
    }

    #[test]
    fn settings_and_the_variables_of_others_pass() {
        let celerys = celery::OTHERS.iter().flat_map(|row| row.names).copied();
        let others = ["", "größe", "recovery", "version", "program", "limits_password", "beat_port", "host"];
        for name in Config::DECLARED.iter().map(|setting| setting.name).chain(celerys).chain(others) {
            assert_eq!(meant_by(&format!("CELERIAC_{}", name.to_uppercase())), None, "{name}");
        }
    }
}
