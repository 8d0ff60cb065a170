//! No script outlasts its limits or overflows the stack.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use kvorum_core::Frame;

use super::Session;
use crate::{Aborted, Overdue};

/// A clock that is overdue from its nth reading on.
fn after(readings: usize) -> Option<Overdue> {
    let read = AtomicUsize::new(0);
    Some(Box::new(move || read.fetch_add(1, Relaxed) >= readings))
}

/// Ways to run `f` and survive its errors.
const CATCHERS: [&str; 8] = [
    "f()",
    "pcall(f)",
    "pcall(pcall, f)",
    "xpcall(f, function() while true do end end)",
    "xpcall(error, f)",
    "coroutine.resume(coroutine.create(f))",
    "pcall(coroutine.wrap(f))",
    "load(f)",
];

#[test]
fn an_abort_cannot_be_caught() {
    let mut session = Session::default();
    for (body, reason) in [
        ("while true do end", Aborted::Time),
        ("redis.pcall('stop')", Aborted::ByHost),
        ("string.rep('a', 1e9)", Aborted::Memory),
        (&format!("local s = ('a'):rep(1e6) s = s{}", " .. s".repeat(99)), Aborted::Memory),
    ] {
        for catcher in CATCHERS {
            let source = format!("local function f() {body} end {catcher} redis.call('ping')");
            session.database.calls = 0;
            assert_eq!(session.run(&source, &[], after(100)), Err(reason), "{source}");
            assert_eq!(session.database.calls, usize::from(reason == Aborted::ByHost), "{source}");
            assert_eq!(session.eval("return 1"), "1");
        }
    }
}

/// Each of these runs for seconds or years if some loop does not look at the clock.
const SLOW: [&str; 20] = [
    "local function f() return f() end f()",
    "while true do coroutine.wrap(function() end)() end",
    "local s = ('a'):rep(4e6) while true do local t = s .. s end",
    "local s = ('a'):rep(4e6) while s <= s do end",
    "while true do string.rep('a', 4e6) end",
    "local s = ('a'):rep(50) s:find(('a*'):rep(50) .. 'b')",
    "local s = ('a'):rep(1e6) s:gsub('.-b', '')",
    "local s = ('('):rep(1e6) for _ in s:gmatch('%b()') do end",
    "local s = ('a'):rep(1e6) s:match('[' .. ('b'):rep(1e6) .. ']')",
    "table.sort(copies())",
    "math.max(unpack(copies()))",
    "string.char(unpack(copies()))",
    "string.format(('%d'):rep(2000), unpack(copies()))",
    "table.insert({}, -2^31, 1)",
    "table.remove(sparse(), 1)",
    "table.foreachi(sparse(), math.randomseed)",
    "cjson.encode_sparse_array(false, 0) cjson.encode({[2^40] = 1})",
    "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
    "loadstring('return 1' .. (' or a'):rep(1e6))",
    "while true do collectgarbage() end",
];

const BUILDERS: &str = "
    local function copies()
      return loadstring('local s = ... return {' .. ('s,'):rep(2000) .. '}')(('0'):rep(1e6))
    end
    local function sparse()
      local fields = {}
      for i = 0, 29 do fields[i + 1] = '[2^' .. i .. '] = 1' end
      return loadstring('return {' .. table.concat(fields, ',') .. '}')()
    end ";

#[test]
#[ignore = "slow"]
fn long_operations_are_interrupted() {
    for source in SLOW {
        let outcome = Session::default().run(&format!("{BUILDERS}{source}"), &[], after(500));
        assert_eq!(outcome, Err(Aborted::Time), "{source}");
    }
}

#[test]
fn a_panic_of_the_host_cannot_be_caught() {
    let run = || Session::default().eval("pcall(redis.call, 'echo') return 1");
    assert!(std::panic::catch_unwind(run).is_err());
}

#[test]
fn a_full_stack_only_postpones_a_collection() {
    let source = "local t = {} for i = 1, 7999 do t[i] = i end \
                  for i = 1, 200 do local copy = {1, 2, 3, unpack(t)} end \
                  local function grow(n, ...) \
                    if n == 0 then return #{...} end return grow(n - 1, n, ...) \
                  end \
                  return grow(500, unpack(t))";
    assert_eq!(Session::default().run(source, &[], after(usize::MAX)), Ok(Frame::Integer(8499)));
}

#[test]
fn without_a_clock_instructions_are_counted() {
    assert_eq!(Session::default().eval("while true do end"), "Time");
}

#[test]
fn memory_is_limited_in_lua_and_in_rust() {
    for source in [
        "local t = {} for i = 1, 1e9 do t[i] = s .. i end",
        "while true do s = s .. s end",
        "redis.call('count', unpack(t))",
        "table.concat(t)",
        "cjson.encode(t)",
        "cmsgpack.pack(t)",
        "struct.pack(('s'):rep(#t), unpack(t))",
        "string.format(('%s'):rep(#t), unpack(t))",
        "s:gsub('.', s)",
        "cmsgpack.unpack('\\221\\255\\255\\255\\255' .. ('\\144'):rep(4e6))",
    ] {
        let source =
            format!("local s, t = ('a'):rep(1e6), {{}} for i = 1, 99 do t[i] = s end {source}");
        let outcome = Session::default().run(&source, &[], after(usize::MAX));
        assert_eq!(outcome, Err(Aborted::Memory), "{source}");
    }
}

#[test]
fn garbage_does_not_count_against_the_limit() {
    let source = "local kept, s = {}, ('a'):rep(1e6) \
                  for i = 1, 200 do kept[i % 40] = s .. i end return #s:upper():rep(4)";
    let outcome = Session::default().run(source, &[], after(usize::MAX));
    assert_eq!(outcome, Ok(Frame::Integer(4_000_000)));
}

#[test]
fn script_cache_is_bounded() {
    let mut session = Session::default();
    let filler = "a".repeat(500_000);
    for number in 0..40 {
        let source = format!("local s = '{number}{filler}' return gcinfo() < 10 * 1024");
        assert_eq!(session.eval(&source), "1");
    }
}

#[test]
fn a_reply_is_limited_in_depth_and_weight() {
    let mut session = Session::default();
    let nested = |depth| format!("local t = 1 for i = 2, {depth} do t = {{t}} end return t");
    assert!(session.eval(&nested(Frame::MAX_DEPTH)).starts_with("[["));
    let too_deep = Ok("-ERR reached lua stack limit");
    let too_heavy = Err(&Aborted::Reply);
    for (source, reply) in [
        (nested(Frame::MAX_DEPTH + 1).as_str(), too_deep),
        ("local t = {} t[1], t[2] = t, t return t", too_deep),
        ("local t = {} t.map = {[t] = t} return t", too_deep),
        ("local t = {} for i = 1, 100 do t = {t, t} end return t", too_heavy),
        ("local s = ('a'):rep(9e6) return {s, s}", too_heavy),
    ] {
        let outcome = session.run(source, &[], after(500)).map(|frame| super::show(&frame));
        assert_eq!(outcome.as_deref(), reply, "{source}");
    }
    let part = Frame::bulks(["a".repeat(2000).into()]);
    let shared = session.run("local t = {('a'):rep(2000)} return {t, t}", &[], None);
    assert_eq!(shared, Ok(Frame::Array(vec![part.clone(), part])));
}

#[test]
fn recursion_fails_within_half_of_thread_stack() {
    let recursions = [
        "local function f() return 1 + f() end f()",
        "local function f() ('a'):gsub('a', f) end f()",
        "local t = {} t.t = t cjson.encode_max_depth(1e9) cjson.encode(t)",
        "cjson.decode_max_depth(1e9) cjson.decode(('{\"a\":'):rep(1e5))",
        "cmsgpack.unpack(('\\129'):rep(1e5))",
        "string.find(('a'):rep(1e5), ('a?'):rep(1e5))",
        "assert(loadstring(('('):rep(1e5)))",
        "local function f() coroutine.wrap(f)() end f()",
        "unpack({}, 0, 2^31 - 1)",
    ];
    let test = move || {
        for (recursion, depth) in recursions.iter().flat_map(|r| [(r, 0), (r, 170), (r, 195)]) {
            let source = format!(
                "local function nest(n) \
                   if n == 0 then {recursion} else assert(pcall(nest, n - 1)) end \
                 end nest({depth})"
            );
            let reply = Session::default().eval(&source);
            assert!(reply.starts_with("-ERR"), "{source}: {reply}");
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn a_full_stack_only_postpones_a_suspension() {
    // The padding moves the hook to each instruction of the loop.
    for padding in 0..16 {
        let source = format!(
            "local t = {{}} for i = 1, 7999 do t[i] = i end \
     for i = 1, 200 do {} t = {{unpack(t)}} end return #t",
            "local a = 1 ".repeat(padding)
        );
        let script = crate::Script {
            sha: b"",
            source: source.as_bytes(),
            keys: &[],
            args: &[],
            entry: crate::EntryPoint::Script,
        };
        let Session { mut interpreter, mut database } = Session::default();
        let reply = interpreter.run_suspendable(
            script,
            &mut database,
            Some(Box::new(|| true)),
            Some(&|| true),
        );
        assert_eq!(reply, Ok(Frame::Integer(7999)), "{padding}");
    }
}
