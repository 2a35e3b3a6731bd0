"""Random tests try a quarter of their examples or rounds, unless `--hypothesis-profile=thorough` is given, as in CI."""

from hypothesis import settings


def scale_examples(thorough):
    """Return how many examples to try in this run."""
    return max(1, thorough * settings().max_examples // settings.get_profile("thorough").max_examples)
