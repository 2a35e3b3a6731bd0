"""The aggregates: one module for each kind of entity, with its commands, facts and decisions."""
