-- The globals of scripts: the base, string, table and math libraries of Lua 5.1, made of Luau's.
--
-- Luau consults the budget at calls, loop iterations and steps of pattern matching. A function that could work for
-- long without one of those is wrapped here.

local native, shared = ...
local error, select, type, tostring, tonumber, rawget = error, select, type, tostring, tonumber, rawget
local assert, info, xpcall, unpack = assert, debug.info, xpcall, unpack
local find, format, gmatch, gsub, match, sub = string.find, string.format, string.gmatch, string.gsub, string.match, string.sub
local concat, sort, floor, log, max = table.concat, table.sort, math.floor, math.log, math.max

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

local globals = pick(_G, "gcinfo getmetatable ipairs next pairs rawequal rawget rawset select setmetatable tonumber type")
globals._G = globals
globals._VERSION = "Lua 5.1"
globals.math = pick(math, "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log10 modf pi pow rad sin sinh sqrt tan tanh")
globals.string = {}
globals.table = pick(table, "getn insert maxn remove")
shared.globals = globals

-- The helpers of rewritten scripts

function shared.checkpoint(...)
  return ...
end

-- Lua 5.1 writes a number with 14 digits, and Luau with as many as needed. Returns the text of a number for which that may
-- matter, and any other value as it is.
local function digits(value)
  if type(value) == "number" and not (value % 1 == 0 and -1e14 < value and value < 1e14) then
    return format("%.14g", value)
  end
  return value
end
shared.digits = digits

function shared.arg(...)
  return { n = select("#", ...), ... }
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
    return tostring(digits(value))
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

-- The line of the script that runs, and its source. If `within_pcall`, it must be inside the innermost pcall.
local function script_line(within_pcall)
  for level = 3, 16 do
    local source, line, func = info(level, "slf")
    if source == "user_script" or source == "user_function" then
      return line, source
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

-- An error message names the line of the script instead of a line of these files. Only an error handler calls this.
local function locate(problem)
  local raiser = info(3, "f")
  if raiser ~= error and raiser ~= assert then
    check_limits(problem)
  end
  if type(problem) ~= "string" then
    return problem
  end
  local message = match(problem, "^library:%d+: (.*)")
  if message then
    local line, source = script_line(true)
    problem = line and format("%s:%d: ", source, line) .. message or message
  end
  if sub(problem, -34) == "attempt to modify a readonly table" then
    return sub(problem, 1, -35) .. "Attempt to modify a readonly table"
  end
  return problem
end
shared.locate = locate

-- Whether an error handler has just finished. At a limit, the interpreter may be unable to run one.
local is_handled = false

local function handled(result)
  is_handled = true
  return result
end
shared.handled = handled

-- Takes the results of xpcall.
local function caught(ok, ...)
  if not ok and not is_handled then
    check_limits((...))
  end
  is_handled = false
  return ok, ...
end
shared.caught = caught

-- As in Redis 7, the error of a command is a table, but pcall returns its text.
local function as_text(problem)
  local text = type(problem) == "table" and rawget(problem, "err")
  return handled(type(text) == "string" and text or locate(problem))
end

function pcall(func, ...)
  return caught(xpcall(func, as_text, ...))
end
globals.pcall = pcall

function globals.xpcall(func, handler)
  return caught(xpcall(func, function(problem)
    return handled(handler(locate(problem)))
  end))
end

-- With a position in front, a number becomes text. The level skips this function.
function globals.error(problem, level)
  level = if level == nil then 1 else shared.check_number(level, 2, "error")
  if level >= 1 then
    error(digits(problem), level + 1)
  end
  error(problem, 0)
end

function globals.assert(...)
  local condition, message = ...
  if not condition and type(message) == "number" then
    return assert(condition, digits(message))
  end
  return assert(...)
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
globals.string.char = variadic(string.char)

-- Strings. Wherever one is expected, a number stands for its 14 digits.

function globals.tostring(...)
  return if select("#", ...) == 0 then tostring() else tostring(digits((...)))
end

for name, func in pick(string, "len lower rep reverse upper") do
  globals.string[name] = function(subject, ...)
    return func(if type(subject) == "number" then digits(subject) else subject, ...)
  end
end

-- A position has 64 bits in Lua 5.1, and 32 in Luau. No string is as long as the bound.
local function position(value)
  local number = value and tonumber(value)
  if number and (number > 2 ^ 30 or number < -2 ^ 30) then
    return if number > 0 and number < 2 ^ 63 then 2 ^ 30 else -2 ^ 30
  end
  return value
end

for name, func in pick(string, "byte sub") do
  globals.string[name] = function(subject, first, last)
    return func(if type(subject) == "number" then digits(subject) else subject, position(first), position(last))
  end
end

globals.string.format = variadic(function(layout, ...)
  local values, position = { ... }, 0
  for option in gmatch(type(layout) == "string" and layout or "", "%%[-+ #%d.]*(.)") do
    position += option == "%" and 0 or 1
    if (option == "s" or option == "q") and type(values[position]) == "number" then
      values[position] = digits(values[position])
    end
  end
  return format(digits(layout), unpack(values, 1, select("#", ...)))
end)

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
  if type(subject) == "number" or type(pattern) == "number" then
    subject, pattern = digits(subject), digits(pattern)
  end
  if type(subject) == "string" and type(pattern) == "string" and #subject * #pattern > 2 ^ 16 then
    if is_plain or not find(pattern, "[%^$*+?.([%%-]") then
      local start = floor(init == nil and 1 or shared.check_number(init, 3, "find"))
      start = max(1, start < 0 and #subject + start + 1 or start)
      return checked(native.find(subject, pattern, math.min(start - 1, #subject)))
    end
    check_pattern(subject, pattern)
  end
  return find(subject, pattern, position(init), is_plain)
end

-- In Lua 5.1, a percent sign in a replacement escapes any character but a digit. Luau allows only another percent sign.
local function unescape(character)
  return if character == "" then "\0" elseif find(character, "[%%%d]") then nil else character
end

local function replace(subject, pattern, replacement, ...)
  local given, kind = replacement, type(replacement)
  if kind == "function" then
    replacement = function(...)
      return digits((given(...)))
    end
  elseif kind == "table" then
    replacement = function(capture)
      return digits(given[capture])
    end
  elseif kind == "string" and find(given, "%", 1, true) then
    replacement = gsub(given, "%%(.?)", unescape)
  end
  return gsub(subject, pattern, digits(replacement), ...)
end

local function match_from(subject, pattern, init)
  return match(subject, pattern, position(init))
end

for name, func in { gfind = gmatch, gmatch = gmatch, gsub = replace, match = match_from } do
  globals.string[name] = function(subject, pattern, ...)
    if type(subject) == "number" or type(pattern) == "number" then
      subject, pattern = digits(subject), digits(pattern)
    end
    check_pattern(subject, pattern)
    return func(subject, pattern, ...)
  end
end

getmetatable("").__index = globals.string
table.freeze(getmetatable(""))

-- Tables

function globals.table.concat(list, separator, first, last)
  if type(list) ~= "table" then
    return concat(list)
  end
  first = math.modf(shared.check_number(first or 1, 3, "concat"))
  last = math.modf(shared.check_number(last or rawlen(list), 4, "concat"))
  local copy
  for index = first, last do
    local item = rawget(list, index)
    if item == nil then
      break
    elseif copy or type(item) == "number" and digits(item) ~= item then
      -- Only what this loop has paid for is moved: the rest of the range may be a huge hole.
      copy = copy or table.move(list, first, index, first, {})
      copy[index] = digits(item)
    end
  end
  return concat(copy or list, digits(separator), first, last)
end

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

function globals.math.log(value)
  return log(value)
end

globals.math.mod = math.fmod
