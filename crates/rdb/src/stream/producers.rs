//! What `XADD IDMP` remembers, for a limited time, to detect duplicates.

use std::io::Read;

use bytes::Bytes;

use super::read_id;
use crate::error::Error;
use crate::input::{Input, Oversized};
use crate::item::Element;

/// The unread messages of a stream's idempotent producers.
#[derive(Debug)]
pub(super) struct Producers {
    unread: u64,
    current: Result<Bytes, Oversized>,
    messages_left: u64,
}

impl Producers {
    pub(super) fn open(input: &mut Input<impl Read>) -> Result<Producers, Error> {
        Ok(Producers { unread: input.number()?, current: Ok(Bytes::new()), messages_left: 0 })
    }

    pub(super) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        while self.messages_left == 0 {
            if self.unread == 0 {
                return Ok(None);
            }
            self.unread -= 1;
            self.current = input.string()?;
            self.messages_left = input.number()?;
        }
        self.messages_left -= 1;
        let message = input.string()?;
        let id = read_id(input)?;
        Ok(Some(match (self.current.clone(), message) {
            (Ok(producer), Ok(message)) => Element::IdmpMessage { producer, message, id },
            (Err(oversized), _) | (_, Err(oversized)) => Element::OversizedIdmpMessage(oversized.0),
        }))
    }
}
