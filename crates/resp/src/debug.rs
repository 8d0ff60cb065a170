//! DEBUG, as far as Redis test suites need it.

use crate::call::{Call, Handled, Step};
use crate::encoder::{Encoder, Version};
use crate::error::ErrorReply;

/// `DEBUG SET-ACTIVE-EXPIRE 0 | 1`: has no effect, because what has expired is gone for everybody
/// at once, and when its space is used again cannot be seen.
pub(crate) fn set_active_expire(call: &mut Call<'_, '_>) -> Handled {
    call.integer(2)?;
    call.simple("OK")
}

/// `DEBUG PROTOCOL kind`: a reply of each kind, for those who test clients.
pub(crate) fn protocol(call: &mut Call<'_, '_>) -> Handled {
    let kind = call.args.get(2).map(|word| word.text().to_ascii_lowercase()).unwrap_or_default();
    let out = &mut *call.reply;
    match kind.as_str() {
        "string" => out.bulk(b"Hello World"),
        "integer" => out.integer(12345),
        "double" => out.double("3.141"),
        "bignum" => out.big_number("1234567999999999999999999999999999999"),
        "null" => out.null(),
        "array" => {
            out.array(3);
            (0..3).for_each(|number| out.integer(number));
        }
        "set" => {
            out.set(3);
            (0..3).for_each(|number| out.integer(number));
        }
        "map" => {
            out.map(3);
            for number in 0..3 {
                out.integer(number);
                out.boolean(number == 1);
            }
        }
        "attrib" => attribute(out),
        "push" if out.version == Version::Resp2 => {
            return Err(ErrorReply::err("RESP2 is not supported by this command"));
        }
        "push" => {
            out.push(2);
            out.bulk(b"server-cpu-usage");
            out.integer(42);
            // A push is no reply: this is.
            out.bulk(b"Some real reply following the push reply");
        }
        "true" => out.boolean(true),
        "false" => out.boolean(false),
        "verbatim" => out.text("This is a verbatim\nstring"),
        _ => {
            return Err(ErrorReply::err(
                "Wrong protocol type name. Please use one of the following: \
                 string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false",
            ));
        }
    }
    Ok(Step::Replied)
}

/// An attribute, which RESP2 does not have, and the reply it belongs to.
fn attribute(out: &mut Encoder) {
    if out.version == Version::Resp3 {
        out.attribute(1);
        out.bulk(b"key-popularity");
        out.array(2);
        out.bulk(b"key:123");
        out.integer(90);
    }
    out.bulk(b"Some real reply following the attribute");
}
