"""Lua scripts that list an index's blocks, delete outdated blocks, and queue indexes that need new ones.

Each partition has a queue, stored as a sorted set of index names. A keyword-searchable index is queued exactly when 64
or more of its eligible rows are not in a block. Every transaction that changes the index's rows or blocks maintains
this invariant. The queue therefore survives projector restarts, is filled by a rebuild, and drops the names of erased
users.
"""

from __future__ import annotations

from mnemolog.projections.redis_store.link import Script
from mnemolog.projections.words.blocks import FORMAT

_QUEUED_FROM_ROWS = 64

LIST_BLOCKS = f"""
local format_suffix = '/{FORMAT}'
local function list_blocks(key)
  local blocks = {{}}
  for n, field in ipairs(redis.call('HKEYS', key)) do
    local first, last, rows, name, suffix = string.match(field, '^(%S+) (%S+) (%S+) ([^/]*)(.*)$')
    blocks[n] = {{
      field = field, first = tonumber(first), last = tonumber(last), rows = tonumber(rows), name = name,
      is_current = suffix == format_suffix,
    }}
  end
  return blocks
end
"""
"""A Lua function that lists an index's blocks from their hash.

Each field name holds the first score, last score, row count and block name. Except in format 1, the block name ends
with the format, so each release reads only its own blocks. An erasure deletes the blocks of every format.
"""

DROP_BLOCKS = Script(f"""{LIST_BLOCKS}
for n, key in ipairs(KEYS) do
  for _, block in ipairs(list_blocks(key)) do
    for score in string.gmatch(ARGV[n], '%S+') do
      if block.first <= tonumber(score) and tonumber(score) <= block.last then
        redis.call('HDEL', key, block.field)
        break
      end
    end
  end
end
""")
"""Deletes the blocks that contain removed rows, as part of a batch's transaction.

KEYS are the block hashes, and ARGV lists the removed scores for each.
"""

QUEUE = f"""{LIST_BLOCKS}
local function lacks_block(index, blocks)
  local loose, covered_until = redis.call('ZCARD', index), -1
  if loose < {_QUEUED_FROM_ROWS} then return false end
  for _, block in ipairs(list_blocks(blocks)) do
    if block.is_current and block.name == 'words' then
      loose = loose - block.rows
      covered_until = math.max(covered_until, block.last)
    end
  end
  if loose < {_QUEUED_FROM_ROWS} then return false end
  local newest, score = redis.call('ZRANGE', index, 0, 0, 'REV')[1], 0
  for n = 2, 8 do score = score * 256 + string.byte(newest, n) end
  if score > covered_until then loose = loose - redis.call('ZLEXCOUNT', index, '[' .. string.sub(newest, 1, 8), '+') end
  return loose >= {_QUEUED_FROM_ROWS}
end
local function find_next_turn(queue)
  return (redis.call('ZRANGE', queue, 0, 0, 'REV', 'WITHSCORES')[2] or 0) + 1
end
local function update_queue(queue, name, index, blocks)
  if not lacks_block(index, blocks) then
    redis.call('ZREM', queue, name)
  elseif not redis.call('ZSCORE', queue, name) then
    redis.call('ZADD', queue, find_next_turn(queue), name)
  end
end
"""
"""Lua functions that queue an index once enough of its rows are not in a block.

Rows with the highest score are not counted, because more rows may get that score. A member starts with its score, in
eight big-endian bytes. The last member is read with `REV`, because Kvrocks finds rank -1 by scanning.
"""

UPDATE_QUEUE = Script(f"""{QUEUE}
for n, name in ipairs(ARGV) do update_queue(KEYS[1], name, KEYS[2 * n], KEYS[2 * n + 1]) end
""")
"""Updates the queue at the end of a batch.

KEYS are the queue, followed by each index and its blocks. ARGV lists the index names.
"""
