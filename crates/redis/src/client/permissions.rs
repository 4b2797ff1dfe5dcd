//! Finds out which keys the Redis user's ACL permits, and words the errors for denied requests. Redis does not name the
//! key or channel that it denies, and before 7.2 not even the command that it denies within a script.

use celeriac_broker::Error;
use celeriac_redis_client::is_lost;
use futures_util::future::join_all;
use redis::{Arg, Cmd, RedisError, RedisResult};

use super::RedisClient;
use crate::error::{denial, is_denied};
use crate::keys::Keys;
use crate::namespace::NAMESPACES;
use crate::scripts::Script;

/// Tests the access to a key: Redis runs a script only if the user may both read and write each of its keys.
const PROBE: &str = "return redis.call('EXISTS', KEYS[1])";
/// How many denied keys an error names.
const MAX_NAMED: usize = 8;

impl RedisClient {
    /// Chooses the first namespace (a prefix for celeriac's own keys) that this user may use. If none is permitted, the
    /// default stays, so later errors name its keys. Also tests the key by which kombu 5.7 expires bindings.
    pub(super) async fn permitted_keys(&self) -> RedisResult<Keys> {
        let mut keys = Keys::clone(&self.keys);
        keys.has_deadlines = self.may_use(&keys.prefixed("_kombu.binding_deadlines")).await?;
        for namespace in NAMESPACES {
            let candidate = Keys { namespace, ..keys.clone() };
            if self.may_use(&candidate.own("owners")).await? {
                return Ok(candidate);
            }
        }
        Ok(keys)
    }

    /// Whether the user may use a key. Redis checks permissions first, so any error reply but a denial means yes.
    pub(crate) async fn may_use(&self, key: &str) -> RedisResult<bool> {
        match self.send(Cmd::new().arg("EVAL").arg(PROBE).arg(1).arg(key)).await {
            // If `EVAL` or `EXISTS` itself is denied, nothing speaks against the key.
            Err(error) if is_denied(&error) => Ok(!concerns_a_key(&error)),
            // An error without a code is no reply of Redis.
            Err(error) if is_lost(&error) && error.code().is_none() => Err(error),
            _ => Ok(true),
        }
    }

    /// The error for a script that Redis has denied, or in which it has denied a command.
    pub(super) async fn script_denial(&self, script: &Script, keys: &[&str], failed: &RedisError) -> Error {
        let subject = match commands_at_error(&script.code, &failed.to_string()) {
            Some(commands) => commands,
            None if concerns_a_key(failed) => {
                let keys = script.keys.iter().map(String::as_str).chain(keys.iter().copied());
                let probes =
                    keys.map(async |key| (!self.may_use(key).await.ok()?).then(|| format!("{key:?}")));
                let denied: Vec<_> = join_all(probes).await.into_iter().flatten().take(MAX_NAMED).collect();
                format!("the key {}", denied.join(", "))
            }
            None => "a script".to_owned(),
        };
        denial(&self.display_url, &subject, failed)
    }

    /// The error for a command that Redis has denied. Its first argument is its key or its subcommand.
    pub(super) fn command_denial(&self, command: &Cmd, failed: &RedisError) -> Error {
        let words = command.args_iter().take(2).filter_map(|word| match word {
            Arg::Simple(word) => Some(String::from_utf8_lossy(word).escape_debug().to_string()),
            _ => None,
        });
        denial(&self.display_url, &words.collect::<Vec<_>>().join(" "), failed)
    }
}

/// Whether a denial is about a key. Dragonfly's message does not say so, so any that names no command counts.
fn concerns_a_key(denied: &RedisError) -> bool {
    let text = denied.to_string();
    !text.contains("to run the") && !text.contains("can't run")
}

/// The commands of the `redis.call('…')`s in the line of `code` that an error gives as `user_script:LINE`.
fn commands_at_error(code: &str, error: &str) -> Option<String> {
    let (_, place) = error.rsplit_once("user_script:")?;
    let number: usize =
        place.trim_start().split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()?;
    let line = code.lines().nth(number.checked_sub(1)?)?;
    let commands: Vec<_> = line.split("call('").skip(1).filter_map(|call| call.split('\'').next()).collect();
    (!commands.is_empty()).then(|| commands.join(" or "))
}

#[cfg(test)]
mod tests {
    use super::commands_at_error;

    #[test]
    fn the_command_is_found_in_the_formats_of_redis_6_and_7() {
        let code = "local a = 1\nreturn redis.call('GET', a) and redis.call('DEL', a)\n";
        for error in [
            "Error running script (call to f_45): @user_script:2: @user_script: 2: The user executing the script",
            "The user executing the script can't run this command or subcommand script: 08, on @user_script:2.",
        ] {
            assert_eq!(commands_at_error(code, error).as_deref(), Some("GET or DEL"));
        }
        for error in ["NOPERM", "on @user_script:1.", "on @user_script:0.", "on @user_script:9."] {
            assert_eq!(commands_at_error(code, error), None);
        }
    }
}
