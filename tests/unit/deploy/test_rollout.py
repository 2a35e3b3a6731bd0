"""What `rollout.sh` and `restore.sh` do to a cluster, with overlays that start from the example."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest
import yaml

from mnemolog.cluster.topic_settings import declare_topics
from mnemolog.projections.views import VERSION
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support import kubectl

pytestmark = [
    pytest.mark.unit,
    pytest.mark.skipif(not os.environ.get("TEST_KUBECTL"), reason="TEST_KUBECTL does not name kubectl"),
]
KUBERNETES = Path(__file__).parents[3] / "deploy/kubernetes"
COMPONENT = "app.kubernetes.io/component"
REDIS = "rediss://redis.example.com:6379/0"
BACKUP = "2026-11-25T011500"


class Site:
    """An operator's copy of the example overlay, and a cluster."""

    def __init__(self, folder):
        self.folder = folder
        self.scripts = shutil.copytree(KUBERNETES, folder / "kubernetes")
        self.overlay = self.scripts / "overlays/example"
        for generator in self.read()["secretGenerator"]:
            for name in generator["files"]:
                (self.overlay / name).write_text("secret")
        program = folder / "kubectl"
        program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -I "{kubectl.__file__}" "{folder}" "$@"\n')
        program.chmod(0o755)

    @property
    def cluster(self):
        return kubectl.Cluster(self.folder)

    def read(self):
        return yaml.safe_load((self.overlay / "kustomization.yaml").read_text())

    def edit(self, old, new, file="overlays/example/kustomization.yaml"):
        text = (self.scripts / file).read_text()
        assert old in text
        (self.scripts / file).write_text(text.replace(old, new))

    def enable(self, component):
        self.edit(f"# - ../../components/{component}", f"- ../../components/{component}")

    def set_prefix(self, prefix):
        overlay = self.read()
        (settings,) = overlay["configMapGenerator"]
        others = [literal for literal in settings["literals"] if "TOPIC_PREFIX" not in literal]
        settings["literals"] = [*others, f"MNEMOLOG_TOPIC_PREFIX={prefix}"]
        (self.overlay / "kustomization.yaml").write_text(yaml.safe_dump(overlay))

    def add(self, **entries):
        overlay = self.read()
        overlay |= {key: overlay[key] + values for key, values in entries.items()}
        (self.overlay / "kustomization.yaml").write_text(yaml.safe_dump(overlay))

    def build(self):
        return kubectl.parse(kubectl.run_real("kustomize", self.overlay), self.folder)

    def install(self, **counts):
        """Put the overlay's objects into the cluster, without running a script."""
        cluster = self.cluster
        for one in self.build():
            cluster.apply(one)
        cluster.save()
        self.scale(**counts)

    def scale(self, **counts):
        cluster = self.cluster
        for role, count in counts.items():
            cluster.scale(f"{'statefulset' if role == 'sequencer' else 'deployment'}/{role}", count)
        cluster.history.clear()
        cluster.save()

    def count(self, role):
        return len(self.cluster.find("pods", selector=f"{COMPONENT}={role}"))

    def run(self, script="rollout.sh", *arguments, status=0, **variables):
        environment = {"PATH": f"{self.folder}:{os.defpath}", "HOME": str(self.folder)}
        environment |= {"TEST_KUBECTL": os.environ["TEST_KUBECTL"], **variables}
        command = [self.scripts / script, self.overlay, *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def expect_refusal(self, *arguments):
        before = self.cluster
        output = self.run(*arguments, status=1)
        assert (self.cluster.objects, self.cluster.history) == (before.objects, before.history)
        return output


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def test_an_installation_applies_everything_in_the_overlays_namespace(site):
    site.enable("backups")
    site.enable("autoscaling")
    site.edit("namespace: mnemolog", "namespace: memory")
    added = [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": f"own-{label}", "labels": {COMPONENT: label}}}
        for label in ("proxy", "gateway", "topics")
    ]
    (site.overlay / "own.yaml").write_text(yaml.safe_dump_all(added))
    site.add(resources=["own.yaml"])

    site.run(NAMESPACE="memory")

    assert site.cluster.applied.keys() == {kubectl.name_of(one) for one in site.build()}
    assert {"service/own-proxy", "cronjob/backup", "scaledobject/router"} <= site.cluster.objects.keys()


def test_a_failed_step_shows_its_log_and_stops_the_rollout(site):
    assert "the log of topics" in site.run(status=1, FAILS="job/topics")
    assert not site.cluster.find("deployments")


def test_a_slow_step_is_explained_while_it_waits(site):
    output = site.run(WAITS="deployment/router", EXPLAIN_SECONDS="3")
    explanation = output[output.index("Still waiting for router") :]
    assert "pod/router-1" in explanation
    assert "no nodes are available" in explanation
    assert "unrelated" not in output
    assert site.count("gateway") == 3


@pytest.mark.parametrize(
    "url", ["rediss://:hunter2@other.example.com:6379/0", f"{REDIS[:-1]}1", f"{REDIS}?password=hunter2&db=2"]
)
def test_another_redis_is_refused_while_gateways_run(site, url):
    site.install()
    site.edit(REDIS, url)
    output = site.expect_refusal()
    assert "MNEMOLOG_REDIS from redis.example.com:6379/0" in output
    assert "scale deployment gateway --replicas 0" in output
    assert "hunter2" not in output


def test_another_redis_is_accepted_once_the_last_gateway_has_stopped(site):
    site.install()
    site.edit(REDIS, "redis://other")
    cluster = site.cluster
    cluster.objects["deployment/gateway"]["spec"]["replicas"] = 0  # Its pods are still stopping.
    cluster.save()
    site.expect_refusal()

    site.scale(gateway=0)
    site.run()
    assert site.count("gateway") == 3


@pytest.mark.parametrize("url", ["rediss://me:n@w/pass@Redis.example.com", f"{REDIS}?password=n@w"])
def test_new_credentials_for_the_same_redis_are_rolled_out(site, url):
    site.install()
    site.edit(REDIS, url)
    (site.overlay / "redis-password").write_text("new")
    site.run()
    assert "rollout status deployment/gateway" in site.cluster.history


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("envFrom", {"secretRef": {"name": "store"}}),
        ("env", {"name": "MNEMOLOG_REDIS", "valueFrom": {"secretKeyRef": {"name": "store", "key": "MNEMOLOG_REDIS"}}}),
        ("env", {"name": "MNEMOLOG_REDIS", "value": "redis://:hunter2@first"}),
    ],
)
def test_a_redis_url_outside_the_settings_is_compared_too(site, path, source):
    change = {"op": "add", "path": f"/spec/template/spec/containers/0/{path}/-", "value": source}
    site.add(
        secretGenerator=[{"name": "store", "literals": ["MNEMOLOG_REDIS=redis://:hunter2@first"]}],
        patches=[{"target": {"kind": "Deployment", "name": "gateway"}, "patch": yaml.safe_dump([change])}],
    )
    site.install()
    site.edit("@first", "@second")
    assert "from first:6379/0 to second:6379/0" in site.expect_refusal()


def test_a_new_volume_size_is_refused_and_the_remedy_keeps_every_sequencer(site):
    site.enable("autoscaling")
    site.install(sequencer=5)
    site.edit("20Gi", "40Gi", "base/sequencer.yaml")
    assert "delete statefulset sequencer --cascade=orphan" in site.expect_refusal()

    cluster = site.cluster
    cluster.delete(cluster.objects["statefulset/sequencer"], orphan=True)
    cluster.save()
    site.run()
    assert site.count("sequencer") == 5


def test_a_rollout_never_changes_a_count_that_has_an_autoscaler(site):
    """The example names a count for the sequencers, and the views change, which replaces the projectors' Deployment."""
    site.edit("v14", "v13", "base/projector.yaml")
    site.install(sequencer=8, projector=5, router=4, gateway=7, vectors=6)
    cluster = site.cluster
    target = {"scaleTargetRef": {"name": "gateway"}}
    cluster.apply({"kind": "HorizontalPodAutoscaler", "metadata": {"name": "own"}, "spec": target})
    cluster.save()
    site.edit("v13", "v14", "base/projector.yaml")
    site.enable("autoscaling")

    site.run()
    site.run()

    counts = {tuple(line.partition("/")[2].split()) for line in site.cluster.history if line.startswith("scale")}
    kept = {("sequencer", "8"), ("projector", "5"), ("router", "4"), ("gateway", "7")}
    assert counts == kept | {("vectors", "2"), ("extraction", "0"), ("retention", "0"), ("retention", "1")}
    assert "delete deployment/projector" in site.cluster.history


def test_the_autoscalers_use_the_examples_brokers_and_credentials(site):
    site.enable("autoscaling")
    site.install()
    cluster = site.cluster
    triggers = [trigger for one in cluster.find("scaledobjects") for trigger in one["spec"]["triggers"]]
    assert len(triggers) == 5
    for trigger in triggers:
        expected = {"bootstrapServersFromEnv": "MNEMOLOG_KAFKA", "tls": "enable", "sasl": "scram_sha512"}
        assert trigger["metadata"].items() >= expected.items()
        (login,) = cluster.find("triggerauthentication", trigger["authenticationRef"]["name"])
        assert {one["parameter"] for one in login["spec"]["secretTargetRef"]} == {"password", "ca"}
        for reference in login["spec"]["secretTargetRef"]:
            assert reference["key"] in cluster.objects[f"secret/{reference['name']}"]["data"]


@pytest.mark.parametrize("prefix", ["", "restored.", "memory.mnemolog."])
def test_the_autoscalers_follow_the_topic_prefix(site, prefix):
    site.enable("autoscaling")
    site.set_prefix(prefix)
    triggers = [
        one for scaler in site.build() if scaler["kind"] == "ScaledObject" for one in scaler["spec"]["triggers"]
    ]
    watched = {(one["metadata"]["topic"], one["metadata"]["consumerGroup"]) for one in triggers}
    groups = {"facts": f"projector.v{VERSION}", "commands": "sequencer", "inbox": "router"}
    assert watched == {(f"{prefix}memory.{topic}", f"{prefix}mnemolog.{group}") for topic, group in groups.items()}


def test_autoscalers_that_ignore_the_topic_prefix_are_refused(site):
    site.enable("backups")
    site.enable("autoscaling")
    site.set_prefix("restored.")
    site.run("restore.sh")

    overlay = site.read()
    overlay.pop("replacements", None)
    (site.overlay / "kustomization.yaml").write_text(yaml.safe_dump(overlay))
    for command in (["rollout.sh"], ["restore.sh", BACKUP]):
        assert "Copy the replacements" in site.expect_refusal(*command)


def test_the_patches_for_managed_services_are_off_until_they_are_uncommented(site):
    def read_options():
        built = {kubectl.name_of(one): one["spec"] for one in site.build() if "spec" in one}
        arguments = built["job/topics"]["template"]["spec"]["containers"][0]["args"]
        ports = {port["port"] for rule in built["networkpolicy/servers"]["egress"] for port in rule["ports"]}
        return [word for option, word in pairwise(arguments) if option == "--accept"], ports & {443, 6378, 10000}

    assert read_options() == ([], set())

    file = site.overlay / "kustomization.yaml"
    file.write_text(re.sub(r"(?m)^  # (?=- target|  )", "  ", file.read_text()))
    accepted, ports = read_options()
    assert all("compression.type" not in topic.asked for topic in declare_topics(Cluster("kafka"), accepted=accepted))
    assert ports == {443, 6378, 10000}


def test_an_overlay_can_still_use_the_autoscaling_overlay_as_its_base(site):
    site.edit("[../../base]", "[../autoscaling]")
    assert {"scaledobject/sequencer", "deployment/gateway"} <= {kubectl.name_of(one) for one in site.build()}


def test_a_restore_is_refused_while_roles_run_or_without_a_backup_volume(site):
    site.install()
    assert "components/backups" in site.expect_refusal("restore.sh", BACKUP)
    site.enable("backups")
    assert "delete deployments,statefulsets" in site.expect_refusal("restore.sh", BACKUP)


def test_only_sequencers_and_projectors_run_until_a_restore_has_applied_the_erasures(site):
    site.enable("backups")
    site.run("restore.sh", "misspelled", status=1, FAILS="test -f")
    assert "configmap/restore" not in site.cluster.objects

    site.run("restore.sh", BACKUP, status=1, FAILS="statefulset/sequencer")
    assert "a restore is unfinished" in site.expect_refusal()
    site.run("restore.sh", BACKUP)

    history = [line.removeprefix("exec deployment/backup-shell ") for line in site.cluster.history]
    imported, erased = (
        f"mnemolog audit import /backups/{BACKUP} --force",
        "mnemolog erasures apply /backups/erasures.jsonl",
    )
    assert history.count(imported) == 1

    def list_started(command):
        applied = [line.split()[1].split("/") for line in history[: history.index(command)] if line.startswith("apply")]
        return {name for kind, name in applied if kind in {"deployment", "statefulset", "cronjob"}}

    assert list_started(imported) == {"backup-shell"}
    assert list_started(erased) == {"backup-shell", "projector", "sequencer"}
    assert (site.count("gateway"), site.count("vectors"), site.count("backup-shell")) == (3, 2, 0)
    assert len(site.cluster.find("cronjobs")) == 3
