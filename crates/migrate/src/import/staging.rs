//! Builds a large collection under a temporary name and renames it when it is complete.
//!
//! The temporary key expires, so a killed import leaves nothing for good. Each step moves that expiry
//! and watches the key, so the expiry also tells whether a step with an unknown outcome was executed.

use bytes::Bytes;
use kvorum_core::Slot;
use kvorum_core::limits::MAX_KEY;
use redis::Cmd;

use super::Existing;
use super::commands::{Builder, REQUEST_WEIGHT, expire_at, transaction, weight};
use crate::cluster::Keyspace;
use crate::error::{Error, Result};
use crate::link::{Link, Reply, Server, command};
use crate::record::Value;
use crate::session::Session;

/// How long a temporary key outlives its last step.
const LIFETIME_MS: u64 = 3_600_000;
/// The most bytes that a temporary name adds to a key.
const MAX_SUFFIX: usize = 64;
/// How often a step is sent whose `WATCH` fails; that of an absent key may do so needlessly.
const WATCH_ATTEMPTS: usize = 10;

pub(super) struct Staging {
    name: Bytes,
    builder: Builder,
    /// The expiry that the last step set.
    stamp: Option<u64>,
    /// The hash has a field named like the key, which keeps it alive if all others expire.
    has_placeholder: bool,
}

impl Staging {
    pub(super) fn new(key: &[u8], now_ms: u64) -> Staging {
        let name = temporary_name(key, now_ms);
        Staging { builder: Builder::new(name.clone()), name, stamp: None, has_placeholder: false }
    }

    pub(super) async fn append(&mut self, keyspace: &mut Keyspace, part: &Value) -> Result<()> {
        let expires = part.has_field_expiry();
        let placeholder = expires.then(|| command(&[b"HSET", &self.name, &self.name, b""]));
        self.has_placeholder |= expires;
        let mut commands = placeholder.into_iter().chain(self.builder.commands(part)).peekable();
        while let Some(first) = commands.next() {
            let mut total = weight(&first);
            let mut step = vec![first];
            while let Some(next) = commands.next_if(|next| total + weight(next) <= REQUEST_WEIGHT) {
                total += weight(&next);
                step.push(next);
            }
            let stamp = (keyspace.clock.now_ms() + LIFETIME_MS).max(self.stamp.unwrap_or(0) + 1);
            step.push(expire_at(&self.name, stamp));
            self.step(&mut keyspace.session, step, Some(stamp)).await?;
        }
        Ok(())
    }

    /// Gives the collection its name. Returns false if that exists and is to be kept.
    pub(super) async fn publish(
        &mut self,
        session: &mut Session,
        key: &[u8],
        expires_at_ms: Option<u64>,
        existing: Existing,
    ) -> Result<bool> {
        let name = &self.name;
        let mut step = vec![
            expires_at_ms.map_or_else(|| command(&[b"PERSIST", name]), |ms| expire_at(name, ms)),
            command(&[if existing == Existing::Keep { b"RENAMENX" } else { b"RENAME" }, name, key]),
            command(&[b"DEL", name]),
        ];
        if self.has_placeholder {
            step.insert(0, command(&[b"HDEL", name, name]));
        }
        let Some(replies) = self.step(session, step, None).await? else { return Ok(true) };
        let left_over = replies.list()?.pop().unwrap_or_default();
        Ok(left_over.parse::<u8>()? == 0)
    }

    pub(super) async fn discard(self, session: &mut Session) {
        // If this fails the key expires.
        session.try_send(command(&[b"DEL", &self.name])).await;
    }

    /// Executes commands exactly once, after which the expiry is `after`. Returns the reply of `EXEC`,
    /// unless it was lost.
    async fn step(
        &mut self,
        session: &mut Session,
        commands: Vec<Cmd>,
        after: Option<u64>,
    ) -> Result<Option<Reply>> {
        let commands = transaction(commands);
        let mut was_sent = false;
        let exchange = async |link: &mut Link| {
            for _ in 0..WATCH_ATTEMPTS {
                let watch =
                    [command(&[b"WATCH", &self.name]), command(&[b"PEXPIRETIME", &self.name])];
                let [watched, stamp] = link.call(watch).await?;
                watched.ok()?;
                let stamp = u64::try_from(stamp.parse::<i64>()?).ok();
                if stamp != self.stamp {
                    link.call([command(&[b"UNWATCH"])]).await?;
                    if was_sent && stamp == after {
                        return Ok(None);
                    }
                    break;
                }
                was_sent = true;
                let mut replies = link.pipeline(&commands).await?;
                replies.iter().find_map(Reply::error).map_or(Ok(()), Err)?;
                if let Some(executed) = replies.pop().filter(|reply| !reply.is_nil()) {
                    return Ok(Some(executed));
                }
            }
            Err(Error::Key("another client changed or deleted its temporary key".to_owned()))
        };
        let reply = session.run(exchange).await?;
        self.stamp = after;
        Ok(reply)
    }
}

/// A name in the key's slot, where renaming takes constant time, and with the key's prefix, which
/// permissions depend on.
fn temporary_name(key: &[u8], now_ms: u64) -> Bytes {
    let prefix = key.get(..MAX_KEY - MAX_SUFFIX).unwrap_or(key);
    let slot = Slot::of(key);
    let process = std::process::id();
    let name =
        |n: u64| [prefix, format!(":importing:{now_ms:x}-{process:x}-{n:x}").as_bytes()].concat();
    (0..u64::MAX).map(name).find(|name| Slot::of(name) == slot).unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_name_is_valid_in_same_slot() {
        let late_tag = format!("{}{{tag}}", "k".repeat(MAX_KEY - 5));
        for key in ["plain", "{tag}:1", "a{b", "a}b", "{}x", "{}{x}", &late_tag] {
            let name = temporary_name(key.as_bytes(), u64::MAX);
            assert_eq!(Slot::of(&name), Slot::of(key.as_bytes()), "{key}");
            assert!(name.len() <= MAX_KEY && name != key && name.starts_with(&key.as_bytes()[..3]));
        }
    }
}
