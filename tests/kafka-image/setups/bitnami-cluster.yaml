# Three nodes that advertise their containers' host names, which change when the containers are recreated.
x-broker: &broker
  image: bitnami/kafka:3.9
  healthcheck:
    test: /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list
x-environment: &environment
  KAFKA_KRAFT_CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@zero:9093,1@one:9093,2@two:9093
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
  KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_CFG_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_CFG_NUM_PARTITIONS: 3
  KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
services:
  zero:
    <<: *broker
    volumes: ["zero:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_CFG_NODE_ID: 0}
  one:
    <<: *broker
    volumes: ["one:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_CFG_NODE_ID: 1}
  two:
    <<: *broker
    volumes: ["two:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_NODE_ID_COMMAND: expr 1 + 1}
volumes: {zero: {}, one: {}, two: {}}
