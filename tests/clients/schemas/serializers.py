"""Confluent's serializers write records, and our commands decode them: serializers.py BOOTSTRAP.

The registry is a stand-in that keeps what the serializers register.
"""

import importlib
import json
import os
import subprocess
import sys
import sysconfig
import tempfile
import threading
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random
from typing import Any

import samples
from confluent_kafka import Producer, version
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from programs import PATIENCE, PORT, equal, suite, vltava

URL = f"http://127.0.0.1:{PORT}"
AVRO = json.dumps(
    {
        "type": "record",
        "name": "Order",
        "fields": [
            {"name": "id", "type": "long"},
            {"name": "note", "type": ["null", "string"]},
            {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}},
            {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
            {"name": "items", "type": {"type": "array", "items": "string"}},
        ],
    }
)
PROTO = """syntax = "proto3";
    message Label {}
    message Shop { message Order { int64 id = 1; string note = 2; repeated string items = 3; } }"""
# What protoc makes of that.
DESCRIPTOR = """name: "shop.proto" syntax: "proto3"
    message_type { name: "Label" }
    message_type { name: "Shop" nested_type { name: "Order"
        field { name: "id" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL }
        field { name: "note" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL }
        field { name: "items" number: 3 type: TYPE_STRING label: LABEL_REPEATED } } }"""
ORDERS = [{"id": 2**62 + number, "note": f"řeka {number}", "items": ["a", "b"][:number]} for number in range(3)]
SEED = int(os.environ.get("VLTAVA_SEED", Random().getrandbits(32)))
SCHEMAS: list[dict[str, Any]] = []


class Registry(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if schema.get("schemaType") == "PROTOBUF":
            # A registry takes a descriptor, and gives out text unless it is asked for the descriptor.
            schema |= {"serialized": schema["schema"], "schema": samples.PROTO if "/random_" in self.path else PROTO}
        SCHEMAS.append(schema | {"id": len(SCHEMAS) + 1, "guid": str(uuid.uuid4())})
        self.answer(SCHEMAS[-1])

    def do_GET(self) -> None:
        paths = {f"/schemas/{kind}s/{it[kind]}": it for it in SCHEMAS for kind in ["id", "guid"]}
        schema = paths.get(self.path.partition("?")[0])
        self.answer(
            schema | {"schema": schema["serialized"]} if schema and "format=serialized" in self.path else schema
        )

    def answer(self, schema: dict[str, Any] | None) -> None:
        body = json.dumps(schema or {"error_code": 40403, "message": "not found"}).encode()
        self.send_response(200 if schema else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


def check(topic: str, serializer: Callable[[dict[str, Any]], Any], values: list[Any], shown: list[Any]) -> None:
    """With the schema's id in front of the value, then in a header."""
    vltava("topics", "create", topic, "--partitions", "1")
    producer = Producer({"bootstrap.servers": sys.argv[1]})
    for config in [{}, {"schema.id.serializer": header_schema_id_serializer}]:
        serialize = serializer(config)
        for value in values:
            context = SerializationContext(topic, MessageField.VALUE, [])
            producer.produce(topic, serialize(value, context), headers=context.headers)
    equal("records that are not acknowledged", producer.flush(PATIENCE), 0)

    def lines(*arguments: str) -> list[Any]:
        return [json.loads(line) for line in vltava(*arguments, "--schema-registry", URL).splitlines()]

    equal("the values", lines("consume", topic, "--from-beginning", "--to-end"), 2 * shown)
    hits = lines("find", topic, "--json", f"id={ORDERS[1]['id']}", "--output", "json")
    equal("the hits", [hit["offset"] for hit in hits], [1, 4])
    sql = f"select note, count(*) from {topic} where id > {ORDERS[1]['id']} group by 1"
    equal("the rows", vltava("query", sql, "--output", "csv", "--schema-registry", URL).splitlines()[1:], ["řeka 2,2"])


def avro() -> None:
    values = [it | {"price": Decimal("-12.30"), "at": datetime(2026, 12, 1, tzinfo=UTC)} for it in ORDERS]
    shown = [it | {"price": "-12.30", "at": 1_796_083_200_000} for it in ORDERS]
    check("avro", lambda config: AvroSerializer(CLIENT, AVRO, conf=config), values, shown)


def protobuf() -> None:
    pool = descriptor_pool.DescriptorPool()
    pool.Add(text_format.Parse(DESCRIPTOR, descriptor_pb2.FileDescriptorProto()))
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("Shop.Order"))
    check("protobuf", lambda config: ProtobufSerializer(order, CLIENT, config), [order(**it) for it in ORDERS], ORDERS)


def json_schema() -> None:
    schema = json.dumps({"title": "Order", "type": "object"})
    check("json_schema", lambda config: JSONSerializer(schema, CLIENT, conf=config), ORDERS, ORDERS)


def compare(topic: str, serialize: Any, deserialize: Any, values: list[Any], as_json: Callable[[Any], Any]) -> None:
    vltava("topics", "create", topic, "--partitions", "1")
    producer = Producer({"bootstrap.servers": sys.argv[1], "enable.idempotence": True})
    context = SerializationContext(topic, MessageField.VALUE)
    records = [serialize(value, context) for value in values]
    for record in records:
        producer.produce(topic, record)
    equal("records that are not acknowledged", producer.flush(PATIENCE), 0)
    shown = vltava("consume", topic, "--from-beginning", "--to-end", "--schema-registry", URL).splitlines()
    expected = [as_json(deserialize(record, context)) for record in records]
    equal(
        f"differences in {topic} with VLTAVA_SEED={SEED}",
        samples.differences([json.loads(line) for line in shown], expected),
        [],
    )


def compile_sample() -> Any:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "sample.proto").write_text(samples.PROTO)
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-I{sysconfig.get_path('purelib')}"]
        subprocess.run([*protoc, "--python_out=.", "sample.proto"], cwd=folder, check=True)
        sys.path.append(folder)
        return importlib.import_module("sample_pb2").Outer.All


def random_records() -> None:
    random = Random(SEED)
    values = [samples.avro_value(random) for _ in range(200)]
    compare(
        "random_avro",
        AvroSerializer(CLIENT, json.dumps(samples.AVRO)),
        AvroDeserializer(CLIENT),
        values,
        samples.avro_json,
    )
    schema = json.dumps({"title": "All", "type": "object"})
    compare(
        "random_json",
        JSONSerializer(schema, CLIENT),
        JSONDeserializer(schema),
        samples.avro_json(values),
        lambda value: value,
    )
    message = compile_sample()
    messages = [samples.fill(random, message()) for _ in range(200)]
    compare(
        "random_protobuf",
        ProtobufSerializer(message, CLIENT),
        ProtobufDeserializer(message),
        messages,
        samples.protobuf_json,
    )


threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Registry).serve_forever, daemon=True).start()
CLIENT = SchemaRegistryClient({"url": URL})
formats = {"Avro": avro, "Protobuf": protobuf, "JSON Schema": json_schema}
scenarios = {f"{name} is decoded by consume, find and query": it for name, it in formats.items()}
scenarios["random records decode to what the deserializers return"] = random_records
suite("schemas", f"confluent-kafka {version()}", scenarios)
