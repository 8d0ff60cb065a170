//! Steps on strings that have [pages](PagedString) or get them. A client sees only plain strings.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Action, Header, Item, KeyspaceId, Output, Refusal, Slot, ValueType};

use crate::action::{ActionContext, Effect, Value, Write, length};
use crate::collection::PagedString;
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};
use crate::overlay::FullKey;

/// An evaluation that touches more pages of one value begins again as a task at once.
const MAX_INLINE_PAGES: usize = 256;
/// The same once the turn has used up its time.
const MAX_OVERDRAWN_PAGES: usize = 16;
/// No longer string is a number.
const MAX_NUMBER: usize = 16 << 10;

/// The result of a step, unless the whole operation fails.
type Acted = Result<Result<Effect, Refusal>, CommandError>;

/// How a step stores its string.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StringWrite {
    Ordinary,
    /// It will change a few bytes at a time.
    InSmallPages,
    /// The same command changes it again, and watchers must not see it before that.
    Intermediate,
}

/// The length of a paged string, from its metadata.
#[must_use]
pub fn paged_len(metadata: &Bytes) -> Option<u32> {
    let key = (KeyspaceId::DEFAULT, Slot::default(), Bytes::new());
    PagedString::decode(&key, metadata.clone()).ok()?.len().try_into().ok()
}

/// The length of a value that was read with its bytes, as a client sees it.
pub(crate) fn visible_len(key: &FullKey, value: &Value) -> Result<usize, CommandError> {
    Ok(match value.header.value_type {
        ValueType::PAGED_STRING => PagedString::decode(key, value.bytes.clone())?.len(),
        other if other.is_collection() => 0,
        _ => value.bytes.len(),
    })
}

/// The bytes that [`Action::ReadRange`] selects of `len`.
pub(crate) fn selected(start: i64, end: i64, len: usize) -> Range<usize> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_end = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
    let start = from_end(start).min(len);
    let end = from_end(end).saturating_add(1).clamp(start, len);
    start as usize..end as usize
}

/// Whether long values get pages. The metadata is read as one record, past the evaluator.
pub(crate) fn allows_pages(keyspace: KeyspaceId) -> bool {
    keyspace != KeyspaceId::METADATA
}

impl<'a> Evaluation<'a> {
    /// Whether a write may add records only to make later ones cheaper. A full store would refuse it.
    pub(crate) fn may_add_records(&self, keyspace: KeyspaceId) -> bool {
        allows_pages(keyspace) && !self.environment.runtime.is_under_pressure
    }

    /// Fails if so many pages are too many for one turn, and a task could take them.
    pub(crate) fn check_inline_pages(&self, pages: usize) -> Result<(), CommandError> {
        let runtime = &self.environment.runtime;
        let is_inline = runtime.stopwatch.is_some() && self.environment.suspender.is_none();
        let most =
            if runtime.time_share.is_overdrawn() { MAX_OVERDRAWN_PAGES } else { MAX_INLINE_PAGES };
        if is_inline && pages > most { Err(CommandError::Slow) } else { Ok(()) }
    }

    /// A value with only a range of its visible bytes. The header tells the whole length.
    pub(crate) fn window(
        &mut self,
        key: &FullKey,
        value: &Value,
        range: Range<usize>,
        budget: &mut Budget<'a>,
    ) -> Result<Value, CommandError> {
        if value.header.value_type != ValueType::PAGED_STRING {
            return Ok(Value { header: value.header, bytes: value.bytes.slice(range) });
        }
        let string = PagedString::decode(key, value.bytes.clone())?;
        let value_len = u32::try_from(string.len()).unwrap_or(u32::MAX);
        let header = Header { value_type: ValueType::STRING, value_len, ..value.header };
        Ok(Value { header, bytes: string.read(range, self, budget)? })
    }

    /// The item of a paged string, with its value if that is wanted. `None` if it does not exist.
    pub(crate) fn paged_item(
        &mut self,
        key: &FullKey,
        with_value: bool,
        budget: &mut Budget<'a>,
    ) -> Result<Option<Item>, CommandError> {
        let Some(value) = self.stored(key, true)? else { return Ok(None) };
        let len = if with_value { visible_len(key, &value)? } else { 0 };
        Ok(Some(self.window(key, &value, 0..len, budget)?.into_item(key.2.clone())))
    }

    /// Evaluates an action on one key, whose live value is `old`.
    pub(crate) fn act(
        &mut self,
        key: &FullKey,
        action: &Action,
        old: Option<&Value>,
        budget: &mut Budget<'a>,
    ) -> Acted {
        let is_paged = old.is_some_and(|old| old.header.value_type == ValueType::PAGED_STRING);
        let mut context = self.context(key.0);
        if !is_paged && !allows_pages(key.0) {
            return Ok(context.outcome(action, old));
        }
        let mut sizes = self.environment.runtime.page_sizes;
        let changes_little = budget.string_write == StringWrite::InSmallPages
            || matches!(action, Action::SetBit { .. });
        if changes_little && self.may_add_records(key.0) {
            sizes = sizes.for_small_changes();
        }
        let longest_plain = match action {
            Action::Put { .. } => sizes.whole_string,
            _ if self.may_add_records(key.0) => sizes.string_page,
            _ => sizes.whole_string,
        };
        let mut number = None;
        if let Some(old) = old.filter(|_| crate::action::builds_on_value(action)) {
            let len = visible_len(key, old)?;
            // A value that is longer than a lowered limit can still be changed.
            context.budget = context.budget.max(len).max(old.bytes.len());
            match action {
                Action::Add(_) if len > MAX_NUMBER => return Ok(Err(Refusal::NotAnInteger)),
                Action::AddDecimal(_) if len > MAX_NUMBER => return Ok(Err(Refusal::NotANumber)),
                Action::Add(_) | Action::AddDecimal(_) if is_paged => {
                    number = Some(self.window(key, old, 0..len, budget)?);
                }
                _ => {}
            }
        }
        if let Some(acted) =
            self.patch(key, action, old, (context, longest_plain, sizes.string_page), budget)?
        {
            return Ok(acted);
        }
        let mut effect = context.outcome(action, number.as_ref().or(old));
        if let Ok(Effect { write: Write::Put(value), .. }) = &mut effect
            && matches!(action, Action::Put { .. } | Action::Expire { .. })
            && value.header.value_type == ValueType::STRING
            && value.bytes.len() > longest_plain
        {
            let mut string = PagedString::new(key, sizes.string_page, self);
            string.write(0, &value.bytes, self, budget)?;
            *value = self.save_paged(string, Some(&value.header), budget)?;
        }
        Ok(effect)
    }

    /// Changes a part of a string in its pages. `None` for another action, or a string that stays plain.
    fn patch(
        &mut self,
        key: &FullKey,
        action: &Action,
        old: Option<&Value>,
        (context, longest_plain, page_bytes): (ActionContext, usize, usize),
        budget: &mut Budget<'a>,
    ) -> Result<Option<Result<Effect, Refusal>>, CommandError> {
        if !action.is_partial() {
            return Ok(None);
        }
        let paged = old.filter(|old| old.header.value_type == ValueType::PAGED_STRING);
        let mut paged = paged.map(|old| PagedString::decode(key, old.bytes.clone())).transpose()?;
        let plain = old.filter(|_| paged.is_none()).map(|old| &old.bytes);
        let len = paged.as_ref().map_or(plain.map_or(0, Bytes::len), PagedString::len);
        let at = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
        let (offset, bytes, was) = match action {
            Action::Append(bytes) => (len, bytes.clone(), None),
            Action::SetRange { offset, bytes } => (at(*offset), bytes.clone(), None),
            Action::SetBit { offset, on } => {
                let index = at(offset / 8);
                let byte = match &mut paged {
                    Some(string) => string.byte(index, self)?,
                    None => plain.and_then(|plain| plain.get(index).copied()),
                };
                let mask = 0x80_u8 >> (offset % 8);
                let new = byte.unwrap_or(0) & !mask | if *on { mask } else { 0 };
                let was = byte.unwrap_or(0) & mask != 0;
                if byte == Some(new) {
                    return Ok(Some(Ok(Effect {
                        write: Write::Nothing,
                        output: Output::Integer(was.into()),
                    })));
                }
                (index, vec![new].into(), Some(was))
            }
            _ => return Ok(None),
        };
        let new_len =
            if bytes.is_empty() { len } else { len.max(offset.saturating_add(bytes.len())) };
        if paged.is_none() && (new_len <= longest_plain || bytes.is_empty()) {
            return Ok(None);
        }
        if new_len > context.budget {
            return Ok(Some(Err(Refusal::TooLong)));
        }
        let output = was.map_or(length(new_len), |was| Output::Integer(was.into()));
        let mut string = match paged {
            Some(_) if bytes.is_empty() && matches!(action, Action::SetRange { .. }) => {
                return Ok(Some(Ok(Effect { write: Write::Nothing, output })));
            }
            Some(string) => string,
            None => PagedString::new(key, page_bytes, self),
        };
        if let Some(plain) = plain {
            string.write(0, plain, self, budget)?;
        }
        if !bytes.is_empty() {
            string.write(offset, &bytes, self, budget)?;
        }
        let value = self.save_paged(string, old.map(|old| &old.header), budget)?;
        Ok(Some(Ok(Effect { write: Write::Put(value), output })))
    }

    /// Saves a string, and returns its metadata record with the tag and expiry of another.
    fn save_paged(
        &mut self,
        string: PagedString,
        like: Option<&Header>,
        budget: &mut Budget<'a>,
    ) -> Result<Value, CommandError> {
        let mut value =
            Value::new(self.version, ValueType::PAGED_STRING, string.save(self, budget)?);
        if let Some(like) = like {
            value.header.tag = like.tag;
            value.header.expire_ms = like.expire_ms;
        }
        Ok(value)
    }
}
