// Confluent's JavaScript serializers, with the interface that matrix.py describes.
"use strict";
const fs = require("node:fs");
const { createFileRegistry, fromBinary, fromJson, toJson } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const [url, userInfo, descriptors] = process.argv.slice(2);
const Order = createFileRegistry(fromBinary(FileDescriptorSetSchema, fs.readFileSync(descriptors))).getMessage("shop.Order");
const SERIALIZERS = { avro: confluent.AvroSerializer, json: confluent.JsonSerializer, protobuf: confluent.ProtobufSerializer };
const DESERIALIZERS = { avro: confluent.AvroDeserializer, json: confluent.JsonDeserializer, protobuf: confluent.ProtobufDeserializer };

async function write(client, { format, topic, record, latest }) {
  const serializer = new SERIALIZERS[format](client, confluent.SerdeType.VALUE, { autoRegisterSchemas: !latest, useLatestVersion: latest, validate: true });
  if (format === "protobuf") serializer.registry.add(Order);
  return (await serializer.serialize(topic, format === "protobuf" ? fromJson(Order, record) : record)).toString("base64");
}

async function read(client, { format, topic, bytes }) {
  const record = await new DESERIALIZERS[format](client, confluent.SerdeType.VALUE, {}).deserialize(topic, Buffer.from(bytes, "base64"));
  return format === "protobuf" ? toJson(Order, record) : record;
}

async function main() {
  const results = [];
  for (const job of JSON.parse(fs.readFileSync(0))) {
    const basicAuthCredentials = userInfo ? { credentialsSource: "USER_INFO", userInfo } : undefined;
    const client = new confluent.SchemaRegistryClient({ baseURLs: [url], basicAuthCredentials });
    results.push(await (job.bytes ? read : write)(client, job));
  }
  console.log(JSON.stringify(results));
}

main();
