"""Property tests try a quarter of their examples, unless `--hypothesis-profile=thorough` is given, as in CI."""

from hypothesis import settings


def scale_examples(thorough):
    """Return how many examples to try in this run."""
    return thorough * settings().max_examples // settings.get_profile("thorough").max_examples
