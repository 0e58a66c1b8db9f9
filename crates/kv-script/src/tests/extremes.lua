-- Calls every function that a script can reach, and every operator, with extreme arguments.
--
--   names                        returns the names of the functions
--   counts                       returns the numbers of extreme values and of large values
--   extremes NAME FIRST [SECOND] calls a function with these values, and with all values after them
--   endless NAME LARGE           calls a function with a large value until the script is stopped
--
-- A script calls PING when it has built its values.

local functions = {
  ['a + b'] = function(a, b) return a + b, a % b, a ^ b, -a end,
  ['a .. b'] = function(a, b, c) return a .. b .. c end,
  ['a < b'] = function(a, b) return a < b, a <= b end,
  ['#a'] = function(a) return #a end,
  ['a[b]'] = function(a, b, c) a[b] = c return a[b] end,
  ['a(b)'] = function(a, ...) return a(...) end,
  ['{...}'] = function(...) return { ... } end,
  ['for'] = function(a, b, c) for n = a, b, c do return n end end,
}

local seen = {}
local function collect(from, prefix)
  seen[from] = true
  for key, value in pairs(from) do
    if type(value) == 'function' then
      functions[prefix .. key] = value
    elseif type(value) == 'table' and not seen[value] and key ~= 'server' then
      collect(value, prefix .. key .. '.')
    end
  end
end
collect(_G, '')

local numbers = {
  0, 1, -1, 0.5, 7999, 2^31 - 1, 2^31, -2^31, -2e9, 2^32, 2^53, 2^63, -2^63, 1e308, 1 / 0, 0 / 0,
}

-- Longer than the stack of a C function, and than the buffers of Lua.
local LONG = 9000

local function nested(depth)
  local inner = {}
  for _ = 1, depth do inner = { inner } end
  return inner
end

-- 30 elements, and the length 2^29.
local function sparse()
  local fields = {}
  for power = 0, 29 do fields[power + 1] = '[2^' .. power .. '] = 1' end
  return loadstring('return {' .. table.concat(fields, ',') .. '}')()
end

local function filled(count)
  local list = {}
  for n = 1, count do list[n] = n end
  return list
end

-- Functions change their arguments, so each value is built anew.
local extremes = {
  function() return nil end,
  function() return true end,
  function() return cjson.null end,
  function() return '' end,
  function() return 'x' end,
  function() return ('\0'):rep(LONG) end,
  function() return ('9'):rep(LONG) end,
  function() return ('['):rep(LONG) end,
  function() return ('('):rep(LONG) end,
  function() return ('\145'):rep(LONG) end,
  function() return '\221\255\255\255\255' end,
  function() return ('x?'):rep(300) end,
  function() return '%-99.99f%99.99d%q%c%s%' end,
  function() return '!2147483647i32c2147483647c0s' end,
  function() return string.dump(nested) end,
  function() return { 3, 1, 2 } end,
  function() return filled(300) end,
  function() return nested(300) end,
  function() local ring = {} ring[1], ring.next = ring, ring return setmetatable(ring, { __index = ring }) end,
  sparse,
  function() return function(...) return ... end end,
  function() return function() return 'x' end end,
  function() local function deeper() return pcall(deeper) end return deeper end,
  function() return coroutine.create(function(...) coroutine.yield(...) end) end,
}
for _, number in ipairs(numbers) do extremes[#extremes + 1] = function() return number end end

-- Lists of arguments that make one call slow.
local function repeated(value)
  local list = {}
  for n = 1, 7000 do list[n] = value end
  return list
end
local large = {
  function() return repeated(('0'):rep(2^22)) end,
  function() return { ('\0'):rep(2^22), ('\0'):rep(2^22 + 1), -1 } end,
  function() return { ('x'):rep(2^20), '[' .. ('y'):rep(2^20) .. 'x]*z', '' } end,
  function() return { ('%d'):rep(6999), unpack(repeated(('0'):rep(2^22)), 2) } end,
  function() return { sparse(), 1, 1 } end,
  function() return { sparse(), math.randomseed } end,
}

local calls = 0

-- Counts a call. If it has returned a function, such as an iterator, calls that function, too.
local function settle(a, b, done, result)
  calls = calls + 1
  assert(done or type(result) ~= 'userdata' or result == cjson.null, 'a script has caught a value of Rust')
  if type(result) == 'function' then pcall(result, a, b) end
end

local mode, call = ARGV[1], functions[ARGV[2] or '']

if mode == 'names' then
  local names = {}
  for name in pairs(functions) do names[#names + 1] = name end
  table.sort(names)
  return names
elseif mode == 'counts' then
  return { #extremes, #large }
elseif mode == 'extremes' then
  assert(call, 'no such function')
  redis.call('ping')
  local first, second = extremes[tonumber(ARGV[3])], tonumber(ARGV[4])
  settle(nil, nil, pcall(call, first()))
  for index = second or 1, second or #extremes do
    local a, b = first(), extremes[index]()
    settle(a, b, pcall(call, a, b))
    settle(a, b, pcall(call, a, b, 'x', b))
    for _, number in ipairs(numbers) do settle(a, b, pcall(call, a, b, number, number)) end
    for _, number in ipairs(numbers) do settle(a, b, pcall(call, a, b, number)) end
  end
  return calls
elseif mode == 'endless' then
  assert(call, 'no such function')
  local arguments = large[tonumber(ARGV[3])]()
  redis.call('ping')
  while true do pcall(call, unpack(arguments)) end
end
error('unknown mode')
