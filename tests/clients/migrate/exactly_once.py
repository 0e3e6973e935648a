"""Moves a consume-transform-produce application while brokers of both clusters are killed."""

from brokers import PLAINTEXT
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from programs import PATIENCE, equal, soon, vltava, without_leader
from records import consumer, producer, read, send

INPUT = "pipeline.input"
OUTPUT = "pipeline.output"
GROUP = "pipeline"
PARTITIONS = range(4)
STEP = 50


class Application:
    """Has no state of its own: each transaction starts from the group's committed offsets."""

    def __init__(self, servers):
        self.servers = servers
        self.producer = None

    def process(self, during=lambda: None, commits=True):
        """Processes the next records. `during` runs inside the first attempt's open transaction."""
        faults = [during]

        def attempt():
            try:
                self.transact(faults, commits)
            except KafkaException as error:
                self.producer = None
                return error
            return None

        soon("a transaction", attempt, lambda error: error is None, 3 * PATIENCE)

    def transact(self, faults, commits):
        if self.producer is None:
            self.producer = producer(self.servers, {"transactional.id": GROUP})
            self.producer.init_transactions(PATIENCE)
        with consumer(self.servers, GROUP, {"auto.offset.reset": "earliest"}) as client:
            client.assign([TopicPartition(INPUT, partition) for partition in PARTITIONS])
            messages = client.consume(STEP, PATIENCE)
            errors = [message.error() for message in messages]
            # A new Kafka cluster says this while it creates __consumer_offsets, and librdkafka passes it on.
            if any(error and error.code() == KafkaError.NOT_COORDINATOR for error in errors):
                raise KafkaException(KafkaError(KafkaError.NOT_COORDINATOR))
            equal("errors of the input", errors, [None] * STEP)
            self.producer.begin_transaction()
            for message in messages:
                self.producer.produce(OUTPUT, message.value(), message.key())
            positions = {message.partition(): message.offset() + 1 for message in messages}
            offsets = [TopicPartition(INPUT, *position) for position in positions.items()]
            self.producer.send_offsets_to_transaction(offsets, client.consumer_group_metadata(), PATIENCE)
        self.producer.flush(PATIENCE)
        while faults:
            faults.pop()()
        (self.producer.commit_transaction if commits else self.producer.abort_transaction)(PATIENCE)


def move(kafka, servers, directory):
    for topic in INPUT, OUTPUT:
        kafka.create(topic, len(PARTITIONS))
    writer = producer(PLAINTEXT, {"enable.idempotence": True})
    send(writer, INPUT, range(4 * STEP))
    application = Application(PLAINTEXT)
    application.process()
    vltava("mirror", "create", "pipeline", "--topics", "pipeline[.].*", "--groups", GROUP)
    vltava("mirror", "status", "pipeline", "--wait", f"{PATIENCE}s")
    application.process(commits=False)
    application.process(during=kafka.brokers[1].end)
    with without_leader(directory, OUTPUT):
        send(writer, INPUT, range(4 * STEP, 8 * STEP))
        application.process()
        kafka.brokers[1].start()
        application.process(commits=False)
    kafka.wait_until_healthy()
    with without_leader(directory, INPUT):
        application.process()
        application.process(commits=False)
        vltava("mirror", "promote", "pipeline", "--quiet-period", "2s", "--wait", f"{2 * PATIENCE}s")

    def restart_leader():
        with without_leader(directory, OUTPUT):
            send(producer(servers, {"enable.idempotence": True}), INPUT, range(8 * STEP, 9 * STEP))

    application = Application(servers)
    application.process(during=restart_leader)
    for _ in range(4):
        application.process()
    soon(
        "one result for each input",
        lambda: sorted(int(record.value) for each in PARTITIONS for record in read(servers, OUTPUT, each)),
        list(range(9 * STEP)),
    )
    vltava("mirror", "verify", directory / "kafka.properties", "--mirror", "pipeline")
    vltava("mirror", "delete", "pipeline")
