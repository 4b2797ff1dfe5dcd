//! Tests that wait long, declare many quorum queues or start a RabbitMQ of their own.

mod deadlines;
mod delayed;
mod silence;
mod tls;
