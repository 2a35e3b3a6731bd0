"""The version by which the console notices changes without the auditor right."""

import httpx
import pytest

from mnemolog import Memory
from tests.support.path_names import repeat_name
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit


def test_the_version_changes_with_a_users_data_but_not_with_a_read_or_another_user(tmp_path):
    with serve_folder(tmp_path) as url, Memory(url) as memory, httpx.Client(trust_env=False) as http:

        def read(**query):
            headers = {"x-console": "1", "sec-fetch-site": "same-origin"}
            return http.get(f"{url}/console/api/version", params=query, headers=headers).json()["version"]

        entry = memory.add("Likes tea.", user="ann")
        run = memory.session("run", user="ann")
        versions = [read(user="ann")]
        for change in (
            lambda: memory.update(entry.id, text="Likes gin."),
            lambda: (memory.delete(entry.id), memory.add("Likes rum.", user="ann")),
            lambda: run.add("step"),
            lambda: run.update(0, body={"done": True}),
            lambda: http.put(f"{url}/people/ann/hold", json={}, auth=repeat_name).raise_for_status(),
        ):
            change()
            versions.append(read(user="ann"))
        assert len(set(versions)) == len(versions)

        of_everybody = read()
        memory.list(user="ann")
        memory.add("Likes tea.", user="bob")
        assert read(user="ann") == versions[-1]
        assert read() != of_everybody
