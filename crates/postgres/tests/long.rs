//! Tests that wait for a silent server.

mod silence;
