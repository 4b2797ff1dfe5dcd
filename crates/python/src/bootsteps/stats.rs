//! `inspect stats`, with what the Python processes add to it.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::Consumer;
use celeriac_worker::control::{CommandError, call_builtin};
use tokio::time::timeout;

use super::memory::Memory;
use crate::host::MainProcess;
use crate::report::Report;

/// How long the command waits for the `info` methods of the app's steps.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Stats {
    main: Arc<MainProcess>,
    /// Whether Python adds to the statistics: by the `info` methods of the app's bootsteps, or of Celery's pool.
    has_info: bool,
    uses_celery_pool: bool,
    memory: Memory,
}

impl Stats {
    pub(super) fn new(report: &Report, main: Arc<MainProcess>) -> Self {
        let (has_info, uses_celery_pool) = (report.steps.contains("info"), report.uses_celery_pool());
        Stats { main, has_info, uses_celery_pool, memory: Memory::default() }
    }

    pub(super) async fn of(self: Arc<Self>, consumer: Arc<Consumer>) -> Result<Value, CommandError> {
        let (info, memory) = tokio::join!(self.info(), self.memory.of(self.main.pid()));
        let mut stats = call_builtin(&consumer, "stats", Map::new()).await?;
        if let Value::Map(stats) = &mut stats {
            let mut own = stats.get("celeriac").and_then(Value::as_map).cloned().unwrap_or_default();
            own.insert("fast_paths", self.fast_paths());
            if let Some(bytes) = memory {
                own.insert("memory", bytes);
            }
            stats.insert("celeriac", own);
            for (name, value) in info {
                stats.insert(name, value);
            }
        }
        Ok(stats)
    }

    async fn info(&self) -> Map {
        if self.has_info
            && let Ok(Ok(Value::Map(info))) =
                timeout(INFO_TIMEOUT, self.main.steps("info", &Map::new())).await
        {
            return info;
        }
        Map::new()
    }

    /// The state of each fast path, a shortcut around Celery's code in the children: `on`, or `off` with the reason. A
    /// path counts as on only if it is on in every child.
    fn fast_paths(&self) -> Map {
        let mut states = Map::new();
        if self.uses_celery_pool {
            states.insert("all", "off: the app's own classes run its tasks");
        }
        for (name, state) in
            self.main.children().into_iter().flat_map(|(_, child)| child.reported().fast_paths.clone())
        {
            if states.get(&name).is_none_or(|known| known.as_str() == Some("on")) {
                states.insert(name, state);
            }
        }
        states
    }
}
