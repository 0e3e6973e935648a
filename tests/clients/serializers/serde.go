// Confluent's Go serializers, with the interface that matrix.py describes.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Order is the type from which the Avro and JSON serializers derive their schemas.
type Order struct {
	ID      int32    `avro:"id" json:"id"`
	Items   []string `avro:"items" json:"items"`
	Address Address  `avro:"address" json:"address"`
}

type Address struct {
	City string `avro:"city" json:"city"`
}

type job struct {
	Format string
	Topic  string
	Latest bool
	Record json.RawMessage
	Bytes  []byte
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func protobufOrder() *dynamicpb.Message {
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(os.Args[3])), &files))
	order := must(must(protodesc.NewFiles(&files)).FindDescriptorByName("shop.Order"))
	return dynamicpb.NewMessage(order.(protoreflect.MessageDescriptor))
}

func write(client schemaregistry.Client, job job) ([]byte, error) {
	common := *serde.NewSerializerConfig()
	common.AutoRegisterSchemas = !job.Latest
	common.UseLatestVersion = job.Latest
	var order Order
	check(json.Unmarshal(job.Record, &order))
	switch job.Format {
	case "avro":
		config := &avrov2.SerializerConfig{SerializerConfig: common}
		return must(avrov2.NewSerializer(client, serde.ValueSerde, config)).Serialize(job.Topic, &order)
	case "json":
		config := &jsonschema.SerializerConfig{SerializerConfig: common}
		return must(jsonschema.NewSerializer(client, serde.ValueSerde, config)).Serialize(job.Topic, &order)
	default:
		message := protobufOrder()
		check(protojson.Unmarshal(job.Record, message))
		config := &protobuf.SerializerConfig{SerializerConfig: common}
		return must(protobuf.NewSerializer(client, serde.ValueSerde, config)).Serialize(job.Topic, message)
	}
}

func read(client schemaregistry.Client, job job) (any, error) {
	var order Order
	switch job.Format {
	case "avro":
		deserializer := must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
		return &order, deserializer.DeserializeInto(job.Topic, job.Bytes, &order)
	case "json":
		deserializer := must(jsonschema.NewDeserializer(client, serde.ValueSerde, jsonschema.NewDeserializerConfig()))
		return &order, deserializer.DeserializeInto(job.Topic, job.Bytes, &order)
	default:
		deserializer := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		check(deserializer.ProtoRegistry.RegisterMessage(protobufOrder().Type()))
		text, err := protojson.Marshal(must(deserializer.Deserialize(job.Topic, job.Bytes)).(proto.Message))
		return json.RawMessage(text), err
	}
}

func main() {
	config := schemaregistry.NewConfig(os.Args[1])
	if userInfo := os.Args[2]; userInfo != "" {
		config.BasicAuthCredentialsSource = "USER_INFO"
		config.BasicAuthUserInfo = userInfo
	}
	var jobs []job
	check(json.NewDecoder(os.Stdin).Decode(&jobs))
	var results []any
	for _, job := range jobs {
		client := must(schemaregistry.NewClient(config))
		if job.Bytes == nil {
			results = append(results, must(write(client, job)))
		} else {
			results = append(results, must(read(client, job)))
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(results))
}
