-- Runs function libraries. The body of a library runs before the first call of one of its functions.
-- Its local variables last as long as this Lua state.
local globals, internals, flag_bits = ...
local freeze, setfenv, strict = internals.freeze, internals.setfenv, internals.strict
local error, ipairs, pairs, select, type = error, ipairs, pairs, select, type
local bor, lower = globals.bit.bor, globals.string.lower

-- The functions of the library whose body is running.
local registered

local function check(condition, message)
  if not condition then error({ err = "ERR " .. message }) end
end

local function parse_flags(caller, names)
  check(type(names) == "table",
    "flags argument to " .. caller .. " must be a table representing function flags")
  local flags = 0
  for _, name in ipairs(names) do
    local flag = type(name) == "string" and flag_bits[lower(name)]
    check(flag, "unknown flag given")
    flags = bor(flags, flag)
  end
  return flags
end

local ARGUMENT_TYPES = { function_name = "string", description = "string", callback = "function" }

local function parse_named(caller, arguments)
  check(type(arguments) == "table", "calling " .. caller .. " with a single argument is only applicable to Lua table (representing named arguments).")
  local entry = {}
  for key, value in pairs(arguments) do
    check(type(key) == "string", "named argument key given to " .. caller .. " is not a string")
    key = lower(key)
    local expected = ARGUMENT_TYPES[key]
    if key == "flags" then
      value = parse_flags(caller, value)
    elseif type(value) ~= expected then
      check(expected, "unknown argument given to " .. caller)
      check(false, key .. " argument given to " .. caller .. " must be a " .. expected)
    end
    entry[key] = value
  end
  check(entry.function_name, caller .. " must get a function name argument")
  check(entry.callback, caller .. " must get a callback argument")
  return entry
end

-- `caller` is the name under which the library has called it.
local function register_function(caller, ...)
  check(registered, caller .. " can only be called on FUNCTION LOAD command")
  local count = select("#", ...)
  local first, second = ...
  if count == 1 then
    registered[#registered + 1] = parse_named(caller, first)
    return
  end
  check(count == 2, "wrong number of arguments to " .. caller)
  check(type(first) == "string", "first argument to " .. caller .. " must be a string")
  check(type(second) == "function", "second argument to " .. caller .. " must be a function")
  registered[#registered + 1] = { function_name = first, callback = second }
end

-- The body of a library sees only this.
local loading = {}
for _, table_name in ipairs({ "redis", "server" }) do
  local caller = table_name .. ".register_function"
  local api = { register_function = function(...) register_function(caller, ...) end }
  for name, value in pairs(globals.redis) do
    if name == "log" or name:sub(1, 4) == "LOG_" or name:sub(1, 6) == "REDIS_" then api[name] = value end
  end
  loading[table_name] = freeze(setmetatable(api, strict))
end
setmetatable(loading, strict)

local scope = { __newindex = internals.refuse }
local environment = setmetatable({}, scope)

local function run_body(library)
  local entries = {}
  registered = entries
  scope.__index = loading
  setfenv(library, environment)
  library()
  scope.__index = globals
  registered = nil
  return entries
end

local function describe(entries)
  for at, entry in ipairs(entries) do
    entries[at] = { entry.function_name, entry.description or false, entry.flags or 0 }
  end
  return entries
end

-- The functions of each library that has been called, by its SHA-1 and their names.
local loaded = {}

local function functions_of(library, sha)
  if not loaded[sha] then
    local functions = {}
    for _, entry in ipairs(run_body(library)) do functions[entry.function_name] = entry.callback end
    loaded[sha] = functions
  end
  -- The body of another library may have been aborted.
  scope.__index, registered = globals, nil
  return loaded[sha]
end

-- Returns a script that calls a function or, without a name, lists them all.
return function(library, sha, name, keys, args)
  return function()
    if not name then return describe(run_body(library)) end
    local callback = functions_of(library, sha)[name]
    check(callback, "Function not found")
    return (callback(keys, args))
  end
end
