//! A script reaches nothing outside its run.

use mlua::Lua;

use super::Session;

/// Lists all that a script can reach from the globals, and the settings.
const SURVEY: &str = "
    local seen, lines = {}, {}
    local function visit(path, value)
      lines[#lines + 1] = path .. '=' .. tostring(value)
      if seen[value] then return end
      seen[value] = true
      if getmetatable(value) then visit(path .. ':meta', getmetatable(value)) end
      if type(value) ~= 'table' or value == redis then return end
      for key, item in pairs(value) do
        if key ~= 'KEYS' and key ~= 'ARGV' then visit(path .. '.' .. key, item) end
      end
    end
    visit('_G', _G) visit('text', '')
    return {lines, math.random(1e9), cjson.encode(math.pi), true, #KEYS, rawget(redis, 'x')}";

#[test]
fn no_script_changes_what_a_later_one_sees() {
    let mut session = Session::default();
    let before = session.eval(SURVEY);
    assert!(before.contains("_G.string.rep=function"), "{before}");
    let targets = [
        "_G",
        "redis",
        "string",
        "loadstring('return _G')()",
        "getmetatable(_G)",
        "getmetatable('')",
        "getmetatable('').__index",
        "rawget(_G, 'math')",
        "select(2, pairs(table))",
        "coroutine.wrap(function() return _G end)()",
    ];
    let changes = ["t.x = 1", "rawset(t, 'x', 1)", "setmetatable(t, nil)", "table.insert(t, 1)"];
    for (target, change) in targets.iter().flat_map(|t| changes.map(|change| (t, change))) {
        let reply = session.eval(&format!("local t = {target} {change}"));
        assert!(reply.contains("Attempt to modify a readonly table"), "{target} {change}: {reply}");
    }
    for source in [
        "cjson.encode_number_precision(2) math.randomseed(5) redis.setresp(3) KEYS[2] = 1",
        "collectgarbage('stop') collectgarbage('setpause', 1e6)",
    ] {
        session.eval(source);
    }
    assert_eq!(session.eval(SURVEY), before);
}

#[test]
fn the_globals_are_those_of_redis() {
    let names = "local t = {} for name in pairs(_G) do t[#t + 1] = name end \
                 table.sort(t) return {ok = table.concat(t, ' ')}";
    assert_eq!(
        Session::default().eval(names),
        "+ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo \
         getmetatable ipairs load loadstring math next os pairs pcall rawequal rawget rawset \
         redis select server setmetatable string struct table tonumber tostring type unpack xpcall"
    );
}

#[test]
fn bytecode_is_neither_made_nor_loaded() {
    let lua = Lua::new();
    let bytecode = lua.load("return 1").into_function().unwrap().dump(true);
    assert!(crate::check(&bytecode).is_err());
    let source = "local code = ARGV[1] \
                  local function once() local piece = code code = nil return piece end \
                  return {type(string.dump), type((loadstring(code))), type((load(once)))}";
    let reply = Session::default().run(source, &[bytecode.into()], None).unwrap();
    assert_eq!(super::show(&reply), r#"["nil", "nil", "nil"]"#);
}
