-- The globals of scripts: the base, string, table and math libraries of Lua 5.1, made of Luau's.
--
-- Luau consults the budget at calls, loop iterations and steps of pattern matching. A function that could work for
-- long without one of those is wrapped here.

local native, shared = ...
local error, select, type, tostring, tonumber, rawget = error, select, type, tostring, tonumber, rawget
local info, xpcall, unpack = debug.info, xpcall, unpack
local find, format, gmatch, gsub, match, sub = string.find, string.format, string.gmatch, string.gsub, string.match, string.sub
local sort, floor, max = table.sort, math.floor, math.max

-- Most arguments and results of unpack together, as in Lua 5.1.
local UNPACK_MAX = 8000
-- Most arguments of a Rust function.
local ARGUMENTS_MAX = 100000
-- Most byte comparisons of a library function between two looks at the budget.
local WORK_MAX = 2 ^ 25

local function pick(library, names)
  local picked = {}
  for name in gmatch(names, "%S+") do
    picked[name] = library[name]
  end
  return picked
end

local globals = pick(_G, "assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset select setmetatable tonumber tostring type")
globals._G = globals
globals._VERSION = "Lua 5.1"
globals.math = pick(math, "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 modf pi pow rad sin sinh sqrt tan tanh")
globals.string = pick(string, "byte len lower rep reverse sub upper")
globals.table = pick(table, "concat getn insert maxn remove")
shared.globals = globals

function shared.checkpoint(...)
  return ...
end

-- Arguments and errors

-- Takes the results of a Rust function.
local function checked(ok, ...)
  if not ok then
    error((...))
  end
  return ...
end
shared.checked = checked

local function bad_argument(position, name, why)
  error(format("bad argument #%d to '%s' (%s)", position, name, why))
end
shared.bad_argument = bad_argument

function shared.check_number(value, position, name)
  return tonumber(value) or bad_argument(position, name, "number expected, got " .. type(value))
end

function shared.check_string(value, position, name)
  if type(value) == "number" then
    return tostring(value)
  end
  return type(value) == "string" and value or bad_argument(position, name, "string expected, got " .. type(value))
end

local function check_count(...)
  if select("#", ...) > ARGUMENTS_MAX then
    error("too many arguments")
  end
end
shared.check_count = check_count

local pcall

-- The line of the script that runs. If `within_pcall`, it must be inside the innermost pcall.
local function script_line(within_pcall)
  for level = 3, 16 do
    local source, line, func = info(level, "slf")
    if source == "user_script" then
      return line
    elseif not source or within_pcall and func == pcall then
      return nil
    end
  end
end
shared.script_line = script_line

-- Ends the script if an error is one of the interpreter's limits.
local function check_limits(problem)
  if problem == "not enough memory" or problem == "memory allocation error: block too big" then
    native.halt("memory")
  elseif type(problem) == "string" and (problem == "error in error handling" or sub(problem, -14) == "stack overflow") then
    native.halt("recursion")
  end
end
shared.check_limits = check_limits

-- An error message names the line of the script instead of a line of these files.
local function locate(problem)
  check_limits(problem)
  if type(problem) ~= "string" then
    return problem
  end
  local message = match(problem, "^library:%d+: (.*)")
  if message then
    local line = script_line(true)
    problem = line and format("user_script:%d: ", line) .. message or message
  end
  if sub(problem, -34) == "attempt to modify a readonly table" then
    return sub(problem, 1, -35) .. "Attempt to modify a readonly table"
  end
  return problem
end
shared.locate = locate

local function caught(ok, ...)
  if not ok then
    check_limits((...))
  end
  return ok, ...
end

-- As in Redis 7, the error of a command is a table, but pcall returns its text.
local function as_text(problem)
  local text = type(problem) == "table" and rawget(problem, "err")
  return type(text) == "string" and text or locate(problem)
end

function pcall(func, ...)
  return caught(xpcall(func, as_text, ...))
end
globals.pcall = pcall

function globals.xpcall(func, handler)
  return caught(xpcall(func, function(problem)
    return handler(locate(problem))
  end))
end

-- The collector is shared with other scripts, so a script can only ask it.
function globals.collectgarbage(option)
  return option == "count" and gcinfo() or 0
end

function globals.unpack(...)
  local list, first, last = ...
  if type(list) == "table" and (tonumber(last) or #list) - (tonumber(first) or 1) + select("#", ...) >= UNPACK_MAX then
    error("too many results to unpack")
  end
  return unpack(...)
end

-- Functions that read each of many arguments, all of which may be the same long string.
local function variadic(func)
  return function(...)
    if select("#", ...) > 8 then
      local values, bytes = { ... }, 0
      for index = 1, select("#", ...) do
        bytes += type(values[index]) == "string" and #values[index] or 0
      end
      if bytes > 2 * WORK_MAX then
        native.halt("steps")
      end
    end
    return func(...)
  end
end

globals.math.max, globals.math.min = variadic(math.max), variadic(math.min)
globals.string.char, globals.string.format = variadic(string.char), variadic(format)

-- Strings

-- A set such as [abc] is read again for each byte that it repeats over.
local function check_pattern(subject, pattern)
  if type(subject) ~= "string" or type(pattern) ~= "string" or #subject * #pattern <= WORK_MAX then
    return
  end
  local first = find(pattern, "[", 1, true)
  local last = first and match(pattern, "^.*()%][*+]")
  if last and #subject * (last - first) > 8 * WORK_MAX then
    native.halt("steps")
  end
end

function globals.string.find(subject, pattern, init, is_plain)
  if type(subject) == "string" and type(pattern) == "string" and #subject * #pattern > 2 ^ 16 then
    if is_plain or not find(pattern, "[%^$*+?.([%%-]") then
      local start = floor(init == nil and 1 or shared.check_number(init, 3, "find"))
      start = max(1, start < 0 and #subject + start + 1 or start)
      return checked(native.find(subject, pattern, math.min(start - 1, #subject)))
    end
    check_pattern(subject, pattern)
  end
  return find(subject, pattern, init, is_plain)
end

for name, func in { gfind = gmatch, gmatch = gmatch, gsub = gsub, match = match } do
  globals.string[name] = function(subject, pattern, ...)
    check_pattern(subject, pattern)
    return func(subject, pattern, ...)
  end
end

getmetatable("").__index = globals.string
table.freeze(getmetatable(""))

-- Tables

local function less(left, right)
  return left < right
end

function globals.table.sort(list, compare)
  if type(compare) == "function" and info(compare, "s") == "[C]" then
    return sort(list, function(left, right)
      return compare(left, right)
    end)
  end
  return sort(list, compare == nil and less or compare)
end

for name, iterate in { foreach = pairs, foreachi = ipairs } do
  globals.table[name] = function(list, visit)
    for key, value in iterate(list) do
      local result = visit(key, value)
      if result ~= nil then
        return result
      end
    end
  end
end

-- Numbers. The generator is drand48, so a seed gives the same sequence as in Redis.

local check_number = shared.check_number
local high, low = 0, 0 -- 24 bits each

function globals.math.randomseed(seed)
  seed = bit32.bor(check_number(seed, 1, "randomseed"))
  high, low = seed // 2 ^ 8, seed % 2 ^ 8 * 2 ^ 16 + 0x330e
end

function globals.math.random(...)
  local product = low * 0xece66d + 0xb
  high, low = (high * 0xece66d + low * 0x5de + product // 2 ^ 24) % 2 ^ 24, product % 2 ^ 24
  local fraction = (high * 2 ^ 7 + low // 2 ^ 17) % (2 ^ 31 - 1) / (2 ^ 31 - 1)
  local count, first, last = select("#", ...), ...
  if count == 0 then
    return fraction
  elseif count > 2 then
    error("wrong number of arguments")
  end
  first = math.modf(check_number(first, 1, "random"))
  if count == 1 then
    first, last = 1, first
  else
    last = math.modf(check_number(last, 2, "random"))
  end
  if first > last then
    bad_argument(count, "random", "interval is empty")
  end
  return floor(fraction * (last - first + 1)) + first
end

globals.math.mod = math.fmod
