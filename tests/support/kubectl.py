"""A stand-in for `kubectl` and its cluster, whose objects are stored in a JSON file.

The real kubectl, which `TEST_KUBECTL` names, builds the overlays and fills in the Go templates, without a cluster. The
rest imitates the behaviour of Kubernetes that the scripts depend on:

1. `apply` sets the replica count of the manifest. If only the previous manifest had a count, the count returns to one.
2. A StatefulSet's volume templates are immutable, and `apply` fails if its selector matches nothing.
3. A workload has one pod for each replica. The pods outlive a deletion with `--cascade=orphan`.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

WORKLOADS = {"Deployment", "StatefulSet"}


def run_real(*arguments, text=None):
    command = [os.environ["TEST_KUBECTL"], *map(str, arguments)]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def render(text, output):
    return run_real("annotate", "--local", "--filename", "-", "unused-", "--output", output, text=text)


def parse(text, cache):
    """Parse YAML documents. The result is cached, because a script applies the same overlay many times."""
    file = cache / hashlib.sha256(text.encode()).hexdigest()
    if not file.exists():
        import yaml

        file.write_text(json.dumps(list(yaml.safe_load_all(text))))
    return json.loads(file.read_text())


def name_of(one):
    return f"{one['kind'].lower()}/{one['metadata']['name']}"


def matches(one, selector):
    labels = one["metadata"].get("labels", {})
    for term in filter(None, re.split(r",(?![^(]*\))", selector)):
        key, operator, values = re.fullmatch(r"([\w./-]+) ?(!=|=|(?:not)?in) ?\(?(.*?)\)?", term).groups()
        if (labels.get(key) in values.split(",")) != (operator in {"=", "in"}):
            return False
    return True


class Cluster:
    """The objects, the manifests that were last applied, and a list of every change and command."""

    def __init__(self, folder):
        self.folder = folder
        file = folder / "cluster.json"
        state = json.loads(file.read_text()) if file.exists() else {"objects": {}, "applied": {}, "history": []}
        self.objects, self.applied, self.history = state["objects"], state["applied"], state["history"]

    def save(self):
        state = {"objects": self.objects, "applied": self.applied, "history": self.history}
        (self.folder / "cluster.new").write_text(json.dumps(state))
        (self.folder / "cluster.new").replace(self.folder / "cluster.json")

    def find(self, kinds, name=None, selector=""):
        kinds = {kind.lower().removesuffix("s") for kind in kinds.split(",")}
        return [
            one
            for one in self.objects.values()
            if one["kind"].lower() in kinds and name in {None, one["metadata"]["name"]} and matches(one, selector)
        ]

    def apply(self, manifest):
        key, one = name_of(manifest), json.loads(json.dumps(manifest))
        old = self.objects.get(key)
        if (
            one["kind"] == "StatefulSet"
            and old
            and old["spec"]["volumeClaimTemplates"] != one["spec"]["volumeClaimTemplates"]
        ):
            sys.exit("spec: Forbidden: updates to statefulset spec for fields other than 'replicas', … are forbidden")
        self.objects[key] = one
        self.history.append(f"apply {key}")
        if one["kind"] in WORKLOADS:
            kept = old["spec"]["replicas"] if old and "replicas" not in self.applied[key]["spec"] else 1
            self.scale(key, one["spec"].get("replicas", kept))
        self.applied[key] = manifest

    def scale(self, key, count):
        spec, name = self.objects[key]["spec"], key.partition("/")[2]
        spec["replicas"] = count
        self.history.append(f"scale {key} {count}")
        for pod in [pod for pod in self.objects if pod.startswith(f"pod/{name}-")]:
            del self.objects[pod]
        for number in range(count):
            metadata = spec["template"]["metadata"] | {"name": f"{name}-{number}"}
            pod = {
                "kind": "Pod",
                "metadata": metadata,
                "spec": spec["template"]["spec"],
                "status": {"phase": "Running"},
            }
            self.objects[name_of(pod)] = pod | {"apiVersion": "v1"}

    def delete(self, one, *, orphan=False):
        if one["kind"] in WORKLOADS and not orphan:
            self.scale(name_of(one), 0)
        del self.objects[name_of(one)]
        self.history.append(f"delete {name_of(one)}")


def show(found, output, *, as_list):
    if not output.startswith("go-template="):
        return "".join(f"{name_of(one)}\n" for one in found)
    if as_list:  # kubectl would split a real list into its items
        template = output.replace("range .items", "range .found")
        return render(
            json.dumps({"apiVersion": "v1", "kind": "Result", "metadata": {"name": "a"}, "found": found}), template
        )
    return render(json.dumps(found[0]), output) if found else ""


def answer(cluster, words, options):
    match [part for word in words for part in word.split("/")]:
        case ["apply"]:
            text = run_real("kustomize", options.kustomize) if options.kustomize else sys.stdin.read()
            chosen = [one for one in parse(text, cluster.folder) if matches(one, options.selector)]
            for one in chosen or sys.exit("error: no objects passed to apply"):
                cluster.apply(one)
        case ["apply", "view-last-applied", kind, name]:
            return render(json.dumps(cluster.applied[f"{kind}/{name}"]), "yaml")
        case ["apply", "set-last-applied"]:
            (one,) = parse(sys.stdin.read(), cluster.folder)
            cluster.applied[name_of(one)] = one
        case ["get", "events"]:
            return "Warning FailedScheduling pod/router-0 no nodes are available\nWarning Other pod/other-0 unrelated\n"
        case ["get", kinds, *name]:
            return show(cluster.find(kinds, *name, selector=options.selector), options.output, as_list=not name)
        case ["delete", kinds, *name]:
            for one in cluster.find(kinds, *name, selector=options.selector):
                cluster.delete(one, orphan=options.cascade == "orphan")
        case ["scale", kind, name]:
            cluster.scale(f"{kind}/{name}", options.replicas)
        case ["create", "configmap", name]:
            data = dict([options.from_literal.split("=")])
            cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
        case ["patch", kind, name]:
            cluster.objects[f"{kind}/{name}"] |= json.loads(options.patch)
        case ["logs"]:
            (cluster.folder / "logs-read").touch()
            return f"the log of {options.selector.partition('=')[2]}\n"
        case ["exec" | "wait" | "rollout", *_]:
            run_command(cluster, " ".join(words))
        case _:
            sys.exit(f"the stand-in does not know {words}")
    return ""


def run_command(cluster, command):
    """Record a command. It fails if it contains `FAILS`. If it contains `WAITS`, it lasts until someone reads a log."""
    if os.environ.get("FAILS", "\0") in command:
        sys.exit("error: timed out waiting for the condition")
    deadline = time.monotonic() + 60
    while os.environ.get("WAITS", "\0") in command and not (cluster.folder / "logs-read").exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)
    cluster.history.append(command)


def main(folder, *arguments):
    if arguments[0] in {"kustomize", "annotate"}:
        os.execl(os.environ["TEST_KUBECTL"], "kubectl", *arguments)  # noqa: S606
    parser = argparse.ArgumentParser()
    for name in ("namespace", "kustomize", "selector", "output", "dry-run", "cascade", "from-literal", "patch"):
        parser.add_argument(f"--{name}", default="")
    for name in ("filename", "field-selector", "sort-by", "tail", "for", "timeout"):
        parser.add_argument(f"--{name}")
    parser.add_argument("--replicas", type=int)
    for name in ("ignore-not-found", "prefix", "ignore-errors"):
        parser.add_argument(f"--{name}", action="store_true")
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options, words = parser.parse_known_args(arguments[:end])
    assert options.namespace in {"", os.environ.get("NAMESPACE", "mnemolog")}, options.namespace

    cluster = Cluster(Path(folder))
    sys.stdout.write(answer(cluster, [*words, *arguments[end + 1 :]], options))
    if not options.dry_run and words[0] not in {"get", "logs"}:
        cluster.save()


if __name__ == "__main__":
    main(*sys.argv[1:])
