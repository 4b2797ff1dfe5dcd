//! Who may send which request, and the headers that limit what a page can do.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::request::{Caller, Refusal};
use super::site::Site;
use crate::options::Options;

/// How long a request may take, with the reading of its body.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a browser stays logged in after it has opened the link, in seconds.
const COOKIE_AGE: u32 = 30 * 86_400;
const NO_TOKEN: &str = "A login is required. Open the link that the monitor has printed, or send its token in \
                        the header `Authorization: Bearer TOKEN`.";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The middleware of all routes: admits or refuses a request, limits its time, and adds the security headers.
pub(super) async fn guard(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let (address, path) = (peer.ip().to_canonical(), request.uri().path().to_owned());
    let is_action = !matches!(*request.method(), Method::GET | Method::HEAD);
    let cookie = cookie_for_link(&site, &request);
    let mut response = match admit(&site, address, &request, is_action) {
        Ok(user) => {
            let caller = Caller { user, address };
            // Only calls of the API are logged here. `act.rs` logs the actions of the pages, with their descriptions.
            let is_api =
                path.strip_prefix(site.monitor.options.base()).is_some_and(|path| path.starts_with("/api/"));
            if is_action && is_api {
                tracing::info!("{caller}: POST {:?}", request.uri().to_string());
            }
            request.extensions_mut().insert(caller);
            let late =
                |_| Refusal::new(StatusCode::GATEWAY_TIMEOUT, "The request took too long").into_response();
            tokio::time::timeout(TIMEOUT, next.run(request)).await.unwrap_or_else(late)
        }
        Err(refusal) => {
            if is_action || request.headers().contains_key(header::AUTHORIZATION) {
                tracing::warn!("{address}: refused {} {path:?}: {}", request.method(), refusal.1);
            }
            refusal.into_response()
        }
    };
    if response.status() == StatusCode::UNAUTHORIZED && site.monitor.options.logins().next().is_some() {
        let challenge = HeaderValue::from_static("Basic realm=\"celeriac\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response.headers_mut().extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Checks the host name, the login or the token, and for an action its origin. Returns the user, if there is a login.
fn admit(
    site: &Site,
    address: IpAddr,
    request: &Request,
    is_action: bool,
) -> Result<Option<String>, Refusal> {
    let (options, headers) = (&site.monitor.options, request.headers());
    let path = request.uri().path().strip_prefix(options.base()).unwrap_or_default();
    let forbidden = |text| Err(Refusal::new(StatusCode::FORBIDDEN, text));
    if path == "/healthcheck" && !is_action {
        return Ok(None);
    }
    // The host check stops DNS rebinding. A monitor beyond loopback without `--auth-header` has a password, which an
    // attacker lacks, so it needs the check only if `--allowed-hosts` asks for it.
    let is_any_host_safe =
        site.is_public && options.auth_header.is_none() && options.allowed_hosts.is_empty();
    if !is_any_host_safe && !is_own_host(options, text(headers, "host").unwrap_or_default()) {
        return forbidden("This host name is not allowed. Add it to --allowed-hosts.");
    }
    let user = user(options, address, headers);
    if user.is_none() && options.has_login() && !(path == "/metrics" && options.public_metrics) {
        return Err(Refusal::new(StatusCode::UNAUTHORIZED, "A login is required"));
    }
    // A monitor without a login has a random token instead. The metrics need none, as they have only names and counts.
    if site.token.is_some() && path != "/metrics" && !has_token(site, request) {
        return Err(Refusal::new(StatusCode::UNAUTHORIZED, NO_TOKEN));
    }
    match is_action {
        true if is_cross_site(headers) => forbidden(
            "Cross-site request forbidden. Behind a proxy, have it pass on the Host header and its port, \
             in nginx by `proxy_set_header Host $http_host;`, and add that name to --allowed-hosts.",
        ),
        true if options.read_only => forbidden("Read only mode is enabled"),
        _ => Ok(user),
    }
}

fn is_token(site: &Site, given: &str) -> bool {
    site.token.as_ref().is_some_and(|token| token.as_bytes().ct_eq(given.trim().as_bytes()).into())
}

/// The valid token in the query of a GET request. It does not count in an action, because that URL is logged.
fn linked_token<'a>(site: &Site, request: &'a Request) -> Option<&'a str> {
    let query = request.uri().query().filter(|_| request.method() == Method::GET)?;
    query.split('&').find_map(|pair| pair.strip_prefix("token=")).filter(|given| is_token(site, given))
}

fn has_token(site: &Site, request: &Request) -> bool {
    let headers = request.headers();
    let bearer = credentials(headers, "bearer");
    let cookies =
        headers.get_all(header::COOKIE).iter().filter_map(|line| std::str::from_utf8(line.as_bytes()).ok());
    let values =
        cookies.flat_map(|line| line.split(';')).filter_map(|cookie| Some(cookie.split_once('=')?.1));
    linked_token(site, request).is_some() || values.chain(bearer).any(|given| is_token(site, given))
}

/// The cookie that keeps a browser logged in after it has opened a link with the token. Browsers share cookies among
/// the ports of a host, so the cookie's name has the monitor's id.
fn cookie_for_link(site: &Site, request: &Request) -> Option<HeaderValue> {
    let (token, monitor) = (linked_token(site, request)?, &site.monitor);
    let (id, base) = (&monitor.history.id, monitor.options.base());
    let cookie = format!("celeriac-{id}={token}; Path={base}/; Max-Age={COOKIE_AGE}; HttpOnly; SameSite=Lax");
    cookie.try_into().ok()
}

fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (given, credentials) = text(headers, "authorization")?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then_some(credentials.trim())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Whether the host is an IP address, localhost or an allowed name. An attacker could make any other name resolve here.
fn is_own_host(options: &Options, host: &str) -> bool {
    let Some(authority) = host.parse::<Authority>().ok().filter(|_| !host.contains('@')) else {
        return false;
    };
    let name = authority.host().trim_matches(['[', ']']);
    let is_allowed =
        |allowed: &String| [name, host].iter().any(|own| own.eq_ignore_ascii_case(allowed.trim()));
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || options.allowed_hosts.iter().any(is_allowed)
}

fn user(options: &Options, address: IpAddr, headers: &HeaderMap) -> Option<String> {
    let is_trusted = options.trusted_proxies.iter().any(|network| network.contains(&address));
    let by_proxy =
        options.auth_header.as_ref().filter(|_| is_trusted).and_then(|name| text(headers, name.as_str()));
    if let Some(user) = by_proxy.filter(|user| !user.is_empty()) {
        return Some(user.to_owned());
    }
    let given = STANDARD.decode(credentials(headers, "basic")?).ok()?;
    let login = options.logins().find(|login| login.as_bytes().ct_eq(&given).into())?;
    login.split_once(':').map(|(user, _)| user.to_owned())
}

/// Browsers say where a request comes from. Scripts send neither header, and no other site can make them send anything.
fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin";
    }
    let Some(origin) = headers.get("origin") else { return false };
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
    origin.is_none() || !["host", "x-forwarded-host"].into_iter().any(|name| text(headers, name) == origin)
}
