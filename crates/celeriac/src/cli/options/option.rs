//! Describes an option for both command lines: a Python app's and a Rust program's. `table.rs` declares the options
//! with the builder methods at the end.

use celeriac_worker::settings::{Config, Declared};

/// What follows an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Takes {
    /// Nothing.
    Flag,
    /// Any text.
    Text,
    /// A folder.
    Folder,
    /// The name of a worker.
    NodeName,
    /// A file mode.
    Umask,
    /// A log level.
    Level,
    /// Words with commas between them.
    List,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A pool. Rust programs accept other names than Celery.
    Pool,
    /// A whole number.
    Whole,
    /// A whole number of at most 16 bits.
    Small,
    /// How many tasks run at once; `auto` in a Python app.
    Concurrency,
    /// One or two whole numbers with a comma between them.
    Autoscale,
    /// A time in seconds.
    Seconds,
    /// A time in seconds, a whole number in a Python app.
    WholeSeconds,
}

/// Which process of a Python app's worker reads an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBy {
    /// The main process, where Celery applies it, and the messenger.
    App,
    /// Only celeriac's own code in Rust. Celery does not get it.
    Worker,
}

/// What an option does in a Rust program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InRust {
    /// It works.
    Works,
    /// It is accepted and does nothing, or the worker refuses to start and says why. `--help` hides it.
    Hidden,
    /// It works, and clap defines it by itself, as it does `--help`.
    Clap,
    /// It does not exist.
    Unknown,
}

/// An option.
#[derive(Debug, Clone, Copy)]
pub struct Opt {
    /// Its long name, without the dashes.
    pub long: &'static str,
    /// Another long name.
    pub alias: Option<&'static str>,
    /// Its letter.
    pub short: Option<char>,
    /// What follows it.
    pub takes: Takes,
    /// What `--help` calls its value; empty for a flag.
    pub value: &'static str,
    /// The value without the option.
    pub default: Option<&'static str>,
    /// The setting that it changes.
    pub setting: Option<&'static str>,
    /// Who reads it, for a Python app.
    pub read_by: ReadBy,
    /// What it does in a Rust program.
    pub rust: InRust,
    help: &'static str,
    python_help: &'static str,
    rust_help: &'static str,
}

/// Options with a common heading.
#[derive(Debug)]
pub struct Group {
    /// The heading.
    pub title: &'static str,
    /// Whether they stand before the command.
    pub global: bool,
    /// For Python apps: the prefix of the environment variables that set them. `None` where there are none, or Python
    /// reads them.
    pub environment: Option<&'static str>,
    /// The options.
    pub options: &'static [Opt],
}

impl Opt {
    /// Its long names.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.long).chain(self.alias)
    }

    /// Celery's name of the parameter, which is also the end of its environment variable: `task_events`.
    pub fn key(&self) -> String {
        self.long.replace('-', "_")
    }

    /// The text of `--help` for a Python app.
    pub fn python_help(&self) -> String {
        self.text(self.python_help)
    }

    /// The text of `--help` for a Rust program.
    pub fn rust_help(&self) -> String {
        self.text(self.rust_help)
    }

    /// The declaration of its setting.
    pub(super) fn declared(&self) -> Option<&'static Declared> {
        Config::DECLARED.iter().find(|setting| Some(setting.name) == self.setting)
    }

    /// Joins the text of `--help`: the summary of the setting, `help`, and the `addition` for Python or for Rust.
    fn text(&self, addition: &str) -> String {
        let setting = self.declared();
        let setting = setting.map(|setting| setting.summary()).unwrap_or_default();
        let parts = [&*setting, self.help, addition];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    }
}

/// A flag that works on both command lines.
pub(super) const fn option(long: &'static str) -> Opt {
    Opt {
        long,
        alias: None,
        short: None,
        takes: Takes::Flag,
        value: "",
        default: None,
        setting: None,
        read_by: ReadBy::App,
        rust: InRust::Works,
        help: "",
        python_help: "",
        rust_help: "",
    }
}

impl Opt {
    pub(super) const fn alias(self, alias: &'static str) -> Self {
        Opt { alias: Some(alias), ..self }
    }

    pub(super) const fn short(self, letter: char) -> Self {
        Opt { short: Some(letter), ..self }
    }

    pub(super) const fn takes(self, takes: Takes, value: &'static str) -> Self {
        Opt { takes, value, ..self }
    }

    pub(super) const fn default(self, value: &'static str) -> Self {
        Opt { default: Some(value), ..self }
    }

    /// Names the setting that it changes. The setting's documentation, up to the first semicolon, starts its help.
    pub(super) const fn setting(self, name: &'static str) -> Self {
        Opt { setting: Some(name), ..self }
    }

    pub(super) const fn help(self, help: &'static str) -> Self {
        Opt { help, ..self }
    }

    /// Adds help that only a Python app shows.
    pub(super) const fn in_python(self, python_help: &'static str) -> Self {
        Opt { python_help, ..self }
    }

    /// Adds help that only a Rust program shows.
    pub(super) const fn in_rust(self, rust_help: &'static str) -> Self {
        Opt { rust_help, ..self }
    }

    pub(super) const fn hidden(self) -> Self {
        Opt { rust: InRust::Hidden, ..self }
    }

    pub(super) const fn added_by_clap(self) -> Self {
        Opt { rust: InRust::Clap, ..self }
    }

    pub(super) const fn python_only(self) -> Self {
        Opt { rust: InRust::Unknown, ..self }
    }

    pub(super) const fn read_by_worker(self) -> Self {
        Opt { read_by: ReadBy::Worker, ..self }
    }
}
