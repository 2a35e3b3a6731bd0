"""Store the built-in models' calibrations: `python -m tools.calibrations`.

Run this after changing the examples, the fitting code or a built-in model. It downloads the multilingual model.
"""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

from mnemolog.providers.embedding_model import load_embedder
from mnemolog.recall.calibration.calibrator import locate_shipped, write_calibration
from mnemolog.recall.calibration.fitting import fit_calibration
from mnemolog.recall.calibration.secret_wording import WORDING_FILE, fit_wording
from mnemolog.settings.settings import Settings
from tools.small_talk_centres import MODELS


def main() -> None:
    """Write a calibration file for each model, and one for the wording of secrets."""
    WORDING_FILE.write_text(json.dumps(fit_wording()) + "\n", encoding="utf-8")
    with tempfile.TemporaryDirectory() as folder:
        for name in MODELS:
            embedder = load_embedder(Settings(data=Path(folder), model=name))
            write_calibration(locate_shipped(name), fit_calibration(embedder))


if __name__ == "__main__":
    main()
