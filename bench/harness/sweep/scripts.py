"""The Lua scripts of the rows. A row names one as `$name`."""

from harness.loads import LIMITER

SCRIPTS = {
    # Calls of commands
    "empty": "return 1",
    "limiter": LIMITER,
    "get": "return redis.call('get', KEYS[1])",
    "calls": "for i = 1, 100 do redis.call('hset', KEYS[1], 'f' .. i, ARGV[1]) end",
    "reads": "for i = 1, 100 do redis.call('get', KEYS[1]) end",
    "pcall": "for i = 1, 20 do redis.pcall('lpush', KEYS[1], 1) end",
    "range": "return #redis.call('lrange', KEYS[1], 0, -1)",
    "reply": "return redis.call('lrange', KEYS[1], 0, -1)",
    "window": (
        "redis.call('zremrangebyscore', KEYS[1], 0, ARGV[1] - 1e9) redis.call('zadd', KEYS[1], ARGV[1], ARGV[2]) "
        "redis.call('pexpire', KEYS[1], 1e8) return redis.call('zcard', KEYS[1])"
    ),
    # Numbers
    "loop": "local s = 0 for i = 1, 10000 do s = s + i % 7 end return s",
    "long": "local s = 0 for i = 1, 1000000 do s = s + i % 7 end return s",
    "numbers": "for i = 1, 100 do local n = tonumber(tostring(i * 1.5)) end",
    "bits": "local h = 0 for i = 1, 1000 do h = bit.bxor(bit.lshift(h, 1), i) end",
    # Strings
    "concat": "local t = {} for i = 1, 300 do t[#t + 1] = 'k' .. i .. ':' .. ARGV[1] end return #table.concat(t, ',')",
    "format": "for i = 1, 100 do local s = string.format('%s:%d:%.2f', 'a', i, i / 3) end",
    "patterns": "local n = 0 for w in string.gmatch(redis.call('get', KEYS[1]), '%a+') do n = n + 1 end return n",
    "gsub": "return #string.gsub(redis.call('get', KEYS[1]), '\"name\":', 'n=')",
    "find": "return string.find(redis.call('get', KEYS[1]), 'absent', 1, true)",
    "sha": "return redis.sha1hex(redis.call('get', KEYS[1]))",
    # Tables
    "sort": "local t = {} for i = 1, 500 do t[i] = i * 7919 % 503 end table.sort(t) return t[1]",
    "sortby": "local t = {} for i = 1, 500 do t[i] = {i * 7919 % 503} end table.sort(t, function(a, b) return a[1] < b[1] end)",
    "queue": "local t = {} for i = 1, 300 do table.insert(t, 1, i) end while #t > 0 do table.remove(t, 1) end",
    # Codecs
    "decode": "return #cjson.decode(redis.call('get', KEYS[1]))",
    "json": "return #cjson.encode(cjson.decode(redis.call('get', KEYS[1])))",
    "pack": "return #cmsgpack.unpack(cmsgpack.pack(cjson.decode(redis.call('get', KEYS[1]))))",
    "struct": "for i = 1, 100 do struct.unpack('dLc0', struct.pack('dLc0', i, 5, 'hello')) end",
}
LIBRARY = f"#!lua name=app\nredis.register_function('limiter', function(KEYS) {LIMITER} end)"
