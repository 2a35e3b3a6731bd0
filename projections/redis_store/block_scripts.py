"""The Lua that finds the blocks of an index, and deletes those whose rows leave it."""

from __future__ import annotations

from mnemolog.projections.redis_store.client import Script

LIST_BLOCKS = """
local function list_blocks(key)
  local blocks = {}
  for n, field in ipairs(redis.call('HKEYS', key)) do
    local first, last, name = string.match(field, '^(%S+) (%S+) %S+ (.*)$')
    blocks[n] = {field = field, first = tonumber(first), last = tonumber(last), name = name}
  end
  return blocks
end
"""
"""The blocks of an index are a hash. A field is the first score, the last one, the number of rows and the name."""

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
"""Part of a batch's transaction. KEYS the blocks of indexes; ARGV for each, the scores of the rows that leave it."""
