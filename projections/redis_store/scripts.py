"""The Lua scripts that read the views. Only the scripts that store and queue blocks write.

Each returns the checkpoint together with its data, in one round trip and from a single state between two batches. Keys
that are not declared in `KEYS` belong to the same partition, so they are in the same slot.

In the Lua code, `at` is the stored checkpoint.
"""

from __future__ import annotations

from mnemolog.projections.redis_store.block_scripts import LIST_BLOCKS, QUEUE
from mnemolog.projections.redis_store.link import Script
from mnemolog.projections.redis_store.packing import LUA
from mnemolog.projections.redis_store.versions import CURRENT

_PRELUDE = f"""
if at and not string.find(at, '{CURRENT}', 1, true) then return {{at}} end
{LUA}"""
"""A script prefix that returns early if the views belong to another release, whose keys may have other types."""


def _make_script(body: str) -> Script:
    return Script(f"local at = redis.call('GET', KEYS[1]){_PRELUDE}{body}", read_only=True)


def _make_writing_script(body: str) -> Script:
    """Build a script that takes the checkpoint key as its last argument.

    Passing it in `KEYS` would abort a WATCH on Kvrocks.
    """
    return Script(f"local at = redis.call('GET', ARGV[#ARGV]){_PRELUDE}{body}")


ROWS = _make_script("""
local found = {at}
for n = 2, #KEYS do
  local row = redis.call('GET', KEYS[n])
  found[n] = row and ARGV[n - 1] == 'places' and string.sub(row, end_of_fields(row)) or row
end
return found
""")
"""Read rows along with the checkpoint.

KEYS are the checkpoint and the rows. If a row's ARGV is `places`, only its index entries are returned.
"""

FIRST_ROWS = _make_script("""
local found, room = {at}, tonumber(ARGV[1])
for n = 2, #KEYS do
  found[n] = redis.call('GET', KEYS[n])
  if found[n] then room = room - #found[n] end
  if room < 0 then break end
end
return found
""")
"""Like `ROWS`, but stop after the row that brings the total above ARGV[1] bytes."""

PUT_BLOCK = _make_writing_script(f"""{QUEUE}
local rows = tonumber(ARGV[6])
if at == ARGV[1] or rows == 0 or redis.call('ZLEXCOUNT', KEYS[1], ARGV[2], ARGV[3]) ~= rows then return {{at}} end
for _, block in ipairs(list_blocks(KEYS[2])) do
  if block.name == ARGV[7] and block.last >= tonumber(ARGV[4]) and block.first <= tonumber(ARGV[5]) then
    redis.call('HDEL', KEYS[2], block.field)
  end
end
redis.call('HSET', KEYS[2], table.concat(ARGV, ' ', 4, 7) .. format_suffix, ARGV[8])
if redis.call('ZSCORE', KEYS[3], ARGV[9]) then update_queue(KEYS[3], ARGV[9], KEYS[1], KEYS[2]) end
return {{at}}
""")
"""Store a block.

KEYS are the index, its blocks and the queue. ARGV are the marker for discarded views, the two bounds, the block's span,
name and value, the index name and the checkpoint key. Returns the checkpoint.
"""

ROTATE_QUEUE = _make_writing_script(f"""{QUEUE}
local name, spans = redis.call('ZRANGE', KEYS[1], 0, 0)[1], {{}}
if not name then return {{at}} end
redis.call('ZADD', KEYS[1], find_next_turn(KEYS[1]), name)
for _, block in ipairs(list_blocks(ARGV[1] .. name)) do
  if block.is_current and block.name == 'words' then spans[#spans + 1] = block.field end
end
return {{at, name, spans}}
""")
"""Move the first queued index to the back of the queue.

KEYS is the queue. ARGV are the prefix of block keys and the checkpoint key. Returns the checkpoint, the index name and
the field names of its blocks.
"""

BLOCKS = _make_script(f"""{LIST_BLOCKS}
local blocks, found = list_blocks(KEYS[2]), {{at}}
table.sort(blocks, function(a, b) return a.first < b.first end)
for _, block in ipairs(blocks) do
  local is_readable = block.is_current and block.name == ARGV[1]
  if is_readable and block.first >= tonumber(ARGV[2]) and #found <= tonumber(ARGV[3]) then
    found[#found + 1] = {{block.field, redis.call('HGET', KEYS[2], block.field)}}
  end
end
return found
""")
"""Read a page of blocks.

KEYS are the checkpoint and an index's blocks. ARGV are the name, start and limit. Returns the checkpoint and (field,
value) pairs.
"""

COUNT = _make_script("""
local found = {at}
for n = 2, #KEYS do found[n] = redis.call('ZCARD', KEYS[n]) end
return found
""")
"""A script that returns the checkpoint and the size of each index. KEYS are the checkpoint, then the indexes."""

MEMBERS = _make_script("return {at, redis.call('ZRANGE', KEYS[2], unpack(ARGV))}")
"""Return the checkpoint and a range of an index. KEYS are the checkpoint and the index, and ARGV go to ZRANGE."""

NAMES = _make_script("""
local names, sizes = redis.call('ZRANGE', KEYS[2], ARGV[2], ARGV[3], 'BYLEX', 'LIMIT', 0, ARGV[4]), {}
for n, name in ipairs(names) do sizes[n] = redis.call('ZCARD', ARGV[1] .. name) end
return {at, names, sizes}
""")
"""List indexes by name.

KEYS are the checkpoint and the directory. ARGV are the prefix of index keys, the two bounds and the limit. Returns the
checkpoint, the names and the sizes.
"""

OFFSETS = _make_script("""
local size, limit = redis.call('LLEN', KEYS[2]), tonumber(ARGV[3])
local function below(rank, offset) return tonumber(redis.call('LINDEX', KEYS[2], rank)) < offset end
local function rank_of(offset)
  if offset == 0 or size == 0 then return 0 end
  if below(-1, offset) then return size end
  local low, high = 0, size - 1
  while low < high do
    local middle = math.floor((low + high) / 2)
    if below(middle, offset) then low = middle + 1 else high = middle end
  end
  return low
end
local first, stop = rank_of(tonumber(ARGV[1])), rank_of(tonumber(ARGV[2]))
if ARGV[4] == 'last' then first = math.max(first, stop - limit) else stop = math.min(stop, first + limit) end
return {at, first < stop and redis.call('LRANGE', KEYS[2], first, stop - 1) or {}}
""")
"""Read a range of an offset list.

KEYS are the checkpoint and the list. ARGV are the start, the end, the limit, and `first` or `last`. Returns the
checkpoint and the offsets.
"""

PAGE = _make_script(r"""
local wanted, bytes, matches = tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4])
local members = redis.call('ZRANGE', KEYS[2], unpack(ARGV, 6 + 3 * matches))
local seen, sure, found, lost = 0, 0, {}, 0
for n, member in ipairs(members) do
  local row = redis.call('GET', ARGV[1] .. key_of(member, ARGV[5]))
  local fits, exact = row, true
  if row then bytes = bytes - #row else lost = lost + 1 end
  for m = 6, 5 + 3 * matches, 3 do
    local text = fits and field_of(row, ARGV[m])
    if text and ARGV[m + 1] == 'contains' then
      fits = string.find(text, ARGV[m + 2], 1, true) ~= nil
      exact = exact and string.byte(text) == 34 and string.find(text, '\\', 1, true) == nil
    else
      fits = text == ARGV[m + 2]
    end
  end
  seen = n
  if fits and exact and not wanted then
    sure = sure + 1
  elseif fits then
    found[#found + 1] = member
    found[#found + 1] = row
  end
  if bytes < 0 or wanted and #found >= 2 * wanted then break end
end
return {at, #members, seen, seen > 0 and members[seen] or '', sure, found, lost}
""")
"""Scan part of an index.

KEYS are the checkpoint and the index. ARGV are the prefix of row keys, the most rows to return (or `count`), the
byte limit, the number of filters and the index's stem. Each filter's field, operator and JSON text come next, followed
by the arguments for ZRANGE.

The reply contains:

1. The checkpoint.
2. The number of members in the range.
3. The number of members that were examined.
4. The last member examined.
5. The number of definite matches, in `count` mode only.
6. The members and rows of possible matches. JSON escapes can cause false positives.
7. The number of members without a row, which is 0 unless Redis has evicted keys.
"""
