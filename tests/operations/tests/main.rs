//! The end-to-end tests. They start the programs, beside real brokers and Celery. [`project`] has their fixture.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod beat;
mod bootsteps;
mod clouds;
mod cluster;
mod command_line;
mod commands;
mod dead_workers;
mod deferred_results;
mod fast_paths;
mod gossip;
mod green_pools;
mod health;
mod hosted;
mod instrumentation;
mod limits;
mod loggers;
mod main_process;
mod metrics;
mod monitor;
mod moved_task;
mod multi;
mod own_classes;
mod prefetching;
mod project;
mod properties;
mod rabbitmq_access;
mod rabbitmq_policies;
mod redis;
mod redis_access;
mod redis_credentials;
mod redis_list;
mod redis_sharing;
mod rust_client;
mod rust_traces;
mod servers;
mod shutdown;
mod signing;
mod spellings;
mod stacks;
mod start_commands;
mod titles;
mod tls;
mod values;
