"""The limits in bytes. They stand apart from the other rules, because each hook loads them and must start quickly."""

FACT_VALUE_LIMIT = 1 << 20
COMMAND_LIMIT = 4 << 20
