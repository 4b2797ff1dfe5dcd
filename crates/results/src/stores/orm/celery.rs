//! The columns of Celery's database backend (`celery/backends/database/__init__.py` and `models.py`).
//!
//! Up to Celery 5.6, the column `result` is a pickle whatever `result_serializer` says. Celery 5.7 uses the serializer,
//! and warns of each pickle that it reads.

use celeriac_protocol::result::Extended;
use celeriac_protocol::{Map, TaskMeta, Value, codec};
use tokio_postgres::Row;

use super::pickle;
use super::rows::{Cell, Cells, column};
use super::tables::Tables;
use crate::Settings;

/// The columns to read from the tables of tasks and of groups. Those that a table lacks are skipped.
pub(super) const COLUMNS: &[&str] = &[
    "status",
    "result",
    "traceback",
    "children",
    "name",
    "args",
    "kwargs",
    "worker",
    "retries",
    "queue",
    "stamps",
];
/// The length of the columns `name`, `worker` and `queue`.
const MAX_LABEL: usize = 155;

/// The row for a task's state, as pairs of a column's name and its new content.
pub(super) fn task_cells(meta: &TaskMeta, tables: &Tables, settings: &Settings) -> Result<Cells, String> {
    let result = if is_5_7(tables) { encode(&meta.result, settings)? } else { pickle::write(&meta.result)? };
    // Encodes a value only if the table has its column.
    let optional = |name, value: Option<&Value>| {
        let value = value.filter(|_| tables.tasks.has(name));
        Ok::<_, String>((name, Cell::Bytes(value.map(|value| encode(value, settings)).transpose()?)))
    };
    let extended = meta.extended.as_ref();
    let label = |text: fn(&Extended) -> &Option<String>| {
        Cell::label(extended.and_then(|extended| text(extended).as_deref()), MAX_LABEL)
    };
    let children = (!meta.children.is_empty()).then(|| Value::List(meta.children.clone()));
    Ok(vec![
        ("status", Cell::Text(Some(meta.state.name().to_owned()))),
        ("result", Cell::Bytes(Some(result))),
        ("date_done", if meta.state.is_ready() { Cell::Now } else { Cell::Null }),
        ("traceback", Cell::label(meta.traceback.as_deref(), usize::MAX)),
        optional("children", children.as_ref())?,
        ("name", label(|extended| &extended.name)),
        optional("args", extended.map(|extended| &extended.args))?,
        optional("kwargs", extended.map(|extended| &extended.kwargs))?,
        ("worker", label(|extended| &extended.worker)),
        ("retries", Cell::Integer(extended.and_then(|extended| extended.retries?.try_into().ok()))),
        ("queue", label(|extended| &extended.queue)),
        optional("stamps", stamps(&meta.other).as_ref())?,
    ])
}

pub(super) fn group_cells(group: &Value, tables: &Tables, settings: &Settings) -> Result<Cells, String> {
    let result = if is_5_7(tables) { encode(group, settings)? } else { pickle::write_group(group)? };
    Ok(vec![("result", Cell::Bytes(Some(result))), ("date_done", Cell::Now)])
}

/// Decodes a task's row. The caller adds the id, state, traceback and date, which Django's tables store alike.
pub(super) fn read_task(row: &Row, settings: &Settings) -> Result<TaskMeta, String> {
    let extended = Extended {
        name: column(row, "name")?,
        args: decode(row, "args", settings)?,
        kwargs: decode(row, "kwargs", settings)?,
        worker: column(row, "worker")?,
        retries: column::<i32>(row, "retries")?.and_then(|retries| retries.try_into().ok()),
        queue: column(row, "queue")?,
    };
    let children = decode(row, "children", settings)?.as_list().unwrap_or_default().to_vec();
    // Reverses `stamps`: the stamps become fields of the result again, beside `stamped_headers`.
    let mut other = Map::new();
    if let Value::Map(mut stored) = decode(row, "stamps", settings)?
        && let Some(Value::Map(stamps)) = stored.remove("stamps")
    {
        other = stored.into_iter().chain(stamps).collect();
    }
    let (result, extended) = (read_result(row, settings)?, Some(extended));
    Ok(TaskMeta { result, children, extended, other, ..TaskMeta::default() })
}

pub(super) fn read_result(row: &Row, settings: &Settings) -> Result<Value, String> {
    decode(row, "result", settings)
}

/// Whether Celery 5.7 uses the tables. It adds the column `children` when it starts.
pub(super) fn is_5_7(tables: &Tables) -> bool {
    tables.tasks.has("children")
}

/// Packs the stamps among a result's extra fields into `{"stamped_headers": [name], "stamps": {name: value}}`.
fn stamps(other: &Map) -> Option<Value> {
    let headers = other.get("stamped_headers")?;
    let names = headers.as_list()?.iter().filter_map(Value::as_str);
    let stamps: Map = names.filter_map(|name| Some((name.to_owned(), other.get(name)?.clone()))).collect();
    Some(Map::from_iter([("stamped_headers", headers.clone()), ("stamps", stamps.into())]).into())
}

fn encode(value: &Value, settings: &Settings) -> Result<Vec<u8>, String> {
    let body = codec::encode(value, settings.serializer, None);
    body.map(|body| body.data.into()).map_err(|error| error.to_string())
}

fn decode(row: &Row, name: &str, settings: &Settings) -> Result<Value, String> {
    match column::<&[u8]>(row, name)? {
        None => Ok(Value::Null),
        Some(data) if pickle::is_pickle(data) => pickle::read(data, &settings.accept),
        Some(data) => codec::decode(&settings.body(data.to_vec().into()), &settings.accept)
            .map_err(|error| error.to_string()),
    }
}
