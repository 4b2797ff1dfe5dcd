//! The command line of `monitor`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use clap::{ArgAction, CommandFactory, FromArgMatches, Parser};
use ipnet::IpNet;

use crate::error::Error;
use crate::text::duration;

const PORT: u16 = 5555;
pub(crate) const DEFAULT_DB: &str = "celeriac-monitor.db";
/// Flower's options that protect it. Without them the monitor would be more open than its operator thinks.
const PROTECTING: [&str; 4] = ["auth", "certfile", "keyfile", "unix-socket"];
/// Flower's other options that have no effect here.
#[rustfmt::skip]
const WITHOUT_EFFECT: [&str; 18] = [
    "auth-provider", "auto-refresh", "broker-api", "ca-certs", "conf", "cookie-secret", "debug", "format-task",
    "inspect-timeout", "logging", "loglevel", "max-workers", "natural-time", "persistent", "state-save-interval",
    "tasks-columns", "task-runtime-metric-buckets", "xheaders",
];

/// Show the cluster in a browser, and retry failed tasks.
#[derive(Debug, Clone, Parser)]
#[command(name = "monitor", args_override_self = true)]
pub struct Options {
    /// The port; 0 picks a free one.
    #[arg(long, env = "FLOWER_PORT", default_value_t = PORT, value_parser = port)]
    pub(crate) port: u16,
    /// The address to listen on. Any address other than loopback needs --basic-auth or --auth-header.
    #[arg(long, env = "FLOWER_ADDRESS", default_value = "127.0.0.1")]
    pub(crate) address: String,
    /// The path under which a proxy serves the monitor.
    #[arg(long, env = "FLOWER_URL_PREFIX", value_name = "PATH", value_parser = prefix)]
    url_prefix: Option<String>,
    /// Comma-separated logins.
    #[arg(long, env = "FLOWER_BASIC_AUTH", hide_env_values = true, value_name = "USER:PASSWORD")]
    basic_auth: Option<String>,
    /// Need no token on loopback.
    #[arg(long, env = "FLOWER_UNAUTHENTICATED_API", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "true", default_value = "false", value_parser = BoolishValueParser::new())]
    pub(crate) unauthenticated_api: bool,
    /// The header in which a proxy names the authenticated user.
    #[arg(long, env = "FLOWER_AUTH_HEADER", value_name = "NAME")]
    pub(crate) auth_header: Option<axum::http::HeaderName>,
    /// The addresses or networks whose --auth-header is trusted.
    #[arg(long, env = "FLOWER_TRUSTED_PROXIES", value_name = "NETWORKS")]
    #[arg(action = ArgAction::Set, value_delimiter = ',', default_value = "127.0.0.1,::1", value_parser = network)]
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// The host names under which the monitor is reached, besides localhost and IP addresses.
    #[arg(
        long,
        env = "FLOWER_ALLOWED_HOSTS",
        value_name = "NAMES",
        action = ArgAction::Set, value_delimiter = ','
    )]
    pub(crate) allowed_hosts: Vec<String>,
    /// Refuse all actions.
    #[arg(long, env = "FLOWER_READ_ONLY", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "true", default_value = "false", value_parser = BoolishValueParser::new())]
    pub(crate) read_only: bool,
    /// Further queues of the app, whose tasks and workers the actions may change.
    #[arg(long, env = "FLOWER_OWN_QUEUES", value_name = "NAMES", action = ArgAction::Set, value_delimiter = ',')]
    pub(crate) own_queues: Vec<String>,
    /// Serve /metrics without a login, as Flower does.
    #[arg(long, env = "FLOWER_PUBLIC_METRICS", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "true", default_value = "false", value_parser = BoolishValueParser::new())]
    pub(crate) public_metrics: bool,
    /// Switch on the task events of each worker that joins, as Flower does.
    #[arg(long, env = "FLOWER_ENABLE_EVENTS", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "true", default_value = "false", value_parser = BoolishValueParser::new())]
    pub(crate) enable_events: bool,
    /// The SQLite file of the history.
    #[arg(long, env = "FLOWER_DB", value_name = "FILE", default_value = DEFAULT_DB)]
    pub(crate) db: PathBuf,
    /// The maximum number of tasks in the history.
    #[arg(long, env = "FLOWER_MAX_TASKS", value_name = "COUNT", default_value_t = 1_000_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_tasks: u32,
    /// How long a task stays in the history, such as 12h.
    #[arg(long, env = "FLOWER_MAX_AGE", value_name = "TIME", default_value = "7d", value_parser = duration)]
    pub(crate) max_age: Duration,
    /// The maximum size of the history, in MiB.
    #[arg(long, env = "FLOWER_MAX_DB_SIZE", value_name = "MIB", default_value_t = 1024)]
    #[arg(value_parser = clap::value_parser!(u32).range(2..))]
    pub(crate) max_db_size: u32,
    /// How long a worker that is gone stays in the list and in the metrics.
    #[arg(long, env = "FLOWER_PURGE_OFFLINE_WORKERS", value_name = "TIME")]
    #[arg(default_value = "10m", value_parser = duration)]
    pub(crate) purge_offline_workers: Duration,
    /// Those of Flower's options that were given and have no effect.
    #[arg(skip)]
    ignored: Vec<String>,
}

impl Options {
    /// Reads the environment, and then the words after `monitor`.
    ///
    /// # Errors
    /// When they are wrong, or ask for help.
    pub fn read(words: &[String]) -> Result<Self, clap::Error> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Options::read_with(variables, words)
    }

    /// As in Flower, the case of a variable's name does not matter after `FLOWER_`, and `_` stands for `-`.
    fn read_with(
        variables: impl Iterator<Item = (String, String)>,
        words: &[String],
    ) -> Result<Self, clap::Error> {
        let mut command = Options::command().no_binary_name(true).bin_name("celeriac monitor");
        // The variables become options below, so clap needs their names only to show them in the help.
        if !words.iter().any(|word| word == "--help" || word == "-h") {
            command = command.mut_args(|argument| argument.env(None));
        }
        let normal = |name: &str| name.to_lowercase().replace('_', "-");
        let is_known = |name: &str| {
            let own = command.get_arguments().filter_map(clap::Arg::get_long);
            own.chain(PROTECTING).chain(WITHOUT_EFFECT).any(|known| known == name)
        };
        let variables = variables.filter_map(|(name, value)| {
            let name = normal(name.strip_prefix("FLOWER_")?);
            (is_known(&name) && !value.is_empty()).then(|| format!("--{name}={value}"))
        });
        let (mut line, mut ignored) = (Vec::new(), Vec::new());
        for word in variables.chain(words.iter().cloned()) {
            let (option, value) = word.split_at(word.find('=').unwrap_or(word.len()));
            let refusal = |text: String| Err(clap::Error::raw(ErrorKind::UnknownArgument, text + "\n"));
            match option.strip_prefix("--").map(normal) {
                Some(name) if PROTECTING.contains(&&*name) => {
                    return refusal(format!(
                        "Flower's {name} is not supported. Let a proxy provide TLS and OAuth, and use --auth-header."
                    ));
                }
                Some(name) if name == "broker" => {
                    return refusal(
                        "the broker option goes before the command: celeriac -b URL monitor".into(),
                    );
                }
                Some(name) if WITHOUT_EFFECT.contains(&&*name) => ignored.push(name),
                Some(name) => line.push(format!("--{name}{value}")),
                None => line.push(word),
            }
        }
        Ok(Options { ignored, ..Options::from_arg_matches(&command.try_get_matches_from(line)?)? })
    }

    /// The prefix of all paths: nothing, or `/name`.
    pub(crate) fn base(&self) -> &str {
        self.url_prefix.as_deref().unwrap_or_default()
    }

    /// Each `user:password`.
    pub(crate) fn logins(&self) -> impl Iterator<Item = &str> {
        self.basic_auth
            .iter()
            .flat_map(|logins| logins.split(','))
            .map(str::trim)
            .filter(|login| !login.is_empty())
    }

    pub(crate) fn has_login(&self) -> bool {
        self.logins().next().is_some() || self.auth_header.is_some()
    }

    /// Refuses what is unsafe, and logs the parts of Flower's configuration that have no effect.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if !self.logins().all(|login| login.split_once(':').is_some_and(|(_, password)| !password.is_empty()))
        {
            return Err(Error::Usage(
                "--basic-auth takes USER:PASSWORD; separate several logins with commas".to_owned(),
            ));
        }
        for name in &self.ignored {
            tracing::warn!("Flower's option {name} has no effect.");
        }
        if std::path::Path::new("flowerconfig.py").exists() {
            tracing::warn!("flowerconfig.py is not read; use options or FLOWER_* variables.");
        }
        Ok(())
    }
}

/// Kubernetes sets `FLOWER_PORT=tcp://ADDRESS:PORT` wherever a service is named flower.
fn port(text: &str) -> Result<u16, std::num::ParseIntError> {
    if text.starts_with("tcp://") { Ok(PORT) } else { text.parse() }
}

/// Normalizes a URL prefix to `/a/b`. It refuses `.`, `..` and characters that would need escaping.
fn prefix(text: &str) -> Result<String, String> {
    let parts: Vec<_> = text.split('/').filter(|part| !part.is_empty()).collect();
    let is_plain = |part: &&str| {
        !part.trim_matches('.').is_empty()
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "-._~".contains(c))
    };
    if !parts.iter().all(is_plain) {
        return Err("expected a path of letters, digits and - . _ ~".to_owned());
    }
    Ok(parts.iter().flat_map(|part| ["/", part]).collect())
}

fn network(text: &str) -> Result<IpNet, ipnet::AddrParseError> {
    text.trim().parse::<IpAddr>().map(IpNet::from).or_else(|_| text.trim().parse())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        Options::read_with(std::iter::empty(), &words)
    }

    #[test]
    fn variables_count_in_any_case_unless_they_are_empty() {
        let variables = [
            ("FLOWER_basic_auth", "u:p"),
            ("FLOWER_DB", ""),
            ("FLOWER_PORT", "1"),
            ("FLOWER_BROKER_API", "x"),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let options = Options::read_with(variables, &["--port=2".to_owned()]).unwrap();
        assert!(options.has_login() && options.db.ends_with("celeriac-monitor.db"));
        assert_eq!((options.port, options.ignored), (2, vec!["broker-api".to_owned()]));
        assert!(Options::read_with([("FLOWER_auth".to_owned(), ".*".to_owned())].into_iter(), &[]).is_err());
    }

    #[test]
    fn both_spellings_are_read() {
        let line = "--url-prefix=/a/b/ --basic-auth=u:p,v:q:r --max-tasks 5 --read-only --persistent=True";
        for line in [line.to_owned(), line.replace('-', "_").replace("__", "--")] {
            let options = parse(&line).unwrap();
            assert_eq!((options.base(), options.max_tasks, options.read_only), ("/a/b", 5, true));
            assert_eq!(options.logins().collect::<Vec<_>>(), ["u:p", "v:q:r"]);
        }
        assert_eq!(parse("--port=tcp://10.0.0.1:80").unwrap().port, PORT);
    }

    #[test]
    fn bad_values_are_refused() {
        for line in
            ["--url-prefix={a}", "--url-prefix=a/..", "--max-tasks=0", "--max-age=soon", "--port=70000"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
        assert!(parse("--basic-auth=user").unwrap().check().is_err());
    }
}
