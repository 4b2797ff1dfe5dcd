//! The worker's part in the limits of a cluster. The crate `celeriac-limits` explains the store.
//!
//! ```text
//!  consume/admission.rs ── a round: offers, free slots ──▶ limiter ──▶ keeper ──▶ the store
//!           ▲                                                            │ ▲
//!           └──── verdicts, and messages with their permits ─────────────┘ └── permits: acknowledged, ended
//! ```
//!
//! | file | job |
//! |---|---|
//! | `shared/limiter` | what these files share with the delivery loop, and the permits that the worker holds |
//! | `keeper` | talks to the store for the worker's whole life, whatever the broker does |
//! | `offer` | makes the keys of a request, and its form in the store |
//! | `maps` | finds the limited task that a `map`, `starmap` or `chunks` calls |
//! | `one_store` | refuses the broker as the store if the app's other workers have their own |
//! | `others` | warns of workers that do not obey limits |
//! | `reruns` | runs a late task again whose messages the broker may have lost |
//! | `brokers` | finds out which tasks in the store are from this worker's broker |

mod brokers;
mod keeper;
mod maps;
mod offer;
mod one_store;
mod others;
mod reruns;

pub(crate) use self::keeper::keep_during;
pub(crate) use self::maps::note_called;
pub(crate) use self::offer::{NoOffer, is_limited, offer, rank, rule};
pub(crate) use self::one_store::ensure_one_store;
pub use self::others::disobeying;
