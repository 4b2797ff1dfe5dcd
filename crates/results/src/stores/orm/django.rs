//! The columns of django-celery-results (`django_celery_results/backends/database.py` and `models.py`).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use celeriac_protocol::codec::Serializer;
use celeriac_protocol::result::Extended;
use celeriac_protocol::{EncodedBody, State, TaskHeaders, TaskMeta, Value, codec, repr};
use tokio_postgres::Row;

use super::rows::{Cell, Cells, column};
use crate::Settings;

/// The columns to read from the tables of tasks and of groups. Those that a table lacks are skipped.
pub(super) const COLUMNS: &[&str] = &[
    "status",
    "content_type",
    "content_encoding",
    "result",
    "traceback",
    "meta",
    "task_name",
    "task_args",
    "task_kwargs",
    "worker",
];

/// The column `meta` must not have these keys, because Python would let them override the result's own fields.
const FIELDS: &[&str] = &["task_id", "task_name", "status", "date_done", "traceback", "worker"];

/// The row for a task's state, as pairs of a column's name and its new content. `Cell::label` cuts a text to the
/// `max_length` of its column in Django's model.
pub(super) fn task_cells(
    meta: &TaskMeta,
    headers: Option<&TaskHeaders>,
    settings: &Settings,
) -> Result<Cells, String> {
    let mut further = meta.other.clone();
    FIELDS.iter().for_each(|name| drop(further.remove(name)));
    further.insert("children", meta.children.clone());
    let extended = meta.extended.as_ref();
    // The columns that come from the headers are filled only with `result_extended`.
    let headers = headers.filter(|_| extended.is_some());
    // Django's admin shows these columns, so the caller's `argsrepr` goes first: it may hide a password.
    let arguments = |shown: Option<&str>, arguments: Option<&Value>| match (shown, arguments) {
        (Some(shown), _) => encode(&shown.into(), settings),
        (_, None | Some(Value::Null)) => Ok(Cell::Null),
        (_, Some(Value::List(args))) => encode(&repr::args(args).into(), settings),
        (_, Some(Value::Map(kwargs))) => encode(&repr::kwargs(kwargs).into(), settings),
        (_, Some(other)) => encode(other, settings),
    };
    let (argsrepr, kwargsrepr, periodic) = headers.map_or((None, None, None), |headers| {
        let periodic = headers.other.get("periodic_task_name").and_then(Value::as_str);
        (headers.argsrepr.as_deref(), headers.kwargsrepr.as_deref(), periodic)
    });
    let mut cells = result_cells(&meta.result, settings)?;
    cells.extend([
        ("status", Cell::Text(Some(meta.state.name().to_owned()))),
        ("traceback", Cell::label(meta.traceback.as_deref(), usize::MAX)),
        ("meta", encode(&further.into(), settings)?),
        ("task_name", Cell::label(extended.and_then(|extended| extended.name.as_deref()), 255)),
        ("task_args", arguments(argsrepr, extended.map(|extended| &extended.args))?),
        ("task_kwargs", arguments(kwargsrepr, extended.map(|extended| &extended.kwargs))?),
        ("periodic_task_name", Cell::label(periodic, 255)),
        ("worker", Cell::label(extended.and_then(|extended| extended.worker.as_deref()), 100)),
    ]);
    if meta.state == State::Started {
        cells.push(("date_started", Cell::Now));
    }
    Ok(cells)
}

/// The row of a saved group. The row of a task has these columns too.
pub(super) fn result_cells(result: &Value, settings: &Settings) -> Result<Cells, String> {
    Ok(vec![
        ("content_type", Cell::Text(Some(settings.serializer.content_type().to_owned()))),
        ("content_encoding", Cell::Text(Some(settings.serializer.content_encoding().to_owned()))),
        ("result", encode(result, settings)?),
        ("date_created", Cell::Created),
        ("date_done", Cell::Now),
    ])
}

/// Decodes a task's row. The caller adds the id, state, traceback and date, which Celery's tables store alike.
pub(super) fn read_task(row: &Row, settings: &Settings) -> Result<TaskMeta, String> {
    let mut other = match decode(row, "meta", settings)? {
        Value::Map(further) => further,
        _ => Default::default(),
    };
    let children = match other.remove("children") {
        Some(Value::List(children)) => children,
        _ => Vec::new(),
    };
    // Old versions of django-celery-results store this text without encoding it.
    let arguments =
        |name| decode(row, name, settings).or_else(|_| column::<String>(row, name).map(Value::from));
    let extended = Extended {
        name: column(row, "task_name")?,
        args: arguments("task_args")?,
        kwargs: arguments("task_kwargs")?,
        worker: column(row, "worker")?,
        ..Extended::default()
    };
    let (result, extended) = (read_result(row, settings)?, Some(extended));
    Ok(TaskMeta { result, children, extended, other, ..TaskMeta::default() })
}

pub(super) fn read_result(row: &Row, settings: &Settings) -> Result<Value, String> {
    decode(row, "result", settings)
}

fn encode(value: &Value, settings: &Settings) -> Result<Cell, String> {
    let body = codec::encode(value, settings.serializer, None).map_err(|error| error.to_string())?;
    let text = match &*body.content_encoding {
        "binary" => STANDARD.encode(&body.data),
        _ => String::from_utf8(body.data.into()).map_err(|error| error.to_string())?,
    };
    // JSON is stored as ASCII with escapes, because the database's encoding may lack other characters.
    let needs_escapes = settings.serializer == Serializer::Json && !text.is_ascii();
    Ok(Cell::Text(Some(if needs_escapes { codec::ascii_json(&text) } else { text })))
}

fn decode(row: &Row, name: &str, settings: &Settings) -> Result<Value, String> {
    let Some(text) = column::<String>(row, name)?.filter(|text| !text.is_empty()) else {
        return Ok(Value::Null);
    };
    let content_type = column(row, "content_type")?.unwrap_or_default();
    let content_encoding: String = column(row, "content_encoding")?.unwrap_or_default();
    let data = match &*content_encoding {
        "binary" => STANDARD.decode(text).map_err(|error| format!("{name}: {error}"))?,
        _ => text.into_bytes(),
    };
    let body = EncodedBody { content_type, content_encoding, compression: None, data: data.into() };
    codec::decode(&body, &settings.accept).map_err(|error| error.to_string())
}
