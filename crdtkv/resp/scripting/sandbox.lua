-- The globals of scripts (`lua.py`). The functions of `host` are Python objects, and stay upvalues here. Each returns
-- true and a result, or false and a message.
local host = ...
local error, ipairs, loadstring, newproxy, pairs, pcall = error, ipairs, loadstring, newproxy, pairs, pcall
local getmetatable, rawget, setfenv, setmetatable, type = getmetatable, rawget, setfenv, setmetatable, type

local function refuse_change()
  error("Attempt to modify a readonly table", 2)
end

-- A userdata, because rawset would change a table.
local function read_only(library)
  local proxy = newproxy(true)
  local meta = getmetatable(proxy)
  meta.__index, meta.__newindex, meta.__metatable = library, refuse_change, false
  return proxy
end

local function checked(is_ok, result)
  if not is_ok then error(result, 2) end
  return result
end

local function reply_of(field)
  return function(text)
    if type(text) ~= "string" then error("wrong number or type of arguments", 2) end
    if field == "err" then
      text = text:gsub("^-", "")
      if not text:find(" ") then text = "ERR " .. text end
    end
    return {[field] = text}
  end
end

-- As in Redis 7, a script that catches the error of a command gets its text.
local function caught(is_ok, first, ...)
  if not is_ok and type(first) == "table" and type(rawget(first, "err")) == "string" then
    return false, first.err
  end
  return is_ok, first, ...
end

local call, sha1hex, encode, decode = host.call, host.sha1hex, host.encode, host.decode
local null = newproxy()

local redis = {
  call = function(...)
    local is_ok, reply = call(...)
    if not is_ok then error({err = reply}) end
    return reply
  end,
  pcall = function(...)
    local is_ok, reply = call(...)
    if not is_ok then return {err = reply} end
    return reply
  end,
  error_reply = reply_of("err"),
  status_reply = reply_of("ok"),
  sha1hex = function(text) return checked(sha1hex(text)) end,
  log = function() end,
  replicate_commands = function() return true end,
  setresp = function(version)
    if version ~= 2 then error("scripts get replies in RESP2 only", 2) end
  end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REDIS_VERSION = "7.0.0", REDIS_VERSION_NUM = 0x070000,
}
local cjson = {
  encode = function(value) return checked(encode(value)) end,
  decode = function(text) return checked(decode(text)) end,
  null = null,
}

string.dump = nil
getmetatable("").__metatable = false

local globals = {pcall = function(...) return caught(pcall(...)) end}
for _, name in ipairs({
  "_VERSION", "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget", "rawset", "select",
  "setmetatable", "tonumber", "tostring", "type", "unpack", "xpcall",
}) do
  globals[name] = _G[name]
end
for name, library in pairs({
  redis = redis, cjson = cjson, string = string, table = table, math = math, coroutine = coroutine,
}) do
  globals[name] = read_only(library)
end
setmetatable(globals, {__index = function(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end})
local of_environments = {__index = globals, __newindex = refuse_change, __metatable = false}

return {
  null = null,
  compile = function(source)
    local script, problem = loadstring(source, "@user_script")
    return script or false, problem or false
  end,
  -- Each run has an environment of its own, so nothing that it changes there reaches another.
  run = function(script, keys, arguments)
    local environment = {KEYS = keys, ARGV = arguments}
    environment._G = environment
    local is_ok, result = pcall(setfenv(script, setmetatable(environment, of_environments)))
    setfenv(script, globals)
    return is_ok, result
  end,
}
