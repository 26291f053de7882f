-- The library redis, and the function that runs a script. This part makes all globals read-only.

local native, shared = ...
local globals, checked, check_count = shared.globals, shared.checked, shared.check_count
local error, select, type, rawget, xpcall = error, select, type, rawget, xpcall
local tostring = globals.tostring

-- The running script's function for requests to the node, its protocol, and the line at which it failed.
local host, protocol, failed_line
-- Requests other than commands.
local CHECK_RIGHTS, LOG = 0, 1

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = native.redis_version,
}
globals.redis = redis
globals.server = redis -- Valkey's name

globals.os = {}
function globals.os.clock()
  return checked(native.clock())
end

local major, minor, patch = string.match(redis.REDIS_VERSION, "(%d+)%.(%d+)%.(%d+)")
redis.REDIS_VERSION_NUM = major * 2 ^ 16 + minor * 2 ^ 8 + patch

local function fail(message)
  error({ err = "ERR " .. message })
end

local function is_text(value)
  return type(value) == "string" or type(value) == "number"
end
shared.fail, shared.is_text = fail, is_text

function redis.call(...)
  -- Most commands are short, and are spared a function call.
  if select("#", ...) > 8 then
    check_count(...)
  end
  local ok, reply, is_error = host(protocol, ...)
  if is_error or not ok then
    error(reply)
  end
  return reply
end

function redis.pcall(...)
  check_count(...)
  return (checked(host(protocol, ...)))
end

function redis.acl_check_cmd(...)
  check_count(...)
  local ok, answer = host(CHECK_RIGHTS, ...)
  if not ok then
    error({ err = answer })
  end
  return answer
end

function redis.status_reply(...)
  if select("#", ...) ~= 1 or type((...)) ~= "string" then
    return { err = "ERR wrong number or type of arguments" }
  end
  return { ok = ... }
end

function redis.error_reply(...)
  local reply = redis.status_reply(...)
  if reply.err then
    return reply
  end
  local text = string.match(reply.ok, "^%-?(.*)")
  text = string.find(text, " ", 1, true) and text or "ERR " .. text
  return { err = string.match(text, "^(.*[^\r\n])") }
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then
    fail("wrong number of arguments")
  end
  return checked(native.sha1hex(is_text((...)) and tostring((...)) or ""))
end

function redis.log(level, ...)
  if select("#", ...) == 0 then
    fail("redis.log() requires two arguments or more.")
  end
  level = math.modf(tonumber(level) or fail("First argument must be a number (log level)."))
  if not (level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING) then
    fail("Invalid debug level.")
  end
  local words = {}
  for _, word in { ... } do
    if is_text(word) then
      table.insert(words, tostring(word))
    end
  end
  checked(host(LOG, level, table.concat(words, " ")))
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then
    fail("redis.setresp() requires one argument.")
  end
  local version = tonumber((...))
  protocol = (version == 2 or version == 3) and version or fail("RESP version must be 2 or 3.")
end

-- All effects are always replicated, and there is no debugger.

function redis.set_repl(...)
  if select("#", ...) ~= 1 then
    fail("redis.set_repl() requires two arguments.")
  end
  local flags = tonumber((...)) or 0
  if flags < redis.REPL_NONE or flags > redis.REPL_ALL then
    fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.replicate_commands()
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end

for _, library in globals do
  if type(library) == "table" and library ~= globals and not table.isfrozen(library) then
    table.freeze(library)
  end
end
table.freeze(setmetatable(globals, table.freeze({
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'")
  end,
  __newindex = function()
    error("Attempt to modify a readonly table")
  end,
})))

local function as_reply(problem)
  failed_line = shared.script_line(false)
  local text = type(problem) == "table" and rawget(problem, "err")
  return shared.handled(is_text(text) and tostring(text) or "ERR " .. tostring(shared.locate(problem)))
end

local seed_random, reset_cjson = globals.math.randomseed, shared.reset_cjson
local first_seed

-- Runs the top level of a library, which has no access to data, and no effect on the settings of a function.
function shared.run_top_level(top_level, may_log)
  local requests = host
  function host(request, ...)
    if request ~= LOG then
      fail("a library can call commands only from its functions")
    elseif may_log then
      return requests(LOG, ...)
    end
    return true
  end
  top_level()
  host, protocol = requests, 2
  seed_random(first_seed)
  reset_cjson()
end

-- Returns true, the script's result and its protocol; or false, an error reply and a line.
function shared.run(script, keys, arguments, seed, requests, function_name)
  shared.function_name = function_name
  first_seed = seed
  host, protocol, failed_line = requests, 2, nil
  seed_random(seed)
  reset_cjson()
  local ok, result = shared.caught(xpcall(script, as_reply, keys, arguments))
  if ok then
    return true, result, protocol
  end
  return false, result, failed_line
end
