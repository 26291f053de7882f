-- The library struct: numbers and strings in the layout of a C structure.

local _, shared = ...
local bad_argument, check_number, check_string = shared.bad_argument, shared.check_number, shared.check_string
local sub, rep = string.sub, string.rep

local SIZES = { b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1, s = 0 }
local INTEGER_BYTES_MAX = 32

-- Returns a function that takes the current offset, and returns the next field: its option, its size, the padding
-- before it, and whether it is big-endian.
local function fields(layout, name)
  layout = check_string(layout, 1, name)
  local at, alignment, is_big = 1, 1, false

  local function number(default)
    local digits = string.match(layout, "^%d*", at)
    at += #digits
    local value = tonumber(digits) or default
    return value < 2 ^ 31 and value or error("integral size overflow")
  end

  return function(offset)
    while at <= #layout do
      local option = sub(layout, at, at)
      local size = SIZES[option]
      at += 1
      if option == "c" then
        return option, number(size), 0
      elseif size then
        size = (option == "i" or option == "I") and number(size) or size
        if size > INTEGER_BYTES_MAX then
          error(string.format("integral size %d is larger than limit of %d", size, INTEGER_BYTES_MAX))
        end
        return option, size, size > 0 and -offset % math.min(size, alignment) or 0, is_big
      elseif option == "<" or option == ">" then
        is_big = option == ">"
      elseif option == "!" then
        alignment = number(8)
        if alignment == 0 or bit32.btest(alignment, alignment - 1) then
          error(string.format("alignment %d is not a power of 2", alignment))
        end
      elseif option ~= " " then
        bad_argument(1, name, "invalid format option '" .. option .. "'")
      end
    end
  end
end

local function pack_number(option, size, value)
  if option == "f" or option == "d" then
    return string.pack("<" .. option, value)
  end
  local bytes = string.pack("<i8", value >= 2 ^ 63 and value - 2 ^ 64 or value)
  return sub(bytes, 1, size) .. rep("\0", size - 8)
end

local function unpack_number(option, bytes)
  if option ~= "f" and option ~= "d" then
    option = (option == string.lower(option) and "i" or "I") .. math.min(#bytes, 8)
  end
  return #bytes == 0 and 0 or (string.unpack("<" .. option, bytes))
end

local struct = {}
shared.globals.struct = struct

function struct.pack(layout, ...)
  local next_field, values, parts, length, position = fields(layout, "pack"), { nil, ... }, {}, 0, 2
  while true do
    local option, size, padding, is_big = next_field(length)
    local part = "\0"
    if not option then
      return table.concat(parts)
    elseif option == "s" then
      part = check_string(values[position], position, "pack") .. "\0"
    elseif option == "c" then
      part = check_string(values[position], position, "pack")
      if #part < size then
        bad_argument(position + 1, "pack", "string too short")
      end
      part = size > 0 and sub(part, 1, size) or part
    elseif option ~= "x" then
      part = pack_number(option, size, check_number(values[position], position, "pack"))
      part = is_big and string.reverse(part) or part
    end
    position += option == "x" and 0 or 1
    table.insert(parts, rep("\0", padding) .. part)
    length += padding + #part
  end
end

function struct.unpack(layout, data, start)
  local next_field, values = fields(layout, "unpack"), {}
  data = check_string(data, 2, "unpack")
  local offset = math.modf(check_number(start or 1, 3, "unpack")) - 1
  if not (offset >= 0) then
    bad_argument(3, "unpack", "offset must be 1 or greater")
  end
  while true do
    local option, size, padding, is_big = next_field(offset)
    if not option then
      table.insert(values, offset + 1)
      return shared.globals.unpack(values)
    end
    offset += padding
    if option == "c" and size == 0 then
      size = tonumber((table.remove(values))) or error("format 'c0' needs a previous size")
    elseif option == "s" and offset <= #data then
      size = (string.find(data, "\0", offset + 1, true) or error("unfinished string in data")) - offset
    end
    if not (size >= 0 and offset + size <= #data) then
      bad_argument(2, "unpack", "data string too short")
    end
    local bytes = sub(data, offset + 1, offset + size - (option == "s" and 1 or 0))
    if option == "c" or option == "s" then
      table.insert(values, bytes)
    elseif option ~= "x" then
      table.insert(values, unpack_number(option, is_big and string.reverse(bytes) or bytes))
    end
    offset += size
  end
end

function struct.size(layout)
  local next_field, length = fields(layout, "size"), 0
  while true do
    local option, size, padding = next_field(length)
    if not option then
      return length
    elseif option == "s" or option == "c" and size == 0 then
      bad_argument(1, "size", "option '" .. (option == "s" and "s" or "c0") .. "' has no fixed size")
    end
    length += padding + size
  end
end
