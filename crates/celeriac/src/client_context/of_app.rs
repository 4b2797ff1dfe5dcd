use std::sync::Arc;

use celeriac_worker::{Producer, Settings};

use super::ClientContext;
use crate::App;

impl ClientContext for App {
    fn settings(&self) -> &Settings {
        App::settings(self)
    }

    fn producer(&self) -> &Arc<Producer> {
        App::producer(self)
    }
}

impl From<App> for Arc<dyn ClientContext> {
    fn from(app: App) -> Self {
        Arc::new(app)
    }
}
