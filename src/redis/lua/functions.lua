-- Libraries of functions: their globals, redis.register_function, and the way from a function's name to its callback.
--
-- Only the top level of a library knows its callbacks. It runs again for each call, which resets the library's variables.

local native, shared = ...
local fail, is_text, run_top_level = shared.fail, shared.is_text, shared.run_top_level
local select, type, rawget, lower, tostring = select, type, rawget, string.lower, shared.globals.tostring

local FLAGS = native.flags
-- The named arguments of register_function: the type of each, and the error for another type.
local ARGUMENTS = {
  function_name = { "string", "function_name argument given to redis.register_function must be a string" },
  description = { "string", "description argument given to redis.register_function must be a string" },
  callback = { "function", "callback argument given to redis.register_function must be a function" },
  flags = { "table", "flags argument to redis.register_function must be a table representing function flags" },
}
local WEAK_VALUES = { __mode = "v" }

-- While a top level runs for FUNCTION LOAD: the descriptions of its functions, by their names in lower case.
local described
-- While it runs for FCALL: the name of the function, and its callback.
local wanted, found

-- The flags in the order of FLAGS, with commas between them.
local function flags_text(flags)
  local is_set, names = {}, {}
  for _, flag in ipairs(flags) do
    is_set[type(flag) == "string" and table.find(FLAGS, lower(flag)) or fail("unknown flag given")] = true
  end
  for index, name in FLAGS do
    if is_set[index] then
      table.insert(names, name)
    end
  end
  return table.concat(names, ",")
end

local function named_arguments(given)
  if type(given) ~= "table" then
    fail("calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).")
  end
  local named = {}
  for key, value in next, given do
    key = is_text(key) and lower(key) or fail("named argument key given to redis.register_function is not a string")
    local expected = ARGUMENTS[key] or fail("unknown argument given to redis.register_function")
    value = if type(value) == "number" then tostring(value) else value
    named[key] = type(value) == expected[1] and value or fail(expected[2])
  end
  local flags = flags_text(named.flags or {})
  local name = named.function_name or fail("redis.register_function must get a function name argument")
  local callback = named.callback or fail("redis.register_function must get a callback argument")
  return name, callback, flags, named.description
end

-- Returns the name, the callback, the flags and the description.
local function parse(...)
  local count, first, second = select("#", ...), ...
  if count == 1 then
    return named_arguments(first)
  elseif count ~= 2 then
    fail("wrong number of arguments to redis.register_function")
  elseif not is_text(first) then
    fail("first argument to redis.register_function must be a string")
  elseif type(second) ~= "function" then
    fail("second argument to redis.register_function must be a function")
  end
  return tostring(first), second, ""
end

local function describe(name, _, flags, description)
  if name == "" or string.find(name, "[^%w_]") then
    fail("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
  elseif described[lower(name)] then
    fail("Function already exists in the library")
  end
  described[lower(name)] = table.concat({ name, flags, description }, " ")
end

local redis = table.clone(shared.globals.redis)

function redis.register_function(...)
  if described then
    return describe(parse(...))
  elseif not wanted then
    fail("redis.register_function can only be called on FUNCTION LOAD command")
  end
  -- FUNCTION LOAD has checked the arguments, so the usual forms need no parsing.
  local name, callback = ...
  if type(name) == "table" then
    name, callback = rawget(name, "function_name"), rawget(name, "callback")
  end
  if type(name) ~= "string" or not callback then
    name, callback = parse(...)
  end
  if name == wanted then
    found = callback
  end
end

local globals = table.clone(shared.globals)
globals._G, globals.redis = globals, table.freeze(redis)
rawset(globals, "server", redis)
shared.library_globals = table.freeze(globals)

local function descriptions(top_level)
  local by_name, list = {}, {}
  described = by_name
  run_top_level(top_level, true)
  described = nil
  for _, description in by_name do
    table.insert(list, description)
  end
  return list
end

local function find(top_level, name)
  wanted = name
  run_top_level(top_level, false)
  local callback = found
  wanted, found = nil, nil
  return callback or fail("the library has not registered this function again")
end

-- Makes a script of a library. It calls the function shared.function_name. Without a name, it returns the text
-- "NAME FLAGS" or "NAME FLAGS DESCRIPTION" for each function.
--
-- Luau reuses a closure that captures only constants and other such closures. So if two runs of the top level register the
-- very same callback, that callback has no variable to reset, and later calls skip the top level.
function shared.library(top_level)
  local previous, stateless = setmetatable({}, WEAK_VALUES), {}
  return function(keys, arguments)
    described, wanted, found = nil, nil, nil -- an error may have ended the last top level
    local name = shared.function_name
    if not name then
      return descriptions(top_level)
    end
    local callback = stateless[name]
    if not callback then
      callback = find(top_level, name)
      if callback == previous[name] then
        stateless[name] = callback
      end
      previous[name] = callback
    end
    return callback(keys, arguments)
  end
end
