"""The Lua scripts of the backend for Django."""

# It returns text, because the numbers of Lua are not exact above 2^53.
INCREMENT = b"""
if redis.call('EXISTS', KEYS[1]) == 0 then return false end
redis.call('INCRBY', KEYS[1], ARGV[1])
return redis.call('GET', KEYS[1])
"""

# The arguments are the expected value, milliseconds, and "add" or "set". A time of 0 removes the key.
EXPIRE_IF_EQUAL = b"""
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
local left = ARGV[3] == 'add' and redis.call('PTTL', KEYS[1]) or 0
return redis.call('PEXPIRE', KEYS[1], left + ARGV[2])
"""
