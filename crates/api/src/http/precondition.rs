//! `If-Match` and `If-None-Match` (RFC 9110, section 13.1). An entity tag is a quoted version.

use http::HeaderMap;
use kvorum_core::{Condition, Error, Outcome, Version};

const IF_MATCH: &str = "If-Match";
const IF_NONE_MATCH: &str = "If-None-Match";

/// The preconditions of a request.
#[derive(Debug)]
pub struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

#[derive(Debug)]
enum Tags {
    Any,
    /// The listed tags that can match at all.
    Versions(Vec<Version>),
}

impl Preconditions {
    /// The name of a precondition header, if there is one.
    pub fn header_in(headers: &HeaderMap) -> Option<&'static str> {
        [IF_MATCH, IF_NONE_MATCH].into_iter().find(|name| headers.contains_key(*name))
    }

    /// Parses the headers of a write.
    ///
    /// # Errors
    /// [`Error::Invalid`] that names the malformed header.
    pub fn of_write(headers: &HeaderMap) -> Outcome<Preconditions> {
        Ok(Preconditions {
            if_match: Tags::of(headers, IF_MATCH)?,
            if_none_match: Tags::of(headers, IF_NONE_MATCH)?,
        })
    }

    /// Parses the headers of a read, where a malformed one matches nothing.
    pub fn of_read(headers: &HeaderMap) -> Preconditions {
        let tags = |name| Tags::of(headers, name).unwrap_or(Some(Tags::Versions(Vec::new())));
        Preconditions { if_match: tags(IF_MATCH), if_none_match: tags(IF_NONE_MATCH) }
    }

    /// Whether `If-Match` holds for a key with this version, or without a value.
    pub fn if_match(&self, current: Option<Version>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.contain(current))
    }

    /// Whether `If-None-Match` holds.
    pub fn if_none_match(&self, current: Option<Version>) -> bool {
        self.if_none_match.as_ref().is_none_or(|tags| !tags.contain(current))
    }

    /// Whether both hold.
    pub fn hold(&self, current: Option<Version>) -> bool {
        self.if_match(current) && self.if_none_match(current)
    }

    /// Conditions of a transaction that imply the preconditions. They are equivalent for `*` and for
    /// `If-Match` with one tag; a transaction cannot express "or" and "not".
    pub fn sufficient(&self) -> Vec<Condition> {
        let condition = match &self.if_match {
            None => Some(Condition::Absent),
            Some(Tags::Any) => self.if_none_match.is_none().then_some(Condition::Present),
            Some(Tags::Versions(versions)) => versions
                .iter()
                .copied()
                .find(|version| self.hold(Some(*version)))
                .map(Condition::Version),
        };
        let never = || vec![Condition::Present, Condition::Absent];
        condition.map_or_else(never, |condition| vec![condition])
    }
}

impl Tags {
    fn of(headers: &HeaderMap, name: &str) -> Outcome<Option<Tags>> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let lines =
            headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let list = lines.collect::<Vec<_>>().join(",");
        Tags::parse(list.trim(), name == IF_NONE_MATCH).map(Some).ok_or_else(|| {
            Error::invalid(format!("{name} is {list:?}; expected * or a list of quoted ETags"))
        })
    }

    fn parse(list: &str, weak_comparison: bool) -> Option<Tags> {
        const SEPARATORS: [char; 3] = [',', ' ', '\t'];
        if list == "*" {
            return Some(Tags::Any);
        }
        let mut rest = list.trim_matches(SEPARATORS);
        let mut versions = Vec::new();
        loop {
            let weak = rest.strip_prefix("W/");
            let (tag, after) = weak.unwrap_or(rest).strip_prefix('"')?.split_once('"')?;
            if weak.is_none() || weak_comparison {
                versions.extend(tag.parse::<Version>().ok());
            }
            if after.is_empty() {
                return Some(Tags::Versions(versions));
            }
            rest = after.trim_start().strip_prefix(',')?.trim_start_matches(SEPARATORS);
        }
    }

    fn contain(&self, current: Option<Version>) -> bool {
        current.is_some_and(|current| match self {
            Tags::Any => true,
            Tags::Versions(versions) => versions.contains(&current),
        })
    }
}
