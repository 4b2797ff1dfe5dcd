//! What a worker reports about itself and its tasks.
//!
//! | module | reports | to |
//! |---|---|---|
//! | `events` | Celery's events | monitors, and the program's observer |
//! | `spans` | the sending and running of each task | distributed tracing |

pub(crate) mod events;
pub mod spans;
