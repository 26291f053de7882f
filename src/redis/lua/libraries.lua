-- The libraries bit, cjson and cmsgpack.

local native, shared = ...
local globals, checked, bad_argument = shared.globals, shared.checked, shared.bad_argument
local check_number, check_string, check_count = shared.check_number, shared.check_string, shared.check_count
local select = select

-- bit: results are signed 32-bit numbers.

local bit = {}
globals.bit = bit

-- Adding and subtracting this rounds to the nearest integer.
local ROUNDER = 2 ^ 52 + 2 ^ 51

local function unsigned(value, position, name)
  return (check_number(value, position, name) + ROUNDER - ROUNDER) % 2 ^ 32
end

local function signed(bits)
  return bits >= 2 ^ 31 and bits - 2 ^ 32 or bits
end

for name, func in { tobit = bit32.bor, bnot = bit32.bnot, bswap = bit32.byteswap } do
  bit[name] = function(value)
    return signed(func(unsigned(value, 1, name)))
  end
end

for name, func in { band = bit32.band, bor = bit32.bor, bxor = bit32.bxor } do
  bit[name] = function(...)
    local values = { ... }
    local bits = unsigned(values[1], 1, name)
    for position = 2, select("#", ...) do
      bits = func(bits, unsigned(values[position], position, name))
    end
    return signed(bits)
  end
end

local shifts = { lshift = bit32.lshift, rshift = bit32.rshift, arshift = bit32.arshift, rol = bit32.lrotate, ror = bit32.rrotate }
for name, func in shifts do
  bit[name] = function(value, distance)
    return signed(func(unsigned(value, 1, name), unsigned(distance, 2, name) % 32))
  end
end

function bit.tohex(value, digits)
  value = unsigned(value, 1, "tohex")
  digits = digits == nil and 8 or signed(unsigned(digits, 2, "tohex"))
  return string.sub(string.format(digits < 0 and "%08X" or "%08x", value), 9 - math.min(math.abs(digits), 8))
end

-- cjson

-- Each function for settings takes and returns these: a default, and the range of a number.
local SETTINGS = {
  decode_invalid_numbers = { { true } },
  decode_max_depth = { { 1000, 1, 2 ^ 31 - 1 } },
  encode_invalid_numbers = { { false } },
  encode_keep_buffer = { { true } },
  encode_max_depth = { { 1000, 1, 2 ^ 31 - 1 } },
  encode_number_precision = { { 14, 1, 14 } },
  encode_sparse_array = { { false }, { 2, 0, 2 ^ 31 - 1 }, { 10, 0, 2 ^ 31 - 1 } },
}
-- The Rust functions are recursive, so a script cannot raise their depth limit.
local DEPTH_MAX = 1000

local DEFAULTS = {}
for name, parts in SETTINGS do
  DEFAULTS[name] = {}
  for position, part in parts do
    DEFAULTS[name][position] = part[1]
  end
end

local function setting(value, part, position, name)
  if part[2] then
    value = math.modf(check_number(value, position, name))
    if not (value >= part[2] and value <= part[3]) then
      bad_argument(position, name, string.format("expected integer between %d and %d", part[2], part[3]))
    end
  elseif value == "on" or value == "off" then
    return value == "on"
  elseif type(value) ~= "boolean" and not (value == "null" and name == "encode_invalid_numbers") then
    bad_argument(position, name, "invalid option '" .. tostring(value) .. "'")
  end
  return value
end

-- Returns a cjson library, and a function that restores its default settings.
local function new_cjson()
  local cjson, settings = { _NAME = "cjson", _VERSION = "2.1.0", null = native.null }, DEFAULTS

  for name, parts in SETTINGS do
    cjson[name] = function(...)
      local values = table.clone(settings[name])
      for position, part in parts do
        local value = select(position, ...)
        if value ~= nil then
          values[position] = setting(value, part, position, name)
        end
      end
      settings = table.clone(settings)
      settings[name] = values
      return unpack(values)
    end
  end

  function cjson.encode(...)
    if select("#", ...) ~= 1 then
      bad_argument(1, "encode", "expected 1 argument")
    end
    local depth, precision = math.min(settings.encode_max_depth[1], DEPTH_MAX), settings.encode_number_precision[1]
    local invalid_numbers = settings.encode_invalid_numbers[1]
    return checked(native.json_encode((...), depth, precision, invalid_numbers, unpack(settings.encode_sparse_array)))
  end

  function cjson.decode(...)
    if select("#", ...) ~= 1 then
      bad_argument(1, "decode", "expected 1 argument")
    end
    local depth = math.min(settings.decode_max_depth[1], DEPTH_MAX)
    return checked(native.json_decode(check_string((...), 1, "decode"), depth, settings.decode_invalid_numbers[1]))
  end

  function cjson.new()
    return (new_cjson())
  end

  return cjson, function()
    settings = DEFAULTS
  end
end

globals.cjson, shared.reset_cjson = new_cjson()

-- cmsgpack

local cmsgpack = { _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }
globals.cmsgpack = cmsgpack

function cmsgpack.pack(...)
  if select("#", ...) == 0 then
    bad_argument(0, "pack", "MessagePack pack needs input.")
  end
  check_count(...)
  return checked(native.msgpack_pack(...))
end

function cmsgpack.unpack(bytes)
  return select(2, checked(native.msgpack_unpack(check_string(bytes, 1, "unpack"), math.huge, 0)))
end

local function unpack_from(name, bytes, limit, offset)
  bytes = check_string(bytes, 1, name)
  if not (offset >= 0 and limit >= 0) then
    error(string.format("Invalid request to unpack with offset of %d and limit of %d.", offset, #bytes))
  elseif offset > #bytes then
    error(string.format("Start offset %d greater than input length %d.", offset, #bytes))
  elseif limit == 0 and offset == 0 then
    return cmsgpack.unpack(bytes)
  end
  return checked(native.msgpack_unpack(bytes, limit, offset))
end

function cmsgpack.unpack_one(bytes, offset)
  return unpack_from("unpack_one", bytes, 1, check_number(offset or 0, 2, "unpack_one"))
end

function cmsgpack.unpack_limit(bytes, limit, offset)
  local name = "unpack_limit"
  return unpack_from(name, bytes, check_number(limit, 2, name), check_number(offset or 0, 3, name))
end
