//! Gathers libpq's parameters from a URL, a service file and the environment (libpq's manual, "Parameter Key Words",
//! "The Connection Service File" and "Environment Variables").

use std::collections::HashMap;
use std::fs;

use celeriac_broker::BrokerUrl;

/// Reads an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// libpq's parameters, and the variables that apply where a URL lacks them.
const LIBPQ: [(&str, &str); 30] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("fallback_application_name", ""),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslpassword", ""),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslsni", "PGSSLSNI"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    // It is accepted without effect: it only concerns a driver's own strings, and changes nothing that is stored.
    ("client_encoding", ""),
];
/// libpq's other variables.
const UNSUPPORTED: [&str; 10] = [
    "PGREQUIREPEER",
    "PGSSLCOMPRESSION",
    "PGKRBSRVNAME",
    "PGGSSLIB",
    "PGGSSDELEGATION",
    "PGMINPROTOCOLVERSION",
    "PGMAXPROTOCOLVERSION",
    "PGDATESTYLE",
    "PGTZ",
    "PGGEQO",
];
/// Where Debian's libpq looks for the services of all users.
const SYSTEM_FOLDER: &str = "/etc/postgresql-common";

/// Merges all parameters. The URL's query takes precedence, then the rest of the URL, then the service that is named
/// in `service`, and last the environment. `further` names the parameters that the caller allows beside libpq's.
///
/// An unknown parameter in the URL is an error. Other programs share the service file and the environment, so an
/// unsupported setting there is only added to `ignored`.
pub(crate) fn gather(
    url: &BrokerUrl,
    further: &[&str],
    variable: Environment<'_>,
    ignored: &mut Vec<String>,
) -> Result<HashMap<String, String>, String> {
    let own = of_url(url, further)?;
    let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
    let unsupported = UNSUPPORTED.iter().filter(|name| variable(name).is_some());
    ignored.extend(unsupported.map(|name| format!("{name}, which it does not support")));

    let mut given = HashMap::new();
    // This is libpq's old variable, which `PGSSLMODE` overrides.
    if variable("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
        given.insert("sslmode".to_owned(), "require".to_owned());
    }
    let variables = LIBPQ.iter().filter(|(_, name)| !name.is_empty());
    given.extend(variables.filter_map(|(parameter, name)| Some(((*parameter).to_owned(), variable(name)?))));
    if let Some(name) = own.get("service").or(given.get("service")).cloned() {
        let service = service(&name, &variable);
        if service.is_none() {
            let reason = format!("the service {name:?}, which no service file defines");
            if own.contains_key("service") {
                return Err(format!("it names {reason}"));
            }
            ignored.push(reason);
        }
        for (parameter, value) in service.unwrap_or_default() {
            if !is_of_libpq(&parameter) {
                ignored.push(format!("{parameter} of the service {name:?}, which it does not support"));
            } else if !value.is_empty() {
                given.insert(parameter, value);
            }
        }
    }
    given.extend(own);
    Ok(given)
}

fn of_url(url: &BrokerUrl, further: &[&str]) -> Result<HashMap<String, String>, String> {
    // Like libpq, accept JDBC's `ssl=true`.
    let query = Vec::from_iter(url.query.iter().map(|(name, value)| match (&**name, &**value) {
        ("ssl", "true") => ("sslmode".to_owned(), "require".to_owned()),
        _ => (name.clone(), value.clone()),
    }));
    if let Some((name, _)) = query.iter().find(|(name, _)| !is_of_libpq(name) && !further.contains(&&**name))
    {
        let known: Vec<_> = LIBPQ.iter().map(|(name, _)| *name).chain(further.iter().copied()).collect();
        return Err(format!("it has the unknown parameter {name:?}; use {}", known.join(", ")));
    }
    let parts = [
        ("host", Some(url.host.clone())),
        ("port", url.port.map(|port| port.to_string())),
        ("dbname", Some(url.path.clone())),
        ("user", url.user.clone()),
        ("password", url.password.clone()),
    ];
    let parts = parts.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    // SQLAlchemy repeats the parameter for each host.
    let hosts: Vec<_> =
        url.query.iter().filter(|(name, _)| name == "host").map(|(_, host)| &**host).collect();
    let query = query.into_iter().chain([("host".to_owned(), hosts.join(","))]);
    Ok(parts.chain(query).filter(|(_, value)| !value.is_empty()).collect())
}

fn is_of_libpq(name: &str) -> bool {
    // Only `Address::watch_host` reads these.
    let is_of_tcp = name.starts_with("keepalives") || name == "tcp_user_timeout";
    is_of_tcp || LIBPQ.iter().any(|(known, _)| *known == name)
}

/// The settings of a service, from the user's service file or else the system's. They are reversed, because the caller
/// keeps the last of two equal keys, whereas libpq takes the first.
fn service(name: &str, variable: Environment<'_>) -> Option<Vec<(String, String)>> {
    let of_user = variable("PGSERVICEFILE").or_else(|| Some(variable("HOME")? + "/.pg_service.conf"));
    let of_system = variable("PGSYSCONFDIR").unwrap_or_else(|| SYSTEM_FOLDER.to_owned()) + "/pg_service.conf";
    let heading = format!("[{name}]");
    of_user.into_iter().chain([of_system]).find_map(|path| {
        fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let text = fs::read_to_string(path).ok()?;
        let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        lines.find(|line| line.starts_with(&heading))?;
        let pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let pairs: Vec<_> = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Some(pairs.into_iter().rev().collect())
    })
}
