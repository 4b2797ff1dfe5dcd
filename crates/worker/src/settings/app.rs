//! What all workers of an app share.

use std::time::Duration;

use super::config::Config;
use super::policy::Policy;
use super::recovery::RecoverySettings;

/// The settings of an app, with the rules that follow from them.
#[derive(Debug, Clone)]
pub struct AppSettings {
    /// Tells `failed` and the monitor to which deployment a worker and its tasks belong. Only a Python app states it.
    pub id: Option<String>,
    /// The settings as the user has written them.
    pub config: Config,
    pub policy: Policy,
    /// Set if its workers recover each other's tasks.
    pub recovery: Option<RecoverySettings>,
}

impl AppSettings {
    /// For an app that states no id.
    pub fn new(config: Config, recovery: RecoverySettings) -> Self {
        AppSettings { id: None, config, policy: recovery.policy, recovery: Some(recovery) }
    }
}

/// For a worker without an app. It does not let unknown tasks wait, because it has no setting to turn that off.
impl Default for AppSettings {
    fn default() -> Self {
        let policy = Policy { wait_for_unknown: Duration::ZERO, ..Policy::default() };
        AppSettings { id: None, config: Config::default(), policy, recovery: None }
    }
}
