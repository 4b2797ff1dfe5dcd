//! Simulations of whole clusters in virtual time, over a simulated broker.
//!
//! The seed determines a run. `CELERIAC_SIM_SEED=17` selects one seed, `CELERIAC_SIM_RUNS=10000` runs each
//! random scenario with that many seeds, and `CELERIAC_SIM_TRACE=1` prints what each worker does.

mod acts;
mod basic;
mod checks;
mod cluster;
mod cost;
mod elections;
mod failover;
mod faults;
mod hostile;
mod joint;
mod lag;
mod large;
mod life;
mod mixed;
mod network;
mod overload;
mod process;
mod python;
mod random;
mod receipts;
mod reign;
mod revokes;
mod runs;
mod sim;
mod stalls;
mod storm;
mod told;
mod wire;

use faults::Faults;
use process::Role;
use random::Random;
use runs::{Run, each};
use sim::Sim;
