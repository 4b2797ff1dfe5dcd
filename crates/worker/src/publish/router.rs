//! Completes a call with its task's own options, and then with its route (`celery/app/routes.py`).

use std::collections::HashMap;
use std::time::Duration;

use celeriac_protocol::codec::{Compression, Serializer, check_included};
use celeriac_protocol::control::pattern::Pattern;

use super::call::{CallOptions, Expires};
use crate::settings::{ConfigError, Route};
use crate::task::{Registry, TaskOptions};

/// The options that calls get by the names of their tasks.
#[derive(Debug, Clone, Default)]
pub struct Router {
    names: HashMap<String, CallOptions>,
    patterns: Vec<(Pattern, CallOptions)>,
}

impl Router {
    /// A router for these routes and the program's own tasks.
    ///
    /// # Errors
    /// When a route has an invalid pattern or option, or a task names a format that the build leaves out.
    pub fn new(routes: &[Route], registry: &Registry) -> Result<Self, ConfigError> {
        let mut router = Router::default();
        for route in routes {
            let invalid = |reason| ConfigError::setting("task_routes", format!("{}: {reason}", route.tasks));
            router.add(route).map_err(invalid)?;
        }
        for (name, task) in registry.sorted() {
            let mut options = own(&task.options);
            let invalid = |reason| ConfigError::setting("tasks", format!("{name}: {reason}"));
            check_formats([&options.serializer, &options.compression]).map_err(invalid)?;
            // The task's own options win over its route. The merged options replace the route under its name.
            router.apply(name, &mut options);
            if options != CallOptions::default() {
                router.names.insert(name.to_owned(), options);
            }
        }
        Ok(router)
    }

    fn add(&mut self, route: &Route) -> Result<(), String> {
        let options = options(route.clone())?;
        if !route.regex && !route.tasks.contains('*') {
            self.names.entry(route.tasks.clone()).or_insert(options);
            return Ok(());
        }
        let pattern = if route.regex { Pattern::regex(&route.tasks) } else { Pattern::glob(&route.tasks) };
        let pattern =
            pattern.ok_or("the pattern is invalid, too large, or has look-around or backreferences")?;
        self.patterns.push((pattern, options));
        Ok(())
    }

    fn find(&self, task: &str) -> Option<&CallOptions> {
        let by_pattern = || self.patterns.iter().find(|(pattern, _)| pattern.matches(task));
        self.names.get(task).or_else(|| by_pattern().map(|(_, options)| options))
    }

    /// The queue of a task's calls, unless that is the default or an exchange decides.
    pub fn queue(&self, task: &str) -> Option<&str> {
        self.find(task)?.queue.as_deref()
    }

    /// The options of all tasks and routes.
    pub(super) fn all(&self) -> impl Iterator<Item = &CallOptions> {
        self.names.values().chain(self.patterns.iter().map(|(_, options)| options))
    }

    /// Gives a call the queue or exchange of another task's calls, unless it has its own.
    pub(super) fn follow(&self, task: &str, call: &mut CallOptions) {
        self.find(task).into_iter().for_each(|route| address(route, call));
    }

    /// Sets the options that a call of this task lacks.
    pub fn apply(&self, task: &str, call: &mut CallOptions) {
        let Some(route) = self.find(task) else { return };
        address(route, call);
        call.priority = call.priority.or(route.priority);
        call.expires = call.expires.or(route.expires);
        call.serializer = call.serializer.take().or_else(|| route.serializer.clone());
        call.compression = call.compression.take().or_else(|| route.compression.clone());
    }
}

fn address(route: &CallOptions, call: &mut CallOptions) {
    if call.queue.is_none() && call.exchange.is_none() {
        call.queue.clone_from(&route.queue);
        call.exchange.clone_from(&route.exchange);
        call.routing_key = call.routing_key.take().or_else(|| route.routing_key.clone());
    }
}

fn own(task: &TaskOptions) -> CallOptions {
    let TaskOptions { queue, priority, expires, serializer, compression, .. } = task.clone();
    let expires = expires.map(Expires::After);
    CallOptions { queue, priority, expires, serializer, compression, ..CallOptions::default() }
}

/// Fails if this build leaves out the serializer or the compression.
fn check_formats(formats: [&Option<String>; 2]) -> Result<(), &'static str> {
    formats.into_iter().flatten().try_for_each(|name| check_included(name))
}

fn options(route: Route) -> Result<CallOptions, String> {
    let Route { queue, exchange, routing_key, priority, serializer, compression, expires, .. } = route;
    if let Some(name) = serializer.as_deref().filter(|name| Serializer::from_name(name).is_none()) {
        return Err(format!("unknown serializer {name:?}; use json, msgpack or yaml"));
    }
    if let Some(name) = compression.as_deref().filter(|name| Compression::from_name(name).is_none()) {
        return Err(format!("unknown compression {name:?}"));
    }
    check_formats([&serializer, &compression])?;
    let expires = expires.map(Duration::try_from_secs_f64).transpose();
    let expires = expires.map_err(|_| "expires must be a number of seconds, 0 or more")?.map(Expires::After);
    Ok(CallOptions {
        queue,
        exchange,
        routing_key,
        priority,
        serializer,
        compression,
        expires,
        ..CallOptions::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_precedes_patterns_and_those_apply_in_order() {
        let routes = [
            Route::new("mail.*").queue("mail"),
            Route::regex(r"(video|image)\.").queue("media"),
            Route::new("*.re[ps]ort?").queue("reports"),
            Route::new("mail.urgent").queue("urgent"),
            Route::new("a?").queue("literal"),
        ];
        let router = Router::new(&routes, &Registry::default()).unwrap();
        for (task, queue) in [
            ("mail.urgent", Some("urgent")),
            ("mail.reports", Some("mail")),
            ("shop.reports", Some("reports")),
            ("image.scale", Some("media")),
            ("an.image.scale", None),
            ("mailbox", None),
            ("ab", None),
            ("a?", Some("literal")),
        ] {
            assert_eq!(router.queue(task), queue, "{task}");
        }
    }

    #[test]
    fn a_call_precedes_its_task_and_that_its_route() {
        let mut registry = Registry::default();
        registry.declare(
            "own",
            TaskOptions { queue: Some("own".into()), ..TaskOptions::default() },
            Default::default(),
        );
        let router = Router::new(&[Route::new("*").exchange("x", "key").priority(3)], &registry).unwrap();
        let applied = |task, mut call: CallOptions| {
            router.apply(task, &mut call);
            (call.queue, call.exchange, call.priority)
        };
        assert_eq!(applied("other", CallOptions::default()), (None, Some("x".into()), Some(3)));
        assert_eq!(applied("own", CallOptions::default()), (Some("own".into()), None, Some(3)));
        let call = CallOptions { queue: Some("call".into()), priority: Some(0), ..CallOptions::default() };
        assert_eq!(applied("own", call), (Some("call".into()), None, Some(0)));
        let with_key = CallOptions { routing_key: Some("other".into()), ..CallOptions::default() };
        assert_eq!(applied("own", with_key).0, Some("own".into()));
    }

    #[test]
    fn an_invalid_route_is_named() {
        for route in [Route::regex("(?!bad)"), Route::new("bad").serializer("pickle")] {
            let error = Router::new(&[route], &Registry::default()).unwrap_err().to_string();
            assert!(error.starts_with("task_routes: ") && error.contains("bad"), "{error}");
        }
    }
}
