//! The `bit` library: LuaBitOp's operations on 32-bit integers.

use mlua::{Result, Value};

use crate::native::{Call, Library, tail};

type Operation = fn(u32, u32) -> u32;

/// Adds the functions.
pub fn install(bit: &Library<'_>) -> Result<()> {
    bit.add("tobit", |call| bits(call, 1).map(signed))?;
    bit.add("bnot", |call| bits(call, 1).map(|bits| signed(!bits)))?;
    bit.add("bswap", |call| bits(call, 1).map(|bits| signed(bits.swap_bytes())))?;
    let folds: [(_, Operation); 3] =
        [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
    for (name, operation) in folds {
        bit.add(name, move |call| {
            let step = |all, at| bits(call, at).map(|next| operation(all, next));
            (2..=call.count()).try_fold(bits(call, 1)?, step).map(signed)
        })?;
    }
    let shifts: [(_, Operation); 5] = [
        ("lshift", u32::wrapping_shl),
        ("rshift", u32::wrapping_shr),
        ("arshift", |bits, by| bits.cast_signed().wrapping_shr(by).cast_unsigned()),
        ("rol", u32::rotate_left),
        ("ror", u32::rotate_right),
    ];
    for (name, operation) in shifts {
        bit.add(name, move |call| Ok(signed(operation(bits(call, 1)?, bits(call, 2)?))))?;
    }
    bit.add("tohex", tohex)
}

fn tohex(call: &Call<'_>) -> Result<Value> {
    let number = bits(call, 1)?;
    let width = if call.count() < 2 { 8 } else { bits(call, 2)?.cast_signed() };
    let digits = if width < 0 { format!("{number:08X}") } else { format!("{number:08x}") };
    call.string(tail(digits.as_bytes(), 8 - width.unsigned_abs().min(8) as usize))
}

/// Adding 2^52 + 2^51 rounds a number and leaves it in the low bits of the mantissa.
fn bits(call: &Call<'_>, at: usize) -> Result<u32> {
    call.number(at).map(|number| (number + 6_755_399_441_055_744.0).to_bits() as u32)
}

fn signed(bits: u32) -> Value {
    Value::Integer(bits.cast_signed().into())
}
