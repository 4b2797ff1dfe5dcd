//! The parameters that stand for an older kombu. A file gets only those that its queues need, because programs of
//! released versions warn of them or refuse them, and `--check` would fail for files that are right.

use celeriac_broker::ExchangeKind;
use celeriac_broker::description::kombu::{GLOBAL_QOS, QUEUE_EXPIRY, UPDATE_SUBSCRIPTIONS, WIDE_WILDCARDS};
use celeriac_worker::TaskQueue;

/// The names of those to leave out.
pub fn unneeded(queues: &[TaskQueue]) -> Vec<&'static str> {
    let expires = queues.iter().any(|queue| queue.queue.expires.is_some());
    let has_wildcard = queues.iter().any(|queue| {
        let others = queue.bindings.iter().map(|(exchange, key)| (exchange, key));
        let mut bindings = others.chain([(&queue.exchange, &queue.routing_key)]);
        bindings.any(|(exchange, key)| exchange.kind == ExchangeKind::Topic && key.contains('*'))
    });
    let all = [
        (QUEUE_EXPIRY, expires),
        (WIDE_WILDCARDS, has_wildcard),
        (UPDATE_SUBSCRIPTIONS, false),
        (GLOBAL_QOS, false),
    ];
    all.into_iter().filter_map(|(name, is_needed)| (!is_needed).then_some(name)).collect()
}

/// A list of URLs without these parameters. A semicolon within a URL is escaped.
pub fn without(urls: &str, names: &[&str]) -> String {
    let is_kept = |pair: &&str| !pair.split_once('=').is_some_and(|(name, _)| names.contains(&name));
    let shorten = |url: &str| {
        let Some((address, query)) = url.split_once('?') else { return url.to_owned() };
        let kept: Vec<_> = query.split('&').filter(is_kept).collect();
        if kept.is_empty() { address.to_owned() } else { format!("{address}?{}", kept.join("&")) }
    };
    urls.split(';').map(shorten).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{Exchange, Queue};

    use super::*;

    #[test]
    fn a_file_gets_only_what_its_queues_need_of_an_older_kombu() {
        let old = "queue_expiry=false&wide_wildcards=true";
        let urls = format!("redis://a/0?{old};redis://b/0?sep=x&{old};redis://c");
        let mut queue = TaskQueue::from(Queue::new("q"));
        assert_eq!(without(&urls, &unneeded(&[queue.clone()])), "redis://a/0;redis://b/0?sep=x;redis://c");
        queue.queue.expires = Some(std::time::Duration::from_secs(9));
        queue.bindings.push((Exchange::new("news", ExchangeKind::Topic), "a.*".to_owned()));
        assert_eq!(without(&urls, &unneeded(&[queue])), urls);
    }
}
