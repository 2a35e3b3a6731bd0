"""Measure masking's misses and false positives in languages other than English.

    python -m bench.masking_languages DJANGO_WHEEL [--show]

The texts are the community translations in Django's wheel (`pip download --no-deps django`). The manual's figures use
version 5.2.20. To measure another checkout, see `masking.py`.

1. Each language's password labels (plain, old and new) get one fake ASCII password and one in that language's letters.
   A password counts as missed if its digits remain.
2. All translations should be unchanged, even password-related ones under a `password` key, as in a JSON catalog.
"""

from __future__ import annotations

import argparse
import gettext
import io
import sys
import zipfile
from collections import defaultdict
from pathlib import Path

from mnemolog.domain.text.masking import mask_secrets

_LANGUAGES = "ar de es fr hi it ja ko nl pl pt pt_BR ru th tr vi zh_Hans zh_Hant".split()  # noqa: SIM905 -- shorter
_LABELS = ("Password", "Old password", "New password")
_FRAMES = ("{}: {}", "{}\uff1a{}", "{}={}", '  "{}": "{}",', "password: {1}")
_DIGITS = "72914"


def read_translations(wheel: Path, language: str) -> dict[str, str]:
    """Return a language's translations, keyed by English text."""
    translations: dict[str, str] = {}
    with zipfile.ZipFile(wheel) as archive:
        for name in archive.namelist():
            if f"/locale/{language}/" in name and name.endswith(".mo"):
                catalog = gettext.GNUTranslations(io.BytesIO(archive.read(name)))._catalog  # type: ignore[attr-defined]  # noqa: SLF001 -- no public way lists it
                translations |= {english: text for english, text in catalog.items() if isinstance(english, str)}
    return translations


def main() -> None:
    """Print a line for each figure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", type=Path)
    parser.add_argument("--show", action="store_true")
    options = parser.parse_args()
    trials: defaultdict[str, dict[str, bool]] = defaultdict(dict)
    for language in _LANGUAGES:
        translations = read_translations(options.wheel, language)
        labels = [translations[label] for label in _LABELS if label in translations]
        values = {"ASCII": f"Harbor{_DIGITS}!", "own letters": f"{translations['February'].split()[0]}{_DIGITS}!x"}
        for kind, value in values.items():
            texts = [frame.format(label, value) for label in labels for frame in _FRAMES]
            trials[f"missed: a password in {kind}"] |= {text: _DIGITS in mask_secrets(text) for text in texts}
        trials["changed: translations"] |= {text: mask_secrets(text) != text for text in translations.values()}
        entries = [f'"password": "{text}"' for english, text in translations.items() if "password" in english.lower()]
        trials["changed: entries of a catalog"] |= {text: mask_secrets(text) != text for text in entries}
    for label, results in trials.items():
        faults = [text for text, is_fault in results.items() if is_fault]
        sys.stdout.write(f"{label}: {len(faults)} of {len(results)}\n")
        sys.stdout.writelines(f"    {fault[:200]!r}\n" for fault in faults if options.show)


if __name__ == "__main__":
    main()
