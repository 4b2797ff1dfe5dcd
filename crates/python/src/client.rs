//! A Python app that is no worker and uses the broker through a messenger (`python/celeriac/client`).
//!
//! | file | purpose |
//! |---|---|
//! | `app` | the app's process: its questions, its log, and whether it responds |
//! | `start` | the first message to the monitor's messenger |

mod app;
mod start;

pub use app::AppLink;
pub use start::MonitorStart;
