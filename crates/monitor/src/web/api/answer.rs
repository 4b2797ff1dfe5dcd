//! What the endpoints of Flower's API share: their types, and their answers in JSON.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use crate::monitor::Monitor;
use crate::web::request::Refusal;
use crate::web::site::Site;

pub(super) const JSON: [(axum::http::HeaderName, &str); 1] =
    [(CONTENT_TYPE, "application/json; charset=UTF-8")];

pub(super) type Answer = Result<Response, Refusal>;
pub(super) type Shared = State<Arc<Site>>;

pub(super) fn json(value: &impl serde::Serialize) -> Answer {
    let body = serde_json::to_vec(value)
        .map_err(|error| Refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    Ok((JSON, body).into_response())
}

pub(super) fn message(text: &str) -> Answer {
    json(&serde_json::json!({ "message": text }))
}

/// Refuses a task that the app does not have. Without an app, any name may be right.
pub(super) fn known_task(monitor: &Monitor, name: &str) -> Result<(), Refusal> {
    match monitor.client.app.has_task(name) {
        Some(false) => Err(Refusal(StatusCode::NOT_FOUND, format!("Unknown task '{name}'"))),
        _ => Ok(()),
    }
}
