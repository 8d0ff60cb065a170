-- Builds the environment of scripts: guards for Lua's C functions, the functions that call back
-- into a script, and read-only views of all that outlives a run.
local globals, native = ...
local string, table, coroutine = globals.string, globals.table, globals.coroutine
local error, next, pairs, select, tonumber, type = error, next, pairs, select, tonumber, type
local pcall, xpcall = pcall, xpcall
local setfenv = setfenv
local rawget, rawset, setmetatable, unpack = rawget, rawset, setmetatable, unpack
local caught, replace, search, shifting = native.caught, native.gsub, native.search, native.shifting
local concat, sub = table.concat, string.sub

local function expect(kind, value, position, name)
  if type(value) ~= kind then
    error("bad argument #" .. position .. " to '" .. name .. "' (" .. kind .. " expected, got "
      .. type(value) .. ")")
  end
end

local function text(value, position, name)
  if type(value) == "number" then return value .. "" end
  expect("string", value, position, name)
  return value
end

-- Read-only tables are empty views; this maps each to its contents.
local contents = {}
local READONLY = "Attempt to modify a readonly table"
local function refuse() error(READONLY, 2) end
local hidden = {}

local function freeze(target, view)
  view = view or {}
  contents[view] = target
  return setmetatable(view, { __index = target, __newindex = refuse, __metatable = hidden })
end

local function next_in_view(view, key) return next(contents[view], key) end

function globals.next(t, key) return next(contents[t] or t, key) end
function globals.rawget(t, key) return rawget(contents[t] or t, key) end

function globals.pairs(t)
  if contents[t] then return next_in_view, t, nil end
  return pairs(t)
end

function globals.rawset(t, ...)
  if contents[t] then error(READONLY, 0) end
  return rawset(t, ...)
end

function globals.setmetatable(t, ...)
  if contents[t] then error(READONLY, 0) end
  return setmetatable(t, ...)
end

-- `pcall` and `xpcall` in C push their status without making room for it, so many results reach
-- them as one table.
local function bundle(...)
  local count = select("#", ...)
  if count < 16 then return false, ... end
  return { count = count, ... }
end

local function call_bundled(body, ...) return bundle(body(...)) end

-- Whatever catches an error shows it to `caught`, which raises it again if the run is aborted.
local function unbundle(ok, first, ...)
  if not ok then return false, caught(first) end
  if first then return true, unpack(first, 1, first.count) end
  return true, ...
end

local function try(body, ...) return unbundle(pcall(call_bundled, body, ...)) end

local function after_pcall(ok, ...)
  local failure = ...
  if not ok and type(failure) == "table" and type(rawget(failure, "err")) == "string" then
    return false, failure.err
  end
  return ok, ...
end

function globals.pcall(...) return after_pcall(try(...)) end

-- The handler runs after the stack is unwound: within a hook, Lua would run it without hooks.
local function after_xpcall(handler, ok, ...)
  if ok then return true, ... end
  local handled, result = try(handler, ...)
  if handled then return false, result end
  return false, "error in error handling"
end

function globals.xpcall(body, handler) return after_xpcall(handler, try(body)) end

local create, resume, before_coroutine = coroutine.create, coroutine.resume, native.before_coroutine

local function new_coroutine(body)
  before_coroutine()
  return create(body)
end

local function after_resume(ok, ...)
  if ok then return true, ... end
  return false, caught((...))
end

local function after_wrapped(ok, ...)
  if ok then return ... end
  error(caught((...)), 0)
end

coroutine.create = new_coroutine
function coroutine.resume(...) return after_resume(resume(...)) end

function coroutine.wrap(body)
  local thread = new_coroutine(body)
  return function(...) return after_wrapped(resume(thread, ...)) end
end

local loadstring = globals.loadstring

local function read_all(reader)
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == "" then return concat(pieces) end
    if type(piece) ~= "string" and type(piece) ~= "number" then
      error("reader function must return a string", 0)
    end
    pieces[#pieces + 1] = piece
  end
end

function globals.load(reader, name)
  expect("function", reader, 1, "load")
  local ok, source = try(read_all, reader)
  if not ok then return nil, source end
  return loadstring(source, name or "=(load)")
end

-- The C function overflows an int when it computes the size of a huge range.
local function is_small(index) return index > -2 ^ 30 and index < 2 ^ 30 end
-- Lua's limit for the results of a C function.
local MAX_RESULTS = 8000

function globals.unpack(t, first, last)
  if first == nil and last == nil then return unpack(t) end
  expect("table", t, 1, "unpack")
  first, last = tonumber(first or 1) or first, tonumber(last or #t) or last
  expect("number", first, 2, "unpack")
  expect("number", last, 3, "unpack")
  if first > last + 1 then return end
  if is_small(first) and is_small(last) then return unpack(t, first, last) end
  if not (last - first < MAX_RESULTS) then error("too many results to unpack", 0) end
  local values = {}
  for offset = 0, last - first do values[offset + 1] = rawget(t, first + offset) end
  return unpack(values, 1, last - first + 1)
end

local insert, remove, sort = table.insert, table.remove, table.sort
local foreach, foreachi = table.foreach, table.foreachi

function table.insert(t, ...)
  if contents[t] then error(READONLY, 0) end
  if select("#", ...) == 2 then shifting(t, (...)) end
  return insert(t, ...)
end

function table.remove(t, position)
  if position ~= nil then shifting(t, position) end
  return remove(t, position)
end

-- A loop in C is metered only if it calls a Lua function.
local function metered(callback, name)
  expect("function", callback, 2, name)
  return function(a, b) return (callback(a, b)) end
end

local function less(a, b) return a < b end

function table.sort(t, order) return sort(t, order == nil and less or metered(order, "sort")) end
function table.foreach(t, visit) return foreach(t, metered(visit, "foreach")) end
function table.foreachi(t, visit) return foreachi(t, metered(visit, "foreachi")) end

function string.gmatch(subject, pattern)
  subject, pattern = text(subject, 1, "gmatch"), text(pattern, 2, "gmatch")
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  local from = 1
  local function advance(first, last, ...)
    if not first then return end
    from = last < first and first + 1 or last + 1
    return ...
  end
  return function() return advance(search(subject, pattern, from)) end
end
string.gfind = string.gmatch

local function substitute(replacement, first, last, ...)
  if not first then return end
  if type(replacement) == "table" then return first, last, replacement[(...)] end
  return first, last, (replacement(...))
end

function string.gsub(subject, pattern, replacement, limit)
  if type(replacement) ~= "function" and type(replacement) ~= "table" then
    return replace(subject, pattern, replacement, limit)
  end
  subject, pattern = text(subject, 1, "gsub"), text(pattern, 2, "gsub")
  limit = tonumber(limit or #subject + 1) or limit
  expect("number", limit, 4, "gsub")
  if sub(pattern, 1, 1) == "^" and limit > 1 then limit = 1 end
  local pieces, count, copied, from = {}, 0, 0, 1
  while count + 1 <= limit do
    local first, last, value = substitute(replacement, search(subject, pattern, from))
    if not first then break end
    count = count + 1
    if value then
      if type(value) ~= "string" and type(value) ~= "number" then
        error("invalid replacement value (a " .. type(value) .. ")")
      end
      pieces[#pieces + 1] = sub(subject, copied + 1, first - 1)
      pieces[#pieces + 1] = value
      copied = last
    end
    from = last < first and first + 1 or last + 1
  end
  pieces[#pieces + 1] = sub(subject, copied + 1)
  return concat(pieces), count
end

string.dump = nil
for _, name in ipairs({ "_G", "dofile", "getfenv", "loadfile", "newproxy", "print", "setfenv" }) do
  globals[name] = nil
end

for name, value in pairs(globals) do
  if type(value) == "table" then globals[name] = freeze(value) end
end
-- Valkey's name for the same table.
globals.server = globals.redis
freeze({}, hidden)
getmetatable("").__metatable = freeze({ __index = globals.string })
globals._G = freeze(globals)

local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '"
      .. text(name, 2, "index") .. "'", 2)
  end,
}
setmetatable(globals, strict)

local function execute(script, handler) return xpcall(function() return (script()) end, handler) end

local internals = { freeze = freeze, refuse = refuse, setfenv = setfenv, strict = strict }

return globals._G, execute, internals
