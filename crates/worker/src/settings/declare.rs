//! The macro that turns a list of declarations into everything that is derived from it.

/// Who acts on a setting of a Python app. In a Rust program, that is always celeriac.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HonouredBy {
    /// The worker, which reads it from `app.conf`.
    Celeriac,
    /// The worker, which reads it from `app.conf`, and the app's own Celery.
    Both,
    /// The worker, after Celery has combined `app.conf` with the worker's options.
    Options,
    /// The app's own Celery, in the processes that run its tasks.
    App,
    /// Clients: whatever sends tasks. It has no meaning for a worker.
    Clients,
    /// Nobody: it has no effect.
    Nobody,
}

impl HonouredBy {
    /// Whether the worker reads the setting from `app.conf`.
    pub const fn reads_app_conf(self) -> bool {
        matches!(self, HonouredBy::Celeriac | HonouredBy::Both)
    }
}

/// What the documentation says about a setting.
#[derive(Debug, Clone, Copy)]
pub struct Declared {
    pub name: &'static str,
    pub doc: &'static [&'static str],
    /// What values it takes, in words.
    pub values: &'static str,
    /// Who honours it in a Python app.
    pub by: HonouredBy,
    /// A remark about Python apps, or nothing.
    pub note: &'static str,
    /// Whether Rust programs lack it.
    pub is_python_only: bool,
}

impl Declared {
    /// The documentation in one line.
    pub fn text(&self) -> String {
        self.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
    }

    /// The documentation without its special values, which follow a semicolon: an option does not have them.
    pub fn summary(&self) -> String {
        let text = self.text();
        let summary = text.split(';').next().unwrap_or_default();
        format!("{}.", summary.trim_end_matches('.'))
    }
}

/// Declares settings. Each declaration reads
///
/// ```text
/// /// What the setting does, and its unit.
/// name: Type = default => field, HonouredBy "remark" only Python;
/// ```
///
/// `=> field` names the field of [`Settings`](super::Settings) that takes the value as it is, and is left out where the
/// worker does not use the setting or `resolve.rs` converts it. The remark is optional too. `only Python` marks a
/// setting that Rust programs lack.
macro_rules! settings {
    (
        $(#[$attribute:meta])+
        pub struct $Config:ident {
            $(
                $(#[doc = $doc:literal])+
                $name:ident: $type:ty = $default:expr $(=> $field:ident)?, $by:ident $($note:literal)? $(only $only:ident)?;
            )+
        }
    ) => {
        $(#[$attribute])+
        #[derive(Debug, Clone, PartialEq)]
        pub struct $Config {
            $(
                $(#[doc = $doc])+
                #[doc = ""]
                $(#[doc = concat!("Only ", stringify!($only), " apps have it.")])?
                #[doc = concat!("Default: `", stringify!($default), "`.")]
                pub $name: $type,
            )+
        }

        impl Default for $Config {
            fn default() -> Self {
                $Config { $($name: $default,)+ }
            }
        }

        impl $Config {
            /// The declarations, for the documentation.
            #[doc(hidden)]
            pub const DECLARED: &'static [Declared] = &[$(Declared {
                name: stringify!($name),
                doc: &[$($doc),+],
                values: <$type as SettingValue>::VALUES,
                by: HonouredBy::$by,
                note: concat!($($note)?),
                is_python_only: !stringify!($($only)?).is_empty(),
            }),+];

            /// Every setting with its value as `inspect conf` shows it, without passwords.
            #[doc(hidden)]
            pub fn table(&self) -> Vec<(&'static str, Value)> {
                vec![$((stringify!($name), self.$name.shown())),+]
            }

            /// Sets a setting of a Rust program from text: an argument `name=value`, or a variable of the environment.
            #[doc(hidden)]
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), SettingError> {
                let invalid = |reason| SettingError::Value { name: name.to_owned(), reason };
                if let Some((_, reason)) = REMOVED.iter().find(|(removed, _)| *removed == name) {
                    return Err(invalid((*reason).to_owned()));
                }
                let read = match name {
                    $(stringify!($name) if stringify!($($only)?).is_empty() => {
                        SettingValue::from_text(text).map(|read| read.map(|value| self.$name = value))
                    })+
                    _ => None,
                };
                let read = read.ok_or_else(|| SettingError::Unknown(name.to_owned()))?;
                read.map_err(invalid)
            }

            /// The settings that celeriac honours in a Python app, from its `app.conf`; the others have their defaults.
            #[doc(hidden)]
            pub fn from_app<A: AppConf>(conf: &A) -> Result<Self, A::Error> {
                let mut config = $Config::default();
                $(
                    if HonouredBy::$by.reads_app_conf()
                        && conf.has(stringify!($name))
                        && let Some(value) = SettingValue::from_app(conf, stringify!($name))?
                    {
                        config.$name = value;
                    }
                )+
                Ok(config)
            }

            /// Copies the values that the worker takes as they are (`=> field`).
            pub(crate) fn copy_to(&self, settings: &mut Settings) {
                $($(settings.$field = Clone::clone(&self.$name);)?)+
            }
        }
    };
}

pub(super) use settings;
