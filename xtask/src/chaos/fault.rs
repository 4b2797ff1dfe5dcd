//! What goes wrong.

use std::thread;
use std::time::Duration;

use anyhow::Result;

use super::site::Site;
use crate::broker::Broker;
use crate::cloud::Cloud;

/// How long nothing passes in a stall: longer than the heartbeats of both sides allow.
const STALL: Duration = Duration::from_secs(12);
/// How long a broker has no memory left.
const FULL: Duration = Duration::from_secs(3);
/// How far the clock is set, in seconds.
const JUMP: i32 = 3_600;

/// One kind of trouble.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    ChildKilled,
    WorkerKilled,
    Disconnected,
    Stalled,
    BrokerRestarted,
    BrokerKilled,
    BrokerFull,
    QueueDeleted,
    ConsumerCancelled,
    ClockSet,
}

impl Fault {
    pub const ALL: [Self; 10] = [
        Self::ChildKilled,
        Self::WorkerKilled,
        Self::Disconnected,
        Self::Stalled,
        Self::BrokerRestarted,
        Self::BrokerKilled,
        Self::BrokerFull,
        Self::QueueDeleted,
        Self::ConsumerCancelled,
        Self::ClockSet,
    ];

    /// Whether no process that runs tasks dies of it: then none runs twice.
    pub fn spares_processes(self) -> bool {
        !matches!(self, Self::ChildKilled | Self::WorkerKilled)
    }

    /// Emulators keep their messages in memory without a limit, and SQS has no remote control.
    pub fn applies_to(self, broker: &Broker) -> bool {
        match self {
            Self::BrokerRestarted | Self::BrokerKilled | Self::BrokerFull => {
                !matches!(broker, Broker::Cloud(_))
            }
            Self::ConsumerCancelled => !matches!(broker, Broker::Cloud(Cloud::Sqs(_))),
            _ => true,
        }
    }

    /// Its name on the command line and in the table.
    pub fn name(self) -> &'static str {
        match self {
            Self::ChildKilled => "child-killed",
            Self::WorkerKilled => "worker-killed",
            Self::Disconnected => "disconnected",
            Self::Stalled => "stalled",
            Self::BrokerRestarted => "broker-restarted",
            Self::BrokerKilled => "broker-killed",
            Self::BrokerFull => "broker-full",
            Self::QueueDeleted => "queue-deleted",
            Self::ConsumerCancelled => "consumer-cancelled",
            Self::ClockSet => "clock-set",
        }
    }

    /// The one of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.name() == name)
    }

    /// Has it happen, and returns when it is over; `number` counts from 0.
    ///
    /// # Errors
    /// When a worker does not start again, or does not answer.
    pub fn inject(self, site: &mut Site, number: u32) -> Result<()> {
        match self {
            Self::ChildKilled => site.kill_child(number),
            Self::WorkerKilled => site.kill_worker()?,
            Self::Disconnected => site.proxy.cut(),
            Self::Stalled => {
                site.proxy.stall(true);
                thread::sleep(STALL);
                site.proxy.stall(false);
            }
            Self::BrokerRestarted => site.broker.restart(),
            Self::BrokerKilled => site.broker.kill(),
            Self::BrokerFull => {
                site.broker.set_full(true);
                thread::sleep(FULL);
                site.broker.set_full(false);
            }
            Self::QueueDeleted => site.delete_queue()?,
            Self::ConsumerCancelled => site.consume_anew()?,
            // Forward, back, and so on.
            Self::ClockSet => site.set_clock(if number.is_multiple_of(2) { JUMP } else { -JUMP }),
        }
        Ok(())
    }
}
