//! The broker in memory as a server that restarts, with or without its data.

use std::sync::Mutex;

use celeriac_broker::MemoryTransport;

#[derive(Debug, Default)]
pub struct Broker(Mutex<State>);

#[derive(Debug, Default, Clone)]
pub struct State {
    pub memory: MemoryTransport,
    pub restarts: u32,
    /// How often it has lost its data.
    pub losses: u32,
    /// Outages may overlap.
    pub outages: u32,
    /// The result store is beside it.
    pub is_store_away: bool,
}

impl Broker {
    pub fn state(&self) -> State {
        self.0.lock().unwrap().clone()
    }

    pub fn stop(&self) {
        let mut state = self.0.lock().unwrap();
        state.memory.halt();
        state.outages += 1;
        state.restarts += 1;
    }

    /// Erases the data of a broker that has stopped.
    pub fn forget(&self) {
        let mut state = self.0.lock().unwrap();
        state.memory = MemoryTransport::new();
        state.memory.halt();
        state.losses += 1;
    }

    pub fn set_store_away(&self, is_away: bool) {
        self.0.lock().unwrap().is_store_away = is_away;
    }

    pub fn start(&self) {
        let mut state = self.0.lock().unwrap();
        state.outages -= 1;
        if state.outages == 0 {
            state.memory.resume();
        }
    }
}
