import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.LogDirDescription;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.GetOffsetShell;
import org.apache.kafka.tools.LeaderElectionCommand;
import org.apache.kafka.tools.LogDirsCommand;
import org.apache.kafka.tools.ProducerPerformance;
import org.apache.kafka.tools.TopicCommand;
import org.apache.kafka.tools.reassign.ReassignPartitionsCommand;

/**
 * Kafka's command line tools that move replicas and leaderships, on a cluster of four servers. Arguments: the tools' version and the
 * bootstrap servers.
 */
public final class Moves extends Suite {
    /** In bytes a second: what is to move takes minutes so. */
    private static final String SLOWLY = "20000";
    private static final String[] RATES = {"leader.replication.throttled.rate", "follower.replication.throttled.rate"};
    private static final String[] REPLICAS =
            {"leader.replication.throttled.replicas", "follower.replication.throttled.replicas"};

    private Moves(String version, String bootstrap) {
        super("admin-tools", "kafka-tools " + version, bootstrap);
    }

    public static void main(String[] arguments) {
        Moves all = new Moves(arguments[0], arguments[1]);
        all.run("reassign-partitions, throttled and cancelled", all::reassignments);
        all.run("log-dirs of four brokers", all::logDirs);
        all.run("leader-election", all::elections);
        all.run("configs: cordon a broker", all::cordon);
        all.run("configs: broker loggers", all::loggers);
        all.end();
    }

    private void reassignments() throws Exception {
        tool(TopicCommand::main, "", "--create", "--topic", "moved", "--replica-assignment", "1:2,2:1");
        tool(ProducerPerformance::main, "", "--topic", "moved", "--num-records", "60", "--record-size", "100000", "--throughput", "-1");
        Path topics = Files.createTempFile("topics", ".json");
        Path plan = Files.createTempFile("plan", ".json");
        try {
            Files.writeString(topics, "{\"topics\": [{\"topic\": \"moved\"}], \"version\": 1}");
            String generated = tool(ReassignPartitionsCommand::main, "", "--generate", "--topics-to-move-json-file", topics.toString(),
                    "--broker-list", "3,4");
            shows(generated, "Current partition replica assignment", "\"replicas\":[1,2]", "\"replicas\":[2,1]");
            String proposed = generated.substring(generated.indexOf('{', generated.indexOf("Proposed partition reassignment")));
            shows(proposed, "\"replicas\":[3,4]", "\"replicas\":[4,3]");
            Files.writeString(plan, proposed);

            shows(reassign(plan, "--execute", "--throttle", SLOWLY), "The inter-broker throttle limit was set to " + SLOWLY + " B/s",
                    "Successfully started partition reassignments for moved-0,moved-1");
            shows(tool(ReassignPartitionsCommand::main, "", "--list"), "moved-0: replicas: ", " adding: ", " removing: ");
            shows(reassign(plan, "--verify", "--preserve-throttles"), "Reassignment of partition moved-0 is still in progress.",
                    "Reassignment of partition moved-1 is still in progress.");
            for (String rate : RATES) {
                soonShows(() -> brokers("1", "--describe"), rate + "=" + SLOWLY);
                soonShows(() -> brokers("4", "--describe"), rate + "=" + SLOWLY);
            }
            soonShows(() -> topic("moved", "--describe"), REPLICAS[0] + "=0:1,0:2,1:1,1:2", REPLICAS[1] + "=0:3,0:4,1:3,1:4");
            shows(refused(ReassignPartitionsCommand::main, "--execute", "--reassignment-json-file", plan.toString()),
                    "there is an existing partition assignment");

            shows(reassign(plan, "--cancel"), "Successfully cancelled partition reassignments for: moved-0,moved-1");
            shows(tool(ReassignPartitionsCommand::main, "", "--list"), "No partition reassignments found.");
            soonShows(() -> described("moved"), "Replicas: 1,2", "Replicas: 2,1");
            soonHides(() -> brokers("1", "--describe"), RATES);
            soonHides(() -> topic("moved", "--describe"), REPLICAS);

            // What is too slow is sped up by the same command.
            reassign(plan, "--execute", "--throttle", SLOWLY);
            shows(reassign(plan, "--execute", "--additional", "--throttle", "500000000"), "Successfully started");
            soonShows(() -> reassign(plan, "--verify"), "Reassignment of partition moved-0 is completed.",
                    "Reassignment of partition moved-1 is completed.", "Clearing broker-level throttles on brokers 1,2,3,4", "Clearing topic-level throttles on topic moved");
            soonShows(() -> described("moved"), "Replicas: 3,4", "Replicas: 4,3");
            soonHides(() -> brokers("1", "--describe"), RATES);
            soonHides(() -> topic("moved", "--describe"), REPLICAS);
            int records = 0;
            for (String line : tool(GetOffsetShell::main, "", "--topic", "moved").split("\n")) {
                records += Integer.parseInt(line.substring(line.lastIndexOf(':') + 1));
            }
            if (records != 60) {
                throw new AssertionError(records + " records are left of 60");
            }
        } finally {
            Files.delete(topics);
            Files.delete(plan);
        }
    }

    private String reassign(Path plan, String... arguments) throws Exception {
        String[] all = new String[arguments.length + 2];
        System.arraycopy(arguments, 0, all, 0, arguments.length);
        all[arguments.length] = "--reassignment-json-file";
        all[arguments.length + 1] = plan.toString();
        return tool(ReassignPartitionsCommand::main, "", all);
    }

    private String described(String topic) throws Exception {
        return tool(TopicCommand::main, "", "--describe", "--topic", topic);
    }

    private String topic(String name, String... arguments) throws Exception {
        return config(new String[] {"--entity-type", "topics", "--entity-name", name}, arguments);
    }

    private String brokers(String id, String... arguments) throws Exception {
        return config(new String[] {"--entity-type", "brokers", "--entity-name", id}, arguments);
    }

    private String config(String[] entity, String... arguments) throws Exception {
        String[] all = new String[entity.length + arguments.length];
        System.arraycopy(entity, 0, all, 0, entity.length);
        System.arraycopy(arguments, 0, all, entity.length, arguments.length);
        return tool(ConfigCommand::main, "", all);
    }

    private void logDirs() throws Exception {
        String all = tool(LogDirsCommand::main, "", "--describe", "--topic-list", "moved");
        shows(all, "Received log directory information from brokers 1,2,3,4", "\"broker\":4", "\"partition\":\"moved-0\"");
        hides(tool(LogDirsCommand::main, "", "--describe", "--broker-list", "1,2", "--topic-list", "moved"), "moved-0");
    }

    private void elections() throws Exception {
        String[] cluster = {"--entity-type", "brokers", "--entity-default"};
        // Else leadership may go back by itself before the tool asks for it.
        config(cluster, "--alter", "--add-config", "auto.leader.rebalance.enable=false");
        Path plan = Files.createTempFile("plan", ".json");
        try {
            tool(TopicCommand::main, "", "--create", "--topic", "led", "--replica-assignment", "1:2:3");
            Files.writeString(plan,
                    "{\"version\": 1, \"partitions\": [{\"topic\": \"led\", \"partition\": 0, \"replicas\": [3, 1, 2]}]}");
            reassign(plan, "--execute");
            soonShows(() -> described("led"), "Leader: 1", "Replicas: 3,1,2");
            String[] led = {"--election-type", "preferred", "--topic", "led", "--partition", "0"};
            shows(tool(LeaderElectionCommand::main, "", led), "Successfully completed leader election (PREFERRED) for partitions led-0");
            soonShows(() -> described("led"), "Leader: 3");
            shows(tool(LeaderElectionCommand::main, "", led), "Valid replica already elected for partitions led-0");
            tool(LeaderElectionCommand::main, "", "--election-type", "preferred", "--all-topic-partitions");
        } finally {
            Files.delete(plan);
            config(cluster, "--alter", "--delete-config", "auto.leader.rebalance.enable");
        }
    }

    private void loggers() throws Exception {
        String[] second = {"--entity-type", "broker-loggers", "--entity-name", "2"};
        shows(config(second, "--describe"), "root=INFO", "vltava_broker_kafka=INFO");
        config(second, "--alter", "--add-config", "vltava_broker_kafka=DEBUG");
        shows(config(second, "--describe"), "root=INFO", "vltava_broker_kafka=DEBUG");
        shows(config(new String[] {"--entity-type", "broker-loggers", "--entity-name", "1"}, "--describe"), "vltava_broker_kafka=INFO");
        config(second, "--alter", "--delete-config", "vltava_broker_kafka");
        shows(config(second, "--describe"), "vltava_broker_kafka=INFO");
    }

    private void cordon() throws Exception {
        brokers("4", "--alter", "--add-config", "cordoned.log.dirs=*");
        soonShows(() -> brokers("4", "--describe"), "cordoned.log.dirs=*");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            LogDirDescription directory = admin.describeLogDirs(List.of(4)).allDescriptions().get().get(4).values().iterator().next();
            if (!directory.isCordoned()) {
                throw new AssertionError("the directory does not show it: " + directory);
            }
        }
        tool(TopicCommand::main, "", "--create", "--topic", "elsewhere", "--partitions", "8", "--replication-factor", "3");
        soonShows(() -> described("elsewhere"), "Partition: 7");
        String partitions = described("elsewhere");
        if (partitions.matches("(?s).*Replicas: [0-9,]*4.*")) {
            throw new AssertionError("broker 4 was given a replica: " + partitions);
        }
        brokers("4", "--alter", "--delete-config", "cordoned.log.dirs");
        soonHides(() -> brokers("4", "--describe"), "cordoned.log.dirs=*");
    }
}
