//! Filters a page of keys by glob pattern and type. It never reads on to fill the page, so a search
//! costs no more per request than a listing.

use bytes::Bytes;
use kvorum_core::{Cursor, Error, Outcome, Slot, glob};

use crate::data::ScanPage;
use crate::http::uri::Query;

const TYPES: [&str; 6] = ["string", "hash", "list", "set", "zset", "stream"];
/// The longest pattern, in bytes.
const MAX_PATTERN: usize = 1024;
/// The steps of pattern matching after which a page ends.
const MAX_STEPS: usize = 4 << 20;

/// The parameters `match` and `type`.
pub struct Filter {
    pattern: Option<Bytes>,
    value_type: Option<String>,
}

impl Filter {
    pub fn of(query: &Query) -> Outcome<Filter> {
        let pattern = query.bytes("match");
        let length = pattern.as_ref().map_or(0, Bytes::len);
        if length > MAX_PATTERN {
            return Err(Error::invalid(format!(
                "match is {length} bytes long; the limit is {MAX_PATTERN}"
            )));
        }
        let value_type = query.text("type")?;
        if let Some(name) = value_type.as_deref().filter(|name| !TYPES.contains(name)) {
            let types = TYPES.join(", ");
            return Err(Error::invalid(format!("type is {name:?}; it must be one of {types}")));
        }
        Ok(Filter { pattern, value_type })
    }

    /// Extends a prefix by the literal beginning of the pattern.
    pub fn narrow(&self, prefix: Bytes) -> Bytes {
        let literal = glob::literal_prefix(self.pattern.as_deref().unwrap_or_default());
        if literal.starts_with(&prefix) { Bytes::copy_from_slice(literal) } else { prefix }
    }

    pub fn apply(&self, page: ScanPage) -> ScanPage {
        let pattern = self.pattern.as_deref();
        let mut items = Vec::new();
        let mut steps = 0;
        for item in page.items {
            if steps > MAX_STEPS {
                let next = Some(Cursor { slot: Slot::of(&item.key), key: item.key });
                return ScanPage { items, next };
            }
            steps += pattern.map_or(0, |pattern| glob::cost(pattern, item.key.len()));
            if self.value_type.as_deref().is_none_or(|name| name == item.header.value_type.name())
                && pattern.is_none_or(|pattern| glob::matches(pattern, &item.key))
            {
                items.push(item);
            }
        }
        ScanPage { items, next: page.next }
    }
}

#[cfg(test)]
mod tests {
    use crate::http::testing::Page;

    #[tokio::test]
    async fn search_filters_one_bounded_page() {
        let page = Page::new();
        for command in ["HSET user:1 f v", "SADD user:2 m", "SADD user:33 m", "SADD job:1 m"] {
            page.memory.command(command);
        }
        let keys = "/v1/keyspaces/default/keys";
        for (query, count, continues) in [
            ("match=user:*", 3, false),
            ("match=user:%3F&type=set", 1, false),
            ("match=*1&prefix=job", 1, false),
            ("match=*none&limit=2", 0, true),
        ] {
            let body = page.get(&format!("{keys}?{query}")).await.json();
            assert_eq!(body["keys"].as_array().unwrap().len(), count, "{query}");
            assert_eq!(body["cursor"].is_string(), continues, "{query}");
        }
        assert_eq!(page.get(&format!("{keys}?type=tree")).await.status, 400);
    }
}
