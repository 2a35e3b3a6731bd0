"""Decide which facts to remove permanently from the log.

Start with `ranges.py`, which has a worked example. `docs/design/README.md` has a checklist for changing this
package.

The modules share these terms:

- *Hidden* data is soft-deleted: reads no longer return it, but the facts are still in the log.
- A *range* is a batch of facts that are erased together, oldest first.
- An *entry* is one message or event within a stream, identified by a subject such as `event/7`.
- A `purge` function starts an erasure without a grace period. An `erase` function decides an `EraseRange` command.
- In arguments, `name` is the name of a stream, and `room` is the number of facts that the command may still erase.
"""
