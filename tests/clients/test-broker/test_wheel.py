"""Tests of the installed wheel."""

import base64
import hashlib
import importlib.metadata
import json
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient
from vltava_testing import Broker, BrokerError


def test_the_wheel_has_licence_notices_and_correct_checksums():
    files = importlib.metadata.files("vltava-testing")
    names = [str(file) for file in files]
    assert any(name.endswith(".dist-info/licenses/LICENSE") for name in names)
    assert any("/third-party-licenses/tokio-" in name for name in names)
    for file in filter(lambda file: file.hash, files):
        digest = base64.urlsafe_b64encode(hashlib.sha256(file.read_binary()).digest()).rstrip(b"=")
        assert file.hash.value == digest.decode(), file


def test_the_fixture_needs_no_marker_and_has_a_schema_registry(vltava_broker):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{vltava_broker.schema_registry_url}/subjects") as response:
        assert json.load(response) == []


@pytest.mark.vltava(topics=["a", "b:2"], config={"num.partitions": 4, "auto.create.topics.enable": False}, nodes=3)
def test_the_marker_configures_the_broker(vltava_broker):
    admin = AdminClient({"bootstrap.servers": vltava_broker.bootstrap_servers})
    metadata = admin.list_topics(timeout=30)
    assert len(metadata.brokers) == 3
    assert {name: len(topic.partitions) for name, topic in metadata.topics.items()} == {"a": 4, "b": 2}
    assert admin.list_topics("missing", timeout=30).topics["missing"].error is not None


@pytest.mark.vltava(topics="orders")
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_transactions_and_groups_work_on_one_node(vltava_broker, protocol):
    servers = {"bootstrap.servers": vltava_broker.bootstrap_servers}
    producer = Producer({**servers, "transactional.id": "t"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("orders", b"tea")
    producer.commit_transaction(30)
    consumer = Consumer({**servers, "group.id": "g", "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == b"tea"
    consumer.close()


def test_stopping_removes_the_data_and_can_be_repeated():
    with Broker() as broker:
        assert broker.data_dir.is_dir()
        broker.stop()
        assert not broker.data_dir.exists()


def test_errors_have_the_reason():
    with pytest.raises(BrokerError, match=r"num\.partitions"):
        Broker(config={"num.partitons": 3})
    with pytest.raises(BrokerError, match="not ready within"):
        Broker(timeout=0)


def test_the_broker_ends_with_a_killed_test_process():
    program = "import os, vltava_testing; print(vltava_testing.Broker().data_dir, flush=True); os.kill(os.getpid(), 9)"
    killed = subprocess.run([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True)
    assert killed.returncode == -signal.SIGKILL
    deadline = time.monotonic() + 60
    while Path(killed.stdout.strip()).exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)
