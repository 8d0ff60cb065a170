//! A backtracking matcher for the patterns of Lua 5.1, with limits on its time and depth.

use std::ops::Range;

use mlua::{Error, Result, Value};

use crate::native::{Call, c_string, tail};

const MAX_CAPTURES: usize = 32;
/// The most captures and quantifiers that may be open to backtracking.
const MAX_DEPTH: usize = 500;

/// Matches one pattern against one subject.
pub struct Matcher<'a> {
    call: &'a Call<'a>,
    subject: &'a [u8],
    pattern: &'a [u8],
    anchored: bool,
    captures: Vec<Capture>,
}

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    Position(usize),
}

impl<'a> Matcher<'a> {
    /// The pattern ends at its first zero byte.
    pub fn new(call: &'a Call<'a>, subject: &'a [u8], pattern: &'a [u8]) -> Result<Self> {
        call.spend(pattern.len() / 8)?;
        let pattern = c_string(pattern);
        let (anchored, pattern) =
            pattern.strip_prefix(b"^").map_or((false, pattern), |p| (true, p));
        Ok(Matcher { call, subject, pattern, anchored, captures: Vec::new() })
    }

    /// Whether the pattern begins with `^`.
    pub fn is_anchored(&self) -> bool {
        self.anchored
    }

    /// The first match that begins at `from` or, unless the pattern is anchored, later.
    pub fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        let starts = (from..=self.subject.len()).take(if self.anchored { 1 } else { usize::MAX });
        for start in starts {
            self.captures.clear();
            if let Some(end) = self.rest(start, self.pattern, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// The number of captures of the last match.
    pub fn capture_count(&self) -> usize {
        self.captures.len()
    }

    /// A capture of the last match, counted from 0. Without captures, the first is the `whole`.
    pub fn capture(&self, index: usize, whole: &Range<usize>) -> Result<Captured<'a>> {
        let text = |range| Captured::Text(self.subject.get(range).unwrap_or_default());
        match self.captures.get(index) {
            Some(&Capture::Closed(start, end)) => Ok(text(start..end)),
            Some(&Capture::Position(at)) => Ok(Captured::Position(at + 1)),
            Some(Capture::Open(_)) => Err(Error::runtime("unfinished capture")),
            None if index == 0 => Ok(text(whole.clone())),
            None => Err(Error::runtime("invalid capture index")),
        }
    }

    /// Matches the rest of the pattern at an offset, and returns where the match ends.
    fn rest(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Result<Option<usize>> {
        if depth > MAX_DEPTH {
            return Err(Error::runtime("pattern too complex"));
        }
        loop {
            self.call.spend(2)?;
            let next = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => {
                    self.balanced(at, *open, *close)?.map(|end| (end, rest))
                }
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?.map(|rest| (at, rest)),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    self.repeated(at, *digit)?.map(|end| (end, rest))
                }
                _ => match split_class(pattern)? {
                    (class, [b'?', rest @ ..]) => {
                        if self.accepts(class, at)?
                            && let Some(end) = self.rest(at + 1, rest, depth + 1)?
                        {
                            return Ok(Some(end));
                        }
                        Some((at, rest))
                    }
                    (class, [b'*', rest @ ..]) => return self.longest(class, at, 0, rest, depth),
                    (class, [b'+', rest @ ..]) => return self.longest(class, at, 1, rest, depth),
                    (class, [b'-', rest @ ..]) => return self.shortest(class, at, rest, depth),
                    (class, rest) => self.accepts(class, at)?.then_some((at + 1, rest)),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = next;
        }
    }

    fn longest(
        &mut self,
        class: &[u8],
        at: usize,
        least: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut most = 0;
        while self.accepts(class, at + most)? {
            most += 1;
        }
        for count in (least..=most).rev() {
            if let Some(end) = self.rest(at + count, rest, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(
        &mut self,
        class: &[u8],
        mut at: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        loop {
            let end = self.rest(at, rest, depth + 1)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(
        &mut self,
        new: Capture,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(new);
        let end = self.rest(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        let open =
            self.captures.iter().enumerate().rev().find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                _ => None,
            });
        let (index, start) = open.ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.set_capture(index, Capture::Closed(start, at));
        let end = self.rest(at, rest, depth + 1)?;
        if end.is_none() {
            self.set_capture(index, Capture::Open(start));
        }
        Ok(end)
    }

    fn set_capture(&mut self, index: usize, capture: Capture) {
        if let Some(slot) = self.captures.get_mut(index) {
            *slot = capture;
        }
    }

    /// `%bxy`
    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1_usize;
        for (end, &byte) in (at + 2..).zip(tail(self.subject, at + 1)) {
            self.call.spend(1)?;
            if byte == close {
                unclosed -= 1;
                if unclosed == 0 {
                    return Ok(Some(end));
                }
            } else if byte == open {
                unclosed += 1;
            }
        }
        Ok(None)
    }

    /// `%f[set]`; returns the rest of the pattern.
    fn frontier<'p>(&self, at: usize, pattern: &'p [u8]) -> Result<Option<&'p [u8]>> {
        if !pattern.starts_with(b"[") {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let (set, rest) = split_class(pattern)?;
        self.call.spend(set.len())?;
        let is_in_set = |at| in_class(set, self.subject.get(at).copied().unwrap_or(0));
        Ok((!is_in_set(at.wrapping_sub(1)) && is_in_set(at)).then_some(rest))
    }

    /// `%1` to `%9`
    fn repeated(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Closed(start, end)) => {
                let text = self.subject.get(start..end).unwrap_or_default();
                self.call.spend(text.len() / 8)?;
                Ok(tail(self.subject, at).starts_with(text).then_some(at + text.len()))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(Error::runtime("invalid capture index")),
        }
    }

    fn accepts(&self, class: &[u8], at: usize) -> Result<bool> {
        self.call.spend(class.len())?;
        Ok(self.subject.get(at).is_some_and(|&byte| in_class(class, byte)))
    }
}

/// What a capture yields.
pub enum Captured<'a> {
    /// A part of the subject.
    Text(&'a [u8]),
    /// An offset counted from 1.
    Position(usize),
}

impl Captured<'_> {
    /// As a Lua value.
    pub fn to_lua(&self, call: &Call<'_>) -> Result<Value> {
        match *self {
            Captured::Text(text) => call.string(text),
            Captured::Position(at) => Ok(Value::Number(at as f64)),
        }
    }
}

/// Splits a pattern after its first character class.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let length = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first member may be `]`.
            let mut end = if rest.starts_with(b"^") { 2 } else { 1 };
            loop {
                match pattern.get(end) {
                    None => return Err(Error::runtime("malformed pattern (missing ']')")),
                    Some(b'%') => end += 2,
                    Some(_) => end += 1,
                }
                if pattern.get(end) == Some(&b']') {
                    break end + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at_checked(length).unwrap_or((pattern, &[])))
}

fn in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => in_named_class(*name, byte),
        [b'[', b'^', members @ .., b']'] => !in_set(members, byte),
        [b'[', members @ .., b']'] => in_set(members, byte),
        _ => class == [byte],
    }
}

fn in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (found, rest) = match members {
            [] => return false,
            [b'%'] => return byte == b']',
            [b'%', name, rest @ ..] => (in_named_class(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        if found {
            return true;
        }
        members = rest;
    }
}

fn in_named_class(name: u8, byte: u8) -> bool {
    let member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    member == name.is_ascii_lowercase()
}
