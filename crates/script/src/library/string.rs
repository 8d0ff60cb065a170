//! Metered replacements for the functions that build strings. Those in C cannot be interrupted and
//! leave many times their result as garbage.

use mlua::{Error, Function, LuaString, Result, Value};

use crate::meter::VALUE;
use crate::native::{Buffer, Call, Library, c_string, tail, type_name};

/// Adds the functions.
pub fn install(string: &Library<'_>, table: &Library<'_>) -> Result<()> {
    let printf: Function = string.table().raw_get("format")?;
    string.add("format", move |call| format(call, &printf))?;
    string.add("rep", rep)?;
    string.add("char", char)?;
    string.add("upper", |call| transform(call, <[u8]>::make_ascii_uppercase))?;
    string.add("lower", |call| transform(call, <[u8]>::make_ascii_lowercase))?;
    string.add("reverse", |call| transform(call, <[u8]>::reverse))?;
    table.add("concat", concat)
}

fn rep(call: &Call<'_>) -> Result<Value> {
    let text = call.bytes(1)?;
    let times = usize::try_from(call.integer(2)?).unwrap_or(0);
    call.reserve(text.len().saturating_mul(times).saturating_mul(2))?;
    call.string(&text.repeat(times))
}

fn char(call: &Call<'_>) -> Result<Value> {
    let byte =
        |at| u8::try_from(call.integer(at)?).map_err(|_| call.bad_argument(at, "invalid value"));
    call.string(&(1..=call.count()).map(byte).collect::<Result<Vec<u8>>>()?)
}

fn transform(call: &Call<'_>, change: fn(&mut [u8])) -> Result<Value> {
    let text = call.bytes(1)?;
    call.reserve(2 * text.len())?;
    let mut text = text.to_vec();
    change(&mut text);
    call.string(&text)
}

fn concat(call: &Call<'_>) -> Result<Value> {
    let separator = if call.arg(2).is_nil() { None } else { Some(call.bytes(2)?) };
    let table = call.table(1)?;
    let first = call.integer_or(3, 1)?;
    let last = call.integer_or(4, table.raw_len() as i64)?;
    let mut out = call.buffer();
    for index in first..=last {
        call.spend(VALUE)?;
        let item = table.raw_get(index)?;
        let Some(text) = call.coerce_bytes(&item)? else {
            let kind = type_name(&item);
            let message = format!("invalid value ({kind}) at index {index} in table for 'concat'");
            return Err(Error::runtime(message));
        };
        out.push(&text)?;
        if let Some(separator) = separator.as_ref().filter(|_| index < last) {
            out.push(separator)?;
        }
    }
    out.finish()
}

/// Leaves each conversion with flags, and each fraction, to `printf`, Lua's own `string.format`.
fn format(call: &Call<'_>, printf: &Function) -> Result<Value> {
    let template = call.bytes(1)?;
    let mut rest: &[u8] = &template;
    let mut out = call.buffer();
    let mut at = 1;
    while let Some(percent) = memchr::memchr(b'%', rest) {
        let (literal, directive) = rest.split_at(percent);
        out.push(literal)?;
        if let Some(after) = directive.strip_prefix(b"%%") {
            out.push(b"%")?;
            rest = after;
            continue;
        }
        at += 1;
        if at > call.count() {
            return Err(call.bad_argument(at, "no value"));
        }
        let (specification, after) = split_specification(directive)?;
        rest = after;
        call.spend(8 * VALUE)?;
        let print = |value: Value| {
            let text: LuaString = printf.call((call.string(specification)?, value))?;
            Ok::<_, Error>(text.as_bytes())
        };
        match specification {
            [.., b'q'] => quote(&call.bytes(at)?, &mut out)?,
            [.., b's'] => match call.bytes(at)? {
                text if text.len() >= 100 && !specification.contains(&b'.') => out.push(&text)?,
                text if specification == b"%s" => out.push(c_string(&text))?,
                text => out.push(&print(call.string(text.get(..100).unwrap_or(&text))?)?)?,
            },
            [.., b'c' | b'd' | b'i' | b'o' | b'u' | b'x' | b'X']
            | [.., b'e' | b'E' | b'f' | b'g' | b'G'] => {
                out.push(&print(Value::Number(call.number(at)?))?)?;
            }
            _ => {
                let option = specification.last().map_or('%', |&byte| byte.into());
                return Err(Error::runtime(format!("invalid option '%{option}' to 'format'")));
            }
        }
    }
    out.push(rest)?;
    out.finish()
}

/// Splits after the conversion character of a text that begins with `%`.
fn split_specification(directive: &[u8]) -> Result<(&[u8], &[u8])> {
    let run = |from, most, bytes: &[u8]| {
        from + tail(directive, from).iter().take(most).take_while(|b| bytes.contains(b)).count()
    };
    let flags_end = run(1, 6, b"-+ #0");
    if flags_end > 6 {
        return Err(Error::runtime("invalid format (repeated flags)"));
    }
    let mut end = run(flags_end, 2, b"0123456789");
    if directive.get(end) == Some(&b'.') {
        end = run(end + 1, 2, b"0123456789");
    }
    if directive.get(end).is_some_and(u8::is_ascii_digit) {
        return Err(Error::runtime("invalid format (width or precision too long)"));
    }
    directive
        .split_at_checked(end + 1)
        .ok_or_else(|| Error::runtime("invalid option '%' to 'format'"))
}

fn quote(text: &[u8], out: &mut Buffer<'_>) -> Result<()> {
    out.push(b"\"")?;
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => out.push(&[b'\\', byte])?,
            b'\r' => out.push(b"\\r")?,
            0 => out.push(b"\\000")?,
            _ => out.push(&[byte])?,
        }
    }
    out.push(b"\"")
}
