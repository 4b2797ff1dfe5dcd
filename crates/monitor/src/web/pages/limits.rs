use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;

use super::frame::{Frame, Page, message, render};
use crate::limits::keys::{Key, Keys};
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
    keys: Vec<Key>,
    /// Why there are none.
    note: &'a str,
}

pub async fn show(State(site): State<Arc<Site>>, frame: Frame, query: Parameters) -> Page {
    let Some(store) = site.monitor.client.limits.clone() else {
        return message(frame, StatusCode::OK, "No limits", "The app does not set celeriac_limits_url.");
    };
    let search = query.get("key").unwrap_or_default();
    let key = search.to_owned();
    let read = async move {
        let keys = if key.is_empty() {
            Keys::longest(&store, ROWS).await
        } else {
            Keys::named(&store, &key, ROWS).await
        };
        keys.map_err(|error| format!("Cannot read the keys: {error}"))
    };
    let (summary, keys, note) = match site.limits.get(search, read).await {
        Some(Ok(keys)) => (keys.summary(), keys.keys, "No limited task runs or waits.".to_owned()),
        Some(Err(reason)) => (String::new(), Vec::new(), reason),
        None => (String::new(), Vec::new(), "Reading the store of limits…".to_owned()),
    };
    render(&Limits { frame: frame.titled("Limits", "/limits"), search, summary, keys, note: &note })
}
