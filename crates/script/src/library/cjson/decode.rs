//! `cjson.decode`: JSON as a Lua value.

use mlua::{Error, Result, Table, Value};

use super::options::{Options, Switch};
use crate::meter::VALUE;
use crate::native::{Call, MAX_NESTING, c_string, tail};

/// Decodes the first argument, up to a zero byte.
pub fn decode(call: &Call<'_>, options: Options) -> Result<Value> {
    let input = call.bytes(1)?;
    if let [0, _, ..] | [_, 0, ..] = *input {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    call.spend(input.len() / 8)?;
    let mut decoder = Decoder { call, options, input: c_string(&input), at: 0, token_at: 0 };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

enum Token {
    /// One of `{}[]:,`.
    Punctuation(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    options: Options,
    input: &'a [u8],
    at: usize,
    /// Where the last token begins, or where it is invalid.
    token_at: usize,
}

impl Decoder<'_> {
    fn value(&mut self, token: Token, depth: usize) -> Result<Value> {
        match token {
            Token::Scalar(value) => Ok(value),
            Token::Punctuation(b'{') => self.object(depth + 1).map(Value::Table),
            Token::Punctuation(b'[') => self.array(depth + 1).map(Value::Table),
            other => Err(self.unexpected("value", &other)),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        let table = self.descend(depth)?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b'}')) {
            return Ok(table);
        }
        loop {
            let Token::Scalar(key @ Value::String(_)) = token else {
                return Err(self.unexpected("object key string", &token));
            };
            match self.token()? {
                Token::Punctuation(b':') => token = self.token()?,
                other => return Err(self.unexpected("colon", &other)),
            }
            table.raw_set(key, self.value(token, depth)?)?;
            match self.token()? {
                Token::Punctuation(b',') => token = self.token()?,
                Token::Punctuation(b'}') => return Ok(table),
                other => return Err(self.unexpected("comma or object end", &other)),
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        let table = self.descend(depth)?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b']')) {
            return Ok(table);
        }
        for index in 1.. {
            table.raw_seti(index, self.value(token, depth)?)?;
            match self.token()? {
                Token::Punctuation(b',') => token = self.token()?,
                Token::Punctuation(b']') => break,
                other => return Err(self.unexpected("comma or array end", &other)),
            }
        }
        Ok(table)
    }

    #[inline(never)]
    fn descend(&self, depth: usize) -> Result<Table> {
        if depth > self.options.decode_max_depth.min(MAX_NESTING) {
            let at = self.at;
            let message =
                format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(Error::runtime(message));
        }
        self.call.new_table(0)
    }

    #[inline(never)]
    fn token(&mut self) -> Result<Token> {
        self.at += span(tail(self.input, self.at), |byte| b" \t\n\r".contains(byte));
        self.token_at = self.at;
        self.call.spend(VALUE)?;
        let (token, length) = match tail(self.input, self.at) {
            [] => (Token::End, 0),
            [byte @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => {
                (Token::Punctuation(*byte), 1)
            }
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            rest => self.number(rest)?,
        };
        self.at += length;
        Ok(token)
    }

    /// Accepts what C's `strtod` does, unless `decode_invalid_numbers` is off.
    fn number(&self, text: &[u8]) -> Result<(Token, usize)> {
        let sign = usize::from(matches!(text, [b'+' | b'-', ..]));
        let unsigned = tail(text, sign);
        let word = ["infinity", "inf", "nan"].into_iter().find(|word| {
            unsigned
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
        });
        let beyond_json = text.starts_with(b"+")
            || word.is_some()
            || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..]);
        let refused = beyond_json && self.options.decode_invalid_numbers == Switch::Off;
        if !matches!(text, [b'-' | b'0'..=b'9', ..]) && (refused || !beyond_json) {
            return Ok((Token::Invalid("invalid token"), 0));
        }
        let (length, hexadecimal) = match (word, unsigned) {
            (Some(word), _) => (word.len(), false),
            (None, [b'0', b'x' | b'X', digits @ ..]) => {
                match numeral(digits, u8::is_ascii_hexdigit, b'p') {
                    0 => (1, false),
                    length => (2 + length, true),
                }
            }
            _ => (numeral(unsigned, u8::is_ascii_digit, b'e'), false),
        };
        let text = text.get(..sign + length).unwrap_or_default();
        let number = match hexadecimal {
            true => self.call.coerce_number(&self.call.string(text)?)?,
            false => str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        };
        Ok(match number.filter(|_| !refused) {
            Some(number) => (Token::Scalar(Value::Number(number)), text.len()),
            None => (Token::Invalid("invalid number"), 0),
        })
    }

    fn string(&mut self) -> Result<Token> {
        self.at += 1;
        let mut unescaped = self.call.buffer();
        loop {
            let rest = tail(self.input, self.at);
            let (plain, rest) =
                rest.split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()));
            self.at += plain.len();
            let escape = match rest {
                [] => Err("unexpected end of string"),
                [b'"', ..] => {
                    self.at += 1;
                    if unescaped.size() == 0 {
                        return self.call.string(plain).map(Token::Scalar);
                    }
                    unescaped.push(plain)?;
                    return unescaped.finish().map(Token::Scalar);
                }
                _ => unescape(rest),
            };
            match escape {
                Ok((character, length)) => {
                    unescaped.push(plain)?;
                    unescaped.push(character.encode_utf8(&mut [0; 4]).as_bytes())?;
                    self.at += length;
                }
                Err(why) => {
                    self.token_at = self.at;
                    return Ok(Token::Invalid(why));
                }
            }
        }
    }

    #[cold]
    fn unexpected(&self, expected: &str, token: &Token) -> Error {
        let found = match token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        let at = self.token_at + 1;
        Error::runtime(format!("Expected {expected} but found {found} at character {at}"))
    }
}

/// The character that the escape at the start of `text` stands for, and the escape's length.
fn unescape(text: &[u8]) -> std::result::Result<(char, usize), &'static str> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits
            .iter()
            .try_fold(0, |unit, &digit| Some(unit * 16 + char::from(digit).to_digit(16)? as u16))
    };
    match text.get(1) {
        Some(&byte @ (b'"' | b'\\' | b'/')) => Ok((byte.into(), 2)),
        Some(b'b') => Ok(('\u{8}', 2)),
        Some(b't') => Ok(('\t', 2)),
        Some(b'n') => Ok(('\n', 2)),
        Some(b'f') => Ok(('\u{c}', 2)),
        Some(b'r') => Ok(('\r', 2)),
        Some(b'u') => match char::decode_utf16([0, 6].into_iter().map_while(unit)).next() {
            Some(Ok(character)) => Ok((character, 6 * character.len_utf16())),
            _ => Err("invalid unicode escape code"),
        },
        _ => Err("invalid escape code"),
    }
}

/// The length of the digits, fraction and exponent at the start of `text`.
fn numeral(text: &[u8], is_digit: fn(&u8) -> bool, exponent_mark: u8) -> usize {
    let mut end = span(text, is_digit);
    if text.get(end) == Some(&b'.') {
        let fraction = span(tail(text, end + 1), is_digit);
        if end + fraction > 0 {
            end += 1 + fraction;
        }
    }
    if end == 0 || text.get(end).map(u8::to_ascii_lowercase) != Some(exponent_mark) {
        return end;
    }
    let exponent = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
    match span(tail(text, exponent), u8::is_ascii_digit) {
        0 => end,
        digits => exponent + digits,
    }
}

fn span(text: &[u8], accepts: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| accepts(byte)).count()
}
