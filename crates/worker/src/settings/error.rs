//! The errors of settings.

use celeriac_broker::url::UrlError;

/// Settings that cannot work.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ConfigError {
    /// The broker's URL is invalid or not supported.
    #[error("broker {url}: {reason}")]
    Broker {
        /// The URL, without its password.
        url: String,
        /// What is wrong with it, and what is supported.
        reason: String,
    },
    /// The result store's URL is invalid or not supported.
    #[error(transparent)]
    Results(#[from] celeriac_results::Error),
    /// A setting has an invalid value.
    #[error("{setting}: {reason}")]
    Setting {
        /// The setting's name.
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
}

impl ConfigError {
    pub(crate) fn setting(setting: &'static str, reason: impl ToString) -> Self {
        ConfigError::Setting { setting, reason: reason.to_string() }
    }
}

impl From<UrlError> for ConfigError {
    fn from(error: UrlError) -> Self {
        ConfigError::Broker { url: error.url, reason: error.reason }
    }
}

/// Why a setting cannot be set from text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// There is no such setting, or only code can set it.
    #[error("unknown setting {0}")]
    Unknown(String),
    /// The text is no value of the setting.
    #[error("{name}: {reason}")]
    Value {
        /// The setting's name.
        name: String,
        /// What is wrong with the text.
        reason: String,
    },
}
