//! The page of the failures that nobody has retried or dismissed, grouped by task name and exception.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;

use super::frame::{Frame, Page, render};
use super::show::{When, filter, tasks_path};
use crate::history::tasks::{self, FailureGroup};
use crate::text::{count, counted, cut};
use crate::web::site::Site;

#[derive(Template)]
#[template(path = "failures.html")]
struct Failures {
    frame: Frame,
    summary: String,
    groups: Vec<Group>,
    /// Whether any group cannot be retried. The page then has a footnote about that.
    lacks_source: bool,
}

struct Group {
    name: String,
    exception_type: String,
    exception: String,
    count: String,
    first: When,
    last: When,
    /// The filter that finds the group's tasks, and the link to their list.
    filter: String,
    path: String,
    can_retry: bool,
}

pub(crate) async fn show(State(site): State<Arc<Site>>, frame: Frame) -> Page {
    let (groups, has_results) =
        (site.monitor.history.read(tasks::failure_groups).await?, site.monitor.client.app.has_results());
    let total = groups.iter().map(|group| group.count).sum();
    let summary = format!(
        "{} in {}, excluding those that were retried or dismissed",
        counted(total, "task"),
        counted(groups.len() as u64, "group")
    );
    let group = |group: FailureGroup| {
        let filter = filter([
            ("state", "failed"),
            ("retried", "no"),
            ("dismissed", "no"),
            ("name", &group.name),
            ("exception", &group.exception_type),
        ]);
        Group {
            name: Some(group.name)
                .filter(|name| !name.is_empty())
                .unwrap_or_else(|| "(name not known)".to_owned()),
            exception_type: group.exception_type,
            exception: cut(&group.exception.unwrap_or_default(), 200),
            count: count(group.count),
            first: When(group.first),
            last: When(group.last),
            path: tasks_path(&filter),
            filter,
            // A retry needs the arguments, from a message that the broker keeps or from the result store.
            can_retry: group.kept > 0 || has_results,
        }
    };
    let groups: Vec<_> = groups.into_iter().map(group).collect();
    let lacks_source = groups.iter().any(|group| !group.can_retry);
    render(&Failures { frame: frame.titled("Failures", "/failures"), summary, groups, lacks_source })
}
