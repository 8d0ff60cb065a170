//! The functions written in Rust against Lua's own, and encoders against decoders.

use bytes::Bytes;
use kvorum_core::Frame;
use mlua::{Lua, LuaString};
use proptest::prelude::*;
use proptest::sample::select;

use super::Session;

/// Describes the results of all pattern functions. Errors differ in their position only.
const SEARCHES: &str = "
    local subject, pattern, start = ARGV[1], ARGV[2], tonumber(ARGV[3])
    local out = ''
    local function note(ok, ...)
      for i = 1, select('#', ...) do
        local text = tostring((select(i, ...)))
        out = out .. (ok and text or text:sub(-12)) .. ','
      end
      out = out .. ';'
    end
    note(pcall(string.find, subject, pattern, start))
    note(pcall(string.find, subject, pattern, start, true))
    note(pcall(string.match, subject, pattern, start))
    note(pcall(string.gsub, subject, pattern, '<%1%0>', start + 3))
    note(pcall(string.gsub, subject, pattern, function(a, b) return b or a ~= 'a' and 1 end))
    note(pcall(function() for a, b in subject:gmatch(pattern) do note(true, a, b) end end))
    return out";

fn text(parts: &'static [&'static str], most: usize) -> impl Strategy<Value = String> {
    prop::collection::vec(select(parts), 0..=most).prop_map(|parts| parts.concat())
}

/// A Lua expression for a value that JSON and MessagePack both represent.
fn value() -> impl Strategy<Value = String> {
    let string = || {
        prop::collection::vec(any::<u8>(), 0..40).prop_map(|bytes| {
            format!("'{}'", bytes.iter().map(|byte| format!("\\{byte}")).collect::<String>())
        })
    };
    let leaf = prop_oneof![
        any::<bool>().prop_map(|flag| flag.to_string()),
        (any::<i32>(), 0..32_u32).prop_map(|(number, shift)| (number >> shift).to_string()),
        (any::<i32>(), -30..30).prop_map(|(digits, exponent)| format!("{digits}e{exponent}")),
        string(),
    ];
    leaf.prop_recursive(4, 40, 18, move |inner| {
        let field = (string(), inner.clone()).prop_map(|(key, value)| format!("[{key}] = {value}"));
        prop_oneof![prop::collection::vec(inner, 0..18), prop::collection::vec(field, 0..18)]
            .prop_map(|items| format!("{{{}}}", items.join(", ")))
    })
}

proptest! {
    #[test]
    fn patterns_match_as_in_lua(
        subject in text(&["a", "a", "b", "1", " ", "(", ")", "]", "^", "-", "\0"], 8),
        pattern in text(&[
            "a", "b", ".", "%a", "%S", "%z", "%", "*", "+", "-", "?", "^", "$", "(", ")", "()", "(.)",
            "(a*)", "[", "]", "[^a]", "[a-b%d]", "%1", "%b()", "%f[%w]", "\0",
        ], 5),
        start in -9..9_i32,
    ) {
        let args = [subject, pattern, start.to_string()];
        let lua = Lua::new();
        lua.globals().set("ARGV", args.clone()).unwrap();
        let expected: LuaString = lua.load(SEARCHES).eval().unwrap();
        let expected = Frame::Bulk(expected.as_bytes().to_vec().into());
        prop_assert_eq!(Session::default().run(SEARCHES, &args.map(Bytes::from), None), Ok(expected));
    }

    #[test]
    fn values_survive_json_and_messagepack(value in value()) {
        let source = format!(
            "{} local v = {value} \
             return {{same(v, cjson.decode(cjson.encode(v))), same(v, cmsgpack.unpack(cmsgpack.pack(v)))}}",
            crate::fuzzing::SAME
        );
        prop_assert_eq!(Session::default().eval(&source), "[1, 1]");
    }
}
