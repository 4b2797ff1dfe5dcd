//! Finds the tables and their columns, which depend on the app's versions and settings. Creates those that are missing,
//! except Django's.

use std::collections::HashSet;
use std::fmt;

use celeriac_postgres_client::Fault;
use tokio::sync::OnceCell;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

/// Without this lock, two sessions that create a table at once would collide despite `IF NOT EXISTS`. The number is the
/// ASCII bytes of `celeriac`.
const CREATION_LOCK: &str = "SELECT pg_advisory_xact_lock(7162249965369647459)";

/// Whose tables the store uses: those of django-celery-results, or those of Celery's database backend.
pub(super) enum Layout {
    Django,
    Celery { tasks: Name, groups: Name },
}

/// The name of a table or sequence. It is displayed in quotes, for SQL.
#[derive(Clone)]
pub(super) struct Name {
    schema: Option<String>,
    name: String,
}

impl Name {
    pub(super) fn new(schema: Option<&str>, name: &str) -> Self {
        Name { schema: schema.map(str::to_owned), name: name.to_owned() }
    }

    fn sibling(&self, name: &str) -> Self {
        Name::new(self.schema.as_deref(), name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schema) = &self.schema {
            write!(f, "\"{}\".", schema.replace('"', "\"\""))?;
        }
        write!(f, "\"{}\"", self.name.replace('"', "\"\""))
    }
}

/// A table of results or of groups.
pub(super) struct Table {
    pub(super) name: Name,
    /// The column with the id of the task or group.
    pub(super) key: &'static str,
    /// The source of the column `id`, if that has no default.
    pub(super) sequence: Option<Name>,
    columns: HashSet<String>,
}

impl Table {
    pub(super) fn has(&self, column: &str) -> bool {
        self.columns.contains(column)
    }
}

pub(super) struct Tables {
    pub(super) tasks: Table,
    pub(super) groups: Table,
    chords: OnceCell<ChordTables>,
}

/// The tables in which celeriac counts chords: one row for each chord, and one for each part that has ended.
pub(super) struct ChordTables {
    pub(super) chords: Name,
    pub(super) parts: Name,
}

impl Tables {
    pub(super) async fn find(client: &Client, layout: &Layout) -> Result<Self, Fault> {
        let (tasks, groups) = match layout {
            Layout::Django => (
                django_table(client, "django_celery_results_taskresult", "task_id").await?,
                django_table(client, "django_celery_results_groupresult", "group_id").await?,
            ),
            // The columns are those of `celery/backends/database/models.py`. Those from `name` on serve
            // `result_extended`. They are always created, since Python ignores them if that setting is off.
            Layout::Celery { tasks, groups } => {
                let of_tasks = "status varchar(50), result bytea, date_done timestamp, traceback text, \
                                name varchar(155), args bytea, kwargs bytea, worker varchar(155), \
                                retries integer, queue varchar(155)";
                let of_groups = "result bytea, date_done timestamp";
                (
                    celery_table(client, tasks, "task_id", of_tasks).await?,
                    celery_table(client, groups, "taskset_id", of_groups).await?,
                )
            }
        };
        Ok(Tables { tasks, groups, chords: OnceCell::new() })
    }

    /// Finds or creates the tables of chords on first use, so that an app without chords needs no right to create them.
    pub(super) async fn chords(&self, client: &Client) -> Result<&ChordTables, Fault> {
        let find = || async {
            let [chords, parts] =
                ["celeriac_chord", "celeriac_chord_part"].map(|name| self.tasks.name.sibling(name));
            let definition = format!(
                "CREATE TABLE IF NOT EXISTS {chords} (
                     id text PRIMARY KEY, size bigint, counted bigint NOT NULL DEFAULT 0, counter bigint,
                     members text, claimant text, claimed_until timestamptz,
                     done boolean NOT NULL DEFAULT false, expires timestamptz NOT NULL);
                 CREATE INDEX IF NOT EXISTS celeriac_chord_expires ON {chords} (expires);
                 CREATE TABLE IF NOT EXISTS {parts} (
                     chord text REFERENCES {chords} ON DELETE CASCADE, position bigint, id text, meta bytea,
                     PRIMARY KEY (chord, position, id))"
            );
            find_or_create(client, &parts, &definition).await?;
            Ok(ChordTables { chords, parts })
        };
        self.chords.get_or_try_init(find).await
    }
}

async fn django_table(client: &Client, name: &str, key: &'static str) -> Result<Table, Fault> {
    let name = Name::new(None, name);
    let columns = columns(client, &name).await?;
    if columns.is_empty() {
        let advice = "run `manage.py migrate django_celery_results`";
        return Err(Fault::Unavailable(format!("it has no table {name}; {advice}")));
    }
    Ok(Table { name, key, sequence: None, columns })
}

async fn celery_table(client: &Client, name: &Name, key: &'static str, others: &str) -> Result<Table, Fault> {
    let sequence = name.sibling(&format!("{key}_sequence"));
    let definition = format!(
        "CREATE SEQUENCE IF NOT EXISTS {sequence};
         CREATE TABLE IF NOT EXISTS {name} (id integer PRIMARY KEY, {key} varchar(155) UNIQUE, {others})"
    );
    let columns = find_or_create(client, name, &definition).await?;
    Ok(Table { name: name.clone(), key, sequence: Some(sequence), columns })
}

/// Returns the columns of a table, and runs `definition` if it is missing. It looks first, because `IF NOT EXISTS`
/// needs the right to create even if the table exists.
async fn find_or_create(client: &Client, name: &Name, definition: &str) -> Result<HashSet<String>, Fault> {
    let found = columns(client, name).await?;
    if !found.is_empty() {
        return Ok(found);
    }
    // Statements that are sent together form one transaction, so the lock lasts until the table is committed.
    let created = client.batch_execute(&format!("{CREATION_LOCK}; {definition}")).await;
    created.map_err(|error| Fault::Unavailable(format!("cannot create {name}: {}", Fault::from(error))))?;
    columns(client, name).await
}

/// Empty if there is no such table.
async fn columns(client: &Client, name: &Name) -> Result<HashSet<String>, Fault> {
    let query = "SELECT attname::text FROM pg_catalog.pg_attribute
                 WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";
    let rows = client.query_typed(query, &[(&name.to_string(), Type::TEXT)]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
