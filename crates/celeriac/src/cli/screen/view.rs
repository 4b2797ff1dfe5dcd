//! The state of the full-screen view of `events`, and what each key does. It has no I/O.

use celeriac_broker::Error;
use celeriac_cluster::state::{State, Task};
use celeriac_protocol::event::Event;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::super::console::clean;
use super::super::pretty;
use super::popup::Popup;
use crate::control::Reply;

#[derive(Default)]
pub(super) struct View {
    pub broker: String,
    pub colours: bool,
    pub state: State,
    /// The id of the selected task, which may no longer be known.
    pub selected: Option<String>,
    /// The first visible task; drawing sets it, since it depends on the screen's height.
    pub top: usize,
    pub popup: Option<Popup>,
    /// The rate limit that the user is typing.
    pub input: Option<String>,
    /// Why no events arrive at the moment.
    pub lost: Option<String>,
}

/// An action outside the view.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Quit,
    /// Revoke the task of this id.
    Revoke(String),
    /// Limit how often tasks of this name start.
    RateLimit(String, String),
}

/// The longest rate limit that can be typed.
const MAX_INPUT: usize = 32;

impl View {
    pub(super) fn new(broker: String, colours: bool) -> Self {
        View { broker, colours, ..View::default() }
    }

    pub(super) fn event(&mut self, event: Event, at: f64) {
        let _ = self.state.event(event, at);
    }

    pub(super) fn connected(&mut self) {
        self.lost = None;
    }

    pub(super) fn lost(&mut self, error: &Error) {
        self.lost = Some(error.to_string());
    }

    pub(super) fn replies(&mut self, replies: Result<Vec<Reply>, String>) {
        let lines = match replies {
            Err(error) => vec![error],
            Ok(replies) if replies.is_empty() => vec!["No replies received in 1s deadline.".to_owned()],
            Ok(replies) => replies.iter().map(line).collect(),
        };
        self.popup = Some(Popup::new("Remote Control Command Replies", lines));
    }

    /// The selected task, if it is still known.
    pub(super) fn task(&self) -> Option<&Task> {
        self.state.task(self.selected.as_deref()?)
    }

    pub(super) fn key(&mut self, key: KeyEvent) -> Option<Action> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return matches!(key.code, KeyCode::Char('c' | 'C')).then_some(Action::Quit);
        }
        if let Some(popup) = &mut self.popup {
            if !popup.key(key.code) {
                self.popup = None;
            }
            return None;
        }
        if self.input.is_some() {
            return self.type_key(key.code);
        }
        let code = match key.code {
            KeyCode::Char(char) => KeyCode::Char(char.to_ascii_lowercase()),
            code => code,
        };
        match code {
            KeyCode::Char('q') => return Some(Action::Quit),
            KeyCode::Char('j') | KeyCode::Down => self.select(1),
            KeyCode::Char('k') | KeyCode::Up => self.select(-1),
            KeyCode::PageDown => self.select(10),
            KeyCode::PageUp => self.select(-10),
            KeyCode::Char('i') | KeyCode::Enter => self.popup = self.task().map(Popup::info),
            KeyCode::Char('t') => self.popup = self.task().and_then(Popup::traceback),
            KeyCode::Char('r') => self.popup = self.task().map(Popup::result),
            KeyCode::Char('c') => return self.task().map(|task| Action::Revoke(task.uuid.to_string())),
            KeyCode::Char('l') => {
                self.input = self.task().and_then(|task| task.name.as_ref()).map(|_| String::new());
            }
            _ => {}
        }
        None
    }

    fn type_key(&mut self, code: KeyCode) -> Option<Action> {
        match (code, &mut self.input) {
            (KeyCode::Char(char), Some(input)) if input.len() < MAX_INPUT => input.push(char),
            (KeyCode::Backspace, Some(input)) => drop(input.pop()),
            (KeyCode::Esc, _) => self.input = None,
            (KeyCode::Enter, _) => {
                let limit = self.input.take().map(|input| input.trim().to_owned());
                let limit = limit.filter(|limit| !limit.is_empty())?;
                let name = self.task()?.name.as_ref()?.to_string();
                return Some(Action::RateLimit(name, limit));
            }
            _ => {}
        }
        None
    }

    /// Moves the selection down by this many tasks; it stays with its task when others are added.
    fn select(&mut self, step: isize) {
        let tasks = self.state.tasks_by_time();
        let place = match self.place(&tasks) {
            Some(place) => place.saturating_add_signed(step).min(tasks.len().saturating_sub(1)),
            None => 0,
        };
        self.selected = tasks.get(place).map(|task| task.uuid.to_string());
    }

    pub(super) fn place(&self, tasks: &[&Task]) -> Option<usize> {
        let selected = self.selected.as_deref()?;
        tasks.iter().position(|task| &*task.uuid == selected)
    }
}

fn line(reply: &Reply) -> String {
    let said = reply.value.as_map().and_then(|map| map.get("ok").or_else(|| map.get("error")));
    format!("{}: {}", clean(&reply.node), pretty::text(said.unwrap_or(&reply.value)))
}
