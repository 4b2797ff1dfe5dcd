//! The switch of a cure that has two forms.

use celeriac_protocol::Value;

use super::text;
use super::value::{AppConf, SettingValue};

/// The form of a cure that an app asks for.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CureMode {
    /// False.
    Off,
    /// The form that an app gets without asking, unless its delivery is `celery`.
    Default,
    /// True, which accepts further trade-offs.
    Strong,
}

impl CureMode {
    /// How [`CureMode::Default`] is written.
    pub const DEFAULT: &str = "default";

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case(Self::DEFAULT) {
            return Ok(CureMode::Default);
        }
        text::flag(text).map(Self::of_flag).map_err(|_| format!("expected {}, not {text:?}", Self::VALUES))
    }

    pub(super) fn in_app(conf: &impl AppConf, name: &str) -> Self {
        match conf.text(name).as_deref() {
            Some(Self::DEFAULT) => CureMode::Default,
            _ => Self::of_flag(conf.flag(name)),
        }
    }

    fn of_flag(is_on: bool) -> Self {
        if is_on { CureMode::Strong } else { CureMode::Off }
    }
}

impl SettingValue for CureMode {
    const VALUES: &'static str = "true, false or default";

    fn from_text(text: &str) -> Option<Result<Self, String>> {
        Some(Self::parse(text))
    }

    fn from_app<A: AppConf>(conf: &A, name: &str) -> Result<Option<Self>, A::Error> {
        Ok(Some(Self::in_app(conf, name)))
    }

    fn shown(&self) -> Value {
        match self {
            CureMode::Off => false.into(),
            CureMode::Default => Self::DEFAULT.into(),
            CureMode::Strong => true.into(),
        }
    }
}
