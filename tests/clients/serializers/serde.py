"""Confluent's Python serializers, with the interface that matrix.py describes."""

import json
import sys
from base64 import b64decode, b64encode
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

SCHEMAS = Path(__file__).parent / "schemas"
URL, USER_INFO, DESCRIPTORS = sys.argv[1:]
FILES = descriptor_pb2.FileDescriptorSet.FromString(Path(DESCRIPTORS).read_bytes())
Order = message_factory.GetMessages(FILES.file)["shop.Order"]


def write(client, job, context):
    config = {"auto.register.schemas": not job["latest"], "use.latest.version": job["latest"]}
    record = job["record"]
    if job["format"] == "avro":
        return AvroSerializer(client, (SCHEMAS / "order.avsc").read_text(), conf=config)(record, context)
    if job["format"] == "json":
        return JSONSerializer((SCHEMAS / "order.json").read_text(), client, conf=config)(record, context)
    return ProtobufSerializer(Order, client, config)(json_format.ParseDict(record, Order()), context)


def read(client, job, context):
    data = b64decode(job["bytes"])
    if job["format"] == "avro":
        return AvroDeserializer(client)(data, context)
    if job["format"] == "json":
        return JSONDeserializer(None, schema_registry_client=client)(data, context)
    return json_format.MessageToDict(ProtobufDeserializer(Order, schema_registry_client=client)(data, context))


def run(job):
    client = SchemaRegistryClient({"url": URL} | ({"basic.auth.user.info": USER_INFO} if USER_INFO else {}))
    context = SerializationContext(job["topic"], MessageField.VALUE)
    return read(client, job, context) if "bytes" in job else b64encode(write(client, job, context)).decode()


json.dump([run(job) for job in json.load(sys.stdin)], sys.stdout)
