//! INCREX: an increment with bounds and an expiry, for rate limiters.

use bytes::Bytes;
use kvorum_core::{Action, Expiry, Frame, NotifyEvent};

use super::expiry::persistent;
use super::parse::TimeUnit;
use super::stored::{load_existing, store};
use crate::args::{Args, integer, is, parse_double, parse_integer};
use crate::db::Db;
use crate::decimal;
use crate::error::{ErrorReply, Result, fail, syntax};

#[derive(Default)]
struct Options<'w> {
    increment: Option<&'w Bytes>,
    is_float: bool,
    lower: Option<&'w Bytes>,
    upper: Option<&'w Bytes>,
    saturates: bool,
    /// `Never` for PERSIST. An invalid time is reported only after the errors of the other options.
    expiry: Option<Result<Expiry, ErrorReply>>,
    /// ENX: an expiry that the key has stays.
    keeps_expiry: bool,
}

/// The value to store unless it is out of bounds, and the reply: the value and the applied increment.
struct Sum {
    stored: Option<Bytes>,
    reply: [Frame; 2],
}

/// `INCREX key [BYINT | BYFLOAT number] [LBOUND number] [UBOUND number] [SATURATE] [expiry [ENX] | PERSIST]`
pub(super) fn increx(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let key = args.at(1);
    let options = Options::parse(args.rest(2), db.now_ms())?;
    let Sum { stored, reply } = if options.is_float {
        add_float(db, key, &options)?
    } else {
        add_integer(db, key, &options)?
    };
    if let Some(value) = stored {
        let has_expiry = db.header(key)?.is_some_and(|header| header.expire_ms != 0);
        store(db, key, Action::Put { value, expiry: None, tag: 0 })?;
        db.relabel(if options.is_float { NotifyEvent::IncrByFloat } else { NotifyEvent::IncrBy })?;
        match options.expiry.transpose()?.filter(|_| !(has_expiry && options.keeps_expiry)) {
            Some(Expiry::Never) => store(db, key, persistent())?,
            Some(expiry) => store(db, key, Action::Expire { expiry, only: Vec::new() })?,
            None => {}
        }
    }
    Ok(Frame::Array(reply.into()))
}

fn add_integer(db: &mut Db<'_, '_>, key: &Bytes, options: &Options<'_>) -> Result<Sum> {
    let [increment, lower, upper] =
        options.numbers(parse_integer, [1, i64::MIN, i64::MAX], "an integer or out of range")?;
    let old = load_existing(db, key)?.map_or(Ok(0), |old| integer(&old))?;
    let new = old.saturating_add(increment).clamp(lower, upper);
    if !options.saturates && old.checked_add(increment) != Some(new) {
        return Ok(Sum { stored: None, reply: [old, 0].map(Frame::Integer) });
    }
    let Some(applied) = new.checked_sub(old) else {
        return fail("applied increment would overflow");
    };
    Ok(Sum { stored: Some(new.to_string().into()), reply: [new, applied].map(Frame::Integer) })
}

fn add_float(db: &mut Db<'_, '_>, key: &Bytes, options: &Options<'_>) -> Result<Sum> {
    let [_, lower, upper] =
        options.numbers(parse_double, [1.0, f64::NEG_INFINITY, f64::INFINITY], "a valid float")?;
    let add = |one: &[u8], other: &[u8]| {
        decimal::add(Some(one), other).map_err(|refusal| ErrorReply::err(refusal.to_string()))
    };
    let old = add(load_existing(db, key)?.as_deref().unwrap_or(b"0"), b"0")?;
    let sum = add(&old, options.increment.map_or(b"1", |word| word))?;
    let passed_bound = match parse_double(&sum) {
        Some(sum) if sum < lower => options.lower,
        Some(sum) if sum > upper => options.upper,
        _ => None,
    };
    let new = match passed_bound {
        None => sum,
        Some(bound) if options.saturates => add(bound, b"0")?,
        Some(_) => return Ok(Sum { stored: None, reply: [old, "0".into()].map(Frame::Double) }),
    };
    let negated = old.strip_prefix(b"-").map_or_else(|| [b"-", &old[..]].concat(), <[u8]>::to_vec);
    let applied = add(&new, &negated)?;
    Ok(Sum { stored: Some(new.clone()), reply: [new, applied].map(Frame::Double) })
}

/// Redis reports a bad increment before any error in the options that follow it.
fn check_increment(word: &[u8], is_float: bool) -> Result<()> {
    match (is_float, parse_integer(word), parse_double(word)) {
        (false, None, _) => fail("Increment is not an integer or out of range"),
        (true, _, None) => fail("Increment is not a valid float"),
        (true, _, Some(number)) if number.is_infinite() => {
            fail("BYFLOAT increment cannot be Infinity")
        }
        _ => Ok(()),
    }
}

impl<'w> Options<'w> {
    fn parse(mut words: &'w [Bytes], now_ms: u64) -> Result<Options<'w>> {
        let mut options = Options::default();
        while let Some(word) = words.split_off_first() {
            let mut operand = || words.split_off_first().ok_or_else(ErrorReply::syntax);
            let is_repeated = if is(word, "SATURATE") {
                std::mem::replace(&mut options.saturates, true)
            } else if is(word, "ENX") {
                std::mem::replace(&mut options.keeps_expiry, true)
            } else if is(word, "PERSIST") {
                options.expiry.replace(Ok(Expiry::Never)).is_some()
            } else if is(word, "LBOUND") {
                options.lower.replace(operand()?).is_some()
            } else if is(word, "UBOUND") {
                options.upper.replace(operand()?).is_some()
            } else if options.increment.is_none() && (is(word, "BYINT") || is(word, "BYFLOAT")) {
                options.is_float = is(word, "BYFLOAT");
                let increment = operand()?;
                check_increment(increment, options.is_float)?;
                options.increment = Some(increment);
                false
            } else {
                let unit = TimeUnit::named(word).ok_or_else(ErrorReply::syntax)?;
                options.expiry.replace(unit.expiry(operand()?, b"increx", now_ms)).is_some()
            };
            if is_repeated {
                return syntax();
            }
        }
        match options.expiry {
            Some(Ok(Expiry::Never)) if options.keeps_expiry => syntax(),
            _ => Ok(options),
        }
    }

    /// The increment and the bounds, or their defaults.
    fn numbers<T: PartialOrd>(
        &self,
        parse: fn(&[u8]) -> Option<T>,
        mut numbers: [T; 3],
        expected: &str,
    ) -> Result<[T; 3]> {
        let given = [("Increment", self.increment), ("LBOUND", self.lower), ("UBOUND", self.upper)];
        for (number, (name, word)) in numbers.iter_mut().zip(given) {
            if let Some(word) = word {
                *number = parse(word)
                    .ok_or_else(|| ErrorReply::err(format!("{name} is not {expected}")))?;
            }
        }
        if numbers[1] > numbers[2] {
            return fail("LBOUND can't be greater than UBOUND");
        }
        if self.keeps_expiry && self.expiry.is_none() {
            return fail("ENX flag requires an expiration");
        }
        self.expiry.clone().transpose()?;
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_precedence_of_redis() {
        for (words, message) in [
            ("BYFLOAT EX 5", "Increment is not a valid float"),
            ("BYINT 1.5 EX 0", "Increment is not an integer or out of range"),
            ("BYINT 1 BYINT x", "syntax error"),
            ("BYFLOAT inf x", "cannot be Infinity"),
            ("EX 0 x", "syntax error"),
            ("EX 0 LBOUND 5 UBOUND 1", "greater than UBOUND"),
            ("EX 0", "invalid expire time"),
        ] {
            let words: Vec<Bytes> = words.split(' ').map(Bytes::from).collect();
            let numbers = Options::parse(&words, 0)
                .and_then(|options| options.numbers(parse_integer, [1, 0, 9], "an integer"));
            let error = format!("{numbers:?}");
            assert!(error.contains(message), "{error}");
        }
    }
}
