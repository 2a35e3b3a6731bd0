"""Size limits in bytes. These are separate from the other rules, so that hooks can import them quickly."""

FACT_VALUE_LIMIT = 1 << 20
COMMAND_LIMIT = 4 << 20
