-- What scripts find when they run: the globals of Redis' scripts, and nothing else.
--
-- `native` has the functions of Rust. When memory or the stack ends, their errors can be values of
-- Rust, which no script may see: each function that catches errors converts them.

local native = ...

local error, getmetatable, next, rawequal, rawget = error, getmetatable, next, rawequal, rawget
local rawset, setmetatable, tostring, type = rawset, setmetatable, tostring, type
local collectgarbage, pairs, select, tonumber = collectgarbage, pairs, select, tonumber
local concat, foreach, insert = table.concat, table.foreach, table.insert
local find, sub = string.find, string.sub
local raw_xpcall, raw_resume = xpcall, coroutine.resume

-- Tables that scripts share. Scripts get an empty proxy in place of each, so that no script can
-- change what others see. A function with raw access needs a wrapper: one that writes refuses a
-- proxy, and one that reads looks behind it without returning the real table.
local READONLY = 'Attempt to modify a readonly table'
local behind = {}

local function refuse() error(READONLY, 2) end

-- What scripts get as the metatable of such a table.
local sealed = {}
behind[sealed] = {}
setmetatable(sealed, { __newindex = refuse, __metatable = false })

local function protect(real)
  local shown = {}
  behind[shown] = real
  local metatable = { __index = real, __newindex = refuse, __metatable = sealed }
  return setmetatable(shown, metatable), metatable
end

local function copy(from)
  local to = {}
  for name, value in pairs(from) do to[name] = value end
  return to
end

-- An error as Redis raises it: that of a command is a table with the field `err`.
local function raised(caught)
  local kind = type(caught)
  if kind == 'userdata' or kind == 'string' and sub(caught, 1, 8) == 'prelude:' then
    return (native.shown(caught))
  end
  return caught
end

-- The text in such a table.
local function text_in(caught)
  local text = type(caught) == 'table' and rawget(caught, 'err')
  return (type(text) == 'string' or type(text) == 'number') and text
end

local function expect_table(name, value)
  error("bad argument #1 to '" .. name .. "' (table expected, got " .. type(value) .. ")", 3)
end

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, ipairs = ipairs, rawequal = rawequal,
  select = select, tonumber = tonumber, tostring = tostring, type = type, unpack = unpack,
  getmetatable = getmetatable, pcall = native.pcall,
}

function globals.xpcall(call, handler)
  return raw_xpcall(call, function(caught) return handler(raised(caught)) end)
end

local function shown_next(from, key)
  if type(from) ~= 'table' then expect_table('next', from) end
  return next(behind[from] or from, key)
end
globals.next = shown_next

function globals.rawget(from, name) return rawget(behind[from] or from, name) end

function globals.rawset(to, name, value)
  if behind[to] then error(READONLY, 0) end
  return rawset(to, name, value)
end

function globals.setmetatable(to, metatable)
  if behind[to] then error(READONLY, 0) end
  return setmetatable(to, metatable)
end

function globals.pairs(from)
  if type(from) ~= 'table' then expect_table('pairs', from) end
  return behind[from] and shown_next or next, from, nil
end

function globals.collectgarbage(option, ...)
  if option == nil or option == 'collect' or option == 'count' or option == 'step' then
    return collectgarbage(option, ...)
  end
  return 0
end

function globals.gcinfo() return collectgarbage('count') end

-- The environment of all scripts.
local world, metatable_of_world = protect(globals)
globals._G = world
local missing = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
setmetatable(globals, missing)

function globals.loadstring(text, name)
  return native.compile(tostring(text), tostring(name or text), world)
end

function globals.load(read, name)
  local parts = {}
  while true do
    local part = read()
    if part == nil or part == '' then break end
    parts[#parts + 1] = part
  end
  return globals.loadstring(concat(parts), name or '=(load)')
end

local function settle(done, ...)
  if done then return true, ... end
  return false, raised((...))
end

local coroutines = copy(coroutine)
function coroutines.resume(...) return settle(raw_resume(...)) end
globals.coroutine = protect(coroutines)

-- The functions of Lua that search may take for ever, and nothing can stop them.
local strings, patterns = copy(string), native.replacements
strings.find, strings.match, strings.rep = patterns.find, patterns.match, patterns.rep

function strings.gmatch(text, pattern)
  text, pattern = patterns.gmatch(text, pattern)
  local from = 1
  local function step(first, last, ...)
    if not first then return nil end
    from = last < first and first + 1 or last + 1
    return ...
  end
  return function() return step(patterns.search(text, pattern, from)) end
end
strings.gfind = string.gfind and strings.gmatch

function strings.gsub(text, pattern, new, most)
  local kind = type(new)
  if kind ~= 'function' and kind ~= 'table' then
    local result, count = patterns.gsub(text, pattern, new, most)
    return result, count
  end
  -- Checks the arguments.
  text = patterns.gsub(text, pattern, '', 0)
  most = most and tonumber(most) or #text + 1
  local is_anchored = sub(pattern, 1, 1) == '^'
  local parts, count, from = {}, 0, 1
  local function replace(first, last, capture, ...)
    if not first then return false end
    local value
    if kind == 'function' then value = new(capture, ...) else value = new[capture] end
    if not value then
      value = sub(text, first, last)
    elseif type(value) ~= 'string' and type(value) ~= 'number' then
      error('invalid replacement value (a ' .. type(value) .. ')', 3)
    end
    parts[#parts + 1] = sub(text, from, first - 1)
    parts[#parts + 1] = value
    from = last + 1
    if last < first then
      parts[#parts + 1] = sub(text, first, first)
      from = first + 1
    end
    return true
  end
  while count < most and from <= #text + 1 and replace(patterns.search(text, pattern, from, true)) do
    count = count + 1
    if is_anchored then break end
  end
  parts[#parts + 1] = sub(text, from)
  return concat(parts), count
end
globals.string = protect(strings)
local metatable = getmetatable('')
metatable.__index = strings
metatable.__metatable = false

local tables = copy(table)

function tables.insert(list, ...)
  if type(list) ~= 'table' then expect_table('insert', list) end
  if behind[list] then error(READONLY, 0) end
  insert(list, ...)
end

function tables.foreach(from, visit) return foreach(behind[from] or from, visit) end
globals.table = protect(tables)

local maths = copy(math)
maths.random, maths.randomseed = native.replacements.random, native.replacements.randomseed
globals.math = protect(maths)

for name, library in pairs(native.libraries) do globals[name] = protect(library) end

local redis = native.redis

-- Valkey calls it `server`.
globals.redis = protect(redis)
globals.server = globals.redis

-- The text of an error that ends a script, and where it was raised.
local function describe(caught)
  caught = raised(caught)
  local text = text_in(caught) or type(caught) == 'table' and 'ERR unknown error' or 'ERR ' .. tostring(caught)
  return { text = text, place = native.place() }
end

-- What the text of a library finds while it is loaded. Its functions find everything when they run.
local registry = setmetatable({ log = redis.log }, missing)
for name, value in pairs(redis) do
  if find(name, '^LOG_') or find(name, '^REDIS_') then registry[name] = value end
end
local shown_registry = protect(registry)
local world_of_loading = setmetatable({ redis = shown_registry, server = shown_registry }, missing)

local function refuse_to_register()
  error('redis.register_function can only be called on FUNCTION LOAD command', 0)
end

-- Loads a library. Gives true and its functions by name, or false and what `describe` gives.
local function load(body)
  local functions = {}
  function registry.register_function(...) native.register(functions, ...) end
  metatable_of_world.__index = world_of_loading
  local done, result = raw_xpcall(body, describe)
  metatable_of_world.__index = globals
  registry.register_function = refuse_to_register
  return done, done and functions or result
end

return load, describe, globals, world
