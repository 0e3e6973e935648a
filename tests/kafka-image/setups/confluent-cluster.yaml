# Three nodes with SASL for clients, whose users are in a listener's JAAS property.
x-broker: &broker
  image: confluentinc/cp-kafka:8.0.0
  healthcheck:
    test: [CMD, kafka-cluster, cluster-id, --bootstrap-server, "localhost:19092"]
x-environment: &environment
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@one:9093,2@two:9093,3@three:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: BROKERS://0.0.0.0:19092,CLIENTS://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: BROKERS:PLAINTEXT,CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: BROKERS
  KAFKA_LISTENER_NAME_CLIENTS_SASL_ENABLED_MECHANISMS: PLAIN
  KAFKA_LISTENER_NAME_CLIENTS_PLAIN_SASL_JAAS_CONFIG: >-
    org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="shop-secret";
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
services:
  one:
    <<: *broker
    ports: ["9001:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: BROKERS://one:19092,CLIENTS://localhost:9001
  two:
    <<: *broker
    ports: ["9002:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: BROKERS://two:19092,CLIENTS://localhost:9002
  three:
    <<: *broker
    ports: ["9003:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: BROKERS://three:19092,CLIENTS://localhost:9003
