"""Group the blocks of a page into units, each of which becomes one memory.

`outline` places each block under its headings and containers, `passages` joins blocks that belong together,
`procedures` finds numbered steps, and `sections` packs the result into units. `paragraphs` instead makes one unit per
passage.
"""
