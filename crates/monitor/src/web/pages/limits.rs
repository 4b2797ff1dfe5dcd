//! The page of the keys in the limit store, or of the tasks of one key.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;

use super::frame::{Frame, Page, message, render};
use crate::limits::keys::Keys;
use crate::text::{count, seconds};
use crate::web::request::Parameters;
use crate::web::site::Site;

const ROWS: u32 = 100;

#[derive(Template)]
#[template(path = "limits.html")]
struct Limits<'a> {
    frame: Frame,
    /// The key whose tasks are shown, if any.
    search: &'a str,
    summary: String,
    found: Keys,
    /// The text that the page shows if `found` has no keys.
    note: &'a str,
}

pub(crate) async fn show(State(site): State<Arc<Site>>, frame: Frame, query: Parameters) -> Page {
    if site.monitor.client.limits.is_none() {
        return message(frame, StatusCode::OK, "No limits", "The app has no limit store.");
    }
    let search = query.get("key").unwrap_or_default();
    page(frame, search, read(&site, search).await)
}

/// The keys with the most waiting tasks, or those that `search` names, as a key or as the id of a task. The answers are
/// cached, and `None` means that the first one has not arrived yet.
pub(super) async fn read(site: &Site, search: &str) -> Option<Result<Keys, String>> {
    let (store, key) = (site.monitor.client.limits.clone()?, search.to_owned());
    let client = site.monitor.client.clone();
    let read = async move {
        let keys = if key.is_empty() {
            Keys::longest(&store, ROWS).await
        } else {
            Keys::named(&client, &store, &key, ROWS).await
        };
        keys.map_err(|error| format!("Cannot read the keys: {error}"))
    };
    site.limits.get(search, read).await
}

pub(super) fn page(frame: Frame, search: &str, read: Option<Result<Keys, String>>) -> Page {
    let (summary, found, note) = match read {
        Some(Ok(keys)) => (keys.summary(), keys, "No limited task runs or waits.".to_owned()),
        Some(Err(reason)) => (String::new(), Keys::default(), reason),
        None => (String::new(), Keys::default(), "Reading the limit store…".to_owned()),
    };
    render(&Limits { frame: frame.titled("Limits", "/limits"), search, summary, found, note: &note })
}
