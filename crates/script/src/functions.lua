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

local function parse_flags(names)
  check(type(names) == "table",
    "flags argument to redis.register_function must be a table representing function flags")
  local flags = 0
  for _, name in ipairs(names) do
    local flag = type(name) == "string" and flag_bits[lower(name)]
    check(flag, "unknown flag given")
    flags = bor(flags, flag)
  end
  return flags
end

local ARGUMENT_TYPES = { function_name = "string", description = "string", callback = "function" }

local function parse_named(arguments)
  check(type(arguments) == "table", "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).")
  local entry = {}
  for key, value in pairs(arguments) do
    check(type(key) == "string", "named argument key given to redis.register_function is not a string")
    key = lower(key)
    local expected = ARGUMENT_TYPES[key]
    if key == "flags" then
      value = parse_flags(value)
    elseif type(value) ~= expected then
      check(expected, "unknown argument given to redis.register_function")
      check(false, key .. " argument given to redis.register_function must be a " .. expected)
    end
    entry[key] = value
  end
  check(entry.function_name, "redis.register_function must get a function name argument")
  check(entry.callback, "redis.register_function must get a callback argument")
  return entry
end

local function register_function(...)
  check(registered, "redis.register_function can only be called on FUNCTION LOAD command")
  local count = select("#", ...)
  local first, second = ...
  if count == 1 then
    registered[#registered + 1] = parse_named(first)
    return
  end
  check(count == 2, "wrong number of arguments to redis.register_function")
  check(type(first) == "string", "first argument to redis.register_function must be a string")
  check(type(second) == "function", "second argument to redis.register_function must be a function")
  registered[#registered + 1] = { function_name = first, callback = second }
end

-- The body of a library sees only this.
local api = { register_function = register_function }
for name, value in pairs(globals.redis) do
  if name == "log" or name:sub(1, 4) == "LOG_" or name:sub(1, 6) == "REDIS_" then api[name] = value end
end
api = freeze(setmetatable(api, strict))
local loading = setmetatable({ redis = api, server = api }, strict)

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
