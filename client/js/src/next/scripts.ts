/** The Lua scripts of the handlers. Times are Unix microseconds, by the clock of the server. */

/** `text` is needed because Lua would print only 14 digits. */
const CLOCK = `
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local function text(number) return string.format('%.0f', number) end`;

/**
 * Arguments: an epoch for a new journal, the epoch and position of the mirror, and the size of a page.
 * Returns the time, the epoch, the floor, the position after which the page starts, and members with their scores.
 */
export const READ_JOURNAL = `${CLOCK}
local head = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')
if #head == 0 then
  head = {ARGV[1], text(now)}
  redis.call('ZADD', KEYS[1], head[2], head[1])
end
local floor = tonumber(head[2])
local from = head[1] == ARGV[2] and math.max(floor, tonumber(ARGV[3])) or floor
local page = redis.call('ZRANGE', KEYS[1], '(' .. text(from), '+inf', 'BYSCORE', 'LIMIT', 0, ARGV[4], 'WITHSCORES')
return {now, head[1], floor, from, page}`;

/**
 * Arguments: the maximum number of records, and members. Trimming removes one percent more than it must, because each
 * new floor costs the mirrors a sweep. Returns 0 if the journal is missing.
 */
export const APPEND_TO_JOURNAL = `${CLOCK}
local score = tonumber(redis.call('ZRANGE', KEYS[1], -1, -1, 'WITHSCORES')[2])
if not score then return 0 end
for index = 2, #ARGV do
  score = math.max(now, score + 1)
  redis.call('ZADD', KEYS[1], text(score), ARGV[index])
end
local excess = redis.call('ZCARD', KEYS[1]) - 1 - ARGV[1]
if excess > 0 then
  local last = excess + math.floor(ARGV[1] / 100)
  local floor = redis.call('ZRANGE', KEYS[1], last, last, 'WITHSCORES')[2]
  redis.call('ZREMRANGEBYRANK', KEYS[1], 1, last)
  redis.call('ZADD', KEYS[1], floor, redis.call('ZRANGE', KEYS[1], 0, 0)[1])
end
return 1`;

/** Versions of one page. With an id that never changes, each deployment adds one. */
const BUILDS_COUNT_MAX = 16;

/**
 * Arguments: the entry, the time at which its render began, its milliseconds to live, the digest of its build, and 1 if
 * it replaces the versions of all builds. It ends the lease.
 *
 * The names of the fields `entry` and `beganAt` end with the digest. A version is invalid if it began before the plain
 * `beganAt`. Release 0.1.4 has only the plain fields, so `res.revalidate` works in both directions.
 */
export const STORE_ENTRY = `
local function beganAt(digest) return tonumber(redis.call('HGET', KEYS[1], 'beganAt' .. digest) or 0) end
local began, digest = tonumber(ARGV[2]), ARGV[4]
redis.call('HDEL', KEYS[1], 'leasedAt', 'owner')
if beganAt('') > began then return 0 end
if ARGV[5] == '1' then
  redis.call('HSET', KEYS[1], 'beganAt', ARGV[2])
  redis.call('HDEL', KEYS[1], 'entry')
end
if beganAt(digest) > began then return 0 end
redis.call('HSET', KEYS[1], 'entry' .. digest, ARGV[1], 'beganAt' .. digest, ARGV[2])
redis.call('PEXPIRE', KEYS[1], ARGV[3])
local count, oldest = 0, digest
for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
  local other = string.match(field, '^entry(.+)')
  if other then count = count + 1 end
  if other and beganAt(other) < beganAt(oldest) then oldest = other end
end
if count > ${BUILDS_COUNT_MAX} then redis.call('HDEL', KEYS[1], 'entry' .. oldest, 'beganAt' .. oldest) end
return 1`;

/**
 * Arguments: the id of the process, and the milliseconds after which an unused lease is replaced.
 * Returns the age of the lease of another process in milliseconds, or nil if the caller has the lease.
 */
export const LEASE_PAGE = `${CLOCK}
local lease = redis.call('HMGET', KEYS[1], 'leasedAt', 'owner')
local age = (now - (lease[1] or 0)) / 1000
if age < tonumber(ARGV[2]) then return lease[2] ~= ARGV[1] and math.max(age, 0) end
redis.call('HSET', KEYS[1], 'leasedAt', text(now), 'owner', ARGV[1])
redis.call('PEXPIRE', KEYS[1], ARGV[2], 'NX')
return false`;
