//! What the health checks learn about the main process and its pool.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use celeriac_worker::ChildProcesses;

use super::MainProcess;

#[async_trait]
impl ChildProcesses for MainProcess {
    fn started(&self) -> Vec<u32> {
        self.0.pool.get().map(|pool| pool.pids()).unwrap_or_default()
    }

    async fn ping(&self) -> bool {
        let is_busy = self.0.is_starting.load(Ordering::Relaxed) || self.is_occupied();
        is_busy || MainProcess::ping(self).await.is_ok()
    }

    fn fault(&self) -> Option<String> {
        self.children().iter().find_map(|(_, child)| child.reported().event_loop.fault(Instant::now()))
    }

    fn dropping_results(&self) -> Option<Duration> {
        self.page().dropping_results()
    }
}
