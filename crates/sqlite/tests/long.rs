//! Load tests, and measurements in real time.

mod countdowns;
mod idle;
mod load;
