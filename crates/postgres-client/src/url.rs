//! Splits a URL as libpq does (libpq's manual, "Connection URIs"). `python/celeriac/postgres/address.py` does the same.

use celeriac_broker::BrokerUrl;
use celeriac_broker::url::UrlError;

/// The parameters beside libpq's, which are also `broker_transport_options`.
pub const BROKER_OPTIONS: [&str; 4] =
    ["schema", "visibility_timeout", "priority_order", "queue_order_strategy"];

/// Parses a URL. A list of hosts, as in `postgresql://a,b/db`, moves into the query parameter `host`.
pub fn parse_url(url: &str) -> Result<BrokerUrl, UrlError> {
    let Some((scheme, rest)) = url.split_once("://") else { return BrokerUrl::parse(url) };
    let (login, rest) = rest.split_at(end_of_login(rest));
    let (hosts, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    // An `@` in the path suggests a password with a `/`. `hosts` is then a part of it, which errors must not show.
    let are_several = hosts.contains(',') && !rest.split('?').next().is_some_and(|path| path.contains('@'));
    let plain = format!("{scheme}://{}{}{rest}", escaped(login), if are_several { "" } else { hosts });
    let mut url = BrokerUrl::parse(&plain)?;
    if are_several {
        add_hosts(&mut url, hosts)?;
    }
    Ok(url)
}

/// The URL without passwords, and with its hosts.
pub fn display_url(url: &BrokerUrl) -> String {
    match url.parameter("host") {
        Some(hosts) => format!("{url}?host={hosts}"),
        None => url.to_string(),
    }
}

/// The position after the `@` that ends `user:password`, or 0 without one. A password may contain `?`, so a `?` only
/// begins the query if `name=` follows it.
fn end_of_login(rest: &str) -> usize {
    let begins_query = |at: usize| {
        let name = rest[at + 1..].split_once('=').map(|(name, _)| name);
        name.is_some_and(|name| {
            !name.is_empty() && name.chars().all(|one| one.is_alphanumeric() || one == '_')
        })
    };
    let end = rest.char_indices().find(|&(at, letter)| letter == '/' || (letter == '?' && begins_query(at)));
    rest[..end.map_or(rest.len(), |(at, _)| at)].rfind('@').map_or(0, |at| at + 1)
}

/// Escapes `user:password` for the URL parser: each `?`, and each `%` that begins no escape, which Python accepts too.
fn escaped(login: &str) -> String {
    let is_escape = |at: usize| {
        login.get(at + 1..at + 3).is_some_and(|two| two.bytes().all(|one| one.is_ascii_hexdigit()))
    };
    let escape = |(at, letter): (usize, char)| match letter {
        '?' => "%3F".to_owned(),
        '%' if !is_escape(at) => "%25".to_owned(),
        _ => letter.to_string(),
    };
    login.char_indices().map(escape).collect()
}

/// Adds a list of hosts as the parameter `host`. The URL's own parameters `host` and `port` take precedence: with its own `host`,
/// only the list's ports are added.
fn add_hosts(url: &mut BrokerUrl, hosts: &str) -> Result<(), UrlError> {
    let parse = |host| {
        BrokerUrl::parse(&format!("postgresql://{host}"))
            .map_err(|error| UrlError { url: url.to_string(), ..error })
    };
    let servers = hosts.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
    let (has_hosts, has_ports) = (url.parameter("host").is_some(), url.parameter("port").is_some());
    // A server's item in the new parameter: only its port if the URL has its own `host`, and else its host and port.
    let spell = |server: &BrokerUrl| match server.port.filter(|_| !has_ports) {
        Some(port) if has_hosts => port.to_string(),
        None if has_hosts => String::new(),
        Some(port) if server.host.contains(':') => format!("[{}]:{port}", server.host),
        Some(port) => format!("{}:{port}", server.host),
        None => server.host.clone(),
    };
    let list = servers.iter().map(spell).collect::<Vec<_>>().join(",");
    if !has_hosts {
        url.query.push(("host".to_owned(), list));
    } else if list.contains(|letter| letter != ',') {
        url.query.push(("port".to_owned(), list));
    }
    Ok(())
}
