//! The steps of a worker, in the order in which they start.

use super::connect::Connect;
use super::ready::Ready;
use super::send_events::SendEvents;
use crate::cluster::{Gossip, Handlers, Heart, Mingle};
use crate::consume::{ConsumeTasks, DelayedDelivery};
use crate::control::{Commands, Control, KeepRevokes, ReadAhead};
use crate::shared::Step;

/// All steps. The program's own ones come before the last.
pub(super) fn all(own: Vec<Box<dyn Step>>, commands: Commands, handlers: Handlers) -> Vec<Box<dyn Step>> {
    let keeper = commands.keeper.clone();
    let mut steps: Vec<Box<dyn Step>> = vec![
        Box::<Connect>::default(),
        Box::<SendEvents>::default(),
        Box::new(ReadAhead(keeper.clone())),
        Box::<Mingle>::default(),
        Box::new(Control::new(commands)),
        Box::new(KeepRevokes::new(keeper)),
        Box::<ConsumeTasks>::default(),
        Box::new(DelayedDelivery),
        // After the task queues: otherwise the messages of a thousand starting workers would delay their
        // start.
        Box::new(Gossip::new(handlers)),
        Box::<Heart>::default(),
    ];
    for step in own {
        let next = steps.iter().position(|other| Some(other.label()) == step.precedes());
        steps.insert(next.unwrap_or(steps.len()), step);
    }
    steps.push(Box::<Ready>::default());
    steps
}
