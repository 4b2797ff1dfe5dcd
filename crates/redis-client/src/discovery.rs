//! Asks several sentinels or cluster nodes which server has the keys.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::{ErrorKind, RedisError, RedisResult};

use crate::access::Access;
use crate::failure::is_refused;
use crate::replaced::Question;
use crate::server::Server;

pub(crate) type Host = (String, u16);

/// Sentinels, or the nodes of a cluster: hosts that know which server has the keys.
pub(crate) trait Discovery: Send + Sync + 'static {
    /// `known` is a master that has fallen silent. It is skipped, so success means that another server has replaced it.
    fn master_besides(
        &self,
        known: Option<&Server>,
        access: &Access,
        timeout: Duration,
    ) -> impl Future<Output = RedisResult<Server>> + Send;
}

/// Finds the master. While it is silent, its connections ask the hosts again, and end if it has been replaced.
pub(crate) async fn watched_master(
    hosts: Arc<impl Discovery>,
    access: &Access,
    timeout: Duration,
) -> RedisResult<Server> {
    let master = hosts.master_besides(None, access, timeout).await?;
    let known = master.clone();
    let question = Question(Arc::new(move |timeout| {
        let (hosts, known) = (hosts.clone(), known.clone());
        Box::pin(async move { hosts.master_besides(Some(&known), &known.access, timeout).await.is_ok() })
    }));
    Ok(Server { watch: Some(question), ..master })
}

/// Asks the hosts, so many at once, and takes the first success. Otherwise the error lists what each has answered.
/// It counts as a refusal only when every host refused: one that is unreachable for the moment may accept the password later.
pub(crate) async fn ask_hosts<'a, Found, Asked>(
    hosts: &'a [Host],
    at_once: usize,
    (kind, what): (ErrorKind, &'static str),
    ask: impl Fn(&'a str, u16) -> Asked,
) -> RedisResult<Found>
where
    Asked: Future<Output = RedisResult<Found>>,
{
    let mut asked = hosts.iter().map(|(host, port)| {
        let answer = ask(host, *port);
        async move { answer.await.map_err(|error| (format!("{host}:{port}"), error)) }
    });
    let mut answers: FuturesUnordered<_> = asked.by_ref().take(at_once).collect();
    let (mut reasons, mut refusal, mut is_any_temporary) = (Vec::new(), None, false);
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(found) => return Ok(found),
            Err((address, error)) => {
                reasons.push(format!("{address}: {}", reason(&error)));
                is_any_temporary |= !is_refused(&error);
                refusal = Some(error);
                answers.extend(asked.next());
            }
        }
    }
    let failure = || RedisError::from((kind, what, reasons.join("; ")));
    Err(refusal.filter(|_| !is_any_temporary).unwrap_or_else(failure))
}

/// Adds the master's address to an error of that master. A refused login or permission stays unchanged.
pub(crate) fn at(host: &str, port: u16, error: RedisError) -> RedisError {
    if is_refused(&error) {
        return error;
    }
    RedisError::from((error.kind(), "the server that it names", format!("{host}:{port}: {}", reason(&error))))
}

fn reason(error: &RedisError) -> String {
    error.detail().map_or_else(|| error.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn asked(answers: &[(&str, Option<&str>)]) -> Result<(), RedisError> {
        let hosts: Vec<_> = answers.iter().map(|(host, _)| ((*host).to_owned(), 1)).collect();
        let failure = (ErrorKind::MasterNameNotFoundBySentinel, "nobody");
        let ask = |host: &str, _| {
            let answer = answers.iter().find(|(name, _)| *name == host).and_then(|(_, answer)| *answer);
            async move {
                match answer {
                    None => Ok(()),
                    Some("away") => Err(std::io::Error::from(std::io::ErrorKind::ConnectionRefused).into()),
                    Some(code) => Err(redis::make_extension_error(code.to_owned(), None)),
                }
            }
        };
        ask_hosts(&hosts, 1, failure, ask).now_or_never().expect("all have answered")
    }

    #[test]
    fn access_is_refused_only_when_every_host_refuses() {
        let refusal = asked(&[("a", Some("WRONGPASS")), ("b", Some("NOAUTH"))]).unwrap_err();
        assert!(is_refused(&refusal), "{refusal}");
        for other in ["away", "LOADING"] {
            for hosts in [["a", "b"], ["b", "a"]] {
                let answers = [(hosts[0], Some("WRONGPASS")), (hosts[1], Some(other))];
                let failure = asked(&answers).unwrap_err();
                assert!(!is_refused(&failure) && failure.to_string().contains("WRONGPASS"), "{failure}");
            }
        }
        asked(&[("a", Some("WRONGPASS")), ("b", None)]).unwrap();
    }
}
