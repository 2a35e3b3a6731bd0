"""Randomized tests run a quarter of their examples by default. CI runs all with `--hypothesis-profile=thorough`."""

from hypothesis import settings


def scale_examples(thorough):
    """Return how many examples to try in this run."""
    return max(1, thorough * settings().max_examples // settings.get_profile("thorough").max_examples)
