//! Connections survive whatever Celery's survive.

mod rabbitmq;
mod redis;
