//! The properties that this crate's fuzz targets check (`fuzz/README.md`); tests replay the
//! corpora.

use std::cell::RefCell;

use bytes::Bytes;
use kvorum_core::Frame;

use crate::{Host, Interpreter, Script};

/// Defines `same(a, b)`, which compares Lua values in depth.
pub(crate) const SAME: &str = "
    local function same(a, b)
      if type(a) ~= 'table' or type(b) ~= 'table' then return a == b or (a ~= a and b ~= b) end
      for key, value in pairs(a) do if not same(value, b[key]) then return false end end
      for key in pairs(b) do if a[key] == nil then return false end end
      return true
    end";

/// Decodes JSON. Once its numbers are rounded by the encoder, a value round-trips.
///
/// # Panics
/// If the property does not hold.
pub fn cjson(input: &[u8]) {
    let property = "
        local ok, value = pcall(cjson.decode, ARGV[1])
        if not ok then return type(value) == 'string' end
        cjson.encode_invalid_numbers(true)
        value = cjson.decode(cjson.encode(value))
        return same(value, cjson.decode(cjson.encode(value)))";
    holds("cjson", property, &[input]);
}

/// Unpacks MessagePack. A value round-trips unless a key is a table or the packer cuts it off.
///
/// # Panics
/// If the property does not hold.
pub fn cmsgpack(input: &[u8]) {
    let property = "
        local function plain(value, depth)
          if type(value) ~= 'table' then return true end
          for key, item in pairs(value) do
            if type(key) == 'table' or not plain(item, depth + 1) then return false end
          end
          return depth < 16
        end
        local all = pcall(cmsgpack.unpack, ARGV[1])
        local ok, offset, value = pcall(cmsgpack.unpack_one, ARGV[1])
        if not ok then return not all and type(offset) == 'string' end
        return not plain(value, 0) or same(value, cmsgpack.unpack(cmsgpack.pack(value)))";
    holds("cmsgpack", property, &[input]);
}

/// Unpacks the data after the first newline by the format before it. That consumes the format's
/// size, if it has one, and the values round-trip unless `c0` has consumed a length.
///
/// # Panics
/// If the property does not hold.
pub fn structs(input: &[u8]) {
    let property = "
        local format, data = ARGV[1], ARGV[2] or ''
        local values = {pcall(struct.unpack, format, data)}
        if not table.remove(values, 1) then return type(values[1]) == 'string' end
        local fixed, size = pcall(struct.size, format)
        local consumed = values[#values] - 1
        if consumed > #data or (fixed and size ~= consumed) then return false end
        if format:find('c0') then return true end
        local again = {struct.unpack(format, struct.pack(format, unpack(values)))}
        -- As in Redis, the largest integers of 7 and 8 bytes round up to a double that overflows.
        local overflows = {
          i7 = {[2^55] = -2^55}, I7 = {[2^56] = 0}, i8 = {[2^63] = -2^63}, l = {[2^63] = -2^63},
        }
        local at = 0
        for option, digits in format:match('^%Z*'):gmatch('([bBhHlLTiIfdcs])(%d*)') do
          at = at + 1
          local width = digits == '' and '' or math.min(tonumber(digits), 8)
          local wrapped = overflows[option .. width] or {}
          values[at] = wrapped[values[at]] or values[at]
        end
        return same(values, again)";
    holds("struct", property, &input.splitn(2, |&byte| byte == b'\n').collect::<Vec<_>>());
}

fn holds(name: &str, property: &str, args: &[&[u8]]) {
    thread_local!(static INTERPRETER: RefCell<Interpreter> = RefCell::default());
    let source = [SAME, property].concat();
    let args: Vec<_> = args.iter().copied().map(Bytes::copy_from_slice).collect();
    let script = Script {
        sha: name.as_bytes(),
        source: source.as_bytes(),
        keys: &[],
        args: &args,
        entry: crate::EntryPoint::Script,
    };
    let reply = INTERPRETER.with_borrow_mut(|lua| lua.run(script, &mut NoDatabase, None));
    assert_eq!(reply, Ok(Frame::Integer(1)), "{name} with {args:?}");
}

struct NoDatabase;

impl Host for NoDatabase {
    fn call(&mut self, _: Vec<Bytes>) -> Option<Frame> {
        None
    }

    fn may_call(&mut self, _: Vec<Bytes>) -> Option<bool> {
        None
    }
}

#[cfg(test)]
mod tests;
