//! Scripts see what they see in Redis.

use kvorum_core::Frame;

use super::Session;
use crate::{Flags, Interpreter, MAX_SOURCE, check, flags};

#[test]
fn scripts_get_the_replies_of_redis() {
    let mut session = Session::default();
    let lines = include_str!("redis.txt").lines();
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
    let differences = lines.chunks(2).filter_map(|case| {
        let reply = session.eval(case[0]);
        (reply != case[1].trim()).then(|| format!("{}\n{}\n  {reply}\n", case[0], case[1]))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn replies_are_converted_for_the_chosen_protocol_version() {
    let pairs = || vec![(Frame::text("a"), Frame::double(0.5))];
    for (frame, resp2, resp3) in [
        (Frame::NullArray, "nil", "nil"),
        (Frame::Boolean(false), "0", "#f"),
        (Frame::double(f64::INFINITY), r#""inf""#, ",inf"),
        (Frame::BigNumber("12".into()), r#""12""#, "(12"),
        (Frame::Verbatim("txt:a".into()), r#""a""#, r#"="txt:a""#),
        (Frame::Set(vec![Frame::text("a")]), r#"["a"]"#, r#"~["a"]"#),
        (Frame::Map(pairs()), r#"["a", "0.5"]"#, r#"%["a", ,0.5]"#),
        (Frame::Pairs(pairs()), r#"["a", "0.5"]"#, r#"[["a", ,0.5]]"#),
        (Frame::Keyed(pairs()), r#"[["a", "0.5"]]"#, r#"%["a", ,0.5]"#),
        (Frame::Array(vec![Frame::Null, Frame::Error("A b".into())]), "[nil, -A b]", "[]"),
    ] {
        let mut session = Session::default();
        session.database.frame = Some(frame);
        assert_eq!(session.eval("redis.setresp(3) return redis.call('frame')"), resp3);
        assert_eq!(session.eval("return redis.call('frame')"), resp2);
    }
}

#[test]
fn a_command_takes_thousands_of_arguments() {
    for (item, count) in [("i", 7999), ("'a' .. i", 7900)] {
        let source = format!(
            "local t = {{}} for i = 1, {count} do t[i] = {item} end \
             return redis.call('count', unpack(t))"
        );
        assert_eq!(Session::default().eval(&source), count.to_string());
    }
}

#[test]
fn any_number_of_results_passes_a_protected_call() {
    let source = "
        for n = 0, 50 do
          local function f() return unpack({}, 1, n) end
          local function check(...) assert(select('#', ...) == n + 1 and ...) end
          check(pcall(f)) check(xpcall(f, error)) check(coroutine.resume(coroutine.create(f)))
        end";
    assert_eq!(Session::default().eval(source), "nil");
}

#[test]
fn unpack_limits_the_size_of_a_range_and_not_its_position() {
    let eval = |source| Session::default().eval(source);
    assert_eq!(eval("return select(2, unpack({[2^31 - 1] = 7}, 2^31 - 2, 2^31 - 1))"), "7");
    assert!(eval("return unpack({}, -2, 2^31 - 1)").contains("too many results"));
}

#[test]
fn registration_errors_name_the_function_as_it_was_called() {
    for table in ["redis", "server"] {
        let source = format!("#!lua name=lib\n{table}.register_function()");
        let error = crate::load_library(source.into()).unwrap_err();
        assert!(error.contains(&format!("arguments to {table}.register_function")), "{error}");
    }
}

#[test]
fn shebang_sets_flags_and_counts_as_line() {
    assert_eq!(flags(b"#!lua flags=allow-oom,no-writes\n"), Ok(Flags { no_writes: true }));
    assert_eq!(flags(b"#!lua flags=\n"), Ok(Flags::default()));
    let mut session = Session::default();
    for (source, error) in [
        ("#!lua", "ERR Invalid script shebang"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
        ("#!lua a=b\n", "ERR Unknown lua shebang option: a=b"),
        ("#!lua flags=x\n", "ERR Unexpected flag in script shebang: x"),
        (
            "#!lua\n+",
            "ERR Error compiling script (new function): user_script:2: unexpected symbol near '+'",
        ),
    ] {
        assert_eq!(check(source.as_bytes()), Err(error.to_owned()));
        assert_eq!(session.eval(source), format!("-{error}"));
    }
    assert_eq!(check(b"#!lua\nreturn 1"), Ok(()));
}

#[test]
fn checking_refuses_what_would_take_long_to_compile() {
    let chain = format!("return 1{}", " or a".repeat(100_000));
    assert!(check(chain.as_bytes()).unwrap_err().ends_with("too complex"));
    assert!(check(&vec![b' '; MAX_SOURCE + 1]).unwrap_err().contains("longer than"));
    assert_eq!(check(&vec![b' '; MAX_SOURCE]), Ok(()));
}

#[test]
fn random_numbers_depend_on_the_seed_alone() {
    let mut session = Session::default();
    let draw = "return math.random(1e9)";
    let first = session.eval(draw);
    assert_eq!(session.eval(draw), first);
    session.interpreter.set_seed(1);
    assert_ne!(session.eval(draw), first);
}

const _: fn(Interpreter) -> Box<dyn Send> = |interpreter| Box::new(interpreter);
