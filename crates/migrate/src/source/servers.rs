//! Connections to all masters of a Redis, which send each command to the master of its key.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::Slot;
use redis::Cmd;

use super::connection::Connection;
use super::topology::{self, Masters};
use super::url::Source;
use crate::error::{Error, Result};
use crate::link::{Reply, Server};
use crate::retry::retry;

pub(crate) struct Servers<'a> {
    source: &'a Source,
    masters: Masters,
    /// By address and database.
    connections: BTreeMap<(String, u32), Connection>,
}

impl<'a> Servers<'a> {
    pub(crate) async fn open(source: &'a Source) -> Result<Servers<'a>> {
        Ok(Servers {
            source,
            masters: topology::masters(source).await?,
            connections: BTreeMap::new(),
        })
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.masters.keys().cloned().collect()
    }

    pub(crate) async fn connection(
        &mut self,
        address: &str,
        database: u32,
    ) -> Result<&mut Connection> {
        let id = (address.to_owned(), database);
        let connection = match self.connections.remove(&id) {
            Some(connection) => connection,
            None => self.source.connect_to_database(address, database).await?,
        };
        Ok(self.connections.entry(id).or_insert(connection))
    }

    /// Sends commands that can be repeated, each after its key, and returns their replies in that order.
    /// It outlasts a failover.
    pub(crate) async fn by_key(
        &mut self,
        database: u32,
        commands: &[(Bytes, Cmd)],
    ) -> Result<Vec<Reply>> {
        let mut has_failed = false;
        retry(async || {
            if std::mem::replace(&mut has_failed, true) {
                self.connections.clear();
                let masters = topology::masters(self.source).await;
                self.masters = masters.map_err(|error| Error::Unreachable(error.to_string()))?;
            }
            self.attempt(database, commands).await
        })
        .await
    }

    async fn attempt(&mut self, database: u32, commands: &[(Bytes, Cmd)]) -> Result<Vec<Reply>> {
        let mut replies = Vec::from_iter(commands.iter().map(|_| Reply::default()));
        for (address, slots) in self.masters.clone() {
            let is_own = |key: &[u8]| {
                let has = |slot| slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
                slots.is_empty() || has(Slot::of(key).get())
            };
            let own = commands.iter().zip(&mut replies).filter(|((key, _), _)| is_own(key));
            let (own, places): (Vec<_>, Vec<_>) =
                own.map(|((_, command), place)| (command.clone(), place)).unzip();
            let answered = self.connection(&address, database).await?.pipeline(&own).await?;
            for (place, reply) in places.into_iter().zip(answered) {
                if let Some(Error::Reply { code, message }) = reply.error()
                    && ["ASK", "CLUSTERDOWN", "LOADING", "MOVED", "READONLY"].contains(&&*code)
                {
                    return Err(Error::Unreachable(format!("{address} answers {code} {message}")));
                }
                *place = reply;
            }
        }
        Ok(replies)
    }
}
