//! Load tests, and measurements in real time.

mod idle;
mod load;
