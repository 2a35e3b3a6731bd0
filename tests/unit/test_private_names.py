"""The private names that we use from other libraries still exist, and those libraries' versions are capped.

Any minor release may change them, and an override whose original is gone would fail in silence. After raising a cap,
run `pytest tests/packaging/test_extras.py -k newest`.
The names of the agent frameworks are tested in `integrations/`, by the tests with `still` or `private` in their names.
"""

import argparse
import gzip
import inspect
import pkgutil
import re
import threading
import tomllib
from pathlib import Path

import msgpack
import pytest
import wordfreq
from packaging.requirements import Requirement

pytestmark = pytest.mark.unit

ROOT = Path(__file__).parents[2]
PRIVATE_NAMES = {
    "uvicorn": {
        "uvicorn.protocols.http.httptools_impl:HttpToolsProtocol": (
            "_unsupported_upgrade_warning cycle headers loop parser scope transport url"
            " on_message_begin on_headers_complete on_body on_message_complete send_400_response"
        ),
        "uvicorn:Server": "main_loop on_tick server_state should_exit",
    },
    "redis": {
        "redis.asyncio.connection:Connection": "_connect _connection_arguments",
        "redis.asyncio.connection:SSLConnection": "ssl_context",
        "redis.asyncio.connection:RedisSSLContext": "context",
    },
    "kafka-python": {
        "kafka:KafkaProducer": "_metadata _sender _unregister_cleanup",
        "kafka.cluster:ClusterMetadata": "config partitions_for_topic",
        "kafka.producer.sender:Sender": "_client",
        "kafka.net.manager:KafkaConnectionManager": "_conns get_connection send",
    },
    "aiokafka": {
        "aiokafka:AIOKafkaProducer": "_message_accumulator _sender _txn_manager",
        "aiokafka:AIOKafkaConsumer": "_client _coordinator _fetcher _isolation_level",
        "aiokafka.admin:AIOKafkaAdminClient": "_client",
        "aiokafka:AIOKafkaClient": (
            "_conns _get_conn _get_conn_lock _md_synchronizer _metadata_update _request_timeout_ms add_topic bootstrap"
            " force_metadata_update get_random_node send"
        ),
        "aiokafka.cluster:ClusterMetadata": "_partitions need_all_topic_metadata",
        "aiokafka.protocol.fetch:FetchRequest": "_CLASSES _rack_id",
        "aiokafka.conn:AIOKafkaConnection": "_on_close_cb _requests _send_sasl_token _writer",
        "aiokafka.consumer.group_coordinator:GroupCoordinator": "coordinator_id request_rejoin",
        "aiokafka.producer.message_accumulator:MessageAccumulator": "_batches fail_all",
        "aiokafka.producer.message_accumulator:MessageBatch": "_drain_waiter",
        "aiokafka.consumer.fetcher:Fetcher": "_max_partition_fetch_bytes _pending_tasks _proc_offset_request",
        "aiokafka.consumer.fetcher:PartitionRecords": "_unpack_records",
        "aiokafka.record.default_records:_DefaultRecordBatchPy": "_buffer",
    },
    "faust-streaming": {
        "faust:Agent": "_execute_actor",
        "faust:App": "_new_transport",
        "faust.transport.consumer:Consumer": "_acked _acked_index _add_gap _filter_tps_with_pending_acks _new_offset",
        "faust.transport.drivers.aiokafka:Consumer": "_new_consumer_thread",
        "faust.transport.drivers.aiokafka:AIOKafkaConsumerThread": "_create_consumer",
    },
}
"""Private names by library and class. Most of uvicorn's have no underscore, but are undocumented."""


def read_pinned_major(library):
    return int(re.search(rf"^{library}==(\d+)", (ROOT / "constraints.txt").read_text("utf-8"), re.MULTILINE)[1])


def has_member(cls, name):
    """Return whether a class defines a name, or its module sets an attribute of that name."""
    source = inspect.getsource(inspect.getmodule(cls))
    return hasattr(cls, name) or re.search(rf"self\.{name}(: [^=\n]+)? = ", source) is not None


@pytest.mark.parametrize("library", PRIVATE_NAMES)
def test_the_private_library_names_that_we_use_still_exist(library):
    for path, names in PRIVATE_NAMES[library].items():
        cls = pkgutil.resolve_name(path)
        assert [name for name in names.split() if not has_member(cls, name)] == [], path
        assert not has_member(cls, "_no_such_name")


@pytest.mark.parametrize("library", [*PRIVATE_NAMES, "langchain", "openai-agents", "transformers", "wordfreq"])
def test_libraries_with_private_name_use_are_capped_at_a_minor_version(library):
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    groups = [project["dependencies"], *project["optional-dependencies"].values()]
    requirements = [Requirement(line) for group in groups for line in group]
    bounds = [requirement.specifier for requirement in requirements if requirement.name == library]
    assert bounds
    assert not any(f"{major}.999" in bound for bound in bounds for major in range(read_pinned_major(library), 1_000))


def test_transformers_still_records_the_commit_hash_of_a_model(pytorch):
    from transformers import BertConfig

    assert BertConfig.from_dict({"_commit_hash": "a" * 40})._commit_hash == "a" * 40


def test_the_wordfreq_file_format_is_unchanged():
    lists = wordfreq.available_languages("small")
    with gzip.open(lists["en"]) as file:
        header, *words_by_rarity = msgpack.load(file)
    assert header == {"format": "cB", "version": 1}
    assert words_by_rarity == wordfreq.get_frequency_list("en", "small")
    with gzip.open(Path(lists["zh"]).with_name("_chinese_mapping.msgpack.gz")) as file:
        assert msgpack.load(file, strict_map_key=False)[ord("東")] == "东"


def test_the_private_python_names_that_we_use_still_exist():
    """Python's version cannot be capped. We need the exit hook to release folders, and the other names for the CLI."""
    parser = argparse.ArgumentParser()
    commands = parser.add_subparsers()
    owners = {
        threading: "_register_atexit",
        argparse: "_SubParsersAction",
        parser: "_actions _get_option_tuples _get_positional_actions _get_values _option_string_actions",
        commands: "_get_subactions",
        argparse.HelpFormatter: "_dedent _format_action _indent",
    }
    assert [name for owner, names in owners.items() for name in names.split() if not hasattr(owner, name)] == []
