# Three nodes with their own data directory. The init job does not wait for them.
x-environment: &environment
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@one:9093,2@two:9093,3@three:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_LOG_DIRS: /tmp/kafka-logs
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
services:
  one:
    image: apache/kafka:4.1.0
    ports: ["9001:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://one:19092,PLAINTEXT_HOST://localhost:9001
  two:
    image: apache/kafka:4.1.0
    ports: ["9002:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://two:19092,PLAINTEXT_HOST://localhost:9002
  three:
    image: apache/kafka:4.1.0
    ports: ["9003:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://three:19092,PLAINTEXT_HOST://localhost:9003
  init:
    image: apache/kafka:4.1.0
    depends_on: [one]
    command: /opt/kafka/bin/kafka-topics.sh --bootstrap-server one:19092 --create --topic orders --partitions 6 --replication-factor 3
