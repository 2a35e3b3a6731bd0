"""Group the blocks of a page into units, each of which becomes one memory.

`outline` places each block under its headings and containers, `passages` joins the blocks that cannot be read apart,
`procedures` finds the steps, and `sections` packs all that into units. `paragraphs` makes a unit of each passage.
"""
