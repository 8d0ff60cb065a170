//! Wire format of a page of records.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::Header;
use kvorum_core::codec::{
    get_bytes, get_cursor, get_header, get_hlc, get_optional, get_slice, get_slot, get_varint,
    put_bytes, put_cursor, put_flag, put_header, put_hlc, put_optional, put_size, put_slot,
};

use super::WireError;
use crate::{PageItem, ScannedPage};

pub(super) fn put_page(out: &mut BytesMut, page: &ScannedPage) {
    put_optional(out, page.next.as_ref(), put_cursor);
    put_hlc(out, page.horizon);
    put_hlc(out, page.fence);
    put_size(out, page.items.len());
    for item in &page.items {
        put_item(out, item);
    }
}

fn put_item(out: &mut BytesMut, item: &PageItem) {
    put_slot(out, item.slot);
    put_bytes(out, &item.key);
    match &item.value {
        None => {
            put_header(out, &item.header);
            put_flag(out, false);
        }
        Some(value) => {
            put_header(out, &of_value(&item.header, value));
            put_flag(out, true);
            out.put_slice(value);
        }
    }
}

/// The header with the length the value really has, by which it will be taken off the input.
pub(super) fn of_value(header: &Header, value: &[u8]) -> Header {
    Header { value_len: u32::try_from(value.len()).unwrap_or(u32::MAX), ..*header }
}

pub(super) fn get_page(input: &mut Bytes) -> Result<ScannedPage, WireError> {
    let next = get_optional(input, get_cursor)?;
    let horizon = get_hlc(input)?;
    let fence = get_hlc(input)?;
    // The count is untrusted, so nothing is preallocated.
    let count = get_varint(input)?;
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(get_item(input)?);
    }
    Ok(ScannedPage { items, next, horizon, fence })
}

fn get_item(input: &mut Bytes) -> Result<PageItem, WireError> {
    let slot = get_slot(input)?;
    let key = get_bytes(input)?;
    let header = get_header(input)?;
    let value = get_optional(input, |input| get_slice(input, header.value_len.into()))?;
    Ok(PageItem { slot, key, header, value })
}
