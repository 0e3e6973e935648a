import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.GroupsCommand;
import org.apache.kafka.tools.consumer.ConsoleShareConsumer;
import org.apache.kafka.tools.consumer.group.ShareGroupCommand;

/**
 * KafkaShareConsumer and the tools for share groups. Each scenario has a topic and a group of one name. Arguments: the clients'
 * version, the bootstrap servers, the cluster's folder and the script that kills and restarts its servers.
 */
public final class ShareGroups extends Suite {
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    private final String folder;
    private final String script;

    private ShareGroups(String[] arguments) {
        super("share", "kafka-clients " + arguments[0], arguments[1]);
        folder = arguments[2];
        script = arguments[3];
    }

    public static void main(String[] arguments) {
        ShareGroups all = new ShareGroups(arguments);
        all.run("implicit acknowledgement: six members share two partitions", all::implicit);
        all.run("explicit acknowledgement: accept, release, reject, renew", all::explicit);
        all.run("share.acquire.policy=kafka: the first poll returns a whole batch", all::wholeBatch);
        all.run("console share consumer, share-groups", all::tools);
        all.run("leader killed: no record is lost, and no accepted record is redelivered", all::leaderKilled);
        all.run("scheduled delivery: only committed records are delivered, and never early", all::scheduled);
        all.end();
    }

    private void prepare(String name, int partitions, int records) throws Exception {
        tool(ConfigCommand::main, "", "--entity-type", "groups", "--entity-name", name, "--alter", "--add-config",
                "share.auto.offset.reset=earliest,share.record.lock.duration.ms=60000,share.delivery.count.limit=3");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            admin.createTopics(List.of(new NewTopic(name, partitions, (short) 3))).all().get();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 50);
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            List<Future<?>> sent = new ArrayList<>();
            for (int number = 0; number < records; number++) {
                sent.add(producer.send(new ProducerRecord<>(name, number % partitions, null, "job " + number)));
            }
            for (Future<?> each : sent) {
                each.get();
            }
        }
    }

    private KafkaShareConsumer<String, String> member(String name, String mode) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", name, "share.acknowledgement.mode", mode,
                "fetch.max.wait.ms", 100);
        KafkaShareConsumer<String, String> member = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        member.subscribe(List.of(name));
        return member;
    }

    private static void pollUntil(KafkaShareConsumer<String, String> member, BooleanSupplier done,
            Consumer<Iterable<ConsumerRecord<String, String>>> work) {
        for (Instant end = Instant.now().plus(PATIENCE); !done.getAsBoolean(); work.accept(member.poll(Duration.ofMillis(100)))) {
            check(Instant.now().isBefore(end), "not done after " + PATIENCE);
        }
    }

    private static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    private String groups(String... arguments) throws Exception {
        return tool(ShareGroupCommand::main, "", arguments).replaceAll(" +", " ");
    }

    /** Members begin with one record, so each gets one while the others keep theirs: none takes a whole batch. */
    private void implicit() throws Exception {
        int members = 6;
        int records = 3000;
        prepare("shared", 2, records);
        Set<String> seen = ConcurrentHashMap.newKeySet();
        Set<Integer> working = ConcurrentHashMap.newKeySet();
        ExecutorService threads = Executors.newFixedThreadPool(members);
        List<Future<?>> ends = new ArrayList<>();
        for (int at = 0; at < members; at++) {
            int number = at;
            ends.add(threads.submit(() -> {
                try (KafkaShareConsumer<String, String> member = member("shared", "implicit")) {
                    Consumer<Iterable<ConsumerRecord<String, String>>> work = polled -> polled.forEach(record -> {
                        check(seen.add(record.value()), record.value() + " came twice");
                        working.add(number);
                    });
                    pollUntil(member, () -> working.contains(number), work);
                    soon(() -> {
                        Thread.sleep(20);
                        return String.valueOf(working.size());
                    }, String.valueOf(members)::equals);
                    pollUntil(member, () -> seen.size() == records, work);
                    member.commitSync();
                }
                return null;
            }));
        }
        for (Future<?> end : ends) {
            end.get();
        }
        threads.shutdown();
    }

    private void explicit() throws Exception {
        prepare("explicit", 1, 4);
        List<String> seen = new ArrayList<>();
        try (KafkaShareConsumer<String, String> member = member("explicit", "explicit")) {
            pollUntil(member, () -> seen.size() == 7, polled -> {
                for (ConsumerRecord<String, String> record : polled) {
                    String delivery = record.offset() + ":" + record.deliveryCount().orElseThrow();
                    AcknowledgeType type = switch ((int) record.offset()) {
                        case 1 -> AcknowledgeType.RELEASE;
                        case 2 -> AcknowledgeType.REJECT;
                        // The client returns a record again whose lock it has renewed.
                        case 3 -> seen.contains(delivery) ? AcknowledgeType.ACCEPT : AcknowledgeType.RENEW;
                        default -> AcknowledgeType.ACCEPT;
                    };
                    seen.add(delivery);
                    member.acknowledge(record, type);
                }
                member.commitSync().values().forEach(error -> check(error.isEmpty(), error.toString()));
            });
            check(member.acquisitionLockTimeoutMs().equals(Optional.of(60000)), "the lock: " + member.acquisitionLockTimeoutMs());
        }
        seen.sort(null);
        check(seen.equals(List.of("0:1", "1:1", "1:2", "1:3", "2:1", "3:1", "3:1")), seen.toString());
        soon(() -> groups("--describe", "--group", "explicit"), found -> found.matches("(?s).*explicit explicit 0 4 0\\s*"));
    }

    private void wholeBatch() throws Exception {
        prepare("whole", 1, 5);
        tool(ConfigCommand::main, "", "--entity-type", "groups", "--entity-name", "whole", "--alter", "--add-config",
                "share.acquire.policy=kafka");
        try (KafkaShareConsumer<String, String> member = member("whole", "implicit")) {
            int count = member.poll(PATIENCE).count();
            check(count == 5, "the first poll has " + count + " records");
        }
    }

    private void tools() throws Exception {
        prepare("tools", 1, 3);
        String[] consume = {"--topic", "tools", "--group", "tools", "--max-messages", "3", "--timeout-ms", "30000",
            "--formatter-property", "print.delivery=true"};
        shows(tool(ConsoleShareConsumer::main, "", consume), "Delivery:1\tjob 0\n", "Delivery:1\tjob 2\n");
        shows(groups("--list"), "tools\n");
        shows(tool(GroupsCommand::main, "", "--list", "--share").replaceAll(" +", " "), "tools Share share");
        try (KafkaShareConsumer<String, String> member = member("tools", "implicit")) {
            soonShows(() -> member.poll(Duration.ofMillis(100)).count() + groups("--describe", "--group", "tools", "--members"), "tools:0");
            shows(groups("--describe", "--group", "tools", "--state"), "Stable 1");
            shows(groups("--describe", "--group", "tools"), "tools tools 0 3 0");
        }
        soonShows(() -> groups("--describe", "--group", "tools", "--state"), "Empty 0");
        shows(groups("--reset-offsets", "--group", "tools", "--topic", "tools", "--to-earliest", "--execute"), "tools tools 0 0");
        shows(groups("--describe", "--group", "tools"), "tools tools 0 0 3");
        shows(tool(ConsoleShareConsumer::main, "", consume), "Delivery:1\tjob 0\n");
        soonShows(() -> groups("--describe", "--group", "tools", "--state"), "Empty 0");
        shows(groups("--delete-offsets", "--group", "tools", "--topic", "tools"), "tools Successful");
        hides(groups("--describe", "--group", "tools"), "tools tools 0");
        shows(groups("--delete", "--group", "tools"), "successful");
        hides(groups("--list"), "tools\n");
    }

    private void leaderKilled() throws Exception {
        int records = 5000;
        prepare("failover", 1, records);
        Set<Long> seen = new HashSet<>();
        Set<Long> accepted = ConcurrentHashMap.newKeySet();
        try (KafkaShareConsumer<String, String> member = member("failover", "implicit")) {
            member.setAcknowledgementCommitCallback((offsets, error) -> {
                if (error == null) {
                    offsets.values().forEach(accepted::addAll);
                }
            });
            Consumer<Iterable<ConsumerRecord<String, String>>> work = polled -> polled.forEach(record -> {
                check(!accepted.contains(record.offset()), record.offset() + " came after it was accepted");
                seen.add(record.offset());
            });
            pollUntil(member, () -> seen.size() > records / 5, work);
            String killed = cluster("kill-leader", folder, "failover", "0");
            try {
                pollUntil(member, () -> seen.size() == records, work);
            } finally {
                cluster("restart", folder, killed);
            }
        }
    }

    private void scheduled() throws Exception {
        prepare("reminders", 1, 0);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            NewTopic later = new NewTopic("reminders.later", 1, (short) 3).configs(Map.of("deliver.to", "reminders"));
            admin.createTopics(List.of(later)).all().get();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", "reminders", "compression.type", "zstd");
        Instant due = Instant.now().plusSeconds(3);
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (String value : List.of("aborted", "committed")) {
                ProducerRecord<String, String> record = new ProducerRecord<>("reminders.later", "key", value);
                record.headers().add("deliver-at", due.toString().getBytes(StandardCharsets.UTF_8));
                producer.beginTransaction();
                producer.send(record).get();
                if (value.equals("committed")) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
        }
        List<ConsumerRecord<String, String>> delivered = new ArrayList<>();
        try (KafkaShareConsumer<String, String> member = member("reminders", "implicit")) {
            pollUntil(member, () -> !delivered.isEmpty(), polled -> polled.forEach(delivered::add));
        }
        ConsumerRecord<String, String> first = delivered.get(0);
        check(first.key().equals("key") && first.value().equals("committed"), "the first is " + first);
        check(first.timestamp() >= due.toEpochMilli(), "it came before " + due + ": " + first);
    }

    private String cluster(String... arguments) throws Exception {
        List<String> command = new ArrayList<>(List.of(script));
        command.addAll(List.of(arguments));
        Process process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String output = new String(process.getInputStream().readAllBytes()).strip();
        check(process.waitFor() == 0, String.join(" ", command) + " failed");
        return output;
    }
}
