# Every Kafka listener requires SASL, with users from a JAAS file. The init job has nothing but a password.
services:
  kafka:
    image: confluentinc/cp-kafka:7.6.0
    ports: ["9092:9092"]
    volumes: ["./confluent-sasl:/etc/kafka/secrets"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:29092,EXTERNAL://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SASL_PLAINTEXT,EXTERNAL:SASL_PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  init:
    image: confluentinc/cp-kafka:7.6.0
    depends_on: [kafka]
    volumes: ["./confluent-sasl/client.properties:/client.properties"]
    command:
      - bash
      - -ec
      - |
        kafka-topics --bootstrap-server kafka:29092 --command-config /client.properties --create --topic orders
        echo first | kafka-console-producer --bootstrap-server kafka:29092 --producer.config /client.properties --topic seeds
        kafka-console-consumer --bootstrap-server kafka:29092 --consumer.config /client.properties --topic seeds \
          --from-beginning --max-messages 1 | grep -x first
